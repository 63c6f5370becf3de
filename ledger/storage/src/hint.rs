//! This module provides the one permitted way to continue after a read has failed.
//!
//! A ledger or a store that cannot be read is not an empty one, so a failed read is normally passed on with `?`. Some
//! reads only serve as a hint, or have a fallback that is right whatever the answer would have been. Those call
//! [`Hint::or_log`], which names that fallback in the log. `.ci/rooms.py` refuses the other ways to drop such an error.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::Location;
use std::time::{Duration, Instant};

/// How long a place in the code stays silent after it has logged. A damaged row fails every read until it is repaired.
const SILENT_FOR: Duration = Duration::from_secs(60);

thread_local! {
    /// When each place has last logged. Each thread has its own, so that simulated runs do not affect each other.
    static LOGGED_AT: RefCell<BTreeMap<&'static Location<'static>, Instant>> = RefCell::default();
}

/// The result of a read that the caller can do without.
pub trait Hint<T> {
    /// Returns `None` if the read has failed, and logs that at most once a minute on each thread. `consequence` says
    /// what the caller does instead, and completes the sentence "a read has failed, so ...".
    #[track_caller]
    fn or_log(self, consequence: &'static str) -> Option<T>;
}

impl<T, E: Display> Hint<T> for Result<T, E> {
    #[track_caller]
    fn or_log(self, consequence: &'static str) -> Option<T> {
        if let Err(error) = &self
            && is_due(Location::caller())
        {
            tracing::warn!(%error, "a read has failed, so {consequence}");
        }
        self.ok()
    }
}

fn is_due(place: &'static Location<'static>) -> bool {
    LOGGED_AT.with_borrow_mut(|logged_at| {
        let is_due = logged_at.get(place).is_none_or(|at| at.elapsed() >= SILENT_FOR);
        if is_due {
            logged_at.insert(place, Instant::now());
        }
        is_due
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_place_logs_its_first_failure_and_not_the_next() {
        let first = Location::caller();
        let second = Location::caller();
        assert_eq!([first, first, second].map(is_due), [true, false, true]);
    }
}
