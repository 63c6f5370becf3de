//! Produce, versions 3 to 13; 0 to 2 are advertised for librdkafka's sake and refused per partition.
//!
//! Partitions are independent: refusing one does not affect the others. For any `acks` but 0, the response waits until
//! our own replica has executed each accepted batch, and with `acks=all` a batch is first copied to our other nodes.
//! With `acks=0` there is no response, and a failure closes the
//! connection.
//!
//! As in Kafka, each batch is decompressed once to check that its records are readable, since consumers would get stuck
//! on it otherwise. Topics may add rules for records: compacted ones require a key, and timestamps may have bounds. If
//! a record breaks a rule, the whole batch is refused and the response names the record. Old clients may leave it to
//! the broker to find a batch's latest timestamp.

use crate::access::{Authorised, Session};
use crate::exchange::Exchange;
use crate::exchange::publish::{Publication, acknowledge};
use crate::exchange::starts::{Fate, Start};
use crate::leaders::{self, Traffic};
use crate::observe::detector::Signal;
use crate::session::{ConnectionError, Context};
use crate::topics::Topics;
use crate::txns::TxnCoordinator;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TransactionalId};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_connector::Acks;
use waybill_consensus::node::Node;
use waybill_ledger::contract::may_write;
use waybill_ledger::organisation::{AclOperation, ProducerEpoch};
use waybill_node::ledgers::Partition;
use waybill_node::names::NamedTopic;
use waybill_node::payloads::with_records;
use waybill_node::policy::settings::{min_insync, record_rules};
use waybill_node::{contracts, holds};
use waybill_protocol::batch::{self, BatchError, Canonical, Codec, Fault, FaultKind, Header};
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::request::{PRODUCE_FIRST_SERVED, encode_old_produce_response};
use waybill_protocol::wire::response::{Response, throttle_time_ms};
use waybill_protocol::wire::versions::Api;
use waybill_types::access::PartnerOperation;
use waybill_types::{Height, LedgerId, OrgId, Outcome, Rejection};

/// The first version in which batches may be compressed with zstd (KIP-110).
const ZSTD_SINCE: i16 = 7;
/// The first version whose response names invalid records and reasons (KIP-467).
const RECORD_ERRORS_SINCE: i16 = 8;
/// The first version in which writing to a partition adds it to the producer's transaction (KIP-890).
const JOINS_TXN_SINCE: i16 = 12;

/// Bounds on the client's time-out.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

/// How long a request waits for its producer's first batches. Nothing else on its connection moves meanwhile.
const FIRST_BATCH_TIMEOUT: Duration = Duration::from_secs(5);

type Answer = Pin<Box<dyn Future<Output = Result<Option<Response>, ConnectionError>> + Send>>;

/// An accepted batch, and what its acknowledgement needs besides the offset.
struct Taken {
    publication: Publication,
    partition: Partition,
    /// It is ordered in a later block than this.
    after: Height,
}

/// The wait for the batches of one request.
struct Waiting {
    node: Node,
    taken_at: Instant,
    deadline: Instant,
}

/// Queues each batch for its partition. Waits for memory, and for the records to be checked.
pub async fn begin(
    session: Session,
    topics: &Topics,
    exchange: &Exchange,
    txns: &Arc<TxnCoordinator>,
    request: ProduceRequest,
) -> Answer {
    let refused = refusal_of_all(&session.context, &request);
    let mut txn = RequestTxn { txns, id: request.transactional_id, partitions: Vec::new(), admitted: None };
    let mut named = Vec::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        let known = match refused {
            Some(refusal) => Err(refusal.into()),
            None => writable(&session, topics, &topic.name, topic.topic_id).await,
        };
        if let (Ok(known), Some(_)) = (&known, &txn.id) {
            txn.partitions.extend(topic.partition_data.iter().filter_map(|data| known.ledger(data.index).ok()));
        }
        named.push((topic, known));
    }
    let (mut answers, arrived_at) = (Vec::with_capacity(named.len()), Instant::now());
    for (topic, known) in named {
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            let index = data.index;
            let header = data.records.as_deref().and_then(|records| Header::read(records).ok());
            let named_as = (&topic.name, topic.topic_id, index);
            let id = known.as_ref().ok().map(|known| known.topic.id);
            let mut start =
                header.map_or(Start::Free, |header| exchange.starts.arrive(named_as, id, &header, arrived_at));
            let taken = match &known {
                Ok(topic) => {
                    take(&session, exchange, &mut txn, topic, request.acks, data, (&mut start, arrived_at)).await
                }
                Err(Failure { refusal, reason }) => {
                    Err(Refused { refusal: *refusal, reason: reason.clone(), faults: Vec::new() })
                }
            };
            if let (Start::First(fate), Err(refused)) = (start, &taken) {
                fate.send_replace(Fate::of(&Err::<(), _>(refused.refusal)));
            }
            partitions.push((index, taken));
        }
        answers.push((TopicProduceResponse::default().with_name(topic.name).with_topic_id(topic.topic_id), partitions));
    }
    let timeout = Duration::from_millis(request.timeout_ms.max(0) as u64).clamp(TIMEOUT_MIN, TIMEOUT_MAX);
    let taken_at = Instant::now();
    let waiting = Waiting { node: exchange.ledgers.consensus.clone(), taken_at, deadline: taken_at + timeout };
    Box::pin(finish(session.context, request.acks, answers, waiting))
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

/// The transaction of a request. The coordinator is asked once for all its partitions.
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
        // Boxed, so that requests without a transaction do not carry its size.
        let number = Box::pin(self.txns.admit(&id, producer, &self.partitions, joins)).await;
        self.admitted.insert((producer, number)).1
    }
}

/// Why a batch is refused: the error code, a readable message, and the offending records.
struct Refused {
    refusal: Refusal,
    reason: Option<String>,
    faults: Vec<Fault>,
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Refused { refusal, reason: None, faults: Vec::new() }
    }
}

impl From<Failure> for Refused {
    fn from(Failure { refusal, reason }: Failure) -> Self {
        Refused { refusal, reason, faults: Vec::new() }
    }
}

impl From<BatchError> for Refused {
    fn from(error: BatchError) -> Self {
        Refused::because(error.into(), error.to_string())
    }
}

impl Refused {
    fn because(refusal: Refusal, reason: impl Into<String>) -> Self {
        Refused { refusal, reason: Some(reason.into()), faults: Vec::new() }
    }

    /// As in Kafka, an invalid timestamp takes precedence over a missing key.
    fn for_records(faults: Vec<Fault>) -> Self {
        let late = faults.iter().any(|fault| matches!(fault.kind, FaultKind::Timestamp(_)));
        let refusal = if late { Refusal::InvalidTimestamp } else { Refusal::InvalidRecord };
        let reason =
            faults.first().map(|first| format!("the batch is refused for its record {}: {}", first.index, first.kind));
        Refused { refusal, reason, faults }
    }
}

/// The topic that the client writes to. One that was only awaited is created.
pub(super) async fn writable(
    session: &Session,
    topics: &Topics,
    name: &str,
    id: Uuid,
) -> Result<Authorised<NamedTopic>, Failure> {
    let topic = session.topic_by_name_or_id(name, id, AclOperation::Write)?;
    // Bind the name, so that later writes go to the same topic whatever partners share meanwhile.
    topics.naming.bind_names(std::iter::once(&*topic)).await;
    topics.created(session, topic, AclOperation::Write).await
}

async fn take(
    session: &Session,
    exchange: &Exchange,
    txn: &mut RequestTxn<'_>,
    topic: &Authorised<NamedTopic>,
    acks: i16,
    data: PartitionProduceData,
    (start, arrived_at): (&mut Start, Instant),
) -> Result<Taken, Refused> {
    let (context, org) = (&session.context, &exchange.ledgers.org);
    let partition = exchange.partition(topic, data.index)?;
    let config = partition.config()?;
    if !session.trades() {
        return Err(Refused::because(Refusal::TopicDenied, format!("{org} has no connector: it only witnesses")));
    }
    // A producer that wants no answer would not send the batch again.
    if acks != 0 {
        exchange.redirects.check(partition.replica.ledger, &context.listener, Traffic::Produce)?;
    }
    if partition.has_halted() {
        let reason = "this node's replica of the partition has stopped: its log says why";
        return Err(Refused::because(Refusal::StoreUnavailable, reason));
    }
    // The owner's rule allows it, but the partition has not applied that yet.
    if !may_write(&config, org) {
        return Err(Refused::because(Refusal::NotLeader, "the partition has not applied this permission yet"));
    }
    if holds::pauses(&partition.topic, &config, org, PartnerOperation::Write) {
        let reason = format!("{} has placed a hold on {org}'s writes: see `waybill hold`", config.owner);
        return Err(Refused::because(Refusal::PartnerHeld, reason));
    }
    if !contracts::has_conditions(&partition) && !Box::pin(contracts::await_conditions(&partition)).await {
        return Err(Refused::because(Refusal::NotLeader, "the partition does not have the topic's new settings yet"));
    }
    let canonical = batch::produced(data.records.unwrap_or_default())?;
    let facts = *canonical.facts();
    if facts.size_bytes > config.batch_bytes_limit {
        let reason =
            format!("a batch of {} bytes, max.message.bytes is {}", facts.size_bytes, config.batch_bytes_limit);
        return Err(Refused::because(Refusal::BatchTooLarge, reason));
    }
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
        Box::pin(await_first(&partition, first.clone(), (producer.id, org), arrived_at + FIRST_BATCH_TIMEOUT)).await?;
        exchange.starts.on_known(*key);
    }
    // The topic's rules for records apply to what `transform` leaves.
    let (canonical, declaration) = match partition.replica.reader.contract() {
        None => (canonical, None),
        Some(module) => {
            let (user, count) =
                (session.context.principal.logged_in(), |series, tally| session.detection().add(series, tally));
            let preparing =
                contracts::payloads::prepare(&exchange.ledgers, &partition, module, user, canonical, &count);
            let (canonical, declared) = Box::pin(preparing).await?;
            (canonical, Some(declared))
        }
    };
    let room = exchange.room_for_batch(canonical.facts().size_bytes).await?;
    check_records(exchange.ledgers.now_ms() as i64, &partition, config.log_append_time, &canonical).await?;
    let canonical = dated(canonical).await?;
    metrics::counter!("waybill_produced_bytes_total").increment(u64::from(facts.size_bytes));
    metrics::counter!("waybill_produced_records_total").increment(u64::from(facts.record_count));
    session.count(Some(partition.topic.id), Signal::WrittenBytes, facts.size_bytes.into());
    let after = partition.replica.reader.executed_height();
    let acks = if acks == -1 { Acks::All(min_insync(&partition.topic.policy.settings)) } else { Acks::One };
    let mut publication = exchange.publisher(&partition)?.publish(canonical, acks, txn_number, declaration, room)?;
    if let Start::First(fate) = std::mem::replace(start, Start::Free) {
        publication = publication.telling(fate, &exchange.tasks);
    }
    Ok(Taken { publication, partition, after })
}

/// Waits until the ledger knows a producer: see [`starts`](crate::exchange::starts).
async fn await_first(
    partition: &Partition,
    mut fate: watch::Receiver<Fate>,
    (id, org): (i64, &OrgId),
    deadline: Instant,
) -> Result<(), Refused> {
    match tokio::time::timeout_at(deadline, fate.wait_for(|fate| *fate == Fate::Ordered)).await {
        Ok(Ok(_)) => Ok(()),
        // Its retry may have gone to another gateway.
        Ok(Err(_))
            if partition.replica.reader.producers().is_ok_and(|known| known.contains_key(&(id, org.clone()))) =>
        {
            Ok(())
        }
        _ => Err(Refused::because(Refusal::QuorumUnavailable, "the producer's first batch is not ordered yet")),
    }
}

/// Checks, as Kafka does, that the records are readable and meet the topic's rules.
async fn check_records(
    now_ms: i64,
    partition: &Partition,
    log_append_time: bool,
    canonical: &Canonical,
) -> Result<(), Refused> {
    let rules = record_rules(&partition.topic.policy.settings, log_append_time, now_ms);
    let needed = rules.need_records(canonical.header());
    match with_records(canonical, move |batch| rules.faults(batch)).await? {
        Ok(faults) if faults.is_empty() => Ok(()),
        Ok(faults) => Err(Refused::for_records(faults)),
        // The batch exceeds our decompression limits, but consumers may still be able to read it.
        Err(error) if error.is_beyond_limit() && !needed => Ok(()),
        Err(error) => Err(Refused::because(Refusal::InvalidRecord, error.to_string())),
    }
}

/// Finds the latest timestamp if the client left that to the broker. ListOffsets needs it to find the batch.
async fn dated(canonical: Canonical) -> Result<Canonical, Refused> {
    if canonical.header().has_max_timestamp() {
        return Ok(canonical);
    }
    match with_records(&canonical, batch::max_timestamp_ms).await? {
        Ok(max_timestamp_ms) => Ok(canonical.dated(max_timestamp_ms)),
        Err(error) => Err(Refused::because(Refusal::InvalidRecord, error.to_string())),
    }
}

type Answers = Vec<(TopicProduceResponse, Vec<(i32, Result<Taken, Refused>)>)>;

/// Waits for every batch's outcome and builds the response, or `None` for acks=0.
async fn finish(
    context: Context,
    acks: i16,
    answers: Answers,
    waiting: Waiting,
) -> Result<Option<Response>, ConnectionError> {
    let mut body = ProduceResponse::default().with_throttle_time_ms(throttle_time_ms(context.throttle_time));
    let mut failed = None;
    for (mut answered, partitions) in answers {
        for (index, taken) in partitions {
            let response = match taken {
                Ok(taken) => acknowledged(context.version, index, taken, &waiting).await,
                Err(reason) => refused(context.version, index, reason),
            };
            if response.error_code != 0 {
                failed = Some("see the topic's limits and permissions");
            }
            answered.partition_responses.push(response);
        }
        body.responses.push(answered);
    }
    if acks == 0 {
        return failed.map_or(Ok(None), |reason| Err(ConnectionError::Unacknowledged(reason)));
    }
    if context.version < PRODUCE_FIRST_SERVED {
        let mut out = Response::start(Api::Produce, context.version, context.correlation_id, 64);
        encode_old_produce_response(&body, context.version, &mut out);
        return Ok(Some(Response::finish(out, Vec::new())));
    }
    Ok(Some(context.answer(Api::Produce, &body)?))
}

/// Waits for one batch's outcome, and turns it into its partition's response.
async fn acknowledged(version: i16, index: i32, taken: Taken, waiting: &Waiting) -> PartitionProduceResponse {
    let Taken { publication, partition, after } = taken;
    let (node, ledger) = (&waiting.node, partition.replica.ledger);
    let executed = tokio::time::timeout_at(waiting.deadline, publication.executed()).await;
    node.load().note_use(ledger, Some(waiting.taken_at.into_std()));
    let (executed, commitment) = match executed {
        Ok(Ok(executed)) => executed,
        Ok(Err(refusal)) => return refused(version, index, refusal.into()),
        Err(_) => {
            let reason = "the partition's cluster did not answer in time";
            return refused(version, index, Refused::because(Refusal::RequestTimedOut, reason));
        }
    };
    match acknowledge(executed.outcome) {
        Ok(base_offset) => {
            let reader = &partition.replica.reader;
            let append_time_ms = if partition.config().is_ok_and(|config| config.log_append_time) {
                executed.time_ms as i64
            } else {
                -1
            };
            PartitionProduceResponse::default()
                .with_index(index)
                .with_base_offset(base_offset)
                .with_log_append_time_ms(append_time_ms)
                .with_log_start_offset(reader.log_start_offset())
        }
        // The batch before it may still be under way at the old leader. If that is acknowledged first, this code would end a transaction.
        Err(Refusal::OutOfOrderSequence) if leaders::has_just_moved(node, ledger) => {
            refused(version, index, Refused::because(Refusal::NotLeader, "the partition has just moved"))
        }
        Err(refusal) if executed.outcome == Outcome::Rejected(Rejection::ContractDenied) => {
            // The outcome has no text, so look up the contract's reason.
            let reason = Box::pin(contracts::denial(&partition.replica, after, commitment)).await;
            refused(version, index, Refused::because(refusal, reason))
        }
        Err(refusal) => refused(version, index, refusal.into()),
    }
}

fn refused(version: i16, index: i32, refused: Refused) -> PartitionProduceResponse {
    let Refused { refusal, reason, faults } = refused;
    metrics::counter!("waybill_produce_refused_total", "reason" => format!("{refusal:?}")).increment(1);
    let faults = faults.into_iter().filter(|_| version >= RECORD_ERRORS_SINCE).map(|fault| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(fault.index)
            .with_batch_index_error_message(Some(fault.kind.to_string().into()))
    });
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(refusal.code_for(Api::Produce, version))
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1)
        .with_record_errors(faults.collect())
        .with_error_message(reason.map(Into::into))
}
