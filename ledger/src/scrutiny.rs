//! This module holds the checks that a node makes on other organisations' blocks, beyond their certificate.
//!
//! A certificate says only that the replicas vouch for the blocks. It does not prove that a key in them is a partner's:
//! only the partner's [root](crate::keyring) can do that. And where one organisation sequences alone, nobody else has
//! checked the envelopes' signatures. Learners and the global ledger therefore accept certified blocks only if receipts
//! made from them would verify.

use crate::epochs::{Terms, admitted, decided, taken_over};
use crate::findings::{Check, Finding, Findings, Subject};
use crate::keyring::Keyring;
use crate::partition::{ProvedLeaf, Tip, VerifiedBlock, VerifiedCut, VerifyError, verify_range_by};
use crate::signatures;
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use waybill_types::entry::SystemChange;
use waybill_types::{
    Block, Body, Certificate, Codec, Header, Height, Leaf, LedgerEntry, LedgerId, Member, Membership, NetworkId,
    NodeId, Outcome, PublicKey, Reconfiguration, Rules,
};

/// How long an unknown key is refused without raising an alert, since it may only mean that our copy of the system
/// ledger is behind.
const UNKNOWN_KEY_GRACE: Duration = Duration::from_secs(30);
/// How many suspects may wait to be examined. Dropping further ones is safe, because a real fork keeps producing them.
const SUSPECTS_MAX: usize = 64;

/// Why certified blocks are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Forgery {
    /// The key may be certified in a block of the system ledger that is not here yet.
    #[error("it names a key for node {} that the root of {} is not known to have certified", .0.node, .0.org)]
    UnknownKey(Member),
    /// No key is known for a node that has signed something. That can be innocent: after a crash, a partition can know
    /// a node before our copy of the system ledger has caught up.
    #[error("block {1} has something in the name of node {0}, for which no root is known to have certified a key")]
    UnknownSigner(NodeId, Height),
    /// An envelope or a pull request is not by the node that it names.
    #[error("block {1} has something in the name of node {0} which that node has not signed")]
    NotSigned(NodeId, Height),
    /// An envelope has other ledger entries than those that were signed.
    #[error("block {0} has entries that differ from those that were signed")]
    Altered(Height),
}

/// A certificate that does not fit our copy of its ledger, with the headers that came with it. Not verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspect {
    /// The certificate that does not fit.
    pub certificate: Certificate,
    /// Consecutive headers up to its height, if any.
    pub headers: Vec<Header>,
}

/// A node's keyring, and the checks that use it. Clones share the keyring. The default value checks nothing.
#[derive(Clone, Debug, Default)]
pub struct Scrutiny {
    shared: Arc<Shared>,
    findings: Findings,
    /// The height of the system ledger up to which keys count, and the rules in force there. With `None`, every known
    /// key counts.
    as_of: Option<(Height, Rules)>,
}

#[derive(Debug, Default)]
struct Shared {
    keyring: RecursiveRwLock<Keyring>,
    /// The block of the system ledger that has certified each key, except for those of the genesis.
    certified_at: RecursiveRwLock<BTreeMap<(NodeId, PublicKey), Height>>,
    is_in_force: AtomicBool,
    /// Since when each ledger has been refused for an unknown key.
    unknown_since: Mutex<BTreeMap<LedgerId, Instant>>,
    suspects: Mutex<Vec<Suspect>>,
}

impl Scrutiny {
    pub(crate) fn new(keyring: Keyring) -> Self {
        let shared = Shared { keyring: RecursiveRwLock::new(keyring), ..Shared::default() };
        Scrutiny { shared: Arc::new(shared), ..Scrutiny::default() }
    }

    pub(crate) fn reporting_to(self, findings: Findings) -> Self {
        Scrutiny { findings, ..self }
    }

    /// The checks of a node whose system ledger ends at this height, under these rules.
    pub(crate) fn as_of(&self, height: Height, rules: Rules) -> Self {
        Scrutiny { as_of: Some((height, rules)), ..self.clone() }
    }

    /// Returns the checks for the system ledger. Its own blocks certify the keys, so only the roots that sign a
    /// takeover are checked.
    pub fn of_roots(&self) -> Self {
        self.as_of(Height::MAX, Rules::FIRST)
    }

    /// Every certified key that this node knows.
    pub fn keyring(&self) -> RecursiveRwLockReadGuard<'_, Keyring> {
        self.shared.keyring.read()
    }

    /// Learns the keys from the network changes among these leaves of the system ledger.
    pub(crate) fn learn<'a>(&self, leaves: impl IntoIterator<Item = &'a Leaf>) {
        for leaf in leaves.into_iter().filter(|leaf| leaf.outcome == Outcome::Recorded) {
            if let LedgerEntry::System(SystemChange::ChangeNetwork(change)) = &leaf.entry {
                let mut keyring = self.shared.keyring.write();
                let new: Vec<_> = change.part.nodes.iter().filter(|node| !keyring.certifies(&node.member())).collect();
                keyring.learn(change);
                self.shared.certified_at.write().extend(new.iter().map(|node| ((node.id, node.key), leaf.height)));
            }
        }
    }

    /// Replaces the keyring. That is needed because a keyring accepts changes only in order, and an extract can gain
    /// changes that precede those it already has.
    pub(crate) fn begin_anew(&self, keyring: Keyring) {
        *self.shared.keyring.write() = keyring;
        self.shared.certified_at.write().clear();
    }

    /// See [`Keyring::learn_own`].
    pub(crate) fn learn_own(&self, part: &waybill_types::OrganisationNodes) {
        self.shared.keyring.write().learn_own(part);
    }

    /// Switches the checks on if the network's rules require them. They must begin with the rules, and not with a
    /// node's release, since all nodes must accept the same blocks.
    pub(crate) fn follow(&self, rules: Rules) {
        self.shared.is_in_force.store(rules.keys_need_roots(), Ordering::Relaxed);
    }

    /// Verifies blocks like [`verify_range`](crate::partition::verify_range), allowing for takeovers, and then applies
    /// the checks of this module. If the blocks do not continue `tip`, their certificate is noted as a suspect.
    pub fn verify_range(
        &self,
        tip: &Tip,
        blocks: &[Block],
        certificate: &Certificate,
        orderers: &Membership,
    ) -> Result<(), VerifyError> {
        let headers = blocks.iter().map(|block| block.header.clone());
        let verified = verify_range_by(&self.keyring(), tip, blocks, certificate, orderers);
        let verified = verified.inspect_err(|_| self.suspect(certificate, headers))?;
        let checked = self.check_blocks(tip.network, orderers, blocks, verified.blocks());
        checked.map_err(|_| VerifyError::Forged(verified.tip().height))
    }

    /// Checks blocks that `orderers` have certified, given also in their verified form.
    pub(crate) fn check_blocks(
        &self,
        network: NetworkId,
        orderers: &Membership,
        blocks: &[Block],
        verified: &[VerifiedBlock],
    ) -> Result<(), Forgery> {
        let Some(first) = blocks.first() else { return Ok(()) };
        self.judge(first.header.ledger, |keyring| {
            self.check_keys(keyring, &orderers.members)?;
            for leaf in verified.iter().flat_map(|block| &block.leaves) {
                if let (LedgerEntry::Config(config), Outcome::Recorded) = (&leaf.entry, leaf.outcome) {
                    self.check_keys(keyring, &config.origins)?;
                }
                self.check_keys(keyring, admitted(leaf))?;
                decided(leaf).map_or(Ok(()), |next| self.check_step(keyring, next))?;
                if let Some(takeover) = taken_over(leaf) {
                    self.check_keys(keyring, &takeover.membership().members)?;
                }
            }
            if !orderers.is_of_one_organisation() {
                return Ok(());
            }
            blocks
                .iter()
                .zip(verified)
                .try_for_each(|(block, verified)| check_signatures(keyring, network, block, verified))
        })
    }

    /// Checks that roots have certified these nodes' keys. The nodes are a ledger's replicas, or other nodes that it
    /// names.
    pub(crate) fn check_members(&self, ledger: LedgerId, members: &[Member]) -> Result<(), Forgery> {
        self.judge(ledger, |keyring| self.check_keys(keyring, members))
    }

    /// Checks the keys that a cut names.
    pub fn check_cut(&self, VerifiedCut { cut, head }: &VerifiedCut) -> Result<(), Forgery> {
        let mut takeovers = cut.epoch_ends.iter().filter_map(|end| taken_over(&end.signed.leaf));
        if let Some(takeover) = takeovers.find(|takeover| !self.keyring().knows_parties_of(takeover)) {
            return Err(Forgery::UnknownKey(takeover.successor.clone()));
        }
        let mut steps = cut.epoch_ends.iter().filter_map(|end| decided(&end.signed.leaf));
        self.judge(cut.tip.ledger, |keyring| {
            self.check_keys(keyring, &head.state_machine.submitters().keys().cloned().collect::<Vec<_>>())?;
            self.check_keys(keyring, &head.state_machine.terms().at(0).membership.members)?;
            steps.try_for_each(|next| self.check_step(keyring, next))
        })
    }

    /// Whether roots have certified the replicas of these epochs, and signed the takeovers among the leaves that began
    /// them.
    pub(crate) fn are_certified(&self, ledger: LedgerId, terms: &Terms, ends: &[ProvedLeaf]) -> bool {
        let mut takeovers = ends.iter().filter_map(|end| taken_over(&end.signed.leaf));
        takeovers.all(|takeover| self.keyring().knows_parties_of(takeover))
            && terms.iter().all(|term| self.check_members(ledger, &term.membership.members).is_ok())
    }

    /// Notes a certificate that may belong to a [fork](crate::fork). Only the latest of each ledger is kept.
    pub fn suspect(&self, certificate: &Certificate, headers: impl IntoIterator<Item = Header>) {
        let mut suspects = self.shared.suspects.lock();
        suspects.retain(|other| other.certificate.checkpoint.ledger != certificate.checkpoint.ledger);
        if suspects.len() < SUSPECTS_MAX {
            suspects.push(Suspect { certificate: certificate.clone(), headers: headers.into_iter().collect() });
        }
    }

    /// Takes the certificates that were noted.
    pub fn take_suspects(&self) -> Vec<Suspect> {
        std::mem::take(&mut *self.shared.suspects.lock())
    }

    fn judge(&self, ledger: LedgerId, check: impl FnOnce(&Keyring) -> Result<(), Forgery>) -> Result<(), Forgery> {
        if !self
            .as_of
            .map_or_else(|| self.shared.is_in_force.load(Ordering::Relaxed), |(_, rules)| rules.keys_need_roots())
        {
            return Ok(());
        }
        let checked = check(&self.keyring());
        let mut unknown_since = self.shared.unknown_since.lock();
        let Err(forgery) = &checked else {
            unknown_since.remove(&ledger);
            return checked;
        };
        let may_be_certified_later = matches!(forgery, Forgery::UnknownKey(_) | Forgery::UnknownSigner(..));
        if !may_be_certified_later
            || unknown_since.entry(ledger).or_insert_with(Instant::now).elapsed() >= UNKNOWN_KEY_GRACE
        {
            let finding = Finding::failed(Check::ForgedSignature, Subject::Topic).on(ledger);
            self.findings.raise(finding.with("reason", forgery));
        }
        checked
    }

    fn check_keys(&self, keyring: &Keyring, members: &[Member]) -> Result<(), Forgery> {
        let certified_at = self.shared.certified_at.read();
        let last = self.as_of.map_or(Height::MAX, |(height, _)| height);
        let is_later =
            |member: &Member| certified_at.get(&(member.node, member.key)).is_some_and(|height| *height > last);
        let unknown = members.iter().find(|member| !keyring.certifies(member) || is_later(member));
        unknown.map_or(Ok(()), |member| Err(Forgery::UnknownKey(member.clone())))
    }

    fn check_step(&self, keyring: &Keyring, next: &Reconfiguration) -> Result<(), Forgery> {
        self.check_keys(keyring, &next.membership.members).and_then(|()| self.check_keys(keyring, &next.origins))
    }
}

fn check_signatures(
    keyring: &Keyring,
    network: NetworkId,
    block: &Block,
    verified: &VerifiedBlock,
) -> Result<(), Forgery> {
    let Header { ledger, height, .. } = block.header;
    // Unlike the decoding for execution, this compares each envelope's root with its ledger entries.
    let body = Body::from_bytes(&block.body).map_err(|_| Forgery::Altered(height))?;
    let not_signed_by = |node| match keyring.keys_of(node).next() {
        Some(_) => Forgery::NotSigned(node, height),
        None => Forgery::UnknownSigner(node, height),
    };
    for envelope in &body.envelopes {
        let has_signed =
            |member: &Member| signatures::verify(&member.key, &envelope.header.preimage(), &envelope.signature);
        if !keyring.keys_of(envelope.header.origin).any(has_signed) {
            return Err(not_signed_by(envelope.header.origin));
        }
    }
    for leaf in verified.leaves.iter().filter(|leaf| leaf.outcome == Outcome::Recorded) {
        if let (Some((header, _)), LedgerEntry::Retrieve(retrieve)) = (&leaf.origin, &leaf.entry)
            && let Some(signed) = retrieve.signed_request(network, ledger, header.origin)
        {
            let asked = &signed.request;
            let has_signed =
                |member: &Member| member.org == retrieve.receiver && signatures::verify_request(&signed, &member.key);
            let is_asked = asked.first <= retrieve.first && retrieve.last <= asked.last;
            if !is_asked || !keyring.keys_of(asked.signer).any(has_signed) {
                return Err(not_signed_by(asked.signer));
            }
        }
    }
    Ok(())
}
