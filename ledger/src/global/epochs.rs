//! This module tracks the current and past replicas of each ledger, from the reconfigurations in its blocks.

use super::GlobalLedger;
use super::keys::Key;
use super::stage::Stage;
use crate::epochs::{Term, Terms};
use crate::partition::Tip;
use std::sync::Arc;
use waybill_types::{Epoch, Leaf, LedgerId, Membership, NodeId, codec_struct};

/// An epoch of a ledger other than its first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownEpoch {
    /// The ledger that the epoch belongs to.
    pub ledger: LedgerId,
    /// The leaf that started it: a vote in the last block of the previous epoch, or a takeover.
    pub leaf_index: u64,
    /// Executed time of that block, in milliseconds since 1970.
    pub time_ms: u64,
    /// Where it begins, and the membership.
    pub term: Term,
}
codec_struct!(KnownEpoch { ledger, leaf_index, time_ms, term });

/// Stages the epoch that a certified leaf starts, if any.
pub(super) fn stage_epoch(
    stage: &mut Stage<'_>,
    ledger: LedgerId,
    leaf_index: u64,
    leaf: &Leaf,
) -> Option<Arc<KnownEpoch>> {
    let known = KnownEpoch { ledger, leaf_index, time_ms: leaf.time_ms, term: Term::begun_by(leaf)? };
    stage.put(&Key::Epoch(ledger, known.term.membership.epoch), &known);
    Some(Arc::new(known))
}

impl GlobalLedger {
    /// A ledger's current replicas according to the blocks stored here, or `None` if the ledger is unknown.
    /// [Subscribers](GlobalLedger::subscribe) are notified when they change.
    pub fn membership_of(&self, ledger: LedgerId) -> Option<Arc<Membership>> {
        Some(self.terms_of(ledger)?.current().membership.clone())
    }

    /// All epochs of a ledger according to the blocks stored here, or `None` if the ledger is unknown.
    pub fn terms_of(&self, ledger: LedgerId) -> Option<Terms> {
        let first = self.first_membership(ledger)?;
        let later = self.epochs_of(ledger).iter().map(|known| known.term.clone()).collect();
        Terms::with_later(Arc::new(first), later)
    }

    /// The ledgers whose current epoch came from a reconfiguration and has this node as a replica. Their topics'
    /// placements may not list it.
    pub fn ledgers_joined_by(&self, node: NodeId) -> Vec<LedgerId> {
        let memory = self.memory.read();
        let current = memory.epochs.iter().filter_map(|(ledger, epochs)| Some((ledger, &epochs.last()?.term)));
        let joined = current.filter(|(_, term)| term.membership.index_of(node).is_some());
        joined.map(|(ledger, _)| *ledger).collect()
    }

    /// Returns the epoch that a chain is in according to its own leaves. A command may already have told us of later
    /// epochs.
    pub(super) fn term_after<'t>(&self, tip: &Tip, terms: &'t Terms) -> &'t Term {
        let begun = self.epochs_of(tip.ledger).iter().take_while(|known| known.leaf_index < tip.tree.size()).count();
        terms.iter().nth(begun).unwrap_or(terms.current())
    }

    /// Where an epoch of a ledger began.
    pub(super) fn epoch_of(&self, ledger: LedgerId, epoch: Epoch) -> Option<Arc<KnownEpoch>> {
        self.epochs_of(ledger).into_iter().find(|known| known.term.membership.epoch == epoch)
    }

    /// A ledger's first replicas, according to the genesis and the system ledger as stored here.
    fn first_membership(&self, ledger: LedgerId) -> Option<Membership> {
        if ledger == LedgerId::SYSTEM {
            return Some(self.genesis.system_membership());
        }
        let known = self.topic_by_id(ledger.topic)?;
        known.topic.first_membership(ledger.partition, self.system().founders())
    }
}
