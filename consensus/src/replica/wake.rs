//! Reports the results of background work to the replica's task.
//!
//! That work is done by the journal's writer, by flushes, and by fetches from peers.

use super::fetching::FetchedSnapshot;
use crate::replica::catch_up::Fetched;
use tokio::sync::mpsc;
use waybill_ledger::partition::Flushed;
use waybill_pbft::PersistId;
use waybill_storage::journal::Position;
use waybill_types::{Digest, Height};

/// Numbers the successive PBFT cores of one task. The journal may still report on an earlier core's records.
pub(super) type CoreNumber = u64;

/// Background work has finished.
pub(super) enum Wake {
    /// A core's record is in the journal: `durable` if a sync was asked for, else only written.
    Recorded {
        core: CoreNumber,
        id: PersistId,
        position: Position,
        durable: bool,
        /// The body that the record holds.
        body: Option<(Height, Digest)>,
    },
    /// A body was rewritten, because its earlier segment will be removed.
    WrittenAgain {
        body: (Height, Digest),
        position: Position,
    },
    /// Everything up to this record of this core is durable.
    Synced(CoreNumber, PersistId),
    /// The certificates that were known when this was asked for are durable.
    CertificatesDurable,
    Flushed(Result<Flushed, String>),
    /// Certified blocks or a cut from a peer, or none if no peer had any.
    Fetched(Option<Fetched>),
    /// Like `Fetched`, for a ledger that catches up while the replica votes ahead of it.
    FetchedBehind(Option<Fetched>),
    FetchedSnapshot(Box<FetchedSnapshot>),
}

/// Wakes the task.
#[derive(Clone, Debug)]
pub(super) struct Waker(mpsc::UnboundedSender<Wake>);

impl Waker {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Wake>) {
        let (wakes, task) = mpsc::unbounded_channel();
        (Waker(wakes), task)
    }

    pub(super) fn wake(&self, wake: Wake) {
        // The task may already have ended.
        let _ = self.0.send(wake);
    }
}
