//! The log as a read-only Kafka topic of one partition. A record's key is the event's topic, and its value the event.

use super::{EventId, to_json};
use crate::batch::build::Builder;
use crate::batch::{Canonical, HEADER_BYTES, Stamped};
use crate::error::{Failure, Refusal};
use crate::topics::Topics;
use waybill_ledger::organisation::events::EventLog;
use waybill_types::{Offset, TopicId};

/// Its name.
pub const NAME: &str = "__waybill_events";
/// Its id, in every organisation. A partner can give a topic any id, so one that has this id is ignored.
pub const ID: TopicId = TopicId(*b"__waybill_events");

/// Kept small, because a batch is built under the lock of the organisation's ledger.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The most that a record takes besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// The error for an attempt to create, write, change or share it.
pub fn read_only(refusal: Refusal) -> Failure {
    Failure::new(
        refusal,
        format!(
            "{NAME} holds the organisation's events: it can only be read, and only by the organisation's own clients"
        ),
    )
}

/// Like [`open`](super::open), but asks no other node if the log has reached `offset` here.
pub async fn open_at(topics: &Topics, offset: Offset) -> Result<(), Refusal> {
    let is_here = topics.ledgers.organisation().events(|log| log.started_ms().is_some() && offset <= log.end());
    if is_here && topics.settings.events.enabled {
        return Ok(());
    }
    super::open(topics).await.map_err(|failure| failure.refusal)
}

/// The events from an offset on that fit. With `first_whole` the first one always does (KIP-74).
pub fn batch(log: &EventLog, from: Offset, bytes_max: usize, first_whole: bool) -> Result<Option<Stamped>, Refusal> {
    if !(log.start()..=log.end()).contains(&from) {
        return Err(Refusal::OffsetOutOfRange);
    }
    let (mut builder, mut bytes) = (None, HEADER_BYTES);
    for (offset, event) in log.read(from) {
        let (value, time_ms) = (to_json(EventId::new(log, offset), event), event.time_ms as i64);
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
