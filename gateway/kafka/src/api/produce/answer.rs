//! This module is the second phase of Produce: it waits for the queued batches and builds the response.
//!
//! Each batch is either acknowledged with its offset, once this node has executed its block, or refused with an error
//! code and an explanation.

use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use tokio::time::Instant;
use tracing::Instrument;
use waybill_broker::exchange::publish::{Publication, acknowledge};
use waybill_broker::leaders;
use waybill_broker::session::{ConnectionError, Context};
use waybill_node::contracts;
use waybill_node::health::Quorums;
use waybill_node::ledgers::Partition;
use waybill_node::policy::ordering;
use waybill_protocol::batch::{BatchError, Fault, FaultKind};
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::request::{PRODUCE_FIRST_SERVED, encode_old_produce_response};
use waybill_protocol::wire::response::{Response, throttle_time_ms};
use waybill_protocol::wire::versions::Api;
use waybill_types::{Height, Outcome, Rejection};

/// The first version whose response names invalid records and reasons (KIP-467).
const RECORD_ERRORS_SINCE: i16 = 8;
/// The maximum size in bytes of the error messages in one response. Refusals beyond it carry only their error codes.
const EXPLAINED_BYTES_MAX: usize = 1 << 20;
/// The approximate number of bytes that reporting one invalid record adds to a response.
const FAULT_BYTES: usize = 128;

/// A batch that has passed the gateway's checks and is queued, with what is needed to acknowledge it.
pub(super) struct QueuedBatch {
    pub publication: Publication,
    pub partition: Partition,
    /// The height that our replica had executed when the batch was queued. The batch is sequenced in a later block, so
    /// the search for a contract's reason for denying it starts here.
    pub after: Height,
}

/// What is needed to wait for the batches of one request: the check that a partition still has a quorum, the time when
/// the batches were queued, and the deadline for the response.
pub(super) struct ProduceWait {
    pub quorums: Arc<Quorums>,
    pub taken_at: Instant,
    pub deadline: Instant,
}

/// Why a batch is refused: the error code, a readable message, and the offending records.
#[derive(Clone)]
pub(super) struct Refused {
    pub refusal: Refusal,
    reason: Option<StrBytes>,
    faults: Vec<Fault>,
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Refused { refusal, reason: None, faults: Vec::new() }
    }
}

impl From<Failure> for Refused {
    fn from(Failure { refusal, reason }: Failure) -> Self {
        Refused { refusal, reason: reason.map(Into::into), faults: Vec::new() }
    }
}

impl From<Refused> for Failure {
    fn from(Refused { refusal, reason, .. }: Refused) -> Self {
        Failure { refusal, reason: reason.map(|reason| reason.to_string()) }
    }
}

impl From<BatchError> for Refused {
    fn from(error: BatchError) -> Self {
        Refused::because(error.into(), error.to_string())
    }
}

impl Refused {
    pub fn because(refusal: Refusal, reason: impl Into<String>) -> Self {
        Refused { refusal, reason: Some(reason.into().into()), faults: Vec::new() }
    }

    /// Refuses a batch because of these invalid records. As in Kafka, an invalid timestamp takes precedence over a
    /// missing key in the error code.
    pub fn for_records(faults: Vec<Fault>) -> Self {
        let late = faults.iter().any(|fault| matches!(fault.kind, FaultKind::Timestamp(_)));
        let refusal = if late { Refusal::InvalidTimestamp } else { Refusal::InvalidRecord };
        let reason =
            faults.first().map(|first| format!("the batch is refused for its record {}: {}", first.index, first.kind));
        Refused { refusal, reason: reason.map(Into::into), faults }
    }
}

pub(super) type Answers = Vec<(TopicProduceResponse, Vec<(i32, Result<Box<QueuedBatch>, Refused>)>)>;

/// Waits for every batch's outcome and builds the response.
///
/// With acks=0 there is no response. It then returns `None` if all batches succeeded, and otherwise an error that
/// closes the connection.
pub(super) async fn finish(
    context: Context,
    acks: i16,
    answers: Answers,
    wait: ProduceWait,
) -> Result<Option<Response>, ConnectionError> {
    let mut body = ProduceResponse::default().with_throttle_time_ms(throttle_time_ms(context.throttle_time));
    let mut failed = None;
    let mut explained_bytes = 0;
    for (mut answered, partitions) in answers {
        for (index, taken) in partitions {
            let mut response = match outcome(taken, &wait).await {
                Ok(appended) => appended.with_index(index),
                Err(reason) => refused(context.version, index, reason),
            };
            if response.error_code != 0 {
                failed = Some("see the topic's limits and permissions");
                explained_bytes += response.error_message.as_ref().map_or(0, |reason| reason.len());
                explained_bytes += response.record_errors.len() * FAULT_BYTES;
                if explained_bytes > EXPLAINED_BYTES_MAX {
                    response.error_message = None;
                    response.record_errors = Vec::new();
                }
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

/// Waits for one batch's outcome, and counts a refusal in the metrics. The caller must fill in the partition's index.
pub(super) async fn outcome(
    taken: Result<Box<QueuedBatch>, Refused>,
    wait: &ProduceWait,
) -> Result<PartitionProduceResponse, Refused> {
    let outcome = match taken {
        Ok(taken) => {
            let span = taken.partition.replica.span();
            acknowledged(*taken, wait).instrument(span).await
        }
        Err(refused) => Err(refused),
    };
    outcome.inspect_err(|Refused { refusal, .. }| {
        metrics::counter!("waybill_produce_refused_total", "reason" => format!("{refusal:?}")).increment(1);
    })
}

async fn acknowledged(taken: QueuedBatch, wait: &ProduceWait) -> Result<PartitionProduceResponse, Refused> {
    let QueuedBatch { publication, partition, after } = taken;
    let node = wait.quorums.node();
    let ledger = partition.replica.ledger;
    let executed = wait.quorums.wait(&partition, wait.taken_at, wait.deadline, publication.executed()).await;
    node.load().note_use(ledger, Some(wait.taken_at.into_std()));
    let (executed, commitment) =
        executed.map_err(|error| Refused::because(Refusal::RequestTimedOut, error.to_string()))??;
    // The topic's ordering may have changed since the batch was queued. Do not acknowledge the batch until the
    // partition's replicas are as strong as that ordering demands.
    if !ordering::is_in_force(node, &partition.replica)
        && let Err(reason) = Box::pin(ordering::await_in_force(node, &partition.replica, wait.deadline)).await
    {
        return Err(Refused::because(Refusal::RequestTimedOut, reason));
    }
    match acknowledge(executed.outcome) {
        Ok(base_offset) => {
            #[cfg(feature = "misbehave")]
            let base_offset = waybill_node::misbehave::acknowledged_offset(base_offset);
            let reader = &partition.replica.reader;
            let append_time_ms = if partition.config().is_ok_and(|config| config.log_append_time) {
                executed.time_ms as i64
            } else {
                -1
            };
            Ok(PartitionProduceResponse::default()
                .with_base_offset(base_offset)
                .with_log_append_time_ms(append_time_ms)
                .with_log_start_offset(reader.log_start_offset()))
        }
        // The leader has just moved, so the producer's previous batch may still be in flight at the old leader. If that
        // batch is acknowledged first, OUT_OF_ORDER_SEQUENCE_NUMBER would make the client abort its transaction. Return
        // an error that it retries instead.
        Err(Refusal::OutOfOrderSequence) if leaders::has_just_moved(node, ledger) => {
            Err(Refused::because(Refusal::NotLeader, "the partition has just moved"))
        }
        Err(refusal) if executed.outcome == Outcome::Rejected(Rejection::ContractDenied) => {
            // A rejection carries no text, so look up the reason that the contract gave.
            let reason = Box::pin(contracts::denial(&partition, after, commitment)).await;
            Err(Refused::because(refusal, reason))
        }
        Err(refusal) => Err(refusal.into()),
    }
}

fn refused(version: i16, index: i32, refused: Refused) -> PartitionProduceResponse {
    let Refused { refusal, reason, faults } = refused;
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
        .with_error_message(reason)
}
