//! This module reads the system ledger's history, from its blocks or from a hidden member's extract.

use super::{GlobalLedger, StoreError};
use crate::state_machine::SystemState;
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_types::entry::SystemChange;
use waybill_types::{Height, Leaf, LedgerEntry, LedgerId, NetworkChange, Outcome};

impl GlobalLedger {
    /// Returns the height of the first block of the system ledger after `after` that may have leaves on this node. A
    /// hidden member has no leaves of most blocks.
    pub fn next_system_block(&self, after: Height) -> Option<Height> {
        match self.extract_in_use() {
            Some(extract) => extract.leaves().map(|leaf| leaf.height).find(|height| *height > after),
            None => Some(after + 1).filter(|next| *next <= self.whole_height(LedgerId::SYSTEM)),
        }
    }

    /// Returns the height of the last block before `time_ms` (in milliseconds since 1970) of which our extract has a
    /// leaf, or 0 if there is no such block. Returns `None` if this node uses no extract.
    pub fn last_extracted_before(&self, time_ms: u64) -> Option<Height> {
        Some(self.extract_in_use()?.leaves().rfind(|leaf| leaf.time_ms < time_ms).map_or(0, |leaf| leaf.height))
    }

    /// The leaves of the system ledger here from the first on, read as the iterator advances.
    pub fn system_leaves(&self) -> Box<dyn Iterator<Item = Result<Vec<Leaf>, StoreError>> + '_> {
        let Some(extract) = self.extract_in_use() else {
            return Box::new((1..=self.whole_height(LedgerId::SYSTEM)).map(|height| self.system_block(height)));
        };
        let entry = LedgerEntry::Config(self.system().config().as_ref().clone());
        let first =
            Leaf { height: 1, time_ms: self.genesis.created_ms, origin: None, entry, outcome: Outcome::Recorded };
        Box::new([Ok(vec![first]), Ok(extract.leaves().cloned().collect())].into_iter())
    }

    /// Every change of the network that this node knows, in order, with its signatures.
    pub fn network_changes(&self) -> Result<Vec<NetworkChange>, StoreError> {
        if let Some(extract) = self.extract_in_use() {
            return Ok(changes_in(extract.leaves()).collect());
        }
        let (read_to, changes) = &mut *self.changes.lock();
        while *read_to < self.whole_height(LedgerId::SYSTEM) {
            changes.extend(changes_in(self.system_block(*read_to + 1)?.iter()));
            *read_to += 1;
        }
        Ok(changes.clone())
    }

    /// The state after an earlier block of the system ledger. It executes all blocks up to there.
    pub fn system_at(&self, height: Height) -> Result<Arc<SystemState>, StoreError> {
        self.replay_system(&self.system(), 1..=height)
    }

    /// The system ledger's state without our home, as far as this node knows it.
    pub fn system_on_ledger(&self) -> Arc<SystemState> {
        self.memory.read().newest().clone()
    }

    /// The system's state after these stored blocks, given the state before them.
    pub(super) fn replay_system(
        &self,
        before: &Arc<SystemState>,
        heights: RangeInclusive<Height>,
    ) -> Result<Arc<SystemState>, StoreError> {
        if heights.is_empty() {
            return Ok(before.clone());
        }
        let mut state = (*heights.start() > 1).then(|| (**before).clone());
        for height in heights {
            let leaves = self.system_block(height)?;
            self.scrutiny.learn(&leaves);
            SystemState::replay(&mut state, &leaves);
        }
        Ok(state.map_or_else(|| before.clone(), Arc::new))
    }

    pub(super) fn system_block(&self, height: Height) -> Result<Vec<Leaf>, StoreError> {
        self.stored_leaves(LedgerId::SYSTEM, height)?.ok_or_else(|| StoreError::missing(LedgerId::SYSTEM, height))
    }
}

fn changes_in<'a>(leaves: impl Iterator<Item = &'a Leaf>) -> impl Iterator<Item = NetworkChange> {
    leaves.filter_map(|leaf| match (&leaf.entry, leaf.outcome) {
        (LedgerEntry::System(SystemChange::ChangeNetwork(change)), Outcome::Recorded) => Some(change.clone()),
        _ => None,
    })
}
