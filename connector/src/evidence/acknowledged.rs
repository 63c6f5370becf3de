//! This module remembers the offsets that this process has acknowledged, so that a batch that is both prefetched and
//! requested is acknowledged only once.
//!
//! A ledger's offsets are forgotten when its configuration changes. A receipt that was given up while we had no access
//! is therefore made again once access is restored.

use std::collections::BTreeMap;
use std::collections::HashMap;
use waybill_types::{LedgerId, Offset};

/// The most ranges that are remembered per ledger. Adjacent ranges are merged, and the oldest are forgotten first.
const RANGES_PER_LEDGER_MAX: usize = 1024;

/// The most ledgers that are remembered. Forgetting a ledger costs at most a duplicate `Receive`, which is harmless.
const LEDGERS_MAX: usize = 16_384;

/// Sets of offsets, by ledger, as ranges. Each has the version of the configuration under which it was acknowledged.
#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    ledgers: HashMap<LedgerId, (u32, BTreeMap<Offset, Offset>)>,
}

impl Acknowledged {
    /// Records a batch. Returns false if it was already recorded under this configuration.
    pub fn insert(&mut self, ledger: LedgerId, config_version: u32, first: Offset, last: Offset) -> bool {
        if self.ledgers.len() >= LEDGERS_MAX && !self.ledgers.contains_key(&ledger) {
            self.ledgers.clear();
        }
        let (version, ranges) = self.ledgers.entry(ledger).or_default();
        if std::mem::replace(version, config_version) != config_version {
            ranges.clear();
        }
        let before = ranges.range(..=first).next_back().map(|(first, last)| (*first, *last));
        let mut start = first;
        let mut end = last;
        if let Some((range_start, range_end)) = before {
            if range_end >= first {
                return false;
            }
            if range_end.checked_add(1) == Some(first) {
                start = range_start;
            }
        }
        if let Some(range_end) = last.checked_add(1).and_then(|next| ranges.remove(&next)) {
            end = range_end;
        }
        ranges.insert(start, end);
        if ranges.len() > RANGES_PER_LEDGER_MAX {
            ranges.pop_first();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;

    const LEDGER: LedgerId = LedgerId::new(TopicId([1; 16]), 0);
    const OTHER: LedgerId = LedgerId::new(TopicId([1; 16]), 1);

    #[test]
    fn a_batch_is_news_once_and_neighbours_become_one_range() {
        let mut acknowledged = Acknowledged::default();
        assert!(acknowledged.insert(LEDGER, 1, 0, 4));
        assert!(acknowledged.insert(LEDGER, 1, 10, 14));
        assert!(acknowledged.insert(LEDGER, 1, 5, 9));
        assert!(acknowledged.insert(OTHER, 1, 5, 9));
        for (first, last) in [(0, 4), (5, 9), (10, 14)] {
            assert!(!acknowledged.insert(LEDGER, 1, first, last), "{first}..={last}");
        }
        assert_eq!(acknowledged.ledgers[&LEDGER].1, BTreeMap::from([(0, 14)]));
    }

    #[test]
    fn a_batch_is_news_again_under_another_configuration() {
        let mut acknowledged = Acknowledged::default();
        assert!(acknowledged.insert(LEDGER, 1, 0, 4));
        assert!(acknowledged.insert(OTHER, 1, 0, 4));
        assert!(acknowledged.insert(LEDGER, 2, 0, 4));
        assert!(!acknowledged.insert(LEDGER, 2, 0, 4));
        assert!(!acknowledged.insert(OTHER, 1, 0, 4));
    }

    #[test]
    fn memory_is_bounded_however_scattered_the_offsets() {
        let mut acknowledged = Acknowledged::default();
        for number in 0..3000 {
            assert!(acknowledged.insert(LEDGER, 1, 2 * number, 2 * number));
        }
        assert_eq!(acknowledged.ledgers[&LEDGER].1.len(), RANGES_PER_LEDGER_MAX);
        assert!(!acknowledged.insert(LEDGER, 1, 5998, 5998));
    }
}
