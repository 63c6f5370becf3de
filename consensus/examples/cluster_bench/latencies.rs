//! This module provides a latency histogram that can be merged across nodes. Its buckets are less than 1.6% wide.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Below this, each microsecond has a bucket. Above it, each power of two has half this many.
const EXACT: u64 = 128;

/// Counts of latencies by bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Latencies {
    buckets: BTreeMap<u64, u64>,
}

impl Latencies {
    /// Records one latency.
    pub fn record(&mut self, took: Duration) {
        *self.buckets.entry(bucket(took.as_micros() as u64)).or_default() += 1;
    }

    /// Adds another histogram to this one.
    pub fn merge(&mut self, other: &Latencies) {
        for (bucket, count) in &other.buckets {
            *self.buckets.entry(*bucket).or_default() += count;
        }
    }

    /// The given quantile in milliseconds, or `None` if the histogram is empty.
    pub fn quantile_ms(&self, part: f64) -> Option<f64> {
        let count: u64 = self.buckets.values().sum();
        let rank = (part * count as f64).ceil().max(1.0) as u64;
        let mut seen = 0;
        let reached = self.buckets.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        });
        reached.map(|(bucket, _)| *bucket as f64 / 1000.0)
    }
}

/// The upper bound of the bucket that contains `us`, in microseconds.
fn bucket(us: u64) -> u64 {
    let width = (us.max(1).ilog2() + 1).saturating_sub(EXACT.ilog2());
    ((us >> width) << width) + (1 << width) - 1
}
