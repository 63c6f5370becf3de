//! This module serves the event log as a read-only Kafka topic with one partition. A record's key is the event's topic,
//! and its value is the event.

use super::{EventId, Events, to_json};
use waybill_ledger::organisation::events::EventLog;
use waybill_protocol::batch::build::Builder;
use waybill_protocol::batch::{Canonical, HEADER_BYTES, Stamped};
use waybill_protocol::error::Refusal;
use waybill_types::Offset;

/// Kept small, because a batch is built under the lock of the organisation's ledger.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The most that a record takes besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// Like [`open`](super::open), but asks no other node if the log has reached `offset` here.
pub async fn open_at(events: &Events, offset: Offset) -> Result<(), Refusal> {
    let is_here = events.naming.ledgers.organisation().events(|log| log.started_ms().is_some() && offset <= log.end());
    if is_here && events.settings.enabled {
        return Ok(());
    }
    super::open(events).await.map_err(|failure| failure.refusal)
}

/// Builds a batch of as many events from `from` on as fit into `bytes_max`. With `first_whole`, the first event is
/// included even if it is larger (KIP-74).
pub fn batch(log: &EventLog, from: Offset, bytes_max: usize, first_whole: bool) -> Result<Option<Stamped>, Refusal> {
    if !(log.start()..=log.end()).contains(&from) {
        return Err(Refusal::OffsetOutOfRange);
    }
    let mut builder = None;
    let mut bytes = HEADER_BYTES;
    for (offset, event) in log.read(from) {
        let value = to_json(EventId::new(log, offset), event);
        let time_ms = event.time_ms as i64;
        bytes += RECORD_OVERHEAD_BYTES + event.topic.len() + value.len();
        if bytes > bytes_max.min(BATCH_BYTES_MAX) && !(first_whole && offset == from) {
            break;
        }
        let so_far = builder.unwrap_or_else(|| Builder::new(time_ms));
        builder = Some(so_far.record(time_ms, Some(event.topic.as_bytes()), Some(value.as_bytes())));
    }
    let stored =
        builder.map(|builder| Canonical::from_stored(builder.header(|header| header.leader_epoch = 0).build()));
    Ok(stored.transpose().map_err(|_| Refusal::Internal)?.map(|batch| batch.stamp(from, -1)))
}
