//! Where the connector is a process of its own, its node has the partition's batches ordered: a connector speaks for itself.
//!
//! Requests go one after the other, each with all that has gathered meanwhile, and do not wait for what becomes of those before.
//! A producer is told when our own ledger has its batch. Of what is not on it, duplicates and refusals, the connector tells.

use crate::error::Refusal;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use waybill_connector::{OrderError, Ordering, SeparateConnector};
use waybill_consensus::replica::{Executed, Progress, ReplicaHandle};
use waybill_types::transaction::Send;
use waybill_types::{Commitment, NodeId, Outcome};

/// Transactions in one request.
const REQUEST_MAX: usize = 1024;
/// Requests of one partition whose outcomes are still to come.
const REQUESTS_AT_ONCE: usize = 8;
const ENTRIES_PER_LOOKUP: usize = 256;
/// How long our own ledger may take to have a batch of which the connector does not tell any more.
const GRACE: Duration = Duration::from_secs(2);

/// A transaction that waits for its turn.
#[derive(Debug)]
pub(super) struct Waiting {
    pub send: Send,
    pub executed: Tell,
}

/// Where somebody waits for what becomes of a batch.
type Tell = oneshot::Sender<Result<Executed, Refusal>>;

/// Who waits for which batch.
#[derive(Clone, Default)]
struct Told(Arc<Mutex<HashMap<Commitment, Tell>>>);

impl Told {
    /// Whoever knows it first tells it.
    fn tell(&self, commitment: &Commitment, executed: Result<Executed, Refusal>) {
        let waiting = self.0.lock().remove(commitment);
        // Whoever waited may have given up.
        let _ = waiting.map(|waiting| waiting.send(executed));
    }
}

/// Has what the queue brings ordered, until it closes.
pub(super) async fn drive(
    connector: Arc<SeparateConnector>,
    replica: ReplicaHandle,
    mut queue: mpsc::Receiver<Waiting>,
) {
    let (told, turns) = (Told::default(), Arc::new(Semaphore::new(REQUESTS_AT_ONCE)));
    let following = tokio::spawn(follow(replica.clone(), connector.node(), told.clone()));
    let mut waiting = Vec::new();
    while let Ok(turn) = turns.clone().acquire_owned().await
        && queue.recv_many(&mut waiting, REQUEST_MAX).await > 0
    {
        let (sends, executed): (Vec<_>, Vec<_>) = waiting.drain(..).map(|waits| (waits.send, waits.executed)).unzip();
        let commitments: Vec<Commitment> = sends.iter().map(|send| send.commitment).collect();
        told.0.lock().extend(commitments.iter().copied().zip(executed));
        let ordering = connector.order(replica.ledger, sends).await;
        let ordering = commitments.into_iter().zip(ordering).collect();
        tokio::spawn(answer(ordering, told.clone(), replica.progress(), turn));
    }
    // What is still under way is told by the connector.
    following.abort();
}

/// Tells of batches as soon as our own ledger has them. Others can copy a commitment; in the connector's name speaks it alone.
async fn follow(replica: ReplicaHandle, connector: NodeId, told: Told) {
    let (mut progress, mut next) = (replica.progress(), replica.reader.log_end_offset());
    loop {
        while let Ok(entries) = replica.reader.entries(next, ENTRIES_PER_LOOKUP)
            && let Some(last) = entries.last()
        {
            next = last.last_offset() + 1;
            for entry in entries.iter().filter(|entry| entry.send.connector == connector) {
                let outcome = Outcome::Appended { base_offset: entry.base_offset };
                told.tell(&entry.send.commitment, Ok(Executed { outcome, time_ms: entry.time_ms }));
            }
        }
        if progress.changed().await.is_err() {
            return;
        }
    }
}

/// Tells what the connector says of batches.
async fn answer(
    ordering: Vec<(Commitment, Ordering)>,
    told: Told,
    mut progress: watch::Receiver<Progress>,
    _turn: OwnedSemaphorePermit,
) {
    let mut until = None;
    for (commitment, ordering) in ordering {
        let outcome = ordering.outcome().await;
        if outcome == Err(OrderError::FateUnknown) {
            // Most that was submitted is on our own ledger in a moment.
            sleep_until(*until.get_or_insert_with(|| Instant::now() + GRACE)).await;
        }
        if let Ok((Outcome::Appended { base_offset }, _)) = outcome {
            // Whoever reads here next is to find it. If our replica stops, the batch is on the ledger all the same.
            let _ = progress.wait_for(|progress| progress.high_watermark > base_offset || progress.halted).await;
        }
        told.tell(&commitment, executed(outcome));
    }
}

fn executed(outcome: Result<(Outcome, u64), OrderError>) -> Result<Executed, Refusal> {
    match outcome {
        Ok((outcome, time_ms)) => Ok(Executed { outcome, time_ms }),
        Err(OrderError::Unsubmitted) => Err(Refusal::QuorumUnavailable),
        Err(OrderError::FateUnknown) => Err(Refusal::RequestTimedOut),
    }
}
