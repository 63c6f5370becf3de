//! This module is the produce path. Our connector stores each batch, and the batch's metadata is then submitted to the
//! partition's cluster.
//!
//! Each partition that is written to has one task. The task stores batches concurrently, so that they share syncs. It
//! submits them in the order in which their requests arrived, because an idempotent producer's sequence numbers rely on
//! that order.

use super::starts::Fate;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{OptionFuture, join_all};
use futures_util::stream::FuturesOrdered;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep_until};
use tracing::Instrument;
use waybill_connector::store::StoreError;
use waybill_connector::{Acks, InPlace, KeepError, Keeping, Stored};
use waybill_consensus::replica::{Executed, Progress, ReplicaHandle};
use waybill_node::contracts::payloads::Declared;
use waybill_node::log_limiter::LogLimiter;
use waybill_node::payloads::{Payloads, Submitted};
use waybill_protocol::batch::{Canonical, Facts, HEADER_BYTES};
use waybill_protocol::error::Refusal;
use waybill_tasks::Tasks;
use waybill_types::conditions::Sealing;
use waybill_types::entry::{Producer, SendEntry};
use waybill_types::files::Piece;
use waybill_types::{Commitment, LedgerId, Outcome, Rejection};

/// How many batches of one partition may be stored concurrently.
const KEEPING_MAX: usize = 256;
/// Batches queued for the partition's task. The limits on in-flight requests keep the queue shorter than this.
const QUEUE_MAX: usize = 8192;

/// A batch that is queued for its partition.
pub struct Publication {
    submitted: oneshot::Receiver<Result<(Submitted, Commitment), Refusal>>,
}

/// A batch, and what goes on the ledger with it.
pub struct Batch {
    /// The batch's bytes, in canonical form.
    pub canonical: Canonical,
    /// The producer's `acks`, which decides how many nodes must have stored the batch before it is submitted.
    pub acks: Acks,
    /// The number of the Kafka transaction that the batch belongs to, if any.
    pub txn_number: Option<u64>,
    /// The declaration about the batch that the topic's contract sees.
    pub declaration: Option<Declared>,
    /// The batch's role in a file, if it is a piece of one.
    pub piece: Option<Box<Piece>>,
    /// The location of the file that the batch was read from, if the batch is to be rebuilt from that file instead of
    /// being stored.
    pub in_place: Option<Box<InPlace>>,
}

struct Queued {
    batch: Batch,
    submitted: oneshot::Sender<Result<(Submitted, Commitment), Refusal>>,
    /// The batch's share of the node's memory budget, which is released once the batch is stored.
    _room: OwnedSemaphorePermit,
}

/// Limits logging of batches that cannot be stored, across all partitions. Clients keep retrying each one while a store
/// is down.
pub type NotStored = LogLimiter<()>;

/// The queue of one partition.
#[derive(Clone, Debug)]
pub struct Publisher {
    queue: mpsc::Sender<Queued>,
    progress: watch::Receiver<Progress>,
}

impl Publisher {
    /// Starts the partition's task; it ends when the last handle is gone.
    pub fn start(
        tasks: &Tasks,
        payloads: Arc<dyn Payloads>,
        replica: ReplicaHandle,
        not_stored: Arc<NotStored>,
    ) -> Self {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let progress = replica.progress();
        let span = replica.span();
        tasks.job("publisher", run(payloads, replica, queued, not_stored).instrument(span));
        Publisher { queue, progress }
    }

    /// Whether the partition's task and its replica are still there. A replica that was retired can start again.
    pub fn is_open(&self) -> bool {
        !self.queue.is_closed() && self.progress.has_changed().is_ok()
    }

    /// Appends a batch to the partition's queue.
    pub fn publish(&self, batch: Batch, room: OwnedSemaphorePermit) -> Result<Publication, Refusal> {
        let (submitted, receiver) = oneshot::channel();
        let queued = Queued { batch, submitted, _room: room };
        match self.queue.try_send(queued) {
            Ok(()) => Ok(Publication { submitted: receiver }),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Refusal::QuorumUnavailable),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Refusal::NotLeader),
        }
    }
}

impl Publication {
    /// Reports the batch's fate on `fate` as soon as it is known, even if nobody is waiting for the publication.
    pub fn telling(self, fate: watch::Sender<Fate>, tasks: &Tasks) -> Self {
        let (tell, submitted) = oneshot::channel();
        tasks.job("first-batch", async move {
            let executed = self.executed().await;
            let answer = executed.as_ref().map_err(|refusal| *refusal).and_then(|(it, _)| acknowledge(it.outcome));
            fate.send_replace(Fate::of(&answer));
            let as_submitted =
                |(executed, commitment)| (Box::pin(std::future::ready(Ok(executed))) as Submitted, commitment);
            // The waiter may have given up.
            let _ = tell.send(executed.map(as_submitted));
        });
        Publication { submitted }
    }

    /// Waits until the batch is on the ledger, or has failed.
    pub async fn executed(self) -> Result<(Executed, Commitment), Refusal> {
        let (submitted, commitment) = self.submitted.await.map_err(|_| Refusal::NotLeader)??;
        Ok((submitted.await?, commitment))
    }
}

/// Translates a batch's outcome into the producer's result: the base offset, or Kafka's error.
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
            // Sealing was turned on for the topic after the batch was stored. When the client resends the batch, it
            // will be sealed.
            Rejection::NotSealed => Refusal::NotLeader,
            Rejection::UnknownTopic => Refusal::UnknownTopicOrPartition,
            // When the batch is resent, the coordinator refuses it with the precise reason.
            Rejection::TxnNotOpen => Refusal::TxnEnding,
            Rejection::TxnExpired | Rejection::TxnOpen => Refusal::InvalidTxnState,
            Rejection::TooManyTxns | Rejection::TooManyUploads => Refusal::LimitReached,
            Rejection::ContractChanged => Refusal::NotLeader,
            Rejection::Invalid
            | Rejection::ContractDenied
            | Rejection::NotHeld
            | Rejection::UploadNotOpen
            | Rejection::NameChanged
            | Rejection::OverLimit
            | Rejection::BringsMembersTogether
            | Rejection::TopicExists
            | Rejection::NotRequested
            | Rejection::NotOverdue
            | Rejection::AlreadyReceived
            | Rejection::StaleVersion
            | Rejection::OffsetOutOfRange
            | Rejection::AlreadyRecorded => Refusal::ContractRejected,
        }),
        // These outcomes occur only for ledger entries other than a batch.
        Outcome::Recorded | Outcome::Reconfigured => Err(Refusal::Internal),
    }
}

async fn run(
    payloads: Arc<dyn Payloads>,
    replica: ReplicaHandle,
    mut queue: mpsc::Receiver<Queued>,
    not_stored: Arc<NotStored>,
) {
    let submitter = payloads.submitter(replica.clone());
    let mut keeping = FuturesOrdered::new();
    let submit = |(send, submitted): Kept| {
        let result = send.map_err(|error| refusal(replica.ledger, error, &not_stored)).and_then(|(send, stored)| {
            let commitment = send.commitment;
            Ok((submitter(send, stored)?, commitment))
        });
        // The waiter may have given up. The batch is submitted regardless.
        let _ = submitted.send(result);
    };
    let begin = |queued| {
        let sealing = replica.reader.config().and_then(|config| config.conditions.sealing);
        // Cooperative yields would store batches out of order, which makes them slower to read.
        unconstrained(keep(&*payloads, replica.ledger, sealing, queued))
    };
    // A producer with a backlog sends several batches as soon as its earlier ones are acknowledged: the *refill*. While
    // the partition expects more of a refill, its batches are held here for a few milliseconds, so that they are stored
    // together. The deadline is never extended once it is set.
    let mut held = Vec::<Queued>::new();
    let mut held_until = None;
    let mut begun = 0;
    loop {
        tokio::select! {
            Some(group) = keeping.next(), if !keeping.is_empty() => {
                begun -= Vec::len(&group);
                group.into_iter().for_each(submit);
            }
            queued = queue.recv(), if begun < KEEPING_MAX => {
                let Some(queued) = queued else { break };
                let until = replica.refill.on_arrived(queued.batch.canonical.facts().size_bytes);
                held_until = until.map(|until| held_until.unwrap_or(until));
                held.push(queued);
            }
            Some(()) = OptionFuture::from(held_until.map(sleep_until)) => held_until = None,
        }
        while let Some(first) = held.first().filter(|_| held_until.is_none()) {
            // Group only batches with the same `acks`. A group is submitted as a whole, and no batch may wait for
            // copies that it has not asked for.
            let count = held.iter().take_while(|queued| queued.batch.acks == first.batch.acks).count();
            begun += count;
            keeping.push_back(join_all(held.drain(..count).map(begin)));
        }
    }
    keeping.push_back(join_all(held.into_iter().map(begin)));
    while let Some(group) = keeping.next().await {
        group.into_iter().for_each(submit);
    }
}

type Kept = (Result<(SendEntry, Stored), KeepError>, oneshot::Sender<Result<(Submitted, Commitment), Refusal>>);

async fn keep(payloads: &dyn Payloads, ledger: LedgerId, sealing: Option<Sealing>, queued: Queued) -> Kept {
    let Batch { canonical, acks, txn_number, declaration, piece, in_place } = queued.batch;
    let facts = *canonical.facts();
    let (header, records): ([u8; HEADER_BYTES], Bytes) = canonical.into_parts();
    let keeping = Keeping { ledger, is_sealed: sealing.is_some(), acks, in_place };
    let stored = payloads.keep(vec![Bytes::copy_from_slice(&header), records], keeping).await;
    (
        stored.map(|stored| (metadata(&stored, sealing, &facts, txn_number, declaration, piece), stored)),
        queued.submitted,
    )
}

fn refusal(ledger: LedgerId, error: KeepError, not_stored: &NotStored) -> Refusal {
    match error {
        KeepError::ClientSent { .. } | KeepError::Store(StoreError::TooLarge { .. }) => Refusal::BatchTooLarge,
        KeepError::TooFewCopies => Refusal::QuorumUnavailable,
        KeepError::TooLate => Refusal::NotLeader,
        KeepError::NoRandomness | KeepError::Store(_) => {
            if let Some(count) = not_stored.due((), Instant::now()) {
                tracing::error!(%ledger, %error, count, "batches cannot be stored now (showing the latest failure)");
            }
            Refusal::StoreUnavailable
        }
    }
}

/// Builds a batch's `Send` entry. Taking a `Stored` ensures that no entry exists before its payload is durable.
fn metadata(
    stored: &Stored,
    sealing: Option<Sealing>,
    facts: &Facts,
    txn_number: Option<u64>,
    declaration: Option<Declared>,
    piece: Option<Box<Piece>>,
) -> SendEntry {
    SendEntry {
        connector: stored.connector(),
        commitment: stored.commitment(),
        size_bytes: stored.size_bytes(),
        record_count: facts.record_count,
        attributes: facts.codec.id()
            | sealing.map_or(0, Sealing::attributes)
            | if facts.transactional { SendEntry::TRANSACTIONAL } else { 0 },
        base_timestamp_ms: facts.base_timestamp_ms,
        max_timestamp_ms: facts.max_timestamp_ms,
        producer: facts.producer.map(|producer| Producer {
            id: producer.id,
            epoch: producer.epoch,
            base_sequence: producer.base_sequence,
            txn_number,
        }),
        declaration: declaration.map(|declared| declared.finish(stored.commitment())),
        piece,
    }
}
