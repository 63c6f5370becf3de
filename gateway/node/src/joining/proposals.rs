//! Keeps this node's list of the changes of the network that wait for signatures.

use super::file::{ListFile, SaveError};
use crate::ledgers::Ledgers;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use waybill_identity::Identity;
use waybill_identity::proposal::{Admission, Docket, Filed, MergeError, Proposal, ProposalStatus, describe};
use waybill_ledger::genesis::is_same_change;
use waybill_ledger::roster::{ChangeError, MissingSignatures, Roster};
use waybill_links::Service;
use waybill_types::{Codec, Digest, NetworkChange, OrgId, Signature};

/// The proposals that this node knows. Each is on the disk before another node is told that it has arrived.
pub struct Proposals {
    pub(super) ledgers: Ledgers,
    identity: Arc<Identity>,
    file: ListFile,
    docket: Mutex<Reviewed>,
    /// For each fully signed proposal that the system ledger has not taken, the reason why.
    pub(super) obstacles: Mutex<BTreeMap<Digest, String>>,
    /// Signals every change. Its value is the proposal that was last changed at this node, as opposed to learned from
    /// another.
    pub(super) changed: watch::Sender<Option<Digest>>,
}

/// A docket, and the roster's revision and the hour for which it was reviewed.
struct Reviewed(Docket, Option<(u64, u64)>);

/// What our organisation's root adds to a proposal.
#[derive(Clone, Debug)]
pub struct Approval {
    /// The root's signature of the change.
    pub consent: Signature,
    /// See [`Proposal::certificate`].
    pub certificate: Option<(Bytes, Signature)>,
}

/// A proposal, described for operators.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The proposal and its standing.
    pub filed: Filed,
    /// What it does.
    pub what: String,
    /// The organisation that has proposed it.
    pub sponsor: OrgId,
    /// What it waits for.
    pub waits_for: String,
    /// Whether our organisation's signature would bring it further.
    pub needs_us: bool,
}

/// Why a change was not proposed, approved or declined.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// The change does not fit the network.
    #[error(transparent)]
    InvalidChange(#[from] ChangeError),
    /// The proposal does not fit those that this node has.
    #[error(transparent)]
    NotMerged(#[from] MergeError),
    /// The operator has signed with another key than this organisation's root.
    #[error("this is not the root that the network knows for {0}")]
    WrongRoot(OrgId),
    /// A hidden member does not know how the core numbers such changes.
    #[error(
        "the network hides its members, so only its core removes an organisation or changes another's role: ask it"
    )]
    OnlyCore,
    /// The proposal has passed, expired or been declined.
    #[error("this change is no longer pending: see `waybill status`")]
    NotPending,
    /// Our disk has failed.
    #[error(transparent)]
    NotSaved(#[from] SaveError),
}

impl Proposals {
    /// Loads the proposals from a data directory, and starts accepting proposals from other nodes.
    pub fn open(ledgers: Ledgers, identity: Arc<Identity>, dir: &Path) -> Arc<Self> {
        let file = ListFile(dir.join("proposals"));
        let node = ledgers.consensus.clone();
        let docket = Mutex::new(Reviewed(Docket::new(node.network(), &node.roster(), file.load()), None));
        let proposals = Arc::new(Proposals {
            ledgers,
            identity,
            file,
            docket,
            obstacles: Mutex::default(),
            changed: watch::Sender::default(),
        });
        let taking = proposals.clone();
        node.services().register_blocking(Service::NetworkChange, move |from, request| {
            let proposal = Proposal::from_bytes(&request).ok()?;
            // A hidden member may only propose changes to itself. Whether another proposal fits would tell it who is in
            // the network.
            if taking.ledgers.system().is_hidden(&from.org) && *proposal.subject() != from.org {
                return None;
            }
            let merged = taking.merge(proposal, false);
            merged.inspect_err(|reason| tracing::debug!(%from, %reason, "a proposal was not accepted")).ok()?;
            Some(true.to_bytes())
        });
        proposals
    }

    /// Proposes a change with the signatures that it has. If the same is pending already, they are added there.
    pub fn propose(&self, change: NetworkChange, admission: Option<Admission>) -> Result<Digest, ProposalError> {
        let ledgers = &self.ledgers;
        let roster = self.roster();
        if ledgers.consensus.is_hidden() && (change.part.org.id != ledgers.org || change.part.nodes.is_empty()) {
            return Err(ProposalError::OnlyCore);
        }
        match roster.check_under(ledgers.system().rules(), &change) {
            Ok(()) | Err(ChangeError::NotApproved { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let is_same = |filed: &Filed| {
            filed.can_pass() && is_same_change(&filed.proposal.change, &change) && filed.proposal.admission == admission
        };
        let proposal = match self.all().into_iter().find(is_same) {
            Some(Filed { mut proposal, .. }) => {
                proposal.change = change;
                proposal
            }
            None => Proposal::new(&roster, ledgers.node, ledgers.now_ms(), change, admission, |bytes| {
                self.identity.sign(bytes)
            }),
        };
        self.merge(proposal, true)
    }

    /// Adds our organisation's signature.
    pub fn approve(&self, id: &Digest, Approval { consent, certificate }: Approval) -> Result<(), ProposalError> {
        let mut proposal = self.alive(id)?.proposal;
        let org = &self.ledgers.org;
        let roster = self.roster();
        let signed = roster.to_sign(&proposal.change).0;
        if !roster.part(org).is_some_and(|part| part.org.root_key.verifies(&signed, &consent)) {
            return Err(ProposalError::WrongRoot(org.clone()));
        }
        proposal.change.consents = vec![(org.clone(), consent)];
        proposal.certificate = certificate;
        self.merge(proposal, true).map(drop)
    }

    /// Refuses a proposal for our organisation, or withdraws it if it is ours.
    pub fn decline(&self, id: &Digest) -> Result<(), ProposalError> {
        let mut proposal = self.alive(id)?.proposal;
        let ledgers = &self.ledgers;
        proposal.decline(&self.roster(), ledgers.org.clone(), ledgers.node, |bytes| self.identity.sign(bytes));
        self.merge(proposal, true).map(drop)
    }

    /// Returns all proposals, including declined ones.
    pub fn all(&self) -> Vec<Filed> {
        self.with_docket(|docket, _| docket.all().cloned().collect())
    }

    /// Returns the proposals that can still pass, oldest first, with only one for each change.
    pub fn pending(&self) -> Vec<Pending> {
        let mut alive: Vec<_> = self.all().into_iter().filter(Filed::can_pass).collect();
        alive.sort_by_key(|filed| filed.proposal.made_ms);
        let mut pending = Vec::<Pending>::new();
        for filed in alive {
            if !pending.iter().any(|it| is_same_change(&it.filed.proposal.change, &filed.proposal.change)) {
                pending.push(self.explain(filed));
            }
        }
        pending
    }

    /// Puts a proposal into words.
    pub fn explain(&self, filed: Filed) -> Pending {
        let roster = self.roster();
        let org = &self.ledgers.org;
        let subject = filed.proposal.subject();
        let names = |orgs: &[OrgId]| orgs.iter().map(OrgId::as_str).collect::<Vec<_>>().join(", ");
        let (waits_for, needs_us) = match &filed.status {
            ProposalStatus::Open(MissingSignatures { own, others, of }) => {
                let core = match *others {
                    0 => None,
                    all if all == of.len() => Some(names(of)),
                    some => Some(format!("{some} of {}", names(of))),
                };
                let signers: Vec<_> = own.then(|| subject.to_string()).into_iter().chain(core).collect();
                let needs_us = *own && subject == org || *others > 0 && of.contains(org);
                (format!("the approval of {}", signers.join(", and of ")), needs_us)
            }
            ProposalStatus::Signed => match self.obstacles.lock().get(&filed.id) {
                Some(obstacle) => (format!("the system ledger ({obstacle})"), false),
                None => ("the system ledger".into(), false),
            },
            ProposalStatus::Declined(by) => (format!("nothing: it is declined by {}", names(by)), false),
            ProposalStatus::Past => ("nothing".into(), false),
        };
        let sponsor = roster.owner(filed.proposal.sponsor).unwrap_or(subject).clone();
        Pending { what: describe(&roster, &filed.proposal.change), sponsor, waits_for, needs_us, filed }
    }

    /// Waits while a proposal has all its signatures and is not in force. Returns it if it is still pending at the
    /// deadline.
    pub async fn settled(&self, id: &Digest, deadline: tokio::time::Instant) -> Option<Pending> {
        let has_settled = || self.alive(id).map_or(true, |filed| filed.status != ProposalStatus::Signed).then_some(());
        // After a time-out the answer says what it waits for.
        let _ = self.ledgers.wait_for(deadline, has_settled).await;
        self.alive(id).ok().map(|filed| self.explain(filed))
    }

    fn roster(&self) -> Arc<Roster> {
        self.ledgers.consensus.roster()
    }

    fn alive(&self, id: &Digest) -> Result<Filed, ProposalError> {
        let filed = self.with_docket(|docket, _| docket.find(id).cloned()).filter(Filed::can_pass);
        filed.ok_or(ProposalError::NotPending)
    }

    fn merge(&self, proposal: Proposal, is_ours: bool) -> Result<Digest, ProposalError> {
        self.with_docket(|docket, roster| {
            let id = proposal.id(roster);
            let mut next = docket.clone();
            if next.merge(roster, self.ledgers.now_ms(), proposal)? {
                self.file.save(next.all().map(|filed| filed.proposal.clone()).collect())?;
                if let Some(filed) = next.find(&id).filter(|filed| docket.find(&id).is_none() && filed.can_pass()) {
                    let change = describe(roster, &filed.proposal.change);
                    tracing::info!(change, words = %filed.words, "a change of the network is proposed");
                }
                *docket = next;
                self.changed.send_modify(|ours| *ours = is_ours.then_some(id).or(*ours));
            }
            Ok(id)
        })
    }

    fn with_docket<T>(&self, look: impl FnOnce(&mut Docket, &Roster) -> T) -> T {
        let Reviewed(docket, reviewed) = &mut *self.docket.lock();
        let roster = self.roster();
        let now_ms = self.ledgers.now_ms();
        let now = (roster.revision(), now_ms / 3_600_000);
        if reviewed.replace(now) != Some(now) {
            docket.review(&roster, now_ms);
        }
        look(docket, &roster)
    }
}
