//! This module serves Fetch, versions 4 to 18.
//!
//! A fetch waits up to `max_wait_ms` for `min_bytes` to become available, and then returns what there is. It works in
//! two steps. First it makes a *plan* from this node's ledgers, which know the size of every batch, and plans again
//! whenever a partition changes. Once the plan is large enough or the time is up, it reads the payloads, which may mean
//! pulling them from their senders.
//!
//! - The first batch is returned whole, even if it exceeds the byte limits (KIP-74). An offset inside a batch returns
//!   that whole batch.
//! - Batches without records do not count towards `min_bytes`. If a response has only such batches and arrives before
//!   `max_wait_ms` has passed, kafka-go goes back to offset 1.
//! - A node that is behind never reports an offset beyond its log's end as out of range; see
//!   [`Refusal::GatewayBehind`].
//! - Permission is checked for every batch at every fetch, so a revocation takes effect at once.

mod plan;

pub(super) use plan::{RESPONSE_BYTES_MAX, is_transient};

use std::collections::BTreeMap;
use waybill_node::ledgers::Changes;
use waybill_tasks::Tasks;
use waybill_types::TopicId;

use futures_util::future::OptionFuture;
use futures_util::stream::{self, StreamExt};
use kafka_protocol::messages::FetchRequest;
use plan::{Found, Plan, PlannedPartition, PlannedTopic};
use std::time::Duration;
use tokio::time::Instant;
use tracing::Instrument;
use waybill_broker::access::Session;
use waybill_broker::exchange::deliver::Isolation;
use waybill_broker::exchange::{Exchange, deliver};
use waybill_broker::quotas::{Quotas, answer_bytes_max};
use waybill_broker::session::ConnectionError;
use waybill_connector::Awaited;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_node::delivery::awaiting::{FAR, LINGER};
use waybill_observe::detector::Signal;
use waybill_observe::events::{Events, topic};
use waybill_protocol::batch::Stamped;
use waybill_protocol::error::Refusal;
use waybill_protocol::fetch::aborted;
use waybill_protocol::fetch::encode::{self, Asked, FetchedPartition, FetchedTopic};
use waybill_protocol::wire::response::Response;

/// The longest time that a fetch waits for new batches, whatever its `max_wait_ms` says.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(300);
/// The minimum time, from the start of a fetch, that it allows for pulling a payload from another organisation. It
/// applies even if the client's limit is shorter, so that a client with `max_wait_ms = 0` still makes progress.
pub(super) const PULL_WAIT_MIN: Duration = Duration::from_millis(500);
/// How many partitions of one fetch are read concurrently, so that an unresponsive sender does not hold up all the
/// others.
pub(super) const READ_AT_ONCE: usize = 16;

/// Serves a Fetch request from a Kafka client.
///
/// If the client uses a fetch session (KIP-227), its incremental request is first expanded into a full one, and
/// partitions about which there is nothing new are dropped from the response.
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
    let (mut topics, throttle_time) = gather(session, events, exchange, quotas, request, stop).await;
    let session_id = context.fetch_session.reduce(&mut topics);
    Ok(encode::response(asked, session_id, topics, throttle_time))
}

/// Waits for data and reads it. Returns the fetched topics, and the time for which the client's quota throttles it.
///
/// The wait ends when `min_bytes` have been read or `max_wait_ms` has passed. It ends early if the request names no
/// partition, a partition has an error that waiting cannot cure, or the node is stopping.
pub(super) async fn gather(
    session: &Session,
    events: &Events,
    exchange: &Exchange,
    quotas: &Quotas,
    mut request: FetchRequest,
    stop: &Tasks,
) -> (Vec<FetchedTopic>, Duration) {
    let context = &session.context;
    if let Some(quota) = quotas.of(context, QuotaKey::ConsumerByteRate) {
        request.max_bytes = request.max_bytes.min(answer_bytes_max(&quota));
    }
    let started = Instant::now();
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    // Wait one millisecond longer than asked, because clients round their own deadline down to milliseconds.
    let deadline = started + wait + wait.min(Duration::from_millis(1));
    // As in Kafka, never wait for more bytes than the response can carry.
    let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0).min(plan::bytes_max(&request));
    let node = &exchange.ledgers.consensus;
    let mut watched = context.idle.take(idle_for(session, exchange, wait));
    let mut system = node.system_changed();
    watched.refresh((*system.borrow_and_update(), node.organisation().access_revision()));
    let unknown = request.topics.iter().filter(|it| it.partitions.iter().any(|one| watched.idle(it, one).is_none()));
    let named: Vec<_> = unknown
        .filter_map(|topic| session.topic_by_name_or_id(&topic.topic, topic.topic_id, AclOperation::Read).ok())
        .collect();
    events.naming.bind_names(named.iter().map(|topic| &**topic)).await;
    let mut new_events = named.iter().any(|topic| topic.is_events()).then(|| Changes::of(&exchange.ledgers));
    let events_opened =
        if new_events.is_some() { open_events(events, &request).await } else { Err(Refusal::GatewayBehind) };
    let mut awaited = None;
    loop {
        watched.refresh((*system.borrow_and_update(), node.organisation().access_revision()));
        let plan = Plan::make(session, exchange, &request, events_opened, &mut watched);
        awaited.get_or_insert_with(|| await_batches(exchange, &plan));
        let at_once = plan.is_empty() || plan.refused || stop.is_stopping();
        if at_once || plan.bytes >= min_bytes || Instant::now() >= deadline {
            let mut answer = read(exchange, plan, deadline.max(started + PULL_WAIT_MIN)).await;
            if answer.bytes == 0 && stop.is_stopping() {
                // A stopping node answers before `max_wait_ms` has passed, so it must not send a response that has only
                // batches without records: kafka-go would go back to offset 1.
                answer
                    .topics
                    .iter_mut()
                    .flat_map(|topic| &mut topic.partitions)
                    .for_each(|partition| partition.batches.clear());
            }
            if at_once || answer.bytes >= min_bytes || answer.refused || Instant::now() >= deadline {
                let throttle_time = quotas.charge(context, QuotaKey::ConsumerByteRate, answer.bytes);
                answer.read.iter().for_each(|(topic, bytes)| session.count(Some(*topic), Signal::ReadBytes, *bytes));
                context.idle.put_back(watched);
                return (answer.topics, throttle_time);
            }
        }
        tokio::select! {
            () = watched.next_change() => {}
            Some(()) = OptionFuture::from(new_events.as_mut().map(Changes::next)) => {}
            // Plan again when the system ledger changes, so that a topic's deletion is reported at once.
            Ok(()) = system.changed() => {}
            () = tokio::time::sleep_until(deadline) => {}
            () = stop.stopping() => {}
        }
    }
}

/// Returns how long this connection may keep trusting that the partitions which its earlier fetches found idle are
/// still idle.
///
/// A fetch skips an idle partition, so it neither authorises it again nor renews its open pulls. The time is therefore
/// zero if the audit log counts each access. If any node is distant, it is shortened by this fetch's `wait`, so that
/// pulls which an earlier fetch opened do not lapse before this fetch ends.
fn idle_for(session: &Session, exchange: &Exchange, wait: Duration) -> Duration {
    match exchange.ledgers.consensus.longest_round_trip() {
        _ if session.counts_access() => Duration::ZERO,
        round_trip if round_trip < FAR => LINGER,
        _ => LINGER.saturating_sub(wait),
    }
}

/// Opens pulls in advance for the coming batches of the planned partitions, and keeps them open while the result is
/// held. It does nothing if all nodes are near, since ordinary pulls are then nearly as quick.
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

struct Answer {
    topics: Vec<FetchedTopic>,
    /// The total size in bytes of the batches that have records. It is compared with `min_bytes` and charged to the
    /// client's quota.
    bytes: usize,
    /// The size in bytes of all batches, with or without records, for each topic that has any. The detector counts
    /// these.
    read: BTreeMap<TopicId, u64>,
    refused: bool,
}

/// Reads the payloads of a plan, several partitions at a time. `deadline` limits the wait for payloads that must be
/// pulled.
async fn read(exchange: &Exchange, plan: Plan, deadline: Instant) -> Answer {
    let topics = Vec::with_capacity(plan.topics.len());
    let mut answer = Answer { topics, bytes: 0, read: BTreeMap::new(), refused: plan.refused };
    let mut unread = Vec::new();
    for PlannedTopic { name, id, real_id, partitions } in plan.topics {
        let mut topic = FetchedTopic { name, id, partitions: Vec::with_capacity(partitions.len()) };
        for PlannedPartition { index, found } in partitions {
            let place = (answer.topics.len(), topic.partitions.len());
            topic.partitions.push(match found {
                Ok(Found { ends, batches, events }) => {
                    if batches.as_ref().is_some_and(|(_, wanted)| wanted.bytes_max > 0) || events.is_some() {
                        unread.push((place, real_id, batches, events));
                    }
                    let aborted = (plan.isolation == Isolation::ReadCommitted).then(Vec::new);
                    FetchedPartition { index, refusal: None, ends, batches: Vec::new(), aborted }
                }
                Err(refusal) => FetchedPartition::refused(index, refusal),
            });
        }
        answer.topics.push(topic);
    }
    let reading = unread.into_iter().map(|(place, topic, batches, events)| async move {
        let Some((partition, wanted)) = batches else { return (place, topic, Ok(Vec::from_iter(events))) };
        exchange.ledgers.consensus.load().note_use(partition.replica.ledger, None);
        (place, topic, deliver::read(exchange, &partition, wanted, deadline).instrument(partition.replica.span()).await)
    });
    let mut reading = stream::iter(reading).buffered(READ_AT_ONCE);
    while let Some(((topic_index, index), topic, batches)) = reading.next().await {
        let fetched = &mut answer.topics[topic_index].partitions[index];
        match batches {
            Ok(batches) => fetched.batches = batches,
            // An unreachable payload is not reported as an error. The client gets no batches for this partition and
            // asks again, and it still gets the other partitions' data.
            Err(Refusal::PayloadUnreachable) => {}
            Err(refusal) => fetched.refusal = Some(refusal),
        }
        if let Some(list) = &mut fetched.aborted {
            *list = aborted::list(&mut fetched.batches);
        }
        answer.refused |= fetched.refusal.is_some_and(|refusal| !is_transient(refusal));
        answer.bytes += fetched.batches.iter().filter(|it| it.has_records()).map(Stamped::size_bytes).sum::<usize>();
        if let Some(topic) = topic.filter(|_| !fetched.batches.is_empty()) {
            *answer.read.entry(topic).or_default() +=
                fetched.batches.iter().map(Stamped::size_bytes).sum::<usize>() as u64;
        }
    }
    answer
}
