//! Gives the view back to the primary of view 0, which asks for that once it has recovered.
//!
//! The backups wish for its next view, and the usual view change follows. A faulty node could stall each view that it gets, so
//! every one of them doubles the time for which its successor is left alone.

use super::Replica;
use crate::io::{Output, Reason, Signatures};
use crate::{ReplicaIndex, View};
use alloc::vec::Vec;

/// How long another primary keeps its view at least, before any doubling.
pub const RECLAIM_PAUSE_MS: u64 = 2_000;
/// The longest such pause: about half an hour.
pub const RECLAIM_PAUSE_MS_MAX: u64 = RECLAIM_PAUSE_MS << 10;

/// How often the first primary has had the view again.
#[derive(Debug, Default)]
pub(crate) struct Reclaims {
    /// The newest view that we have requested or entered, and when.
    view: (View, u64),
    /// How many views after view 0 were the first primary's, and when the last of them began.
    returns: (u32, u64),
}

impl Reclaims {
    /// Earlier returns are forgiven after twice the longest pause without one.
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

    /// The asker must be in our view, which shows that it follows the ledger again.
    pub(crate) fn handle_reclaimed(&mut self, from: ReplicaIndex, view: View, out: &mut Vec<Output>) {
        let is_due = self.now >= self.reclaims.view.1.saturating_add(self.reclaims.pause_ms(self.now));
        if from == self.first_primary && from != self.primary() && view == self.view && self.is_voting() && is_due {
            let n = self.config.n() as u64;
            self.wish((view / n + 1).saturating_mul(n), Reason::Reclaim, out);
            self.check_wishes(out);
        }
    }
}
