//! This module turns positions that people type, such as `earliest` or a time, into offsets.
//!
//! It looks them up with the handler of ListOffsets.

use crate::api::list_offsets::{self, EARLIEST, LATEST, PAYLOAD_TIMEOUT};
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::str::FromStr;
use tokio::time::Instant;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::broker::Broker;
use waybill_broker::exchange::deliver::{Isolation, internal};
use waybill_node::names::NamedTopic;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::Offset;
use waybill_types::calendar::{parse_utc, utc};

/// The place in a partition from which a group or a consumer continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Position {
    /// At this offset, or the nearest that exists.
    Offset(Offset),
    /// At the first record with this timestamp or a later one, in milliseconds since 1970, or at the end if there is no
    /// such record. On a lazy topic, the position is the start of that record's batch.
    Time(i64),
}

/// A [`Position`] in one partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Located {
    /// The partition's index.
    pub partition: i32,
    /// The log start offset.
    pub first: Offset,
    /// The position's offset, from `first` to `end`.
    pub offset: Offset,
    /// The high watermark or, for `read_committed`, the last stable offset.
    pub end: Offset,
    /// How many offsets follow the high watermark, because a quarantined batch holds them back.
    #[serde(default)]
    pub behind_quarantine: u64,
    /// Why `offset` is not what was asked for, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adjusted: Option<Adjustment>,
}

/// Why a [`Position`] has become another offset than the one that it names. The text is a clause about a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Adjustment {
    /// The offset is beyond the end of the log.
    #[error("that offset is beyond the end, so the end is taken")]
    BeyondEnd,
    /// The offset is before the start of the log.
    #[error("that offset has been deleted, so the first remaining one is taken")]
    Deleted,
    /// No record has this timestamp or a later one.
    #[error("no record has that time or a later one, so the end is taken")]
    NoLaterRecord,
    /// The time falls into a batch of a lazy topic.
    #[error("the topic is lazy, so the start of the batch with that time is taken")]
    StartOfBatch,
}

/// The error for text that cannot be parsed as a [`Position`].
#[derive(Debug, thiserror::Error)]
#[error("“{0}” is not earliest, latest, an offset, or a time such as 2027-01-31T12:00Z")]
pub struct InvalidPosition(String);

impl Position {
    /// The start of the log.
    pub const EARLIEST: Position = Position::Offset(0);
    /// The end of the log.
    pub const LATEST: Position = Position::Offset(Offset::MAX);
}

impl FromStr for Position {
    type Err = InvalidPosition;

    /// Parses a position. kcat's words `beginning` and `end` are accepted as well as `earliest` and `latest`.
    fn from_str(typed: &str) -> Result<Self, InvalidPosition> {
        match (&*typed.to_lowercase(), typed.parse(), parse_utc(typed)) {
            ("earliest" | "beginning", ..) => Ok(Position::EARLIEST),
            ("latest" | "end", ..) => Ok(Position::LATEST),
            (_, Ok(offset @ 0..), _) => Ok(Position::Offset(offset)),
            (.., Some(time_ms)) => Ok(Position::Time(time_ms as i64)),
            _ => Err(InvalidPosition(typed.into())),
        }
    }
}

/// Refuses an offset that no partition has reached, and that would be a recent time in seconds or milliseconds since
/// 1970. Kafka's tools take such a number for the end of the log, so a group would skip all that waits.
pub(super) fn check_not_unix_time(position: Position, located: &[Located], now_ms: u64) -> Result<(), Failure> {
    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;
    let Position::Offset(offset) = position else { return Ok(()) };
    let recent = now_ms.saturating_sub(10 * YEAR_MS)..now_ms + YEAR_MS;
    let number = offset.unsigned_abs();
    let time_ms = [number.saturating_mul(1000), number].into_iter().find(|time_ms| recent.contains(time_ms));
    match time_ms.filter(|_| located.iter().all(|partition| partition.end < offset)) {
        None => Ok(()),
        Some(time_ms) => Err(Failure::new(
            Refusal::InvalidRequest,
            format!(
                "{offset} is far beyond the last offset, and looks like a Unix time. For that time, write {}. For the \
                 end, write latest",
                utc(time_ms)
            ),
        )),
    }
}

/// Resolves a position in the partitions `only`, or in all of the topic's partitions if that list is empty.
pub(super) async fn locate(
    broker: &Broker,
    session: &Session,
    named: &Authorised<NamedTopic>,
    only: &[i32],
    position: Position,
    isolation: Isolation,
) -> Result<Vec<Located>, Failure> {
    let count = named.topic.partitions.len() as i32;
    if let Some(index) = only.iter().find(|index| !named.has(**index)) {
        let reason = format!("{} has no partition {index}: its last is {}", named.name, count - 1);
        return Err(Failure::new(Refusal::UnknownTopicOrPartition, reason));
    }
    let indices: BTreeSet<_> = if only.is_empty() { (0..count).collect() } else { only.iter().copied().collect() };
    let mut located = Vec::new();
    for partition in indices {
        let list = |timestamp| list(broker, session, named, partition, timestamp, isolation);
        let first = list(EARLIEST).await?;
        let end = list(LATEST).await?;
        let offset = match position {
            Position::Offset(offset) => Some(offset),
            // Stop at the batch's first offset. Finding the exact record would pull the batch and sign for it, although
            // no consumer has asked for it.
            Position::Time(ms) if named.topic.is_lazy() => {
                let found = broker.exchange.partition(named, partition)?.replica.reader.entry_for_timestamp(ms);
                found.map_err(internal)?.map(|entry| entry.base_offset)
            }
            // Negative times have other meanings in ListOffsets.
            Position::Time(ms) => Some(list(ms.max(0)).await?).filter(|found| *found >= 0),
        };
        let adjusted = match (position, offset) {
            (Position::EARLIEST | Position::LATEST, _) => None,
            (Position::Offset(offset), _) if offset > end => Some(Adjustment::BeyondEnd),
            (Position::Offset(offset), _) => (offset < first).then_some(Adjustment::Deleted),
            (Position::Time(_), None) => Some(Adjustment::NoLaterRecord),
            (Position::Time(_), Some(_)) => named.topic.is_lazy().then_some(Adjustment::StartOfBatch),
        };
        let offset = offset.unwrap_or(end).min(end).max(first);
        let replica = named.ledger(partition).ok().and_then(|ledger| broker.ledgers.consensus.replica(ledger));
        let behind_quarantine = replica.map_or(0, |replica| {
            let quarantined = replica.reader.quarantine().first();
            quarantined.map_or(0, |first| first.abs_diff(replica.reader.log_end_offset()))
        });
        located.push(Located { partition, first, offset, end, behind_quarantine, adjusted });
    }
    Ok(located)
}

async fn list(
    broker: &Broker,
    session: &Session,
    named: &Authorised<NamedTopic>,
    partition: i32,
    timestamp: i64,
    isolation: Isolation,
) -> Result<Offset, Refusal> {
    let wanted = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let deadline = Instant::now() + PAYLOAD_TIMEOUT;
    let found = list_offsets::of_partition(
        &session.context,
        &broker.events,
        &broker.exchange,
        named,
        &wanted,
        isolation,
        deadline,
    )
    .await;
    found.map(|(offset, ..)| offset)
}
