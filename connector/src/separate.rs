//! The client that a gateway uses when its organisation's connector is a separate process beside the storage.
//!
//! ```text
//! keep:      salted and hashed here -> handed over with other queued batches -> durable there -> `Stored`
//! order:     `Send` transactions -> submitted by the connector's node, because it holds the payloads
//! payloads:  local cache -> pulled from the connector, which has them or gets them from their senders
//! ```
//!
//! This side only caches recent payloads. The connector stores them and reports evidence to the ledgers.

use crate::deliver::Delivery;
use crate::evidence::Evidence;
use crate::inbox::Inbox;
use crate::model::{Consignment, DeliverError, KeepError, NetworkContext, NodeLedgers, Verified, gather};
use crate::options::Options;
use crate::outbox::{Outbox, Stored};
use crate::pull::handover::NotOrdered;
use crate::sealing::Keyring;
use crate::sealing::cipher::{self, DataKey};
use crate::storage::Storage;
use crate::store::StoreError;
use crate::store::nowhere::Nowhere;
use bytes::Bytes;
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use waybill_ledger::contract::Grant;
use waybill_tasks::{Backoff, BoxFuture};
use waybill_types::transaction::Send;
use waybill_types::{LedgerId, NodeId, Outcome};

/// Concurrent handover requests. While all are busy, new batches collect for the next request.
const REQUESTS_AT_ONCE: usize = 4;
/// Target size of a handover request. Its last batch may exceed it.
const REQUEST_BYTES: usize = 4 << 20;
/// Queued batches. Further senders block.
const QUEUE_MAX: usize = 1024;
/// Concurrent pulls from the connector. One that waits for a partner must not hold up the others.
const PULLS_AT_ONCE: usize = 32;

/// The minimum time for which a handover request is tried.
const LAST_TRY: Duration = Duration::from_secs(1);
/// Backoff between attempts to submit batches.
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Order requests being submitted concurrently.
const ORDERS_AT_ONCE: usize = 128;

/// Why a batch has no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    /// It is not on the ledger, and may be sent again.
    #[error("the batch was not submitted")]
    Unsubmitted,
    /// It may be on the ledger, now or soon.
    #[error("it is unknown whether the batch is on the ledger")]
    FateUnknown,
}

/// A batch that is being ordered.
#[derive(Debug)]
pub struct Ordering(oneshot::Receiver<Result<(Outcome, u64), OrderError>>);

impl Ordering {
    /// The batch's outcome and its block's time, in milliseconds since 1970.
    pub async fn outcome(self) -> Result<(Outcome, u64), OrderError> {
        self.0.await.unwrap_or(Err(OrderError::FateUnknown))
    }
}

/// A client for a connector that runs as a separate process.
#[derive(Debug)]
pub struct SeparateConnector {
    connector: NodeId,
    delivery: Arc<Delivery>,
    queue: mpsc::Sender<Waiting>,
    orders: Arc<Semaphore>,
    wait_limit: Duration,
}

#[derive(Debug)]
struct Waiting {
    batch: Verified,
    key: Option<DataKey>,
    since: Instant,
    kept: oneshot::Sender<Result<(), StoreError>>,
}

impl SeparateConnector {
    /// The connector of node `connector`, of the same organisation. `ledgers` is where this node publishes its key for sealed topics.
    /// Needs a tokio runtime.
    pub fn new(
        context: &NetworkContext,
        connector: NodeId,
        ledgers: Arc<dyn NodeLedgers>,
        mut options: Options,
    ) -> Arc<Self> {
        options.pull.requests_per_peer_limit = PULLS_AT_ONCE;
        options.pull.in_flight_bytes_per_peer_limit = options.pull.in_flight_bytes_limit;
        // This outbox salts and commits to batches in the connector's name, and stores nothing.
        let outbox = Outbox::new(connector, Arc::new(Nowhere), 0, options.batch_bytes_limit);
        let inbox = Inbox::new(Arc::new(Nowhere), options.cache_bytes_limit);
        // No evidence is reported from here: see `payloads`.
        let evidence = Evidence::none();
        let keyring = Keyring::new(&context.identity, Arc::new(Nowhere), ledgers);
        let storage = Storage { org: context.identity.org.clone(), outbox, inbox, keyring };
        let delivery = Delivery::new(context, storage, evidence, Arc::new(Nowhere), &options);
        let (queue, waiting) = mpsc::channel(QUEUE_MAX);
        delivery
            .tasks
            .essential("handover-queue", drive(delivery.clone(), connector, waiting, options.pull.handover_deadline));
        Arc::new(SeparateConnector {
            connector,
            delivery,
            queue,
            orders: Arc::new(Semaphore::new(ORDERS_AT_ONCE)),
            wait_limit: options.pull.handover_deadline,
        })
    }

    /// Salts, commits to and hands over the canonical batch made up of `parts`. Resolves when it is durable at the
    /// connector, and retries for a while if that is unavailable. A batch that fails is on no ledger.
    pub fn keep(&self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<Stored, KeepError>> {
        Box::pin(self.keep_with(parts, None))
    }

    /// Like `keep`, for a batch that is sealed here first. The connector stores its key too.
    pub fn keep_sealed(&self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<Stored, KeepError>> {
        Box::pin(async move {
            let (key, sealed) = cipher::seal(parts).await?;
            self.keep_with(vec![sealed], Some(key)).await
        })
    }

    async fn keep_with(&self, parts: Vec<Bytes>, key: Option<DataKey>) -> Result<Stored, KeepError> {
        let (batch, stored) = self.delivery.storage.outbox.commit(parts).await?;
        let (kept, answer) = oneshot::channel();
        let stopped = || StoreError::Unavailable("the gateway is shutting down".into());
        self.queue
            .send(Waiting { batch: batch.clone(), key, since: Instant::now(), kept })
            .await
            .map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())??;
        // Cache it for consumers at the end of the log.
        self.delivery.storage.inbox.keep(&self.delivery.org, &batch).await?;
        Ok(stored)
    }

    /// The connector's node.
    pub fn node(&self) -> NodeId {
        self.connector
    }

    /// Asks the connector's node to put stored batches on their ledger, in order. Resolves once they are submitted or
    /// have failed to be, so consecutive calls keep their order. Outcomes arrive later.
    pub fn order(&self, ledger: LedgerId, sends: Vec<Send>) -> BoxFuture<'_, Vec<Ordering>> {
        Box::pin(async move {
            let (mut tell, told): (Vec<_>, Vec<_>) =
                sends.iter().map(|_| oneshot::channel()).map(|(tell, told)| (Some(tell), Ordering(told))).unzip();
            // The batches still to submit, each with the error to report if we give up.
            let mut left: Vec<(usize, OrderError)> = (0..sends.len()).map(|at| (at, OrderError::Unsubmitted)).collect();
            let (deadline, mut backoff) = (Instant::now() + self.wait_limit, Backoff::new(RETRY_FIRST, RETRY_MAX));
            while !left.is_empty() {
                let asked: Vec<Send> = left.iter().map(|(at, _)| sends[*at].clone()).collect();
                // The permit covers only submission, so that a slow partition does not hold up others.
                let turn = self.orders.acquire().await;
                let submitted = self.delivery.puller.order(self.connector, ledger, &asked).await;
                drop(turn);
                match submitted {
                    Ok(submitted) if submitted.count > 0 => {
                        let tell: Vec<_> =
                            left.drain(..submitted.count).filter_map(|(at, _)| tell[at].take()).collect();
                        self.delivery.tasks.job("order-outcomes", async move {
                            for (tell, ordered) in tell.into_iter().zip(submitted.outcomes.await) {
                                // The waiter may have given up.
                                let _ = tell.send(ordered.ok_or(OrderError::FateUnknown));
                            }
                        });
                        continue;
                    }
                    Ok(_) => {}
                    Err(NotOrdered::Unsent(error)) => {
                        tracing::debug!(%ledger, %error, "batches are waiting to be ordered")
                    }
                    Err(NotOrdered::Unanswered(error)) => {
                        tracing::debug!(%ledger, %error, "batches may have been ordered");
                        // Retry only idempotent batches, which the contract deduplicates. Others could be appended twice.
                        left.retain(|(at, _)| sends[*at].producer.is_some());
                        left.iter_mut().for_each(|(_, known)| *known = OrderError::FateUnknown);
                    }
                }
                let again = Instant::now() + backoff.pause();
                if again >= deadline || self.delivery.tasks.is_stopping() {
                    break;
                }
                sleep_until(again).await;
            }
            for (at, known) in left {
                let _ = tell[at].take().map(|tell| tell.send(Err(known)));
            }
            told
        })
    }

    /// Gets granted batches in the order asked for, verified against our own ledger.
    pub fn payloads<'a>(
        &'a self,
        grants: &'a [Grant],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(async move {
            // Always ask our connector: it has the payload or pulls it, and it issues the receipt.
            let from_connector = |grant: &Grant| Consignment {
                connector: self.connector,
                // Keys are not fetched ahead here, and need no receipt.
                sealing: None,
                ..Consignment::from(grant)
            };
            let payloads = self.delivery.current_payloads(grants.iter().map(from_connector).collect(), deadline).await;
            self.delivery.unseal(grants, payloads, from_connector, deadline).await
        })
    }

    /// Abandons all work in progress.
    pub async fn shutdown(&self) {
        self.delivery.tasks.shutdown().await;
    }
}

impl Drop for SeparateConnector {
    fn drop(&mut self) {
        self.delivery.tasks.stop();
    }
}

/// Hands over queued batches, as many per request as are waiting.
async fn drive(delivery: Arc<Delivery>, connector: NodeId, mut waiting: mpsc::Receiver<Waiting>, wait_limit: Duration) {
    let turns = Arc::new(Semaphore::new(REQUESTS_AT_ONCE));
    loop {
        let Ok(turn) = turns.clone().acquire_owned().await else { return };
        let Some(first) = waiting.recv().await else { return };
        // Batches that queued while the connector was down fail soon, but get at least one attempt.
        let deadline = (first.since + wait_limit).max(Instant::now() + LAST_TRY);
        let queued = once(first).chain(from_fn(|| waiting.try_recv().ok()));
        let request = gather(queued, |waits| waits.batch.size_bytes(), REQUEST_BYTES);
        let handing_over = hand_over(delivery.clone(), connector, request, deadline);
        delivery.tasks.job("handover", async move {
            handing_over.await;
            drop(turn);
        });
    }
}

async fn hand_over(delivery: Arc<Delivery>, connector: NodeId, request: Vec<Waiting>, deadline: Instant) {
    let keys: Vec<_> = request.iter().filter_map(|waits| Some((waits.batch.commitment(), waits.key?))).collect();
    let (batches, waiting): (Vec<_>, Vec<_>) = request.into_iter().map(|waits| (waits.batch, waits.kept)).unzip();
    let kept = async {
        delivery.puller.hand_over(connector, &batches, deadline).await?;
        delivery.puller.hand_over_keys(connector, &keys, deadline).await
    };
    let kept = kept.await.map_err(|error| StoreError::Unavailable(error.to_string()));
    for kept_one in waiting {
        // The waiter may have given up.
        let _ = kept_one.send(kept.clone());
    }
}
