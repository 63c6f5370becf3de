//! This is the interface through which clients' requests use the organisation's connector.
//!
//! It hides from its callers whether the connector is embedded or runs as a separate process.

mod embedded;
mod records;
mod separate;

pub use embedded::Embedded;
pub use records::{with_records, with_records_at_length};
pub use separate::Separate;

use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::{Awaited, DeliverError, KeepError, Keeping, OwnCopy, Stored, Verified};
use waybill_consensus::replica::{Executed, ReplicaHandle};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::ReadPermit;
use waybill_protocol::batch::{BatchError, Canonical, HEADER_BYTES};
use waybill_protocol::error::Refusal;
use waybill_tasks::BoxFuture;
use waybill_types::{LedgerId, NodeId, entry};

/// How many bytes are asked of the connector at a time, unless the first batch alone is larger.
const BYTES_AT_ONCE: usize = 16 << 20;

/// The connector that stores and fetches payloads.
pub trait Payloads: Send + Sync {
    /// Resolves when the canonical batch made up of `parts` is as durable as `keeping` asks.
    fn keep(&self, parts: Vec<Bytes>, keeping: Keeping) -> BoxFuture<'_, Result<Stored, KeepError>>;

    /// Returns the function that submits this connector's stored batches to a partition's ledger.
    fn submitter(&self, replica: ReplicaHandle) -> Submitter;

    /// Gets permitted batches in the order asked for, each verified against the ledger.
    fn read<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>>;

    /// Gets the copies that our own nodes have of batches of one ledger, in ascending order. No partner is asked.
    /// With `only_at`, that node alone is asked for the earliest form of rewritten batches.
    fn own_copies<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        only_at: Option<NodeId>,
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<OwnCopy>>;

    /// Prepares batches that are about to be read, if the connector can.
    fn read_ahead(&self, _permits: &mut dyn Iterator<Item = ReadPermit>) {}

    /// Keeps a pull open, if the connector can: see
    /// [`Connector::await_batches`](waybill_connector::Connector::await_batches).
    fn await_batches(&self, _ledger: LedgerId, _connector: NodeId, _linger: Duration) -> Option<Awaited> {
        None
    }

    /// The connector, if it runs in this process.
    fn embedded(&self) -> Option<&waybill_connector::Connector> {
        None
    }

    /// Stops the connector when the node stops.
    fn shutdown(&self) -> BoxFuture<'_, ()>;
}

/// Submits batches in the order of the calls, and never waits.
pub type Submitter = Box<dyn Fn(entry::SendEntry, Stored) -> Result<Submitted, Refusal> + Send + Sync>;

/// Resolves when a submitted batch is on the ledger, or has failed. Dropping the future does not cancel the submission.
pub type Submitted = BoxFuture<'static, Result<Executed, Refusal>>;

/// How many of these batches to request from the connector together. At least one, unless there are none.
pub fn at_once(entries: &[Arc<BatchEntry>]) -> usize {
    let mut bytes = 0;
    let fitting = entries.iter().take_while(|entry| {
        let is_first = bytes == 0;
        bytes += entry.size_bytes_max() as usize;
        is_first || bytes <= BYTES_AT_ONCE
    });
    fitting.count()
}

/// Returns a verified payload as a canonical batch. A freshly stored batch is still in two pieces, header and records,
/// which are used without copying.
pub fn canonical(verified: &Verified) -> Result<Canonical, BatchError> {
    if let Some(plaintext) = verified.plaintext() {
        return Canonical::from_stored(plaintext.clone());
    }
    match verified.parts() {
        [header, records] if header.len() == HEADER_BYTES => Canonical::from_parts(header, records.clone()),
        _ => Canonical::from_stored(verified.to_bytes()),
    }
}
