//! This module lets tests shrink the ledgers' rows and steps, so that a few batches cross their boundaries.
//!
//! `cfg(test)` is not enough for that, because tests that export receipts run outside this crate. A feature is too
//! much, because the nodes that stories and the simulator run are built with the same features, and must use the real
//! sizes. So the fixtures switch the small sizes on for their process.

#[cfg(feature = "fuzzing")]
use std::sync::atomic::{AtomicBool, Ordering};

#[cfg(feature = "fuzzing")]
static IS_SHRUNK: AtomicBool = AtomicBool::new(false);

/// The size of a row or a step.
pub(crate) struct Size<T> {
    /// The size that nodes use.
    pub real: T,
    /// The size in this crate's unit tests, and in all tests that use its fixtures.
    pub in_tests: T,
}

impl<T: Copy> Size<T> {
    /// Returns the size that applies in this process.
    pub fn value(&self) -> T {
        #[cfg(feature = "fuzzing")]
        if IS_SHRUNK.load(Ordering::Relaxed) {
            return self.in_tests;
        }
        if cfg!(test) { self.in_tests } else { self.real }
    }
}

/// Switches to the small sizes for the rest of the process. A test must do this before it opens a ledger.
#[cfg(feature = "fuzzing")]
pub(crate) fn shrink() {
    IS_SHRUNK.store(true, Ordering::Relaxed);
}
