//! Lets a replica vote before its disk has synced, by keeping it silent after it may have lost such votes.
//!
//! A record is *written* once it survives a process crash. It is *durable* once it also survives a machine crash or a
//! disk failure. That takes a sync, which is most of the cost of a commit. A proposal or a prepare only binds a replica
//! for one view, so it can be sent *early*, as soon as its record is written. The only sync on the way to a commit is
//! then that of the prepared certificate, which also covers the proposal. Anything that binds beyond a view (a commit,
//! a view change, an opening, a checkpoint) is only sent once it is durable, and a body only executes once it is
//! durable.
//!
//! After a machine crash or a disk failure, a replica may have lost its latest proposals and prepares. To avoid
//! contradicting them, it casts no new vote in that view on any sequence that it may have voted on. These rules let it
//! work out which sequences those are from what is still on disk:
//! - It sends nothing in a view before the opening's record is durable. So after a loss, it is still in the view of the
//!   lost votes.
//! - It sends no early vote in an epoch before one of that epoch's bodies is durable, nor for a sequence more than
//!   [`WINDOWS_EARLY`] windows beyond the last durable body.
//! - Before any early vote, it durably records the current boot ([`Restored::boot`](crate::Restored::boot)) and the
//!   sequences that it is silent on. A different boot at the next start means a loss, unless the replica was shut down
//!   cleanly ([`Replica::close`]).
//!
//! The other replicas decide those sequences without it, or else the view ends.

use super::Replica;
use crate::io::{Output, Reason, Signatures};
use crate::record::{self, Record};
use crate::{Sequence, View};
use alloc::vec::Vec;

/// How far early votes may be ahead of the last durable body, in windows of proposals.
const WINDOWS_EARLY: u64 = 4;

/// Recorded in place of the boot after a clean shutdown.
const CLOSED: [u8; 16] = [0; 16];

/// Tracks which votes may be sent early, and which may not be sent at all.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    /// The last recorded boot.
    boot: Option<[u8; 16]>,
    /// The highest sequence of this epoch whose body is known to be durable.
    durable: Option<Sequence>,
    /// In this view, we cast no new vote up to this sequence.
    silent: (View, Sequence),
}

impl Silence {
    /// Records that a body of this epoch is durable, or that a stable checkpoint was found at start-up.
    pub(crate) fn on_durable(&mut self, sequence: Sequence) {
        self.durable = self.durable.max(Some(sequence));
    }

    /// Restores the boot record of the previous start.
    pub(crate) fn replay(&mut self, boot: record::Boot) {
        self.boot = Some(boot.boot);
        self.silent = (boot.view, boot.silent_until);
    }

    fn reach(&self, window: u64) -> Sequence {
        self.durable.map_or(0, |durable| durable.saturating_add(WINDOWS_EARLY * window))
    }
}

impl<S: Signatures> Replica<S> {
    /// Whether a vote on a fresh proposal may be sent as soon as it is written.
    pub(crate) fn may_speak_early(&self, sequence: Sequence) -> bool {
        sequence <= self.silence.reach(self.config.limits.window)
    }

    /// Whether we may have lost a vote on this sequence in this view.
    pub(crate) fn is_silent_about(&self, sequence: Sequence) -> bool {
        let (view, until) = self.silence.silent;
        view == self.view && sequence <= until
    }

    /// Checks whether data may have been lost since the last start, and records the current boot.
    pub(crate) fn begin_run(&mut self, boot: [u8; 16], out: &mut Vec<Output>) {
        let before = self.silence.boot;
        if before == Some(boot) {
            return;
        }
        // No vote can have been lost by a single replica, which sends none, or by a replica whose view has not started.
        if before != Some(CLOSED) && self.config.n() > 1 && self.is_voting() {
            self.silence.silent = (self.view, self.silence.reach(self.config.limits.window));
        }
        self.note_run(boot, true, out);
        if self.is_voting() && self.is_silent_about(self.delivered.sequence + 1) {
            self.wish_next(Reason::Loss, out);
        }
    }

    /// Shuts the replica down cleanly. Once this record is durable, a machine restart does not count as a loss. The
    /// shell only needs to perform the [`Output::Persist`].
    pub fn close(mut self, out: &mut Vec<Output>) {
        if !self.halted {
            self.note_run(CLOSED, false, out);
        }
    }

    fn note_run(&mut self, boot: [u8; 16], sync: bool, out: &mut Vec<Output>) {
        let (view, silent_until) = self.silence.silent;
        self.silence.boot = Some(boot);
        self.journal.record(&Record::Boot(record::Boot { boot, view, silent_until }), sync, out);
    }
}
