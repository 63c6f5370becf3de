//! This module records the batches of which an organisation has erased only its own copies.
//!
//! Such an erasure is needed when a removal from the network has put the batches' ledger out of the organisation's
//! reach. No other organisation hears of it. Our own nodes treat it like other
//! [erasures](crate::state_machine::Erasure::is_own) of whole batches.

use crate::state_machine::ERASURES_MAX;
use std::collections::BTreeMap;
use waybill_types::{LedgerId, Offset, codec_struct};

/// The maximum number of ranges in one erasure. A file needs several ranges if it was sent together with other files.
pub const RANGES_MAX: usize = 65_536;

/// What an operator has erased with one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnErasure {
    /// The partition that contains the batches.
    pub ledger: LedgerId,
    /// The erased ranges, each as its first and last offset. They cover whole batches.
    pub ranges: Vec<(Offset, Offset)>,
    /// When the operator erased the batches, in milliseconds since 1970.
    pub time_ms: u64,
    /// The reason that the operator gave.
    pub reason: String,
}
codec_struct!(OwnErasure { ledger, ranges, time_ms, reason });

/// All erasures of an organisation's own copies. They are never forgotten, since an old backup could bring the batches
/// back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnErasures {
    by_ledger: BTreeMap<LedgerId, Vec<OwnErasure>>,
}
codec_struct!(OwnErasures { by_ledger });

impl OwnErasures {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.by_ledger.is_empty()
    }

    /// Returns the partitions that have at least one erasure.
    pub fn ledgers(&self) -> impl Iterator<Item = LedgerId> {
        self.by_ledger.keys().copied()
    }

    /// Returns a partition's erasures, oldest first. They may overlap.
    pub fn of(&self, ledger: LedgerId) -> &[OwnErasure] {
        self.by_ledger.get(&ledger).map_or(&[], Vec::as_slice)
    }

    /// Returns the offset ranges of all of a partition's erasures.
    pub fn ranges(&self, ledger: LedgerId) -> Vec<(Offset, Offset)> {
        self.of(ledger).iter().flat_map(|erasure| &erasure.ranges).copied().collect()
    }

    /// Returns whether any of a partition's erasures overlaps the offsets from `first` to `last`.
    pub fn touch(&self, ledger: LedgerId, first: Offset, last: Offset) -> bool {
        self.of(ledger).iter().flat_map(|erasure| &erasure.ranges).any(|range| range.0 <= last && range.1 >= first)
    }

    /// Records an erasure. Returns false if it is invalid, or the partition has too many. Repeating an erasure succeeds
    /// and changes nothing.
    pub(super) fn add(&mut self, erasure: OwnErasure) -> bool {
        if self.of(erasure.ledger).iter().any(|known| known.ranges == erasure.ranges) {
            return true;
        }
        let is_valid = (1..=RANGES_MAX).contains(&erasure.ranges.len())
            && erasure.ranges.iter().all(|(first, last)| (0..=*last).contains(first) && *last < Offset::MAX)
            && self.of(erasure.ledger).len() < ERASURES_MAX;
        if is_valid {
            self.by_ledger.entry(erasure.ledger).or_default().push(erasure);
        }
        is_valid
    }
}
