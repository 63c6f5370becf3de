//! This module decides how long a load warms up, and how long it is measured.

use std::time::{Duration, Instant};

use crate::report::Rate;

/// Throughput still rises while a step is this much above the best one before it, …
const RISE: f64 = 1.03;
/// … and is level after so many steps in a row without that.
const LEVEL_STEPS: usize = 2;

/// A step does not count while Java's compilers take this share of a processor. On few cores they hold throughput at a
/// low level for minutes.
const COMPILING_SHARE: f64 = 0.1;
/// A load fails if it is not level by then: its figures would not be fair.
const LEVEL_WITHIN: Duration = Duration::from_secs(900);

/// How long a load lasts.
#[derive(Clone, Copy)]
pub struct Timing {
    /// The beginning, which is not counted. A load at full speed takes longer if its throughput still rises.
    pub warm_up: Duration,
    /// What is measured after it.
    pub length: Duration,
}

impl Timing {
    /// Runs a load in steps until its throughput is level. `step` runs it for a time.
    pub fn warm_until_level(self, mut step: impl FnMut(Duration) -> Rate) {
        let length = self.warm_up / (LEVEL_STEPS as u32 + 1);
        let mut best = 0.0;
        let mut level = 0;
        let started = Instant::now();
        while level < LEVEL_STEPS && !length.is_zero() {
            assert!(started.elapsed() < LEVEL_WITHIN, "the throughput is not level after {LEVEL_WITHIN:?}");
            let rate = step(length);
            let is_warming = rate.mb_per_second() > best * RISE || rate.compiling_share() > COMPILING_SHARE;
            level = if is_warming { 0 } else { level + 1 };
            best = rate.mb_per_second().max(best);
        }
    }
}
