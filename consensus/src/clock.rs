//! This module is the node's clock, which never goes back.
//!
//! It reads the wall clock at startup, and then follows the monotonic clock.

use std::time::{SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// The wall clock, in milliseconds since 1970. Unlike a [`Clock`], it can go back.
pub fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// Milliseconds since 1970, as the PBFT core and the ledgers count time.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Instant,
    started_ms: u64,
}

impl Clock {
    /// Reads the wall clock, once.
    pub fn start() -> Self {
        Clock { started_ms: wall_ms(), started: Instant::now() }
    }

    /// A clock that starts at this time instead of the wall clock's.
    #[cfg(test)]
    pub(crate) fn start_at(now_ms: u64) -> Self {
        Clock { started: Instant::now(), started_ms: now_ms }
    }

    /// The current time, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.started_ms + self.started.elapsed().as_millis() as u64
    }

    /// The instant at which this clock will read `at_ms`.
    pub fn instant(&self, at_ms: u64) -> Instant {
        // `now_ms` rounds down, so it reads `at_ms` from exactly this instant on. A timer set earlier would fire
        // repeatedly.
        self.started + std::time::Duration::from_millis(at_ms.saturating_sub(self.started_ms))
    }
}
