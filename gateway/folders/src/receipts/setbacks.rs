//! What keeps the archive from going on in a ledger. It waits for a while, and never gives up without an alert.

use super::Archive;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use waybill_ledger::findings::Check;
use waybill_ledger::state_machine::Topic;
use waybill_types::{LedgerId, Offset};

/// How long a partition waits for evidence, or for a node that is down. Then the archive goes on without.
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

/// The ledger that the archive is at.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub archive: &'a Archive,
    pub topic: &'a Topic,
    pub ledger: LedgerId,
    /// How long the ledger has been unable to go on.
    pub waited: Duration,
}

impl Place<'_> {
    /// Whether the archive still waits for what it lacks.
    pub fn is_patient(self) -> bool {
        self.waited < PATIENCE
    }

    /// Waits for a node that may have something of these batches. After [`PATIENCE`] it raises the alert instead.
    pub async fn wait_or_go_on(self, reason: &str, first: Offset, batches: usize) -> Result<(), Setback> {
        if self.is_patient() {
            return Err(Setback::Waiting(reason.to_owned()));
        }
        self.alert(reason, first, batches).await;
        Ok(())
    }

    /// Says that the archive goes on without something of these batches.
    pub async fn alert(self, reason: &str, first: Offset, batches: usize) {
        let reason = format!("{}.{}-{}: {reason}", self.topic.owner, self.topic.name, self.ledger.partition);
        let offset = Some(("offset", first.unsigned_abs()));
        self.archive.status.record(Check::ReceiptArchiveIncomplete, &reason, offset, batches as u64).await;
    }
}
