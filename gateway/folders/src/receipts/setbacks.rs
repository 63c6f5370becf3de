//! Defines the setbacks that stall the archive in a ledger. The archive waits for a while, and never skips anything
//! without raising an alert.

use super::Archive;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use waybill_ledger::findings::Check;
use waybill_ledger::state_machine::Topic;
use waybill_types::{LedgerId, Offset};

/// How long a partition waits for evidence, or for a node that is down. After that the archive continues without it.
pub(super) const PATIENCE: Duration = Duration::from_secs(3600);

/// Why a receipt is not written now.
pub(super) enum Setback {
    /// The folder, the bucket or the state has failed, which concerns all ledgers.
    Destination(io::Error),
    /// This ledger or its payloads cannot be read.
    Unavailable(String),
    /// This ledger waits for a node that is down.
    Waiting(String),
}

impl Setback {
    pub fn unavailable(reason: impl Display) -> Self {
        Setback::Unavailable(reason.to_string())
    }
}

impl From<io::Error> for Setback {
    fn from(error: io::Error) -> Self {
        Setback::Destination(error)
    }
}

/// The ledger that the archive is working on, with its topic.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub archive: &'a Archive,
    pub topic: &'a Topic,
    pub ledger: LedgerId,
    /// How long the archive has been stalled in this ledger.
    pub waited: Duration,
}

impl Place<'_> {
    /// Whether the archive still waits for what it lacks.
    pub fn is_patient(self) -> bool {
        self.waited < PATIENCE
    }

    /// Stalls the ledger, to wait for a node that may hold some of these batches' data. After [`PATIENCE`] it raises an
    /// alert instead, and lets the archive continue.
    pub async fn wait_or_go_on(self, reason: &str, first: Offset, batches: usize) -> Result<(), Setback> {
        if self.is_patient() {
            return Err(Setback::Waiting(reason.to_owned()));
        }
        self.alert(reason, first, batches).await;
        Ok(())
    }

    /// Raises the alert that the archive continues without some of these batches' data.
    pub async fn alert(self, reason: &str, first: Offset, batches: usize) {
        let reason = format!("{}-{}: {reason}", self.topic.full_name(), self.ledger.partition);
        let offset = Some(("offset", first.unsigned_abs()));
        self.archive.status.record(Check::ReceiptArchiveIncomplete, &reason, offset, batches as u64).await;
    }
}
