//! This module provides a sliding window over the last few measurements of one kind, which yields a typical value that
//! ignores outliers.

use std::collections::VecDeque;

/// With fewer measurements, one outlier could not be left out.
const COUNT_MIN: usize = 4;

/// The last `N` values.
#[derive(Debug, Default)]
pub(super) struct Samples<const N: usize>(VecDeque<u32>);

impl<const N: usize> Samples<N> {
    pub(super) fn add(&mut self, value: u32) {
        if self.0.len() == N {
            self.0.pop_front();
        }
        self.0.push_back(value);
    }

    /// The mean without the highest quarter: a single stall does not count, frequent ones do. None while there are too
    /// few.
    pub(super) fn typical(&self) -> Option<u32> {
        if self.0.len() < COUNT_MIN {
            return None;
        }
        let mut values = Vec::from(self.0.clone());
        values.sort_unstable();
        values.truncate(values.len() - values.len() / 4);
        Some((values.iter().map(|value| u64::from(*value)).sum::<u64>() / values.len() as u64) as u32)
    }
}
