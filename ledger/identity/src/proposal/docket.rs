//! The docket holds the proposals that one node knows of.
//!
//! It verifies every proposal and addition before storing it, and limits the size of proposals and their number per
//! organisation.

use super::{LIFETIME_MS, Proposal, ProposalStatus, declined, words};
use crate::invitation::Words;
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;
use waybill_ledger::genesis::is_same_change;
use waybill_ledger::roster::{ChangeError, Roster};
use waybill_types::{Codec, Digest, NetworkChange, NetworkId, OrgId, Signature};

/// How many proposals an organisation of the core may have at a time. Declined ones count until they lapse.
const PER_CORE_MAX: usize = 256;
const PER_MEMBER_MAX: usize = 16;
/// How many proposals all members together may have at a time.
const OF_MEMBERS_MAX: usize = 256;
const BYTES_MAX: usize = 64 << 10;
const CERTIFICATE_BYTES_MAX: usize = 4 << 10;
/// How far a sponsor's clock may be ahead.
const AHEAD_MS_MAX: u64 = 60 * 60 * 1000;

/// Why a proposal is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// The change does not fit the network as we know it.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The proposal is not acceptable, for the given reason. For example, its sponsor may not propose it, or it has
    /// lapsed.
    #[error("{0}")]
    Invalid(&'static str),
    /// The sponsor's organisation, or all members together, have reached the limit on proposals.
    #[error("too many changes that {0} has proposed wait for approval, or were declined in the last 30 days")]
    TooMany(OrgId),
}

/// A proposal, and what is derived from it.
#[derive(Clone, Debug)]
pub struct Filed {
    /// The proposal's [id](Proposal::id).
    pub id: Digest,
    /// The proposal, with the valid additions from every copy merged so far.
    pub proposal: Proposal,
    /// The [words] that an approver compares to check the change.
    pub words: Words,
    /// The proposal's status as of the last merge or review.
    pub status: ProposalStatus,
}

impl Filed {
    /// Whether it is neither declined nor past.
    pub fn can_pass(&self) -> bool {
        matches!(self.status, ProposalStatus::Open(_) | ProposalStatus::Signed)
    }
}

/// A bounded set of verified proposals.
#[derive(Clone, Debug)]
pub struct Docket {
    network: NetworkId,
    filed: BTreeMap<Digest, Filed>,
}

impl Docket {
    /// Begins with proposals that this node has verified and stored. Call [`review`](Self::review) next.
    pub fn new(network: NetworkId, roster: &Roster, stored: Vec<Proposal>) -> Self {
        let mut docket = Docket { network, filed: BTreeMap::new() };
        stored.into_iter().for_each(|proposal| docket.file(roster, proposal));
        docket
    }

    /// Iterates over all proposals, in the order of their ids.
    pub fn all(&self) -> impl Iterator<Item = &Filed> {
        self.filed.values()
    }

    /// Looks up a proposal by its id.
    pub fn find(&self, id: &Digest) -> Option<&Filed> {
        self.filed.get(id)
    }

    /// Adds a proposal, or merges the new additions from this copy of it. Additions that do not verify are left out.
    /// Returns whether anything was new.
    pub fn merge(&mut self, roster: &Roster, now_ms: u64, copy: Proposal) -> Result<bool, MergeError> {
        let id = copy.id(roster);
        let before = self.find(&id).map(|filed| filed.proposal.clone());
        if before.is_none() {
            self.check_new(roster, now_ms, &id, &copy)?;
            self.file(roster, Proposal { certificate: None, declines: BTreeMap::new(), ..copy.clone() });
        }
        // Two organisations may propose the same change at once. A signature then counts for both proposals.
        let is_twin = |filed: &&mut Filed| is_same_change(&filed.proposal.change, &copy.change);
        let mut twins: Vec<_> = self.filed.values_mut().filter(is_twin).collect();
        let alive = twins.iter().filter(|twin| !matches!(twin.status, ProposalStatus::Declined(_)));
        let consents = alive.flat_map(|twin| &twin.proposal.change.consents).chain(&copy.change.consents);
        let consents: Vec<_> = consents.cloned().collect();
        for filed in &mut twins {
            if filed.id == id {
                add_certificate(&mut filed.proposal, &copy);
                add_declines(roster, filed, &copy);
            }
            if filed.status != ProposalStatus::Past {
                add_consents(roster, &mut filed.proposal.change, &consents);
                filed.status = filed.proposal.status(roster);
            }
        }
        Ok(before.as_ref() != self.find(&id).map(|filed| &filed.proposal))
    }

    /// Updates each proposal's status after a change of the roster, and drops proposals that have lapsed or are past. A
    /// proposal that has admitted a node is kept until it lapses, so that the node can fetch its certificate.
    pub fn review(&mut self, roster: &Roster, now_ms: u64) {
        self.filed.retain(|_, Filed { proposal, status, .. }| {
            let fits = check(roster, &proposal.change).is_ok() && roster.member(proposal.sponsor).is_some();
            *status = if fits { proposal.status(roster) } else { ProposalStatus::Past };
            let is_admitted = proposal.admission.as_ref().is_some_and(|it| roster.member(it.node).is_some());
            (fits || is_admitted) && now_ms < proposal.made_ms.saturating_add(LIFETIME_MS)
        });
    }

    fn file(&mut self, roster: &Roster, proposal: Proposal) {
        let id = proposal.id(roster);
        let words = words(self.network, &proposal.change);
        let status = proposal.status(roster);
        self.filed.insert(id, Filed { id, proposal, words, status });
    }

    fn check_new(&self, roster: &Roster, now_ms: u64, id: &Digest, proposal: &Proposal) -> Result<(), MergeError> {
        let invalid = |reason| Err(MergeError::Invalid(reason));
        let Some(sponsor) = roster.member(proposal.sponsor).filter(|it| it.key.verifies(&id.0, &proposal.signature))
        else {
            return invalid("no node of the network has proposed it");
        };
        if !(now_ms.saturating_sub(LIFETIME_MS - 1)..now_ms + AHEAD_MS_MAX).contains(&proposal.made_ms) {
            return invalid("it has lapsed, or its sponsor's clock is wrong");
        }
        if proposal.to_bytes().len() > BYTES_MAX {
            return invalid("it is too large");
        }
        let part = &proposal.change.part;
        let is_own = sponsor.org == *proposal.subject();
        // A proposal about another organisation must keep or remove all of that organisation's nodes, or carry its
        // root's signature. Otherwise anybody could ask an operator to sign a stranger's node into their own
        // organisation.
        let keeps_nodes = part.nodes.is_empty() || roster.part(proposal.subject()) == Some(part);
        let is_vouched_for = keeps_nodes || proposal.is_signed_by(proposal.subject());
        if !is_own && (!is_vouched_for || proposal.admission.is_some()) {
            return invalid("only an organisation itself proposes its nodes and keys");
        }
        check(roster, &proposal.change)?;
        if webpki::anchor_from_trusted_cert(&CertificateDer::from(&part.org.ca_certificate[..])).is_err()
            && roster.part(proposal.subject()).is_none_or(|before| before.org != part.org)
        {
            return invalid("the organisation's CA certificate cannot be used");
        }
        let sponsors = || self.all().filter_map(|filed| roster.owner(filed.proposal.sponsor));
        let own = sponsors().filter(|org| **org == sponsor.org).count();
        let has_room = match roster.is_core(&sponsor.org) {
            true => own < PER_CORE_MAX,
            false => own < PER_MEMBER_MAX && sponsors().filter(|org| !roster.is_core(org)).count() < OF_MEMBERS_MAX,
        };
        if has_room { Ok(()) } else { Err(MergeError::TooMany(sponsor.org.clone())) }
    }
}

/// Like [`Roster::check`], but signatures may be missing.
fn check(roster: &Roster, change: &NetworkChange) -> Result<(), ChangeError> {
    match roster.check(change) {
        Err(ChangeError::NotApproved { .. }) => Ok(()),
        checked => checked,
    }
}

/// Adds the consents that verify and come from the core or from the organisation that the change is about.
fn add_consents(roster: &Roster, change: &mut NetworkChange, consents: &[(OrgId, Signature)]) {
    for consent @ (org, _) in consents {
        let Err(at) = change.consents.binary_search_by(|(signer, _)| signer.cmp(org)) else { continue };
        if roster.is_core(org) || *org == change.part.org.id {
            change.consents.insert(at, consent.clone());
            if check(roster, change).is_err() {
                change.consents.remove(at);
            }
        }
    }
}

fn add_certificate(proposal: &mut Proposal, copy: &Proposal) {
    if let (Some(admission), None, Some((certificate, signature))) =
        (&proposal.admission, &proposal.certificate, &copy.certificate)
        && certificate.len() <= CERTIFICATE_BYTES_MAX
        && proposal.change.part.org.root_key.verifies(&admission.signed(certificate).0, signature)
    {
        proposal.certificate.clone_from(&copy.certificate);
    }
}

fn add_declines(roster: &Roster, Filed { id, proposal, .. }: &mut Filed, copy: &Proposal) {
    for (org, decline @ (node, signature)) in &copy.declines {
        let counts = roster.is_core(org) || org == proposal.subject() || roster.owner(proposal.sponsor) == Some(org);
        if counts
            && !proposal.declines.contains_key(org)
            && roster.member(*node).is_some_and(|it| it.org == *org && it.key.verifies(&declined(id).0, signature))
        {
            proposal.declines.insert(org.clone(), *decline);
        }
    }
}
