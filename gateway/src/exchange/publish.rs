//! The produce path: our connector stores a batch, and its metadata is then submitted to the partition's cluster, in
//! order.
//!
//! One task per partition that is written to. Batches are stored concurrently (their syncs are shared) and submitted in
//! the order in which their requests arrived, which is what an idempotent producer's sequence numbers rely on.

use crate::batch::{Canonical, Facts, HEADER_BYTES};
use crate::contracts::payloads::Declared;
use crate::error::Refusal;
use crate::exchange::payloads::Payloads;
use crate::telemetry::LogLimiter;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;
use waybill_connector::store::StoreError;
use waybill_connector::{Connector, KeepError, Stored};
use waybill_consensus::replica::{Executed, ReplicaHandle, SubmitError};
use waybill_ledger::partition::Reader;
use waybill_types::conditions::Sealing;
use waybill_types::transaction::{Producer, Send};
use waybill_types::{Commitment, LedgerId, Outcome, Rejection, Transaction};

mod separate;

/// How many batches of one partition may be stored concurrently.
const KEEPING_MAX: usize = 256;
/// Batches queued for the partition's task. The limits on in-flight requests keep the queue shorter than this.
const QUEUE_MAX: usize = 8192;

/// A batch that is queued for its partition.
#[derive(Debug)]
pub struct Publication {
    submitted: oneshot::Receiver<Result<Submitted, Refusal>>,
}

/// A batch that is being ordered.
#[derive(Debug)]
enum Submitted {
    /// By our own replica.
    Here(oneshot::Receiver<Executed>, Leftover),
    /// By the replica of our organisation's connector.
    There(oneshot::Receiver<Result<Executed, Refusal>>, Commitment),
}

/// A payload in our outbox that may never be referenced, because its batch could be refused or be a duplicate.
#[derive(Debug)]
struct Leftover {
    ledger: Reader,
    connector: Arc<Connector>,
    commitment: Commitment,
}

impl Leftover {
    /// Removes the payload in the background if its batch is not on the ledger.
    fn settle(self, outcome: Outcome) {
        let is_ordered = match outcome {
            Outcome::Appended { .. } => true,
            Outcome::Duplicate { base_offset } => {
                let entry = self.ledger.entry_at(base_offset);
                entry.is_ok_and(|entry| entry.is_none_or(|entry| entry.send.commitment == self.commitment))
            }
            _ => false,
        };
        if is_ordered {
            return;
        }
        tokio::spawn(async move {
            if let Err(error) = self.connector.discard(self.commitment).await {
                tracing::debug!(%error, "failed to remove an unused payload from the outbox");
            }
        });
    }
}

/// Which node submits a partition's batches.
enum Orders {
    Here(ReplicaHandle, Arc<Connector>),
    There(mpsc::Sender<separate::Waiting>),
}

struct Queued {
    canonical: Canonical,
    txn_number: Option<u64>,
    declaration: Option<Declared>,
    submitted: oneshot::Sender<Result<Submitted, Refusal>>,
    /// Its share of the node's memory budget, released when the batch is stored.
    _room: OwnedSemaphorePermit,
}

/// Limits logging of batches that cannot be stored, across all partitions. Clients keep retrying each one while a store
/// is down.
pub type NotStored = LogLimiter<()>;

/// The queue of one partition.
#[derive(Clone, Debug)]
pub struct Publisher {
    queue: mpsc::Sender<Queued>,
}

impl Publisher {
    /// Starts the partition's task; it ends when the last handle is gone.
    pub fn start(payloads: Payloads, replica: ReplicaHandle, not_stored: Arc<NotStored>) -> Self {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(drive(payloads, replica, queued, not_stored));
        Publisher { queue }
    }

    /// Whether the partition's task is still there.
    pub fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Appends a batch to the partition's queue.
    pub fn publish(
        &self,
        canonical: Canonical,
        txn_number: Option<u64>,
        declaration: Option<Declared>,
        room: OwnedSemaphorePermit,
    ) -> Result<Publication, Refusal> {
        let (submitted, receiver) = oneshot::channel();
        let queued = Queued { canonical, txn_number, declaration, submitted, _room: room };
        match self.queue.try_send(queued) {
            Ok(()) => Ok(Publication { submitted: receiver }),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Refusal::QuorumUnavailable),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Refusal::NotLeader),
        }
    }
}

impl Publication {
    /// Waits until the batch is on the ledger, or has failed.
    pub async fn executed(self) -> Result<(Executed, Commitment), Refusal> {
        match self.submitted.await.map_err(|_| Refusal::NotLeader)?? {
            Submitted::Here(executed, leftover) => {
                let executed = executed.await.map_err(|_| Refusal::NotLeader)?;
                let commitment = leftover.commitment;
                leftover.settle(executed.outcome);
                Ok((executed, commitment))
            }
            Submitted::There(executed, commitment) => {
                Ok((executed.await.map_err(|_| Refusal::NotLeader)??, commitment))
            }
        }
    }
}

/// The producer's result for a batch: its offset, or Kafka's error.
pub fn acknowledge(outcome: Outcome) -> Result<i64, Refusal> {
    match outcome {
        Outcome::Appended { base_offset } | Outcome::Duplicate { base_offset } => Ok(base_offset),
        Outcome::Rejected(rejection) => Err(match rejection {
            Rejection::NotAuthorised => Refusal::TopicDenied,
            Rejection::PartnerHeld => Refusal::PartnerHeld,
            Rejection::OutOfOrderSequence => Refusal::OutOfOrderSequence,
            Rejection::ProducerFenced => Refusal::InvalidProducerEpoch,
            Rejection::DuplicateSequence => Refusal::DuplicateSequence,
            Rejection::TooLarge => Refusal::BatchTooLarge,
            Rejection::InvalidTimestamp => Refusal::InvalidTimestamp,
            // The topic was sealed meanwhile. A resent batch will be sealed too.
            Rejection::NotSealed => Refusal::NotLeader,
            Rejection::UnknownTopic => Refusal::UnknownTopicOrPartition,
            // When the batch is resent, the coordinator refuses it with the precise reason.
            Rejection::TxnNotOpen => Refusal::TxnEnding,
            Rejection::TxnExpired | Rejection::TxnOpen => Refusal::InvalidTxnState,
            Rejection::TooManyTxns => Refusal::LimitReached,
            Rejection::ContractChanged => Refusal::NotLeader,
            Rejection::Invalid
            | Rejection::ContractDenied
            | Rejection::NotHeld
            | Rejection::TopicExists
            | Rejection::NotRequested
            | Rejection::NotOverdue
            | Rejection::AlreadyReceived
            | Rejection::StaleVersion
            | Rejection::OffsetOutOfRange
            | Rejection::AlreadyRecorded => Refusal::ContractRejected,
        }),
        // These outcomes occur only for transactions other than a batch.
        Outcome::Recorded | Outcome::Reconfigured => Err(Refusal::Internal),
    }
}

async fn drive(
    payloads: Payloads,
    replica: ReplicaHandle,
    mut queue: mpsc::Receiver<Queued>,
    not_stored: Arc<NotStored>,
) {
    let (ledger, reader) = (replica.ledger, replica.reader.clone());
    let orders = match &payloads {
        Payloads::Embedded(connector) => Orders::Here(replica, connector.clone()),
        Payloads::Separate(connector) => {
            let (orders, waiting) = mpsc::channel(QUEUE_MAX);
            tokio::spawn(separate::drive(connector.clone(), replica, waiting));
            Orders::There(orders)
        }
    };
    let mut keeping: FuturesOrdered<Pin<Box<dyn Future<Output = Kept> + core::marker::Send>>> = FuturesOrdered::new();
    loop {
        tokio::select! {
            Some((send, submitted)) = keeping.next(), if !keeping.is_empty() => {
                let result = submit(ledger, &orders, send, &not_stored);
                // The waiter may have given up. The batch is submitted regardless.
                let _ = submitted.send(result);
            }
            queued = queue.recv(), if keeping.len() < KEEPING_MAX => {
                let Some(queued) = queued else { break };
                let sealing = reader.config().and_then(|config| config.conditions.sealing);
                keeping.push_back(Box::pin(keep(payloads.clone(), sealing, queued)));
            }
        }
    }
    while let Some((send, submitted)) = keeping.next().await {
        let _ = submitted.send(submit(ledger, &orders, send, &not_stored));
    }
}

type Kept = (Result<Send, KeepError>, oneshot::Sender<Result<Submitted, Refusal>>);

async fn keep(payloads: Payloads, sealing: Option<Sealing>, queued: Queued) -> Kept {
    let facts = *queued.canonical.facts();
    let (header, records): ([u8; HEADER_BYTES], Bytes) = queued.canonical.into_parts();
    let stored = payloads.keep(vec![Bytes::copy_from_slice(&header), records], sealing).await;
    (stored.map(|stored| metadata(&stored, sealing, &facts, queued.txn_number, queued.declaration)), queued.submitted)
}

/// Submits a stored batch to our own replica, or queues it for the separate connector. Never waits.
fn submit(
    ledger: LedgerId,
    orders: &Orders,
    send: Result<Send, KeepError>,
    not_stored: &NotStored,
) -> Result<Submitted, Refusal> {
    let send = send.map_err(|error| match error {
        KeepError::ClientSent { .. } | KeepError::Store(StoreError::TooLarge { .. }) => Refusal::BatchTooLarge,
        KeepError::NoRandomness | KeepError::Store(_) => {
            if let Some(count) = not_stored.due((), Instant::now()) {
                tracing::error!(%ledger, %error, count, "batches cannot be kept now (showing the latest failure)");
            }
            Refusal::StoreUnavailable
        }
    })?;
    let commitment = send.commitment;
    match orders {
        Orders::Here(replica, connector) => match replica.submit(Transaction::Send(send)) {
            Ok(executed) => {
                let (ledger, connector) = (replica.reader.clone(), connector.clone());
                Ok(Submitted::Here(executed, Leftover { ledger, connector, commitment }))
            }
            Err(SubmitError::Busy) => Err(Refusal::QuorumUnavailable),
            Err(SubmitError::NotAMember | SubmitError::Stopped | SubmitError::TooLarge(_)) => Err(Refusal::NotLeader),
        },
        Orders::There(orders) => {
            let (executed, answer) = oneshot::channel();
            let waiting = separate::Waiting { send, executed };
            orders.try_send(waiting).map_err(|_| Refusal::QuorumUnavailable)?;
            Ok(Submitted::There(answer, commitment))
        }
    }
}

/// Builds a batch's `Send` transaction. It requires proof that the payload is durable.
fn metadata(
    stored: &Stored,
    sealing: Option<Sealing>,
    facts: &Facts,
    txn_number: Option<u64>,
    declaration: Option<Declared>,
) -> Send {
    Send {
        connector: stored.connector(),
        commitment: stored.commitment(),
        size_bytes: stored.size_bytes(),
        record_count: facts.record_count,
        attributes: facts.codec.id()
            | sealing.map_or(0, Sealing::attributes)
            | if facts.transactional { Send::TRANSACTIONAL } else { 0 },
        base_timestamp_ms: facts.base_timestamp_ms,
        max_timestamp_ms: facts.max_timestamp_ms,
        producer: facts.producer.map(|producer| Producer {
            id: producer.id,
            epoch: producer.epoch,
            base_sequence: producer.base_sequence,
            txn_number,
        }),
        declaration: declaration.map(|declared| declared.finish(stored.commitment())),
    }
}
