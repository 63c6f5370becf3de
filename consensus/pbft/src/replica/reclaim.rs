//! Makes the primary of view 0 the primary again, when it has recovered and asks for that.
//!
//! The backups wish for the next view that it leads, and the usual view change follows. A faulty node could stall each
//! view that it gets, so each such view doubles the time that its successor may lead before the next request is
//! granted.

use super::Replica;
use crate::io::{Output, Reason, Signatures};
use crate::{ReplicaIndex, View};
use alloc::vec::Vec;

/// The minimum time for which another primary keeps its view, before any doubling.
pub const RECLAIM_PAUSE_MS: u64 = 2_000;
/// The longest such pause: about half an hour.
pub const RECLAIM_PAUSE_MS_MAX: u64 = RECLAIM_PAUSE_MS << 10;

/// Tracks how often the primary of view 0 has become the primary again, which sets the pause before its next request is
/// granted.
#[derive(Debug, Default)]
pub(crate) struct Reclaims {
    /// The newest view that we have requested or entered, and when.
    view: (View, u64),
    /// How many views after view 0 the first primary has been given, and when the last of them began.
    returns: (u32, u64),
}

impl Reclaims {
    /// Returns how many times the first primary has come back. The count resets once it has not come back for twice the
    /// longest pause.
    fn returns(&self, now: u64) -> u32 {
        let (count, last_at) = self.returns;
        if now.saturating_sub(last_at) > 2 * RECLAIM_PAUSE_MS_MAX { 0 } else { count }
    }

    fn pause_ms(&self, now: u64) -> u64 {
        (RECLAIM_PAUSE_MS << self.returns(now).min(32)).min(RECLAIM_PAUSE_MS_MAX)
    }
}

impl<S: Signatures> Replica<S> {
    /// Notes that we have requested or entered the current view.
    pub(crate) fn note_view(&mut self) {
        if self.reclaims.view.0 == self.view {
            return;
        }
        self.reclaims.view = (self.view, self.now);
        if self.primary() == self.first_primary {
            self.reclaims.returns = (self.reclaims.returns(self.now).saturating_add(1), self.now);
        }
    }

    /// Wishes for the first primary's next view, if the pause is over. The asking replica must be in our view, which
    /// shows that it follows the ledger again.
    pub(crate) fn handle_reclaimed(&mut self, from: ReplicaIndex, view: View, out: &mut Vec<Output>) {
        let is_due = self.now >= self.reclaims.view.1.saturating_add(self.reclaims.pause_ms(self.now));
        if from == self.first_primary && from != self.primary() && view == self.view && self.is_voting() && is_due {
            let n = self.config.n() as u64;
            self.wish((view / n + 1).saturating_mul(n), Reason::Reclaim, out);
            self.check_wishes(out);
        }
    }
}
