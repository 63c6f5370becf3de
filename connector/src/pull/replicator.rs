//! The replicator carries batches to another node of our organisation.
//!
//! A gateway uses it to reach its separate connector, and a connector uses it to reach the nodes that keep copies.
//! Batches that are queued during one request share the next request.

use super::Puller;
use super::allowance::ByteBudget;
use crate::model::{KeepError, StoreError, gather};
use crate::wire::{Parcel, Route};
use parking_lot::Mutex;
use std::iter::from_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use waybill_types::NodeId;

/// Concurrent requests.
const REQUESTS_AT_ONCE: usize = 4;
/// A request of this size does not wait for more batches.
const WORTHWHILE_BYTES: usize = 512 << 10;
/// How long a smaller request waits for the requests under way to finish. Each request costs a sync at the other node.
const OVERLAP_AFTER: Duration = Duration::from_millis(3);
/// How long [spare](Urgency::Spare) copies are collected. If such a copy is needed after all, its producer waits this
/// much longer.
const SPARE_AFTER: Duration = Duration::from_millis(25);
/// Target size of a request. Its last batch may exceed it.
const REQUEST_BYTES: usize = 4 << 20;
/// The most bytes that may be queued or under way. Further senders block.
const QUEUE_BYTES: usize = 64 << 20;
/// The minimum size that a batch is counted as, so that tiny batches cannot make the queue grow without bound.
const PARCEL_BYTES_MIN: usize = 4096;
/// The minimum time for which a request is tried.
const LAST_TRY: Duration = Duration::from_secs(1);

/// Whether a producer is expected to wait for a batch's arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    Awaited,
    /// No producer is expected to wait for this copy, because enough other nodes get the batch at once.
    Spare,
}

/// The queue to one node. Its task ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Replicator {
    queue: mpsc::UnboundedSender<QueuedParcel>,
    room: ByteBudget,
    latency: Arc<Mutex<Duration>>,
}

#[derive(Debug)]
struct QueuedParcel {
    parcel: Parcel,
    urgency: Urgency,
    since: Instant,
    /// Closes when the batches that arrived with this one are queued too.
    company: oneshot::Receiver<()>,
    kept: oneshot::Sender<Result<(), KeepError>>,
    _room: Option<OwnedSemaphorePermit>,
}

impl Replicator {
    /// Starts the queue to `node`. `route` is called before each request, to choose its path.
    pub fn start(puller: Arc<Puller>, node: NodeId, route: impl Fn() -> Route + Send + 'static) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        let latency = Arc::default();
        puller.context.tasks.clone().job("handover-queue", run(puller, node, route, waiting, Arc::clone(&latency)));
        Replicator { queue, room: ByteBudget::new(QUEUE_BYTES), latency }
    }

    /// Returns how long requests take, as a moving average. A failed request counts as slow.
    pub fn latency(&self) -> Duration {
        *self.latency.lock()
    }

    /// Resolves when the batch is durable at the other node, and retries for a while if that node is unavailable. Once
    /// the batch is queued, dropping this future does not cancel the transfer.
    pub async fn carry(&self, parcel: Parcel, urgency: Urgency) -> Result<(), KeepError> {
        let _room = self.room.take(parcel.payload.size_bytes().max(PARCEL_BYTES_MIN) as u64).await;
        let (kept, answer) = oneshot::channel();
        let (gathering, company) = oneshot::channel();
        let stopped = || StoreError::Unavailable("the node is shutting down".into());
        self.queue
            .send(QueuedParcel { parcel, urgency, since: Instant::now(), company, kept, _room })
            .map_err(|_| stopped())?;
        if urgency == Urgency::Awaited {
            tokio::task::yield_now().await;
        }
        drop(gathering);
        answer.await.map_err(|_| stopped())?
    }
}

async fn run(
    puller: Arc<Puller>,
    node: NodeId,
    route: impl Fn() -> Route,
    mut queue: mpsc::UnboundedReceiver<QueuedParcel>,
    latency: Arc<Mutex<Duration>>,
) {
    let turns = Arc::new(Semaphore::new(REQUESTS_AT_ONCE));
    while let Ok(turn) = turns.clone().acquire_owned().await
        && let Some(mut first) = queue.recv().await
    {
        let _ = (&mut first.company).await;
        // Batches that queued while the node was down fail soon, but get at least one attempt.
        let deadline = (first.since + puller.options.handover_deadline).max(Instant::now() + LAST_TRY);
        let is_alone = async { drop(turns.acquire_many(REQUESTS_AT_ONCE as u32 - 1).await) };
        let queued = collect(first, &mut queue, is_alone).await.into_iter().chain(from_fn(|| queue.try_recv().ok()));
        let request = gather(queued, |waits| waits.parcel.payload.size_bytes(), REQUEST_BYTES);
        let sender = puller.clone();
        let route = route();
        let latency = latency.clone();
        let began = Instant::now();
        puller.context.tasks.job("handover", async move {
            let parcels: Vec<_> = request.iter().map(|waits| &waits.parcel).collect();
            let outcomes = sender
                .hand_over(node, route, &parcels, deadline)
                .await
                .unwrap_or_else(|error| vec![Err(StoreError::Unavailable(error.to_string()).into()); parcels.len()]);
            let took = began.elapsed() + if outcomes.iter().all(Result::is_ok) { Duration::ZERO } else { LAST_TRY };
            let mut latency = latency.lock();
            *latency = (7 * *latency + took) / 8;
            for (waits, outcome) in request.into_iter().zip(outcomes) {
                // The waiter may have given up.
                let _ = waits.kept.send(outcome);
            }
            drop(turn);
        });
    }
}

/// Takes batches from the queue until their request is due. `is_alone` resolves when no other request is under way.
async fn collect(
    first: QueuedParcel,
    queue: &mut mpsc::UnboundedReceiver<QueuedParcel>,
    is_alone: impl Future,
) -> Vec<QueuedParcel> {
    let since = first.since;
    let mut is_alone = pin!(is_alone);
    let mut next = Some(first);
    let mut request = Vec::new();
    let mut bytes = 0;
    let mut is_awaited = false;
    while let Some(waits) = next {
        bytes += waits.parcel.payload.size_bytes();
        is_awaited |= waits.urgency == Urgency::Awaited;
        request.push(waits);
        if bytes >= WORTHWHILE_BYTES {
            break;
        }
        next = tokio::select! {
            biased;
            _ = &mut is_alone, if is_awaited => None,
            next = queue.recv() => next,
            () = sleep_until(since + if is_awaited { OVERLAP_AFTER } else { SPARE_AFTER }) => None,
        };
    }
    request
}

#[cfg(test)]
mod tests {
    use super::Urgency::{Awaited, Spare};
    use super::*;
    use crate::model::{Acks, Label, Origin, Payload};
    use waybill_types::{LedgerId, Salt};

    fn waiting((urgency, bytes): (Urgency, usize)) -> QueuedParcel {
        let payload = Payload::hash_here(vec![vec![0; bytes].into()], Salt([0; 32])).into_own();
        let label = Label { ledger: LedgerId::SYSTEM, origin: Origin::Proposed { node: NodeId(1), after: 0, from: 0 } };
        let parcel = Parcel { payload, key: None, label, acks: Acks::One };
        QueuedParcel {
            parcel,
            urgency,
            since: Instant::now(),
            company: oneshot::channel().1,
            kept: oneshot::channel().0,
            _room: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_only_while_it_is_small_and_either_spare_or_behind_another() {
        let at_once = Duration::ZERO;
        let soon = Duration::from_millis(1);
        let never = Duration::from_secs(60);
        let cases: [(&[_], _, _); 6] = [
            (&[(Awaited, 9)], at_once, at_once),
            (&[(Awaited, 9), (Awaited, 9)], soon, soon),
            (&[(Awaited, 9), (Spare, 9)], never, OVERLAP_AFTER),
            (&[(Spare, 9), (Spare, 9)], at_once, SPARE_AFTER),
            (&[(Spare, 9), (Awaited, 9)], at_once, at_once),
            (&[(Spare, 9), (Spare, WORTHWHILE_BYTES)], never, at_once),
        ];
        for (batches, alone_after, expected) in cases {
            let (sender, mut queue) = mpsc::unbounded_channel();
            let began = Instant::now();
            batches[1..].iter().for_each(|batch| sender.send(waiting(*batch)).unwrap());
            let request = collect(waiting(batches[0]), &mut queue, sleep_until(began + alone_after)).await;
            assert_eq!((request.len(), began.elapsed()), (batches.len(), expected), "{batches:?}");
        }
    }
}
