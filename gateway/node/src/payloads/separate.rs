//! Implements `Payloads` for a connector that runs as a separate process.
//!
//! The connector's node submits the batches, because only the node that holds a payload may announce it. Requests go
//! out one after another, without waiting for earlier outcomes, and each carries everything that was queued since the
//! last.
//!
//! A producer is acknowledged once our own ledger has its batch. Duplicates and refusals add no batch there, so the
//! connector reports them.

use super::{Payloads, Submitter};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use waybill_connector::{
    DeliverError, KeepError, Keeping, OrderError, Ordering, OwnCopy, SeparateConnector, Stored, Verified,
};
use waybill_consensus::replica::{Executed, Progress, ReplicaHandle};
use waybill_ledger::state_machine::ReadPermit;
use waybill_protocol::error::Refusal;
use waybill_storage::hint::Hint;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::entry::SendEntry;
use waybill_types::{Commitment, NodeId, Outcome};

/// Batches of one partition that wait for a request.
const QUEUE_MAX: usize = 8192;
/// Ledger entries in one request.
const REQUEST_MAX: usize = 1024;
/// Requests of one partition whose outcomes are still to come.
const REQUESTS_AT_ONCE: usize = 8;
const ENTRIES_PER_LOOKUP: usize = 256;
/// How long to wait for a batch to appear on our own ledger when the connector reported no outcome.
const GRACE: Duration = Duration::from_secs(2);

/// A `waybill connector` process beside the storage.
#[derive(Clone)]
pub struct Separate {
    /// The client of that process.
    pub connector: Arc<SeparateConnector>,
    /// The task group in which batches are submitted to the connector.
    pub tasks: Tasks,
}

impl Payloads for Separate {
    fn keep(&self, parts: Vec<Bytes>, keeping: Keeping) -> BoxFuture<'_, Result<Stored, KeepError>> {
        self.connector.keep(parts, keeping)
    }

    fn submitter(&self, replica: ReplicaHandle) -> Submitter {
        let (queue, waiting) = mpsc::channel(QUEUE_MAX);
        let state = (self.clone(), replica, Arc::new(tokio::sync::Mutex::new(waiting)));
        self.tasks.restarting_job("submitter", state, |(this, replica, waiting)| async move {
            run_sends(this, replica, &mut *waiting.lock().await).await
        });
        Box::new(move |send, _| {
            let (executed, outcome) = oneshot::channel();
            queue.try_send(QueuedSend { send, executed }).map_err(|_| Refusal::QuorumUnavailable)?;
            Ok(Box::pin(async move { outcome.await.map_err(|_| Refusal::NotLeader)? }))
        })
    }

    fn read<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(self.connector.payloads(permits, deadline))
    }

    fn own_copies<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        only_at: Option<NodeId>,
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<OwnCopy>> {
        self.connector.own_copies(permits, only_at, deadline)
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.connector.shutdown())
    }
}

/// A batch's `Send` entry that is queued for the next request to the connector.
struct QueuedSend {
    send: SendEntry,
    executed: Waiter,
}

/// Sends a batch's outcome to its waiter.
type Waiter = oneshot::Sender<Result<Executed, Refusal>>;

/// The waiters, by their batch's commitment.
#[derive(Clone, Default)]
struct Waiters(Arc<Mutex<HashMap<Commitment, Waiter>>>);

impl Waiters {
    /// Resolves a waiter. Our ledger and the connector both report outcomes, and the first wins.
    fn tell(&self, commitment: &Commitment, executed: Result<Executed, Refusal>) {
        let waiting = self.0.lock().remove(commitment);
        // The waiter may have given up.
        let _ = waiting.map(|waiting| waiting.send(executed));
    }
}

/// Submits the queued batches until the queue closes. Outcomes that are still pending then come from the connector's
/// reports alone.
async fn run_sends(
    Separate { connector, tasks }: Separate,
    replica: ReplicaHandle,
    queue: &mut mpsc::Receiver<QueuedSend>,
) {
    let waiters = Waiters::default();
    let turns = Arc::new(Semaphore::new(REQUESTS_AT_ONCE));
    let submit = async {
        let mut waiting = Vec::new();
        while let Ok(turn) = turns.clone().acquire_owned().await
            && queue.recv_many(&mut waiting, REQUEST_MAX).await > 0
        {
            let (sends, executed): (Vec<_>, Vec<_>) =
                waiting.drain(..).map(|waits| (waits.send, waits.executed)).unzip();
            let commitments: Vec<Commitment> = sends.iter().map(|send| send.commitment).collect();
            waiters.0.lock().extend(commitments.iter().copied().zip(executed));
            let ordering = connector.order(replica.ledger, sends).await;
            let ordering = commitments.into_iter().zip(ordering).collect();
            tasks.job("outcomes", answer(ordering, waiters.clone(), replica.progress(), turn));
        }
    };
    tokio::select! {
        biased;
        // Poll this first, so that it notes the log's end before anything is submitted.
        () = run_outcomes(&replica, connector.node(), &waiters) => {}
        () = submit => {}
    }
}

/// Resolves waiters as soon as our own ledger has their batches. Anyone can copy a commitment, so only batches in our
/// connector's name count.
async fn run_outcomes(replica: &ReplicaHandle, connector: NodeId, waiters: &Waiters) {
    let mut progress = replica.progress();
    let mut next = replica.reader.log_end_offset();
    loop {
        let mut pages = replica.reader.pages(next..).page_size(ENTRIES_PER_LOOKUP);
        while let Some(page) = pages.next()
            && let Some(entries) = page.or_log("producers wait for the connector's answer")
        {
            next = pages.position();
            for entry in entries.iter().filter(|entry| entry.send.connector == connector) {
                let outcome = Outcome::Appended { base_offset: entry.base_offset };
                waiters.tell(&entry.send.commitment, Ok(Executed { outcome, time_ms: entry.time_ms }));
            }
        }
        if progress.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Resolves waiters with the outcomes that the connector reports.
async fn answer(
    ordering: Vec<(Commitment, Ordering)>,
    waiters: Waiters,
    mut progress: watch::Receiver<Progress>,
    _turn: OwnedSemaphorePermit,
) {
    let mut until = None;
    for (commitment, ordering) in ordering {
        let outcome = ordering.outcome().await;
        if outcome == Err(OrderError::FateUnknown) {
            // Most submitted batches reach our own ledger within moments.
            sleep_until(*until.get_or_insert_with(|| Instant::now() + GRACE)).await;
        }
        if let Ok((Outcome::Appended { base_offset }, _)) = outcome {
            // Wait so that the next read on this node sees the batch. If our replica stops, the batch is still on the
            // ledger.
            let _ = progress.wait_for(|progress| progress.high_watermark > base_offset || progress.halted).await;
        }
        waiters.tell(&commitment, executed(outcome));
    }
}

fn executed(outcome: Result<(Outcome, u64), OrderError>) -> Result<Executed, Refusal> {
    match outcome {
        Ok((outcome, time_ms)) => Ok(Executed { outcome, time_ms }),
        Err(OrderError::Unsubmitted) => Err(Refusal::QuorumUnavailable),
        Err(OrderError::FateUnknown) => Err(Refusal::RequestTimedOut),
    }
}
