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
use waybill_types::calendar::parse_utc;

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
        located.push(Located { partition, first, offset: offset.unwrap_or(end).min(end).max(first), end });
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
