//! This module produces and consumes records on behalf of commands.
//!
//! Each step runs the handler of the matching Kafka request, so permissions, topic names, quotas and the audit log work
//! as they do for a Kafka client. Commands are never redirected to a leader: any node of the organisation serves any
//! partition.

use super::positions::{Located, Position, check_not_unix_time, locate};
use crate::api::{fetch, metadata, produce};
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, TopicName};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_broker::access::{Authorised, Session};
use waybill_broker::broker::Broker;
use waybill_broker::exchange::deliver::Isolation;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_node::names::NamedTopic;
use waybill_observe::detector::Signal;
use waybill_protocol::error::codes::Retriability;
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::fetch::encode::FetchedPartition;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::{Offset, TopicId};

/// The versions of Produce and Fetch whose behaviour commands get. Each is the last version that identifies topics by
/// name, and both support zstd.
const PRODUCE_VERSION: i16 = 12;
const FETCH_VERSION: i16 = 12;
/// The Java producer's `request.timeout.ms`.
const PRODUCE_TIMEOUT_MS: i32 = 30_000;
/// The Java consumer's `max.partition.fetch.bytes`.
const PARTITION_BYTES_MAX: i32 = 1 << 20;
/// How long a reader waits for a topic or for records before it is told that there are none.
const WAIT: Duration = Duration::from_secs(1);
/// How long retriable errors are retried when a topic is opened. A topic that has just been created or granted takes a
/// moment to start.
const START_WITHIN: Duration = Duration::from_secs(5);
const START_POLL: Duration = Duration::from_millis(50);

/// A topic to which the session may write, and a new idempotent producer.
pub struct Writable {
    /// The topic, which exists and is not merely awaited.
    pub topic: Authorised<NamedTopic>,
    /// The id of the new producer, whose epoch is 0.
    pub producer_id: i64,
    /// The topic's `max.message.bytes`.
    pub batch_bytes_limit: u32,
}

/// A topic that the session may read.
pub struct Readable {
    /// The topic, which exists and is not merely awaited.
    pub topic: Authorised<NamedTopic>,
    /// The position at which the consumer begins in each partition.
    pub partitions: Vec<Located>,
}

/// A topic that a command has opened earlier, and now reads or writes.
#[derive(Clone, Copy, Debug)]
pub struct OpenedTopic<'a> {
    /// The name under which the command opened the topic.
    pub name: &'a str,
    /// The topic that the name meant then. A request fails if the name has come to mean another.
    pub id: TopicId,
}

/// The results of one request, for each of its partitions.
pub struct Outcomes<T> {
    /// One result per partition, in the request's order.
    pub partitions: Vec<T>,
    /// The number of partitions that the topic has now.
    pub partition_count: usize,
}

/// Whether the same request may succeed later.
pub fn is_transient(refusal: Refusal) -> bool {
    refusal.retriability() == Retriability::Retriable
}

/// Why records cannot be read, for a refusal that has no reason of its own.
pub fn why_unread(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::UnknownTopicOrPartition => "there is no such partition",
        Refusal::PayloadUnreachable => "they are withheld, or their sender does not serve them now. It may be offline",
        Refusal::NotRejoined => waybill_node::ledgers::NOT_REJOINED,
        Refusal::PartnerHeld => "the topic's owner has put our pulls on hold",
        Refusal::TopicDenied => "the topic's owner or its contract denies it",
        Refusal::GatewayBehind | Refusal::NotLeader => "this node is still catching up. Try again",
        _ => "a batch or its key cannot be read. The node's log says why",
    }
}

/// Prepares a producer for its first batch: resolves the topic and allocates a producer id. A topic that does not exist
/// is created, if the node and the ACLs allow that.
pub fn open_to_write<'a>(
    broker: &'a Broker,
    session: &'a Session,
    name: &'a str,
) -> BoxFuture<'a, Result<Writable, Failure>> {
    let topics = &broker.topics;
    let open = move || async move {
        let found = metadata::named(session, topics, name, topics.settings.auto_create_topics).await;
        // Metadata's error for an unknown name has no explanation. Ignore it, so that `writable` fails with one.
        if let Err(failure) = found
            && (failure.refusal, &failure.reason) != (Refusal::UnknownTopicOrPartition, &None)
        {
            return Err(failure);
        }
        let topic = produce::writable(session, topics, name, uuid::Uuid::nil()).await?;
        let batch_bytes_limit = broker.exchange.partition(&topic, 0)?.config()?.batch_bytes_limit;
        session.may_be_idempotent()?;
        Ok(Writable { topic, producer_id: broker.producer_ids.next().await?, batch_bytes_limit })
    };
    Box::pin(once_started(open))
}

/// Writes at most one batch to each partition with `acks=all`, and returns their first offsets.
pub fn write<'a>(
    broker: &'a Broker,
    session: &'a Session,
    opened: OpenedTopic<'a>,
    batches: Vec<(i32, Bytes)>,
) -> BoxFuture<'a, Result<Outcomes<Result<Offset, Failure>>, Failure>> {
    Box::pin(async move {
        let session = &as_request(session, PRODUCE_VERSION);
        let bytes = batches.iter().map(|(_, batch)| batch.len()).sum();
        let throttle_time = broker.quotas.charge(&session.context, QuotaKey::ProducerByteRate, bytes);
        let named = same_topic(broker, session, opened, AclOperation::Write)?;
        let partitions = batches
            .into_iter()
            .map(|(index, batch)| PartitionProduceData::default().with_index(index).with_records(Some(batch)));
        let topic =
            TopicProduceData::default().with_name(topic_name(opened.name)).with_partition_data(partitions.collect());
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(PRODUCE_TIMEOUT_MS);
        let request = request.with_topic_data(vec![topic]);
        let path = produce::ProducePath::of(broker);
        let offsets = produce::offsets(session, &path, request).await;
        sleep(throttle_time).await;
        Ok(Outcomes { partitions: offsets, partition_count: named.topic.partitions.len() })
    })
}

/// Prepares a consumer for its first fetch by resolving its position in the partitions `only`, or in all if that list
/// is empty.
///
/// Returns `None` if there is no such topic yet. As with `allow.auto.create.topics=false`, asking does not leave an
/// empty topic behind.
pub fn open_to_read<'a>(
    broker: &'a Broker,
    session: &'a Session,
    name: &'a str,
    only: &'a [i32],
    position: Position,
    isolation: Isolation,
) -> BoxFuture<'a, Result<Option<Readable>, Failure>> {
    let open = move || async move {
        let found = metadata::named(session, &broker.topics, name, false).await;
        let found = found.map(drop).or_else(|failure| is_unknown(&failure).then_some(()).ok_or(failure));
        let topic = match found.and_then(|()| session.topic(name, AclOperation::Read)) {
            Ok(topic) if !topic.is_awaited() => topic,
            Err(failure) if !is_unknown(&failure) => return Err(failure),
            _ => {
                let arrived = || session.names().find(name).ok().filter(|topic| !topic.is_awaited()).map(drop);
                // The result of the wait does not matter, because the consumer asks again in either case.
                let _ = broker.ledgers.wait_for(Instant::now() + WAIT, arrived).await;
                return Ok(None);
            }
        };
        let partitions = locate(broker, session, &topic, only, position, isolation).await?;
        check_not_unix_time(position, &partitions, broker.ledgers.now_ms())?;
        Ok(Some(Readable { topic, partitions }))
    };
    Box::pin(once_started(open))
}

/// Fetches from these partitions and offsets, and waits a moment if they have nothing. The first batch may exceed
/// `bytes_max`.
pub fn read<'a>(
    broker: &'a Broker,
    stop: &'a Tasks,
    session: &'a Session,
    opened: OpenedTopic<'a>,
    offsets: &'a [(i32, Offset)],
    isolation: Isolation,
    bytes_max: i32,
) -> BoxFuture<'a, Result<Outcomes<FetchedPartition>, Failure>> {
    Box::pin(async move {
        let session = &as_request(session, FETCH_VERSION);
        same_topic(broker, session, opened, AclOperation::Read)?;
        let partitions = offsets.iter().map(|&(index, offset)| {
            let partition = FetchPartition::default().with_partition(index).with_fetch_offset(offset);
            partition.with_partition_max_bytes(PARTITION_BYTES_MAX)
        });
        let request = FetchRequest::default()
            .with_topics(vec![
                FetchTopic::default().with_topic(topic_name(opened.name)).with_partitions(partitions.collect()),
            ])
            .with_isolation_level((isolation == Isolation::ReadCommitted).into())
            .with_min_bytes(1)
            .with_max_bytes(bytes_max)
            .with_max_wait_ms(WAIT.as_millis() as i32);
        let (topics, throttle_time) =
            fetch::gather(session, &broker.events, &broker.exchange, &broker.quotas, request, stop).await;
        // The name may have come to mean another topic during the wait.
        let named = same_topic(broker, session, opened, AclOperation::Read)?;
        sleep(throttle_time).await;
        let partitions = topics.into_iter().flat_map(|topic| topic.partitions).collect();
        Ok(Outcomes { partitions, partition_count: named.topic.partitions.len() })
    })
}

/// Resolves the name again, and checks that it still means the same topic. Offsets and sequence numbers belong to one
/// topic, so a command must not continue with another topic of the same name.
fn same_topic(
    broker: &Broker,
    session: &Session,
    opened: OpenedTopic<'_>,
    operation: AclOperation,
) -> Result<Authorised<NamedTopic>, Failure> {
    let OpenedTopic { name, id } = opened;
    let gone = |what| Err(Failure::new(Refusal::UnknownTopicId, format!("topic '{name}' {what}")));
    match session.topic(name, operation) {
        Ok(named) if named.topic.id == id => Ok(named),
        Err(failure) if !is_unknown(&failure) => Err(failure),
        _ if broker.ledgers.system().is_deleted(id) => gone("has been deleted"),
        Ok(named) if !named.is_awaited() => gone("is now another topic than when the command began"),
        // The command may have opened the topic at a node that is further ahead than this one.
        _ => Err(Failure::new(Refusal::GatewayBehind, format!("this node does not know topic '{name}' now"))),
    }
}

async fn once_started<T, F: Future<Output = Result<T, Failure>>>(attempt: impl Fn() -> F) -> Result<T, Failure> {
    let deadline = Instant::now() + START_WITHIN;
    loop {
        match attempt().await {
            Err(failure) if is_transient(failure.refusal) && Instant::now() < deadline => sleep(START_POLL).await,
            done => return done,
        }
    }
}

/// Returns a session for one Produce or Fetch request of this version, and counts the request for the detector.
fn as_request(session: &Session, version: i16) -> Session {
    session.count(None, Signal::Requests, 1);
    let mut session = session.clone();
    session.context.version = version;
    session
}

fn is_unknown(failure: &Failure) -> bool {
    failure.refusal == Refusal::UnknownTopicOrPartition
}

fn topic_name(name: &str) -> TopicName {
    TopicName(name.to_owned().into())
}
