//! This module serves ListOffsets, versions 1 to 11.
//!
//! A client asks for the earliest offset (-2), the latest offset (-1), the offset of the record with the largest
//! timestamp (-3), or the offset of the first *record* at or after a time. The ledger knows only each batch's largest
//! timestamp, so a search by time first finds the batch and then reads its records.

use crate::api::together::repeated;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::exchange::deliver::Isolation;
use waybill_broker::exchange::{Exchange, deliver};
use waybill_broker::session::Context;
use waybill_broker::topics;
use waybill_broker::txns::markers;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{may_read, may_write};
use waybill_node::ledgers::Partition;
use waybill_node::names::NamedTopic;
use waybill_node::payloads::with_records;
use waybill_observe::events;
use waybill_observe::events::Events;
use waybill_protocol::batch::{self, Found};
use waybill_protocol::error::Refusal;
use waybill_protocol::wire::versions::Api;
use waybill_types::access::PartnerOperation;

pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// Asks for the earliest local offset. There is no tiered storage, so that is the earliest offset.
const EARLIEST_LOCAL: i64 = -4;
/// Asks for the last offset in tiered storage. There is no tiered storage, so the answer is -1.
const LATEST_TIERED: i64 = -5;
/// Asks for the first offset that awaits upload to tiered storage (KIP-1023). The answer is always -1.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// How long a request waits for the payloads that it searches by timestamp, unless it has a time-out of its own
/// (KIP-1075).
pub(super) const PAYLOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The first version whose response has a leader epoch. `kafka-protocol` refuses to encode one earlier.
const LEADER_EPOCH_SINCE: i16 = 4;

/// Looks up the requested offset in each partition. A partition that is named more than once is refused.
pub async fn handle(
    session: &Session,
    events: &Events,
    exchange: &Exchange,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let context = &session.context;
    let isolation = Isolation::of(request.isolation_level);
    let timeout = if request.timeout_ms > 0 { topics::clamp_timeout(request.timeout_ms) } else { PAYLOAD_TIMEOUT };
    let deadline = Instant::now() + timeout;
    let named = request.topics.iter();
    let repeated =
        repeated(named.flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.clone(), it.partition_index))));
    let mut answers = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let known = session.topic(&topic.name, AclOperation::Describe);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in &topic.partitions {
            if let Ok(Ok(ledger)) = known.as_ref().map(|topic| topic.ledger(wanted.partition_index)) {
                exchange.probes.on_list_offsets(context, ledger, wanted.timestamp == LATEST);
            }
            let found = match &known {
                Ok(_) if repeated.contains(&(topic.name.clone(), wanted.partition_index)) => {
                    Err(Refusal::InvalidRequest)
                }
                Ok(topic) => of_partition(context, events, exchange, topic, wanted, isolation, deadline).await,
                Err(failure) => Err(failure.refusal),
            };
            let response = ListOffsetsPartitionResponse::default().with_partition_index(wanted.partition_index);
            partitions.push(match found {
                Ok((offset, timestamp, epoch)) => {
                    let epoch = if context.version >= LEADER_EPOCH_SINCE { epoch } else { -1 };
                    response.with_offset(offset).with_timestamp(timestamp).with_leader_epoch(epoch)
                }
                Err(refusal) => response
                    .with_error_code(refusal.code_for(Api::ListOffsets, context.version))
                    .with_offset(-1)
                    .with_timestamp(-1),
            });
        }
        answers.push(ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    ListOffsetsResponse::default().with_topics(answers)
}

/// Looks up the offset, timestamp and leader epoch in one partition of an ordinary topic, an awaited topic or the event
/// log.
pub(super) async fn of_partition(
    context: &Context,
    events: &Events,
    exchange: &Exchange,
    topic: &Authorised<NamedTopic>,
    wanted: &ListOffsetsPartition,
    isolation: Isolation,
    deadline: Instant,
) -> Result<(i64, i64, i32), Refusal> {
    if topic.is_awaited() {
        of_awaited(topic, wanted)
    } else if topic.is_events() {
        of_events(events, wanted, context.version).await
    } else {
        let partition = exchange.partition(topic, wanted.partition_index)?;
        exchange.check_rejoined(&partition)?;
        find(exchange, context, &partition, wanted, isolation, deadline).await
    }
}

/// An awaited topic is empty, so it begins and ends at 0.
fn of_awaited(topic: &NamedTopic, wanted: &ListOffsetsPartition) -> Result<(i64, i64, i32), Refusal> {
    match wanted.timestamp {
        _ if !topic.has(wanted.partition_index) => Err(Refusal::UnknownTopicOrPartition),
        LATEST | EARLIEST | EARLIEST_LOCAL => Ok((0, -1, -1)),
        _ => Ok((-1, -1, -1)),
    }
}

async fn of_events(events: &Events, wanted: &ListOffsetsPartition, version: i16) -> Result<(i64, i64, i32), Refusal> {
    if wanted.partition_index != 0 {
        return Err(Refusal::UnknownTopicOrPartition);
    }
    if !is_known(wanted.timestamp, version) {
        return Err(Refusal::UnsupportedVersion);
    }
    events::open(events).await.map_err(|failure| match failure.refusal {
        Refusal::GatewayBehind => Refusal::NotLeader,
        refusal => refusal,
    })?;
    let found = events.naming.ledgers.organisation().events(|log| {
        let mut times = log.read(log.start()).map(|(offset, event)| (offset, event.time_ms as i64));
        match wanted.timestamp {
            LATEST => Some((log.end(), -1)),
            EARLIEST | EARLIEST_LOCAL => Some((log.start(), -1)),
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD => None,
            MAX_TIMESTAMP => times.max_by_key(|(offset, time_ms)| (*time_ms, -offset)),
            timestamp => times.find(|(_, time_ms)| *time_ms >= timestamp),
        }
    });
    Ok(found.map_or((-1, -1, -1), |(offset, timestamp)| (offset, timestamp, -1)))
}

/// Looks up the offset, timestamp and leader epoch in a partition that has a ledger. The timestamp is -1 unless the
/// search was by time.
async fn find(
    exchange: &Exchange,
    context: &Context,
    partition: &Partition,
    wanted: &ListOffsetsPartition,
    isolation: Isolation,
    deadline: Instant,
) -> Result<(i64, i64, i32), Refusal> {
    let reader = &partition.replica.reader;
    let ledgers = &exchange.ledgers;
    let epoch = partition.leader_epoch();
    let config = partition.config()?;
    // A client with only write access may see where the log starts and ends, but nothing about its content.
    let of_content =
        !matches!(wanted.timestamp, LATEST | EARLIEST | EARLIEST_LOCAL | LATEST_TIERED | EARLIEST_PENDING_UPLOAD);
    if of_content && !partition.topic.allows(&ledgers.org, PartnerOperation::Read, ledgers.access_ms()) {
        return Err(Refusal::TopicDenied);
    }
    // The owner's grant allows access, but the partition's configuration does not reflect it yet, so the client must
    // retry.
    if !may_read(&config, &ledgers.org) && (of_content || !may_write(&config, &ledgers.org)) {
        return Err(Refusal::NotLeader);
    }
    if !is_known(wanted.timestamp, context.version) {
        return Err(Refusal::UnsupportedVersion);
    }
    partition.check_leader_epoch(wanted.current_leader_epoch)?;
    if wanted.timestamp == LATEST
        && exchange.may_trail(partition)
        && !tokio::time::timeout_at(deadline, markers::catch_up(ledgers, &partition.replica)).await.unwrap_or(false)
    {
        return Err(Refusal::NotLeader);
    }
    let by_time = |timestamp| reader.entry_for_timestamp(timestamp).map_err(deliver::internal);
    let found = match wanted.timestamp {
        LATEST => Some((isolation.end(reader), -1)),
        EARLIEST | EARLIEST_LOCAL => Some((reader.log_start_offset(), -1)),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => None,
        MAX_TIMESTAMP => {
            let Some(timestamp) = reader.max_timestamp_ms() else { return Ok((-1, -1, -1)) };
            let Some(entry) = by_time(timestamp)? else { return Ok((-1, -1, -1)) };
            // The ledger keeps the largest timestamp that was sent even if that record has been removed. In that case,
            // answer with the batch's last offset.
            locate(exchange, partition, &entry, timestamp, deadline).await?.or(Some((entry.last_offset(), timestamp)))
        }
        timestamp => match by_time(timestamp)? {
            Some(entry) => locate_from(exchange, partition, entry.base_offset, timestamp, deadline).await?,
            None => None,
        },
    };
    let found = found.filter(|(offset, _)| !of_content || *offset < isolation.end(reader));
    Ok(found.map_or((-1, -1, -1), |(offset, timestamp)| (offset, timestamp, epoch)))
}

/// Returns whether this version of the request may ask for this timestamp. Negative timestamps are special values, each
/// introduced in a particular version.
fn is_known(timestamp: i64, version: i16) -> bool {
    match timestamp {
        0.. | LATEST | EARLIEST => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => false,
    }
}

/// Returns the offset and timestamp of the first record at or after the time. The search starts with the batch at
/// `first` and continues through later ones, since that batch may have lost its records.
async fn locate_from(
    exchange: &Exchange,
    partition: &Partition,
    first: i64,
    timestamp_ms: i64,
    deadline: Instant,
) -> Result<Option<(i64, i64)>, Refusal> {
    const ENTRIES_AT_ONCE: usize = 64;
    for page in partition.replica.reader.pages(first..).page_size(ENTRIES_AT_ONCE) {
        let entries = page.map_err(deliver::internal)?;
        for entry in entries.iter().filter(|entry| entry.max_timestamp_ms() >= timestamp_ms) {
            if let Some(found) = locate(exchange, partition, entry, timestamp_ms, deadline).await? {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}

/// Like `locate_from`, within one batch. `None` if the matching records were removed.
async fn locate(
    exchange: &Exchange,
    partition: &Partition,
    entry: &Arc<BatchEntry>,
    timestamp_ms: i64,
    deadline: Instant,
) -> Result<Option<(i64, i64)>, Refusal> {
    let erasures = partition.replica.reader.erasures();
    // The log may start inside the batch.
    let first = entry.base_offset.max(partition.replica.reader.log_start_offset());
    if first > entry.last_offset()
        || entry.withheld.is_some()
        || entry.is_hidden()
        || erasures.touch(entry.base_offset, entry.last_offset())
    {
        return Ok(None);
    }
    if entry.log_append_time || entry.is_marker() {
        return Ok(Some((first, entry.max_timestamp_ms())));
    }
    let batch = deliver::payload(exchange, partition, entry, deadline).await?;
    if batch.is_empty() {
        return Ok(None);
    }
    let deleted = (first - entry.base_offset) as i32;
    Ok(match with_records(&batch, move |batch| batch::first_at_or_after(batch, timestamp_ms, deleted)).await? {
        Ok(Some(Found { offset_delta, timestamp_ms })) => {
            Some((entry.base_offset + i64::from(offset_delta), timestamp_ms))
        }
        Ok(None) if deleted > 0 || !entry.former().is_empty() || erasures.await_rewrite(entry) => None,
        // The header claims a later time than any record has, so the batch's end is the best answer.
        Ok(None) => Some((entry.last_offset(), entry.max_timestamp_ms())),
        Err(error) => {
            tracing::warn!(ledger = %entry.ledger, offset = entry.base_offset, %error, "records cannot be read");
            Some((first, entry.max_timestamp_ms()))
        }
    })
}
