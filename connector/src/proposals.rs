//! This module tracks the new batches and rewrites that this node has stored and may still put on a ledger.
//!
//! A missing entry does not prove that a payload is garbage. The entry may still be waiting in a queue, here or at a
//! replica, even if it was submitted before a restart. But a node's ledger entries are executed in the order in which
//! it submitted them, and a later entry shuts out all earlier ones that have not been executed. Once any later entry of
//! ours has been executed, the ledger therefore shows a proposal's fate.

use crate::model::{Label, Origin};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::{Commitment, Height, LedgerId, NodeId, Offset};

/// How long a gateway has to ask for a batch to be sequenced after handing it over. The gateway itself gives up after
/// ten seconds.
const PARKED_MAX: Duration = Duration::from_secs(60);

/// A node's proposals. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Proposals {
    ledgers: Arc<Mutex<HashMap<LedgerId, LedgerProposals>>>,
    parked: Arc<Mutex<Parked>>,
}

#[derive(Debug)]
struct LedgerProposals {
    /// The number of open proposals, by the height of the last executed block when they began.
    open: BTreeMap<Height, usize>,
    /// The number of proposals that were dropped without an outcome. It starts at 1, which stands for all proposals of
    /// earlier processes.
    abandoned: u64,
    /// How many of the abandoned proposals can no longer be executed, because a later ledger entry has shut them out.
    shut_out: u64,
    has_unused: bool,
}

impl Default for LedgerProposals {
    fn default() -> Self {
        LedgerProposals { open: BTreeMap::new(), abandoned: 1, shut_out: 0, has_unused: false }
    }
}

/// The proposals for batches that a gateway has handed over, but has not yet asked to have sequenced.
#[derive(Debug, Default)]
struct Parked {
    by_payload: HashMap<Commitment, (Proposal, Instant)>,
    /// The size of `by_payload` at which overdue proposals are next dropped.
    sweep_at: usize,
}

/// The right to submit one ledger entry, as often as necessary. The entry must not be submitted after the proposal is
/// dropped.
#[derive(Debug)]
pub struct Proposal {
    ledgers: Arc<Mutex<HashMap<LedgerId, LedgerProposals>>>,
    ledger: LedgerId,
    after: Height,
    from: Offset,
    abandoned_before: u64,
    /// Whether the ledger names the payload. It is `None` until the entry has been executed.
    is_used: Option<bool>,
}

impl Proposals {
    /// Begins a proposal. `position` gives the last executed block and the log's end, and must not block.
    pub fn open(&self, ledger: LedgerId, position: impl FnOnce() -> (Height, Offset)) -> Proposal {
        let mut ledgers = self.ledgers.lock();
        let known = ledgers.entry(ledger).or_default();
        let (after, from) = position();
        *known.open.entry(after).or_default() += 1;
        Proposal {
            ledgers: self.ledgers.clone(),
            ledger,
            after,
            from,
            abandoned_before: known.abandoned,
            is_used: None,
        }
    }

    /// Returns a height such that every proposal that began below it has been executed here or never will be. Returns
    /// `None` while the fate of abandoned proposals is open, which lasts until any later proposal is executed.
    /// `executed` gives the last executed block, and must not block.
    pub fn decided_below(&self, ledger: LedgerId, executed: impl FnOnce() -> Height) -> Option<Height> {
        self.parked.lock().drop_overdue();
        let ledgers = self.ledgers.lock();
        let known = ledgers.get(&ledger).filter(|known| known.shut_out == known.abandoned)?;
        Some(known.open.keys().next().map_or(Height::MAX, |after| *after).min(executed()))
    }

    /// Whether payloads have been left unused since the last call.
    pub fn take_unused(&self, ledger: LedgerId) -> bool {
        self.ledgers.lock().get_mut(&ledger).is_some_and(|known| std::mem::take(&mut known.has_unused))
    }

    pub(crate) fn forget(&self, deleted: LedgerId) {
        self.ledgers.lock().remove(&deleted);
    }

    /// Keeps a proposal open until a gateway [claims](Self::claim) it, or until it is overdue.
    pub(crate) fn park(&self, payload: Commitment, proposal: Proposal) {
        let mut parked = self.parked.lock();
        parked.by_payload.insert(payload, (proposal, Instant::now()));
        if parked.by_payload.len() >= parked.sweep_at {
            parked.drop_overdue();
        }
    }

    pub(crate) fn claim(&self, payload: &Commitment) -> Option<Proposal> {
        self.parked.lock().by_payload.remove(payload).map(|(proposal, _)| proposal)
    }
}

impl Parked {
    fn drop_overdue(&mut self) {
        self.by_payload.retain(|_, (_, since)| since.elapsed() < PARKED_MAX);
        self.sweep_at = 2 * self.by_payload.len() + 1024;
    }
}

impl Proposal {
    /// Ends the proposal, because its entry has been executed, with whatever outcome. `is_used` says whether the ledger
    /// now names its payload.
    pub fn executed(mut self, is_used: bool) {
        self.is_used = Some(is_used);
    }

    pub(crate) fn ledger(&self) -> LedgerId {
        self.ledger
    }

    /// The label of a new batch.
    pub(crate) fn label(&self, node: NodeId) -> Label {
        self.label_from(node, self.from)
    }

    /// The label of a payload whose batch begins at `from` or later.
    pub(crate) fn label_from(&self, node: NodeId, from: Offset) -> Label {
        Label { ledger: self.ledger, origin: Origin::Proposed { node, after: self.after, from } }
    }
}

impl Drop for Proposal {
    fn drop(&mut self) {
        let mut ledgers = self.ledgers.lock();
        let known = ledgers.entry(self.ledger).or_default();
        match known.open.get_mut(&self.after) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = known.open.remove(&self.after),
        }
        known.has_unused |= self.is_used != Some(true);
        match self.is_used {
            Some(_) => known.shut_out = known.shut_out.max(self.abandoned_before),
            None => known.abandoned += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::Digest;

    const LEDGER: LedgerId = LedgerId::SYSTEM;

    #[test]
    fn nothing_is_decided_until_a_later_entry_has_executed() {
        let proposals = Proposals::default();
        let open = |after| proposals.open(LEDGER, || (after, 0));
        let decided = || proposals.decided_below(LEDGER, || 9);
        assert_eq!(decided(), None, "an earlier process may have submitted something");
        let slow = open(3);
        open(4).executed(true);
        assert_eq!((decided(), proposals.take_unused(LEDGER)), (Some(3), false));

        let concurrent = open(5);
        drop(slow);
        concurrent.executed(true);
        assert_eq!(decided(), None, "it may have been submitted before the abandoned one");
        open(6).executed(true);
        assert_eq!((decided(), proposals.take_unused(LEDGER)), (Some(9), true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_parked_proposal_can_be_claimed_once_and_not_after_it_counts_as_decided() {
        let proposals = Proposals::default();
        let [prompt, late] = [1, 2].map(|byte| Commitment(Digest([byte; 32])));
        [prompt, late].into_iter().for_each(|payload| proposals.park(payload, proposals.open(LEDGER, || (3, 0))));
        proposals.claim(&prompt).unwrap().executed(true);
        assert!(proposals.claim(&prompt).is_none());
        assert_eq!(proposals.decided_below(LEDGER, || 9), Some(3));
        tokio::time::advance(PARKED_MAX).await;
        assert_eq!(proposals.decided_below(LEDGER, || 9), None);
        assert!(proposals.claim(&late).is_none());
    }
}
