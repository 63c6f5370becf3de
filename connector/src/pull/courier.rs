//! Carries batches to another node of our organisation: from a gateway to its connector, or from a connector to those that keep
//! copies. Batches that queue during one request share the next.

use super::Puller;
use super::allowance::ByteBudget;
use crate::model::{KeepError, StoreError, gather};
use crate::wire::{Parcel, Route};
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use waybill_types::NodeId;

/// Concurrent requests.
const REQUESTS_AT_ONCE: usize = 4;
/// Target size of a request. Its last batch may exceed it.
const REQUEST_BYTES: usize = 4 << 20;
/// Bytes that are queued or under way. Further senders block.
const QUEUE_BYTES: usize = 64 << 20;
/// What a batch counts at least, so that tiny ones cannot make the queue endless.
const PARCEL_BYTES_MIN: usize = 4096;
/// The minimum time for which a request is tried.
const LAST_TRY: Duration = Duration::from_secs(1);

/// The queue to one node. Its task ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Courier {
    queue: mpsc::UnboundedSender<Waiting>,
    room: ByteBudget,
}

#[derive(Debug)]
struct Waiting {
    parcel: Parcel,
    since: Instant,
    kept: oneshot::Sender<Result<(), KeepError>>,
    _room: Option<OwnedSemaphorePermit>,
}

impl Courier {
    /// `route` is asked before each request.
    pub fn start(puller: Arc<Puller>, node: NodeId, route: impl Fn() -> Route + Send + 'static) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        puller.context.tasks.clone().job("handover-queue", drive(puller, node, route, waiting));
        Courier { queue, room: ByteBudget::new(QUEUE_BYTES) }
    }

    /// Resolves when the batch is durable there, and retries for a while if the node is unavailable. Once the batch is queued it goes
    /// on if this is dropped.
    pub async fn carry(&self, parcel: Parcel) -> Result<(), KeepError> {
        let _room = self.room.take(parcel.payload.size_bytes().max(PARCEL_BYTES_MIN) as u64).await;
        let (kept, answer) = oneshot::channel();
        let stopped = || StoreError::Unavailable("the node is shutting down".into());
        self.queue.send(Waiting { parcel, since: Instant::now(), kept, _room }).map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }
}

async fn drive(
    puller: Arc<Puller>,
    node: NodeId,
    route: impl Fn() -> Route,
    mut queue: mpsc::UnboundedReceiver<Waiting>,
) {
    let turns = Arc::new(Semaphore::new(REQUESTS_AT_ONCE));
    while let Ok(turn) = turns.clone().acquire_owned().await
        && let Some(first) = queue.recv().await
    {
        // Batches that queued while the node was down fail soon, but get at least one attempt.
        let deadline = (first.since + puller.options.handover_deadline).max(Instant::now() + LAST_TRY);
        let queued = once(first).chain(from_fn(|| queue.try_recv().ok()));
        let request = gather(queued, |waits| waits.parcel.payload.size_bytes(), REQUEST_BYTES);
        let (sender, route) = (puller.clone(), route());
        puller.context.tasks.job("handover", async move {
            let parcels: Vec<_> = request.iter().map(|waits| &waits.parcel).collect();
            let outcomes = sender
                .hand_over(node, route, &parcels, deadline)
                .await
                .unwrap_or_else(|error| vec![Err(StoreError::Unavailable(error.to_string()).into()); parcels.len()]);
            for (waits, outcome) in request.into_iter().zip(outcomes) {
                // The waiter may have given up.
                let _ = waits.kept.send(outcome);
            }
            drop(turn);
        });
    }
}
