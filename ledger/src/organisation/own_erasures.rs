//! The batches of which an organisation has erased its own copies, because a removal has put their ledger out of its reach.
//!
//! No other organisation hears of them. At our nodes they count as [erasures](crate::state_machine::Erasure::is_own) of whole batches.

use crate::state_machine::ERASURES_MAX;
use std::collections::BTreeMap;
use waybill_types::{LedgerId, Offset, codec_struct};

/// How many ranges one erasure can have. A file takes several if it was sent together with others.
pub const RANGES_MAX: usize = 65_536;

/// What an operator has erased with one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnErasure {
    /// The partition.
    pub ledger: LedgerId,
    /// The first and last offsets of whole batches.
    pub ranges: Vec<(Offset, Offset)>,
    /// When, in milliseconds since 1970.
    pub time_ms: u64,
    /// Why.
    pub reason: String,
}
codec_struct!(OwnErasure { ledger, ranges, time_ms, reason });

/// All of an organisation's. They are never forgotten, since an old backup could bring the batches back.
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

    /// The partitions that have any.
    pub fn ledgers(&self) -> impl Iterator<Item = LedgerId> {
        self.by_ledger.keys().copied()
    }

    /// Those of a partition, oldest first. They may overlap.
    pub fn of(&self, ledger: LedgerId) -> &[OwnErasure] {
        self.by_ledger.get(&ledger).map_or(&[], Vec::as_slice)
    }

    /// The ranges of all those.
    pub fn ranges(&self, ledger: LedgerId) -> Vec<(Offset, Offset)> {
        self.of(ledger).iter().flat_map(|erasure| &erasure.ranges).copied().collect()
    }

    /// Whether any has one of these offsets.
    pub fn touch(&self, ledger: LedgerId, first: Offset, last: Offset) -> bool {
        self.of(ledger).iter().flat_map(|erasure| &erasure.ranges).any(|range| range.0 <= last && range.1 >= first)
    }

    /// False if it is invalid, or the partition has too many. A repetition changes nothing.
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
