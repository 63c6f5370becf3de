//! This module serves the requests that `waybill topic produce` and `consume` send.
//!
//! Records travel as Kafka's batches, [packed](super::files::pack) behind the JSON. The node keeps no state between
//! requests, so a command can repeat a request at any node. Producers are idempotent.

use super::files::{pack, unpack};
use crate::dispatch::{Call, Encoded, Question, Request};
use crate::reply::{Refused, Reply, compact, refused, typed};
use crate::wire::Hex;
use axum::http::StatusCode;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waybill_broker::exchange::deliver::Isolation;
use waybill_kafka::api::direct::records::{OpenedTopic, Outcomes, Readable, Writable, is_transient, why_unread};
use waybill_kafka::api::direct::{Located, Position, records};
use waybill_ledger::state_machine::system::PARTITIONS_PER_TOPIC_MAX;
use waybill_node::names::NamedTopic;
use waybill_protocol::batch::Stamped;
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::fetch::encode::FetchedPartition;
use waybill_protocol::wire::frame::REQUEST_BYTES_MAX;
use waybill_types::{Offset, TopicId};

/// Enough for the JSON of a request that names each partition of the largest topic.
const HEAD_BYTES_MAX: usize = 1 << 20;
/// The limit on the bytes of batches in one response. A first batch that is larger is still returned.
const RESPONSE_BYTES_MAX: i32 = 4 << 20;

/// Prepares writing, and creates the topic if a producer would.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenToWrite {
    /// The topic's name.
    pub topic: String,
}

/// Finds the offsets at which reading begins. If there is no such topic, the answer is `None` after a short wait.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenToRead {
    /// The topic's name.
    pub topic: String,
    /// The partitions to read. An empty list means all.
    pub partitions: Vec<i32>,
    /// The position at which to begin in each partition.
    pub from: Position,
    /// Whether open and aborted transactions are left out.
    pub is_read_committed: bool,
}

/// The topic that a name stood for when it was opened. Later requests fail if the name has come to mean another topic.
#[derive(Clone, Serialize, Deserialize)]
pub struct Opened {
    /// The name as the user gave it.
    pub name: String,
    id: Hex<TopicId>,
}

/// The answer to [`OpenToWrite`].
#[derive(Serialize, Deserialize)]
pub struct Writing {
    /// The topic to put into each [`Write`].
    pub topic: Opened,
    /// The topic's number of partitions.
    pub partition_count: usize,
    /// The producer id to put into the batches, with epoch 0.
    pub producer_id: i64,
    /// The size limit of a batch: the topic's `max.message.bytes`, or the limit of a request if that is lower.
    pub batch_bytes_limit: usize,
}

/// The answer to [`OpenToRead`].
#[derive(Serialize, Deserialize)]
pub struct Reading {
    /// The topic to put into each [`Read`].
    pub topic: Opened,
    /// Whether the topic is lazy, so that batches stay with their senders until they are fetched, and are signed for
    /// only then.
    pub is_lazy: bool,
    /// Where reading begins in each partition, ordered by index.
    pub partitions: Vec<Located>,
}

/// Writes batches. They follow the JSON of the head.
pub struct WriteBatches {
    /// Says where the batches go, and how long each is.
    pub head: Write,
    /// The batches, in the head's order.
    pub contents: Vec<Bytes>,
}

impl Request for WriteBatches {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().body(pack(&self.head, &self.contents))
    }
}

impl Question for WriteBatches {
    type Answer = Written;
}

/// The JSON that precedes the batches in the body of [`WriteBatches`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Write {
    /// The topic to write to.
    pub topic: Opened,
    /// The partition and the size of each batch. A partition may appear only once.
    pub batches: Vec<(i32, usize)>,
}

/// What has become of the batches.
#[derive(Serialize, Deserialize)]
pub struct Written {
    /// The base offset of each batch, or why it has none, in the request's order.
    pub offsets: Vec<Result<Offset, Obstacle>>,
    /// The topic's current number of partitions.
    pub partition_count: usize,
}

/// Fetches records, and waits briefly if there are none. The answer is a [`Fetched`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Read {
    /// The topic to read from.
    pub topic: Opened,
    /// The partitions, each with the next offset to read. Earlier partitions take priority when the response fills up.
    pub offsets: Vec<(i32, Offset)>,
    /// As in [`OpenToRead`].
    pub is_read_committed: bool,
    /// Whether to fetch no more than one batch.
    pub is_one_batch: bool,
}

/// The JSON that precedes the fetched batches. Transaction markers are left out, and so are aborted batches when
/// reading committed records.
#[derive(Serialize, Deserialize)]
pub struct Fetched {
    /// The result for each partition, in the request's order.
    pub partitions: Vec<(i32, Result<Stretch, Obstacle>)>,
    /// The topic's current number of partitions.
    pub partition_count: usize,
}

/// What was fetched of one partition.
#[derive(Serialize, Deserialize)]
pub struct Stretch {
    /// The size of each batch. The first may begin before the offset that was asked for.
    pub batches: Vec<usize>,
    /// Where the next fetch begins.
    pub next: Offset,
}

/// Why one partition was not written or read. The texts are for the user.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// Repeating the request may help. A batch may have been written.
    Transient(String),
    /// Repeating the request will not help.
    Final(String),
    /// The offset is before the start of the log, or after its end.
    OutOfRange,
}

impl Question for OpenToWrite {
    type Answer = Writing;
}

impl Question for OpenToRead {
    type Answer = Option<Reading>;
}

impl Request for Read {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

impl Opened {
    fn of(named: &NamedTopic) -> Self {
        Opened { name: named.name.clone(), id: Hex(named.topic.id) }
    }
}

pub(super) async fn open_to_write(call: Call, OpenToWrite { topic }: OpenToWrite) -> Result<Writing, Refused> {
    let Writable { topic, producer_id, batch_bytes_limit } =
        records::open_to_write(&call.broker, &call.session, &topic).await.map_err(refused)?;
    Ok(Writing {
        topic: Opened::of(&topic),
        partition_count: topic.topic.partitions.len(),
        producer_id,
        batch_bytes_limit: (batch_bytes_limit as usize).min(REQUEST_BYTES_MAX),
    })
}

pub(super) async fn write(mut call: Call) -> Reply {
    let malformed = || Refused::bad_request("the request is not JSON followed by the batches that it lists");
    let body = call.read_from_user(REQUEST_BYTES_MAX).await?;
    let head = body.slice(..body.len().min(HEAD_BYTES_MAX));
    let (Write { topic, batches }, after) = unpack(&head).ok_or_else(malformed)?;
    let mut rest = body.slice(head.len() - after.len()..);
    check_count(batches.len())?;
    let batches =
        batches.into_iter().map(|(index, bytes)| (bytes <= rest.len()).then(|| (index, rest.split_to(bytes))));
    let batches = batches.collect::<Option<_>>().ok_or_else(malformed)?;
    let topic = OpenedTopic { name: &topic.name, id: topic.id.0 };
    let written = records::write(&call.broker, &call.session, topic, batches).await;
    let Outcomes { partitions: offsets, partition_count } = written.map_err(refused)?;
    let obstacle = |failure| match refused(failure) {
        Refused(StatusCode::SERVICE_UNAVAILABLE, reason) => Obstacle::Transient(reason),
        Refused(_, reason) => Obstacle::Final(reason),
    };
    compact(&Written { offsets: offsets.into_iter().map(|offset| offset.map_err(obstacle)).collect(), partition_count })
}

pub(super) async fn open_to_read(call: Call, asked: OpenToRead) -> Result<Option<Reading>, Refused> {
    check_count(asked.partitions.len())?;
    let isolation = isolation(asked.is_read_committed);
    let opened =
        records::open_to_read(&call.broker, &call.session, &asked.topic, &asked.partitions, asked.from, isolation)
            .await;
    let explained = |Failure { refusal, reason }| {
        let reason = reason.unwrap_or_else(|| format!("the records cannot be read: {}", why_unread(refusal)));
        refused(Failure::new(refusal, reason))
    };
    Ok(opened.map_err(explained)?.map(|Readable { topic, partitions }| Reading {
        topic: Opened::of(&topic),
        is_lazy: topic.topic.is_lazy(),
        partitions,
    }))
}

pub(super) async fn read(mut call: Call) -> Reply {
    let Read { topic, offsets, is_read_committed, is_one_batch } =
        serde_json::from_slice(&call.read_from_user(HEAD_BYTES_MAX).await?).map_err(Refused::bad_request)?;
    check_count(offsets.len())?;
    let isolation = isolation(is_read_committed);
    let bytes_max = if is_one_batch { 1 } else { RESPONSE_BYTES_MAX };
    let login = call.login()?;
    let topic = OpenedTopic { name: &topic.name, id: topic.id.0 };
    let Outcomes { partitions: fetched, partition_count } =
        records::read(&call.broker, &login.stop, &call.session, topic, &offsets, isolation, bytes_max)
            .await
            .map_err(refused)?;
    // Only an entirely empty response proves anything. In any other, a partition may be empty because the response is
    // full.
    let is_empty = fetched.iter().all(|partition| partition.batches.is_empty());
    let mut contents = Vec::new();
    let partitions = fetched.into_iter().zip(&offsets).map(|(mut fetched, (index, offset))| {
        let end = if is_read_committed { fetched.ends.last_stable_offset } else { fetched.ends.high_watermark };
        // Records exist but none came, so their payload is unreachable. Fetch hides that from Kafka's clients, which
        // wait silently, but a command should report it.
        fetched.refusal = fetched.refusal.or((is_empty && *offset < end).then_some(Refusal::PayloadUnreachable));
        (*index, stretch(fetched, *offset, is_read_committed, &mut contents))
    });
    let partitions = partitions.collect();
    typed("application/octet-stream", pack(&Fetched { partitions, partition_count }, &contents))
}

/// Describes one fetched partition, and appends the bytes of the batches that the user gets to `contents`.
fn stretch(
    FetchedPartition { refusal, mut batches, .. }: FetchedPartition,
    offset: Offset,
    is_read_committed: bool,
    contents: &mut Vec<Bytes>,
) -> Result<Stretch, Obstacle> {
    match refusal {
        None => {}
        Some(Refusal::OffsetOutOfRange) => return Err(Obstacle::OutOfRange),
        // The command may have learnt of this partition from a node that is further ahead.
        Some(Refusal::UnknownTopicOrPartition) => {
            return Err(Obstacle::Transient(why_unread(Refusal::GatewayBehind).into()));
        }
        Some(refusal) if is_transient(refusal) => return Err(Obstacle::Transient(why_unread(refusal).into())),
        Some(refusal) => return Err(Obstacle::Final(why_unread(refusal).into())),
    }
    let last = batches.last().map(Stamped::header);
    let next = last.map_or(offset, |last| last.base_offset + Offset::from(last.last_offset_delta) + 1);
    batches.retain(|batch| {
        batch.has_records() && !batch.header().is_control() && !(is_read_committed && batch.aborted_from.is_some())
    });
    let sizes = batches.iter().map(Stamped::size_bytes).collect();
    for (header, records) in batches.into_iter().map(Stamped::into_parts) {
        contents.extend([Bytes::copy_from_slice(&header), records]);
    }
    Ok(Stretch { batches: sizes, next })
}

/// Limits the number of partitions in a request, since each costs far more memory than the bytes that name it.
fn check_count(partitions: usize) -> Result<(), Refused> {
    let too_many = || Refused::bad_request(format!("a request names at most {PARTITIONS_PER_TOPIC_MAX} partitions"));
    (partitions <= PARTITIONS_PER_TOPIC_MAX).then_some(()).ok_or_else(too_many)
}

fn isolation(is_read_committed: bool) -> Isolation {
    if is_read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}
