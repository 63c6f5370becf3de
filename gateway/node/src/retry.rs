//! Decides when to retry work that could not be finished, for example because a partner is down.

use std::time::Duration;
use tokio::time::Instant;
use waybill_tasks::Backoff;

const PAUSE_FIRST: Duration = Duration::from_secs(1);

/// The outcome of the last attempt.
#[derive(Debug, Default)]
pub(crate) struct Retry {
    at: Option<Instant>,
    backoff: Option<Backoff>,
}

impl Retry {
    /// Records an attempt. The pause grows with each failure up to `pause_max`, but is at least as long as the attempt
    /// took.
    pub fn note(&mut self, finished: bool, began: Instant, pause_max: Duration) {
        if finished {
            *self = Retry::default();
        } else {
            let backoff = self.backoff.get_or_insert_with(|| Backoff::new(PAUSE_FIRST, pause_max));
            self.at = Some(Instant::now() + backoff.whole_pause().max(began.elapsed()));
        }
    }

    /// Ends the pause.
    pub fn hurry(&mut self) {
        self.at = self.at.map(|_| Instant::now());
    }

    pub fn has_failed(&self) -> bool {
        self.at.is_some()
    }

    /// Whether the last attempt failed and its pause is still running.
    pub fn is_waiting(&self) -> bool {
        self.at.is_some_and(|at| Instant::now() < at)
    }

    /// Whether the last attempt failed and its pause is over.
    pub fn is_due(&self) -> bool {
        self.has_failed() && !self.is_waiting()
    }
}
