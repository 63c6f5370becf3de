//! This module holds the counters to which the request path adds its amounts.
//!
//! Adding to a counter is the only work that a Fetch or Produce request does for the detector.

use crate::{SERIES_MAX, Series, Tally};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

const SHARDS: usize = 16;

static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// This thread's shard. Shards are chosen by thread and not by series, so that one busy user does not make threads
    /// wait for each other.
    static SHARD: usize = NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// One node's amounts since they were last taken.
#[derive(Debug, Default)]
pub struct Counters {
    shards: [Shard; SHARDS],
    dropped: AtomicU64,
}

/// One shard of the counters, aligned so that it has a cache line to itself.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard(Mutex<HashMap<Series, Tally>>);

impl Counters {
    /// Adds to a series. Beyond [`SERIES_MAX`] series, further ones are dropped.
    pub fn add(&self, series: Series, tally: Tally) {
        let mut shard = self.shards[SHARD.with(|shard| *shard)].0.lock();
        if shard.len() < SERIES_MAX || shard.contains_key(&series) {
            shard.entry(series).or_default().add(tally);
        } else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the total of each series over all shards, and resets the counters.
    pub fn take(&self) -> Vec<(Series, Tally)> {
        let mut all = HashMap::<Series, Tally>::new();
        for shard in &self.shards {
            let taken = std::mem::take(&mut *shard.0.lock());
            taken.into_iter().for_each(|(series, tally)| all.entry(series).or_default().add(tally));
        }
        all.into_iter().collect()
    }

    /// How many amounts were dropped since this was last asked.
    pub fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Signal, Subject};

    fn series(user: usize) -> Series {
        Series { subject: Subject::User(user.to_string().into()), topic: None, signal: Signal::Requests }
    }

    #[test]
    fn amounts_of_all_threads_are_taken_once() {
        let counters = Counters::default();
        std::thread::scope(|scope| {
            for _ in 0..20 {
                scope.spawn(|| (0..100).for_each(|_| counters.add(series(0), Tally::of(3))));
            }
        });
        assert_eq!(counters.take(), [(series(0), Tally { sum: 6000, count: 2000 })]);
        assert_eq!(counters.take(), []);
    }

    #[test]
    fn at_the_limit_known_series_go_on_and_new_ones_are_dropped() {
        let counters = Counters::default();
        (0..SERIES_MAX + 2).chain([0]).for_each(|user| counters.add(series(user), Tally::of(1)));
        let taken = counters.take();
        assert_eq!((taken.len(), counters.take_dropped()), (SERIES_MAX, 2));
        assert!(taken.contains(&(series(0), Tally { sum: 2, count: 2 })));
    }
}
