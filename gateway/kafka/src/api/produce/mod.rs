//! This module serves Produce, versions 3 to 13.
//!
//! Versions 0 to 2 are advertised too, because librdkafka 2.0 otherwise does not compress. Each partition of such a
//! request is refused.
//!
//! A request has two phases. `begin` authorises and checks each batch, and queues it with its partition's publisher,
//! which stores the payload and submits the `Send` entry. It returns a future that waits for the outcomes and builds
//! the response. A connection begins its requests one after the other, which fixes the order of their batches, but it
//! may have many of those futures pending.
//!
//! Partitions are independent: refusing one does not affect the others. For any `acks` but 0, the response waits until
//! our own replica has executed each accepted batch. Batches are copied to our organisation's other nodes whatever
//! `acks` is, but only `acks=all` waits for copies. Even then, an unsealed batch needs none if its store survives the
//! loss of the machine. With `acks=0` there is no response, so a failure is signalled by closing the connection.
//!
//! Responses leave a connection in order, so one stalled partition must not make a request wait for long. A partition
//! is refused at once if it has [no quorum](waybill_node::health::Quorums), and otherwise shortly before the client's
//! time-out.

mod answer;
mod records;

use answer::{Answers, ProduceWait, QueuedBatch, Refused, finish, outcome};
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::produce_response::TopicProduceResponse;
use kafka_protocol::messages::{ProduceRequest, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument;
use uuid::Uuid;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::broker::Broker;
use waybill_broker::exchange::Exchange;
use waybill_broker::exchange::publish::Batch;
use waybill_broker::exchange::starts::{Fate, Start};
use waybill_broker::leaders::Traffic;
use waybill_broker::schemas::Schemas;
use waybill_broker::session::{ConnectionError, Context};
use waybill_broker::topics::Topics;
use waybill_broker::txns::TxnCoordinator;
use waybill_connector::Acks;
use waybill_ledger::organisation::{AclOperation, ProducerEpoch};
use waybill_node::contracts;
use waybill_node::ledgers::Partition;
use waybill_node::names::NamedTopic;
use waybill_node::policy::settings::min_insync;
use waybill_node::registry::member_limits;
use waybill_observe::detector::Signal;
use waybill_protocol::batch::{self, Codec, Header};
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::frame::REQUEST_BYTES_MAX;
use waybill_protocol::wire::request::PRODUCE_FIRST_SERVED;
use waybill_protocol::wire::response::Response;
use waybill_storage::hint::Hint;
use waybill_types::{LedgerId, Offset, OrgId};

/// The first version in which batches may be compressed with zstd (KIP-110).
const ZSTD_SINCE: i16 = 7;
/// The first version in which writing to a partition adds it to the producer's transaction (KIP-890).
const JOINS_TXN_SINCE: i16 = 12;

/// The lower and upper bounds to which the client's time-out is clamped.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// The minimum time that a request gets for checking and queueing its batches, however short its time-out is. Otherwise
/// a client that sends a time-out of 0 could never write.
const TAKE_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// How long a request may wait for its producer's first batches to be sequenced. The limit is short because the
/// connection does nothing else during this wait.
const FIRST_BATCH_TIMEOUT: Duration = Duration::from_secs(5);

type Answer = Pin<Box<dyn Future<Output = Result<Option<Response>, ConnectionError>> + Send>>;

/// The parts of the broker that a produced batch passes through.
pub struct ProducePath<'a> {
    /// Creates an awaited topic and binds its name, when a producer first writes to it.
    topics: &'a Topics,
    /// Stores the batch and submits it for sequencing.
    exchange: &'a Exchange,
    /// Checks the schemas that the batch's records name.
    schemas: &'a Schemas,
    /// Admits a transactional batch to its transaction.
    txns: &'a Arc<TxnCoordinator>,
}

impl<'a> ProducePath<'a> {
    /// Borrows the parts from a broker.
    pub fn of(broker: &'a Broker) -> Self {
        ProducePath { topics: &broker.topics, exchange: &broker.exchange, schemas: &broker.schemas, txns: &broker.txns }
    }
}

/// Checks each batch of a request and queues it for its partition. Returns a future that waits for the batches'
/// outcomes and builds the response.
///
/// This function itself waits while the records are checked and while the node's memory budget has no room for a batch,
/// which applies back-pressure to the client. It may also wait for a topic to be created, for the transaction
/// coordinator, and for a partition's ordering to come into force. It does not wait for the queued batches to be
/// sequenced, except that a new producer's later batches wait for its first.
pub async fn begin(session: Session, path: &ProducePath<'_>, request: ProduceRequest) -> Answer {
    let acks = request.acks;
    let (answers, wait) = queue(&session, path, request).await;
    let context = Context { client_id: detached(&session.context.client_id), ..session.context };
    Box::pin(finish(context, acks, answers, wait))
}

/// Runs both phases of a request for one of Waybill's commands, which do not speak Kafka's protocol. Returns each
/// batch's base offset or failure, in the request's order.
pub(super) async fn offsets(
    session: &Session,
    path: &ProducePath<'_>,
    request: ProduceRequest,
) -> Vec<Result<Offset, Failure>> {
    let (answers, wait) = queue(session, path, request).await;
    let mut offsets = Vec::new();
    for (_, taken) in answers.into_iter().flat_map(|(_, partitions)| partitions) {
        offsets.push(outcome(taken, &wait).await.map(|appended| appended.base_offset).map_err(Failure::from));
    }
    offsets
}

async fn queue(session: &Session, path: &ProducePath<'_>, request: ProduceRequest) -> (Answers, ProduceWait) {
    let ProducePath { topics, exchange, txns, .. } = *path;
    let refused = refusal_of_all(&session.context, &request);
    let arrived_at = Instant::now();
    let deadline = arrived_at + answer_within(request.timeout_ms);
    let mut txn = RequestTxn { txns, id: request.transactional_id, partitions: Vec::new(), admitted: None };
    let mut named = Vec::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        let known = match refused {
            Some(refusal) => Err(refusal.into()),
            None => writable(session, topics, &topic.name, topic.topic_id).await,
        };
        if let (Ok(known), Some(_)) = (&known, &txn.id) {
            txn.partitions.extend(topic.partition_data.iter().filter_map(|data| known.ledger(data.index).ok()));
        }
        named.push((topic, known));
    }
    let mut answers = Vec::with_capacity(named.len());
    for (topic, known) in named {
        let known = known.map_err(Refused::from);
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            let index = data.index;
            let header = data.records.as_deref().and_then(|records| Header::read(records).ok());
            let named_as = (&topic.name, topic.topic_id, index);
            let id = known.as_ref().ok().map(|known| known.topic.id);
            let mut start =
                header.map_or(Start::Free, |header| exchange.starts.arrive(named_as, id, &header, arrived_at));
            let found =
                known.as_ref().map_err(Refused::clone).and_then(|topic| Ok((topic, exchange.partition(topic, index)?)));
            let taken = match found {
                Ok((topic, partition)) => {
                    let span = partition.replica.span();
                    let arrived = ArrivedBatch { topic, partition, data, acks: request.acks, arrived_at };
                    let taking = take(session, path, &mut txn, arrived, &mut start).instrument(span);
                    timeout_at(deadline.max(arrived_at + TAKE_TIMEOUT_MIN), taking).await.unwrap_or_else(|_| {
                        Err(Refused::because(
                            Refusal::QuorumUnavailable,
                            "the batch was not accepted within the time-out",
                        ))
                    })
                }
                Err(refused) => Err(refused),
            };
            if let (Start::First(fate), Err(refused)) = (start, &taken) {
                fate.send_replace(Fate::of(&Err::<(), _>(refused.refusal)));
            }
            partitions.push((index, taken));
        }
        answers.push((
            TopicProduceResponse::default().with_name(detached(&topic.name).into()).with_topic_id(topic.topic_id),
            partitions,
        ));
    }
    (answers, ProduceWait { quorums: exchange.quorums.clone(), taken_at: Instant::now(), deadline })
}

/// Copies a string out of the request's frame. A slice would keep the whole frame, with all its records, in memory
/// until the batches are sequenced.
fn detached(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Refuses each partition of a request that was too large to read into memory. `request` was decoded without its
/// records.
pub fn refuse_oversized(
    context: Context,
    exchange: &Exchange,
    request: ProduceRequest,
    request_bytes: usize,
) -> Answer {
    let reason = format!(
        "a request of {request_bytes} bytes; the limit is {REQUEST_BYTES_MAX}, whatever max.message.bytes says"
    );
    let refused = Refused::because(Refusal::BatchTooLarge, reason);
    let topics = request.topic_data.into_iter().map(|topic| {
        let partitions = topic.partition_data.iter().map(|data| (data.index, Err(refused.clone())));
        (TopicProduceResponse::default().with_name(topic.name).with_topic_id(topic.topic_id), partitions.collect())
    });
    let wait = ProduceWait { quorums: exchange.quorums.clone(), taken_at: Instant::now(), deadline: Instant::now() };
    Box::pin(finish(context, request.acks, topics.collect::<Answers>(), wait))
}

/// Returns the time within which the request must be answered, which is a little less than the client's time-out. The
/// Java client drops the connection as soon as its time-out expires, so it would miss an error that was sent only then.
fn answer_within(timeout_ms: i32) -> Duration {
    let timeout = Duration::from_millis(timeout_ms.max(0) as u64).clamp(TIMEOUT_MIN, TIMEOUT_MAX);
    timeout - (timeout / 10).min(Duration::from_secs(1))
}

fn refusal_of_all(context: &Context, request: &ProduceRequest) -> Option<Refusal> {
    if context.version < PRODUCE_FIRST_SERVED {
        Some(Refusal::UnsupportedVersion)
    } else if !matches!(request.acks, -1..=1) {
        Some(Refusal::InvalidRequiredAcks)
    } else {
        None
    }
}

/// The transaction that a request's batches belong to. The coordinator is asked once for all of the request's
/// partitions, and its answer is kept in `admitted`.
struct RequestTxn<'a> {
    txns: &'a Arc<TxnCoordinator>,
    id: Option<TransactionalId>,
    partitions: Vec<LedgerId>,
    admitted: Option<(ProducerEpoch, Result<u64, Refusal>)>,
}

impl RequestTxn<'_> {
    async fn number(&mut self, session: &Session, producer: ProducerEpoch) -> Result<u64, Refusal> {
        if let Some((first, number)) = self.admitted {
            return if first == producer { number } else { Err(Refusal::InvalidRecord) };
        }
        let id = session.txn_id(self.id.as_ref().ok_or(Refusal::TxnIdDenied)?, AclOperation::Write)?;
        let joins = session.context.version >= JOINS_TXN_SINCE;
        // This future is large. It is boxed so that requests without a transaction do not pay for its size.
        let number = Box::pin(self.txns.admit(&id, producer, &self.partitions, joins)).await;
        self.admitted.insert((producer, number)).1
    }
}

/// Resolves the topic that the client writes to, and checks that the client may write to it.
///
/// A topic that is only awaited, because a Metadata request has asked for it, is created now. If the name means a
/// partner's topic and is not bound yet, it is bound to that topic.
pub(super) async fn writable(
    session: &Session,
    topics: &Topics,
    name: &str,
    id: Uuid,
) -> Result<Authorised<NamedTopic>, Failure> {
    let placeholders = &session.context.placeholders;
    let mut topic = session.topic_by_name_or_id(name, id, AclOperation::Write).inspect_err(|failure| {
        if failure.refusal == Refusal::NotLeader
            && let Ok(awaited) = session.topic_by_name_or_id(name, id, AclOperation::Describe)
        {
            placeholders.note_refused_write(awaited.name.clone());
            // A command chooses partitions only once it may write.
            if session.follows_leaders() {
                topics.misled.note_refused(&session.context, &awaited.name, awaited.is_awaited().then_some(&awaited));
            }
        } else if failure.refusal == Refusal::UnknownTopicOrPartition {
            // The client may have been shown an empty topic in place of a deleted one.
            topics.misled.note_refused(&session.context, name, None);
        }
    })?;
    // The producer may still have the metadata of the awaited topic, with a single partition. This error makes it
    // refresh its metadata. Otherwise it would send every key to partition 0 for minutes.
    if placeholders.is_write_outdated(&topic) {
        return Err(Failure::new(Refusal::NotLeader, "the topic has been granted, and has further partitions"));
    }
    if topic.is_unbound() {
        // Bind the name, so that later writes go to the same topic even if partners share other topics under that name.
        topics.naming.bind_names(std::iter::once(&*topic)).await;
        // Resolve the name again, because another of our gateways may have bound it first.
        topic = session.topic_by_name_or_id(name, id, AclOperation::Write)?;
    }
    topics.created(session, topic, AclOperation::Write).await
}

/// One batch of a request, after its topic and partition have been resolved.
struct ArrivedBatch<'a> {
    /// The topic, to which the session may write.
    topic: &'a Authorised<NamedTopic>,
    /// The partition that the batch is for.
    partition: Partition,
    /// The batch as the client sent it, not checked yet.
    data: PartitionProduceData,
    /// The request's `acks`: 0, 1, or -1 for all.
    acks: i16,
    /// When the request arrived. The limits on the batch's waits count from then.
    arrived_at: Instant,
}

async fn take(
    session: &Session,
    path: &ProducePath<'_>,
    txn: &mut RequestTxn<'_>,
    arrived: ArrivedBatch<'_>,
    start: &mut Start,
) -> Result<Box<QueuedBatch>, Refused> {
    let ProducePath { topics, exchange, schemas, .. } = *path;
    let ArrivedBatch { topic, partition, data, acks, arrived_at } = arrived;
    let context = &session.context;
    let org = &exchange.ledgers.org;
    let config = partition.config()?;
    if !session.trades() {
        return Err(Refused::because(Refusal::TopicDenied, format!("{org} has no connector: it only witnesses")));
    }
    // Redirect the producer if another gateway leads the partition. A producer with acks=0 is not redirected, because
    // it gets no response and would not send the batch again.
    if acks != 0 && session.follows_leaders() {
        exchange.redirects.check(partition.replica.ledger, &context.listener, Traffic::Produce)?;
    }
    // Note the use on arrival as well as on acknowledgement. Otherwise the partition would look idle while this node is
    // too slow to answer.
    exchange.ledgers.consensus.load().note_use(partition.replica.ledger, None);
    if config.has_files {
        let reason =
            format!("'{}' is a topic of files: write to it with `waybill file send`, or through S3", topic.name);
        return Err(Refused::because(Refusal::InvalidRecord, reason));
    }
    exchange.check_writable(&partition, &config, arrived_at).await?;
    // This limit is on the space that members take on the core's ledgers, and not on payloads or memory.
    member_limits::check_room(&exchange.ledgers, &partition.topic)?;
    let canonical = batch::produced(data.records.unwrap_or_default())?;
    let facts = *canonical.facts();
    let admission = records::Admission::of(&exchange.ledgers, &partition)?;
    admission.check_size(facts.size_bytes)?;
    if facts.codec == Codec::Zstd && context.version < ZSTD_SINCE {
        let reason = format!("zstd needs Produce {ZSTD_SINCE} or later");
        return Err(Refused::because(Refusal::UnsupportedCompression, reason));
    }
    let txn_number = match facts.producer {
        _ if !facts.transactional => None,
        Some(batch::Producer { id, epoch, .. }) => Some(txn.number(session, ProducerEpoch { id, epoch }).await?),
        None => return Err(Refused::because(Refusal::InvalidRecord, "a transactional batch needs a producer id")),
    };
    if let (Start::Later(first, key), Some(producer)) = (&*start, facts.producer) {
        Box::pin(await_first(&partition, first.clone(), producer.id, org, arrived_at + FIRST_BATCH_TIMEOUT)).await?;
        exchange.starts.on_known(*key);
    }
    // Run the topic's contract first, because the topic's rules for records apply to the output of its `transform`.
    let (canonical, declaration) = match partition.replica.reader.contract() {
        None => (canonical, None),
        Some(module) => {
            let user = session.context.principal.logged_in();
            let count = |series, tally| session.detection().add(series, tally);
            let preparing = contracts::payloads::prepare(
                &exchange.ledgers,
                &exchange.denials,
                &partition,
                module,
                user,
                canonical,
                &count,
            );
            let (canonical, declared) = Box::pin(preparing).await?;
            (canonical, Some(declared))
        }
    };
    if let Some(admitted) = schemas.admit(topic, &canonical) {
        admitted.await?;
    }
    let mut room = exchange.room_for_batch(canonical.facts().size_bytes).await?;
    let canonical = admission.admit(canonical).await?;
    topics.misled.check(session, &exchange.ledgers, topic, data.index, &canonical, acks != 0).await?;
    if canonical.facts().size_bytes > facts.size_bytes {
        drop(room);
        room = exchange.room_for_batch(canonical.facts().size_bytes).await?;
    }
    metrics::counter!("waybill_produced_bytes_total").increment(u64::from(facts.size_bytes));
    metrics::counter!("waybill_produced_records_total").increment(u64::from(facts.record_count));
    session.count(Some(partition.topic.id), Signal::WrittenBytes, facts.size_bytes.into());
    let after = partition.replica.reader.executed_height();
    let acks = if acks == -1 { Acks::All(min_insync(&partition.topic.policy.settings)) } else { Acks::One };
    let mut publication = exchange
        .publisher(&partition)?
        .publish(Batch { canonical, acks, txn_number, declaration, piece: None, in_place: None }, room)?;
    if let Start::First(fate) = std::mem::replace(start, Start::Free) {
        publication = publication.telling(fate, &exchange.tasks);
    }
    Ok(Box::new(QueuedBatch { publication, partition, after }))
}

/// Holds back a producer's later batch until its first batch is on the ledger, and fails with a retriable error if that
/// does not happen in time. [`starts`](waybill_broker::exchange::starts) explains why a later batch must not overtake
/// the first.
async fn await_first(
    partition: &Partition,
    mut fate: watch::Receiver<Fate>,
    id: i64,
    org: &OrgId,
    deadline: Instant,
) -> Result<(), Refused> {
    let is_known = || {
        let producers = partition.replica.reader.producers().or_log("the producer must try again");
        producers.is_some_and(|known| known.contains_key(&(id, org.clone())))
    };
    match timeout_at(deadline, fate.wait_for(|fate| *fate == Fate::Ordered)).await {
        Ok(Ok(_)) => Ok(()),
        // The first batch was not sequenced through this gateway, but the ledger knows the producer: the retry of that
        // batch may have gone to another gateway.
        Ok(Err(_)) if is_known() => Ok(()),
        _ => Err(Refused::because(Refusal::QuorumUnavailable, "the producer's first batch is not sequenced yet")),
    }
}
