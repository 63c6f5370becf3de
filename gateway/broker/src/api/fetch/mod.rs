//! Fetch, versions 4 to 16: waits up to `max_wait_ms` for `min_bytes`, then returns what is available.
//!
//! - The first batch is returned whole, whatever the limits (KIP-74). An offset inside a batch returns that batch.
//! - Batches without records do not count towards `min_bytes`. After a response with only such batches kafka-go goes
//!   back to offset 1, unless the response took `max_wait_ms`.
//! - A node that is behind never reports an offset as out of range; see [`Refusal::GatewayBehind`].
//! - Permission is checked for every batch at every fetch, so a revocation takes effect at once.

mod plan;
use waybill_node::ledgers::Changes;
use waybill_tasks::Tasks;

use crate::access::{Authorised, Session};
use crate::exchange::Exchange;
use crate::exchange::deliver::{self, Isolation};
use crate::observe::detector::Signal;
use crate::observe::events::{Events, topic};
use crate::quotas::{Quotas, answer_bytes_max};
use crate::session::ConnectionError;
use futures_util::future::OptionFuture;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use kafka_protocol::messages::FetchRequest;
use plan::{Plan, PlannedPartition};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument;
use waybill_connector::Awaited;
use waybill_consensus::replica::Progress;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_node::delivery::awaiting::FAR;
use waybill_node::ledgers::Partition;
use waybill_node::names::NamedTopic;
use waybill_protocol::batch::Stamped;
use waybill_protocol::error::Refusal;
use waybill_protocol::fetch::aborted;
use waybill_protocol::fetch::encode::{self, Asked, FetchedPartition, FetchedTopic};
use waybill_protocol::wire::response::Response;

/// The first version whose clients are sure to know zstd.
const ZSTD_SINCE: i16 = 10;
/// The longest a fetch waits for new batches.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// How long a fetch may wait for another organisation's payload even if the client's limit is shorter, so that a client
/// with `max_wait_ms = 0` still makes progress.
const PULL_WAIT_MIN: Duration = Duration::from_millis(500);
/// Partitions of one fetch that are read concurrently, so that an unresponsive sender does not hold up all the others.
const READ_AT_ONCE: usize = 16;

/// Waits for data, then builds the response.
pub async fn handle(
    session: &Session,
    events: &Events,
    exchange: &Exchange,
    quotas: &Quotas,
    mut request: FetchRequest,
    stop: &Tasks,
) -> Result<Response, ConnectionError> {
    let context = &session.context;
    let asked = Asked { version: context.version, correlation_id: context.correlation_id };
    if let Err(refusal) = context.fetch_session.expand(&mut request, context.version) {
        return Ok(encode::refused(asked, refusal));
    }
    if let Some(quota) = quotas.of(context, QuotaKey::ConsumerByteRate) {
        request.max_bytes = request.max_bytes.min(answer_bytes_max(&quota));
    }
    let started = Instant::now();
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    // Clients round their own deadline down to milliseconds.
    let deadline = started + wait + wait.min(Duration::from_millis(1));
    // As in Kafka, never wait for more bytes than the response can carry.
    let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0).min(plan::bytes_max(&request));
    let named: Vec<_> = request
        .topics
        .iter()
        .filter_map(|topic| session.topic_by_name_or_id(&topic.topic, topic.topic_id, AclOperation::Read).ok())
        .collect();
    events.naming.bind_names(named.iter().map(|topic| &**topic)).await;
    let mut new_events = named.iter().any(|topic| topic.is_events()).then(|| Changes::of(&exchange.ledgers));
    let events_opened =
        if new_events.is_some() { open_events(events, &request).await } else { Err(Refusal::GatewayBehind) };
    let mut awaited = None;
    loop {
        // Subscribe before checking, so that no change between the check and the wait is missed.
        let mut system = exchange.ledgers.consensus.system_changed();
        let mut progress = subscriptions(session, exchange, &request);
        let plan = Plan::make(session, exchange, &request, events_opened);
        awaited.get_or_insert_with(|| await_batches(exchange, &plan));
        let at_once = plan.is_empty() || plan.refused || stop.is_stopping();
        if at_once || plan.bytes >= min_bytes || Instant::now() >= deadline {
            let mut answer = read(exchange, context.version, plan, deadline.max(started + PULL_WAIT_MIN)).await;
            if answer.bytes == 0 && stop.is_stopping() {
                // A stopping node answers early, so it must not send empty batches alone.
                answer
                    .topics
                    .iter_mut()
                    .flat_map(|topic| &mut topic.partitions)
                    .for_each(|partition| partition.batches.clear());
            }
            if at_once || answer.bytes >= min_bytes || answer.refused || Instant::now() >= deadline {
                let throttle_time = quotas.charge(context, QuotaKey::ConsumerByteRate, answer.bytes);
                count_read(session, &named, &answer);
                let session_id = context.fetch_session.reduce(&mut answer.topics);
                return Ok(encode::response(asked, session_id, answer.topics, throttle_time));
            }
        }
        let mut changes: FuturesUnordered<_> = progress.iter_mut().map(next_change).collect();
        tokio::select! {
            Some(()) = changes.next(), if !changes.is_empty() => {}
            Some(()) = OptionFuture::from(new_events.as_mut().map(Changes::next)) => {}
            // Report a topic's deletion at once.
            Ok(()) = system.changed() => {}
            () = tokio::time::sleep_until(deadline) => {}
            () = stop.stopping() => {}
        }
    }
}

/// Keeps pulls open for the partitions that the fetch may read.
fn await_batches(exchange: &Exchange, plan: &Plan) -> Vec<Awaited> {
    if exchange.ledgers.consensus.longest_round_trip() < FAR {
        return Vec::new();
    }
    let planned = plan.topics.iter().flat_map(|topic| &topic.partitions);
    let found = planned.filter_map(|planned| planned.found.as_ref().ok()?.batches.as_ref());
    found.flat_map(|(partition, wanted)| deliver::await_batches(exchange, partition, wanted.offsets.start)).collect()
}

async fn open_events(events: &Events, request: &FetchRequest) -> Result<(), Refusal> {
    use waybill_node::names::events_topic::{ID, NAME};
    let asked =
        request.topics.iter().filter(|topic| topic.topic.as_str() == NAME || topic.topic_id.into_bytes() == ID.0);
    let offset = asked.flat_map(|topic| &topic.partitions).map(|partition| partition.fetch_offset).max();
    topic::open_at(events, offset.unwrap_or(0)).await
}

/// Both lists are in the order of the request, and `named` lacks the topics that were refused.
fn count_read(session: &Session, named: &[Authorised<NamedTopic>], answer: &Answer) {
    let mut left = named;
    for fetched in &answer.topics {
        let batches = fetched.partitions.iter().flat_map(|partition| &partition.batches);
        let bytes: usize = batches.map(Stamped::size_bytes).sum();
        let is_it = |topic: &Authorised<NamedTopic>| {
            if fetched.id.is_nil() {
                topic.name == fetched.name.as_str()
            } else {
                topic.id().0 == fetched.id.into_bytes()
            }
        };
        if bytes > 0
            && let Some(index) = left.iter().position(is_it)
        {
            session.count(Some(left[index].topic.id), Signal::ReadBytes, bytes as u64);
            left = &left[index..];
        }
    }
}

struct Answer {
    topics: Vec<FetchedTopic>,
    /// The size of the batches that have records.
    bytes: usize,
    refused: bool,
}

fn subscriptions(session: &Session, exchange: &Exchange, request: &FetchRequest) -> Vec<watch::Receiver<Progress>> {
    let partitions = request.topics.iter().flat_map(|topic| {
        let known = session.topic_by_name_or_id(&topic.topic, topic.topic_id, AclOperation::Read).ok();
        let partitions = topic.partitions.iter();
        partitions.filter_map(move |partition| exchange.partition(known.as_ref()?, partition.partition).ok())
    });
    partitions.map(|partition| partition.replica.progress()).collect()
}

/// Waits for progress. Never resolves if the replica has stopped.
async fn next_change(progress: &mut watch::Receiver<Progress>) {
    if progress.changed().await.is_err() {
        std::future::pending().await
    }
}

/// Reads the payloads of a plan, several partitions at a time.
async fn read(exchange: &Exchange, version: i16, plan: Plan, deadline: Instant) -> Answer {
    let mut answer = Answer { topics: Vec::with_capacity(plan.topics.len()), bytes: 0, refused: false };
    let (names, partitions): (Vec<_>, Vec<_>) =
        plan.topics.into_iter().map(|topic| ((topic.name, topic.id, topic.partitions.len()), topic.partitions)).unzip();
    let reading = partitions
        .into_iter()
        .flatten()
        .map(|planned| read_partition(exchange, (version, plan.isolation), planned, deadline));
    let mut fetched = stream::iter(reading).buffered(READ_AT_ONCE);
    for (name, id, count) in names {
        let mut topic = FetchedTopic { name, id, partitions: Vec::with_capacity(count) };
        while topic.partitions.len() < count {
            let Some(partition) = fetched.next().await else { break };
            answer.bytes +=
                partition.batches.iter().filter(|batch| batch.has_records()).map(Stamped::size_bytes).sum::<usize>();
            answer.refused |= partition.refusal.is_some_and(|refusal| !plan::is_transient(refusal));
            topic.partitions.push(partition);
        }
        answer.topics.push(topic);
    }
    answer
}

async fn read_partition(
    exchange: &Exchange,
    (version, isolation): (i16, Isolation),
    planned: PlannedPartition,
    deadline: Instant,
) -> FetchedPartition {
    let found = match planned.found {
        Ok(found) => found,
        Err(refusal) => return FetchedPartition::refused(planned.index, refusal),
    };
    if version < ZSTD_SINCE && found.batches.as_ref().is_some_and(|(partition, _)| is_zstd(partition)) {
        return FetchedPartition::refused(planned.index, Refusal::UnsupportedCompression);
    }
    let mut fetched = FetchedPartition {
        index: planned.index,
        refusal: None,
        ends: found.ends,
        batches: Vec::from_iter(found.events),
        aborted: (isolation == Isolation::ReadCommitted).then(Vec::new),
    };
    let Some((partition, wanted)) = found.batches.filter(|(_, wanted)| wanted.bytes_max > 0) else { return fetched };
    exchange.ledgers.consensus.load().note_use(partition.replica.ledger, None);
    match deliver::read(exchange, &partition, wanted, deadline).instrument(partition.replica.span()).await {
        Ok(batches) => fetched.batches = batches,
        // Not an error for the client: it retries, and meanwhile gets other partitions' data.
        Err(Refusal::PayloadUnreachable) => {}
        Err(refusal) => fetched.refusal = Some(refusal),
    }
    if let Some(list) = &mut fetched.aborted {
        *list = aborted::list(&mut fetched.batches);
    }
    fetched
}

/// Whether the topic is configured for zstd, which old clients cannot read (KIP-110). As in Kafka, only the setting
/// counts and batches are not inspected: some clients support zstd but fetch with version 4 (rskafka).
fn is_zstd(partition: &Partition) -> bool {
    partition.topic.policy.settings.iter().any(|(name, value)| name == "compression.type" && value == "zstd")
}
