//! This module serves OffsetForLeaderEpoch, versions 2 to 4 (KIP-320).
//!
//! Consumers ask where an epoch ends in order to detect log truncation, although a log that PBFT has sequenced is never
//! truncated. Leader epochs are the epochs of the partition's replica set: the first begins at the first offset, each
//! ends where the next begins, and the last ends at the high watermark.

use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use std::cmp::Ordering;
use waybill_broker::access::Session;
use waybill_broker::exchange::Exchange;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::Reader;
use waybill_node::ledgers::Partition;
use waybill_protocol::error::Refusal;
use waybill_types::Epoch;

/// The epoch and end offset with which Kafka reports an unknown epoch.
const UNDEFINED: (i32, i64) = (-1, -1);

/// Returns the end offset of the requested epoch for each partition.
pub fn handle(
    session: &Session,
    exchange: &Exchange,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let known = session.topic(&topic.topic, AclOperation::Describe);
        let partitions = topic.partitions.iter().map(|wanted| {
            let found = match &known {
                Ok(topic) if !topic.has_ledgers() => Ok(UNDEFINED),
                Ok(topic) => exchange
                    .partition(topic, wanted.partition)
                    .and_then(|partition| end_of_epoch(exchange, &partition, wanted)),
                Err(failure) => Err(failure.refusal),
            };
            let (refusal, (epoch, end_offset)) = match found {
                Ok(found) => (None, found),
                Err(refusal) => (Some(refusal), UNDEFINED),
            };
            EpochEndOffset::default()
                .with_partition(wanted.partition)
                .with_error_code(refusal.map_or(0, Refusal::code))
                .with_leader_epoch(epoch)
                .with_end_offset(end_offset)
        });
        OffsetForLeaderTopicResult::default().with_partitions(partitions.collect()).with_topic(topic.topic)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn end_of_epoch(
    exchange: &Exchange,
    partition: &Partition,
    wanted: &OffsetForLeaderPartition,
) -> Result<(i32, i64), Refusal> {
    partition.check_leader_epoch(wanted.current_leader_epoch)?;
    let reader = &partition.replica.reader;
    let may_trail = exchange.may_trail(partition) || exchange.redirects.is_led_elsewhere(partition);
    Ok(match wanted.leader_epoch.cmp(&partition.leader_epoch()) {
        _ if wanted.leader_epoch < 0 => UNDEFINED,
        Ordering::Less => (wanted.leader_epoch, end_of_earlier(reader, wanted.leader_epoch as u32)?),
        // This node may be behind another of ours that the client has read from. Reporting our log end would look like
        // truncation, so report no end.
        Ordering::Equal if exchange.ledgers.consensus.organisation_size() > 1 && may_trail => {
            (wanted.leader_epoch, i64::MAX)
        }
        Ordering::Equal => (wanted.leader_epoch, reader.log_end_offset()),
        Ordering::Greater => UNDEFINED,
    })
}

/// Returns the end offset of a past epoch. An epoch that precedes the first known one ends at the log start offset.
fn end_of_earlier(reader: &Reader, epoch: Epoch) -> Result<i64, Refusal> {
    let Some(last) = reader.terms().last_of(epoch) else { return Ok(reader.log_start_offset()) };
    let header = reader.header(last).map_err(|error| {
        tracing::error!(%error, "the last block of an epoch cannot be read");
        Refusal::Internal
    })?;
    Ok(header.map_or_else(|| reader.log_start_offset(), |header| header.next_offset))
}
