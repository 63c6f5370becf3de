//! A gateway uses this client when its organisation's connector is a separate process beside the storage.
//!
//! ```text
//! keep:      salted and hashed here -> handed over with other queued batches -> durable there -> `Stored`
//! order:     `Send` entries -> submitted by the connector's node, because it holds the payloads
//! payloads:  local cache -> pulled from the connector, which has them or gets them from their senders
//! ```
//!
//! This side only caches recent payloads. The connector stores them and reports evidence to the ledgers.

use crate::deliver::Delivery;
use crate::evidence::Evidence;
use crate::inbox::Inbox;
use crate::model::{
    BatchRef, DeliverError, KeepError, Keeping, Label, NetworkContext, NodeLedgers, Origin, PullError, Verified,
};
use crate::options::Options;
use crate::outbox::{Outbox, Stored};
use crate::pull::handover::NotOrdered;
use crate::pull::reach::AskToDialBack;
use crate::pull::replicator::{Replicator, Urgency};
use crate::sealing::Keyring;
use crate::storage::Storage;
use crate::store::StoreError;
use crate::store::nowhere::Nowhere;
use crate::wire::{Parcel, Route};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep_until};
use waybill_ledger::state_machine::ReadPermit;
use waybill_tasks::{Backoff, BoxFuture};
use waybill_types::entry::SendEntry;
use waybill_types::{LedgerId, NodeId, Outcome};

/// The most concurrent pulls from the connector. The limit is high so that a pull that waits for a partner does not
/// hold up the others.
const PULLS_AT_ONCE: usize = 32;

/// Backoff between attempts to submit batches.
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// The most requests to sequence batches that are submitted concurrently.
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

/// A batch that is being sequenced.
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
    replicator: Replicator,
    orders: Arc<Semaphore>,
    wait_limit: Duration,
}

impl SeparateConnector {
    /// Creates a client for the connector of node `connector`, which must belong to our organisation. This node
    /// publishes its key for sealed topics through `ledgers`. Needs a tokio runtime.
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
        let keyring = Keyring::new(&context.identity, Arc::new(Nowhere), ledgers.clone());
        let storage = Storage::new(context.identity.org.clone(), outbox, inbox, keyring, Arc::new(Nowhere), None);
        let delivery = Delivery::new(context, storage, evidence, Arc::new(Nowhere), &options);
        let route = move || if ledgers.lacks_labels(connector) { Route::Outbox } else { Route::Parcels };
        let replicator = Replicator::start(delivery.puller.clone(), connector, route);
        Arc::new(SeparateConnector {
            connector,
            delivery,
            replicator,
            orders: Arc::new(Semaphore::new(ORDERS_AT_ONCE)),
            wait_limit: options.pull.handover_deadline,
        })
    }

    /// Salts, commits to and hands over the canonical batch made up of `parts`. Resolves when it is durable at the
    /// connector, and retries for a while if that is unavailable. A batch that fails is on no ledger.
    pub fn keep(&self, parts: Vec<Bytes>, keeping: Keeping) -> BoxFuture<'_, Result<Stored, KeepError>> {
        Box::pin(async move {
            let Keeping { ledger, is_sealed, acks, in_place: None } = keeping else {
                return Err(
                    StoreError::Unavailable("a separate connector cannot read a gateway's originals".into()).into()
                );
            };
            let storage = &self.delivery.storage;
            let (payload, key, stored) = storage.outbox.commit(parts, is_sealed).await?;
            let label = Label { ledger, origin: Origin::Proposed { node: self.connector, after: 0, from: 0 } };
            self.replicator.carry(Parcel { payload: payload.clone(), key, label, acks }, Urgency::Awaited).await?;
            // Cache it for consumers at the end of the log.
            storage.inbox.keep(&storage.org, &payload, None).await?;
            Ok(stored)
        })
    }

    /// Lets a connector without an address connect to the node's peer port.
    pub fn use_port(&self, port: &waybill_transport::Port, ask: AskToDialBack) {
        self.delivery.puller.use_port(port, ask);
    }

    /// The connector's node.
    pub fn node(&self) -> NodeId {
        self.connector
    }

    /// Asks the connector's node to put stored batches on their ledger, in order. Resolves once they have been
    /// submitted or have failed, so consecutive calls keep their order. The outcomes arrive later.
    pub fn order(&self, ledger: LedgerId, sends: Vec<SendEntry>) -> BoxFuture<'_, Vec<Ordering>> {
        Box::pin(async move {
            let (mut tell, told): (Vec<_>, Vec<_>) =
                sends.iter().map(|_| oneshot::channel()).map(|(tell, told)| (Some(tell), Ordering(told))).unzip();
            // The batches still to submit, each with the error to report if we give up.
            let mut left: Vec<(usize, OrderError)> = (0..sends.len()).map(|at| (at, OrderError::Unsubmitted)).collect();
            let deadline = Instant::now() + self.wait_limit;
            let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
            while !left.is_empty() {
                let asked: Vec<SendEntry> = left.iter().map(|(at, _)| sends[*at].clone()).collect();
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
                    // The connector has restarted since it stored the batches, or has already submitted them.
                    Err(NotOrdered::Unsent(PullError::PeerLost { .. })) => break,
                    Err(NotOrdered::Unsent(error)) => {
                        tracing::debug!(%ledger, %error, "batches are waiting to be sequenced")
                    }
                    Err(NotOrdered::Unanswered(error)) => {
                        tracing::debug!(%ledger, %error, "batches may have been sequenced");
                        // Retry only idempotent batches, which the state machine deduplicates. Others could be appended
                        // twice.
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

    /// Gets permitted batches in the order asked for, verified against our own ledger.
    pub fn payloads<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(async move {
            // Always ask our connector: it has the payload or pulls it, and it issues the receipt.
            let from_connector = |permit: &ReadPermit| BatchRef {
                connector: self.connector,
                // Keys are not fetched ahead here, and need no receipt.
                sealing: None,
                in_place: false,
                is_dropped: false,
                ..BatchRef::from(permit)
            };
            let payloads = self.delivery.current_payloads(permits.iter().map(from_connector).collect(), deadline).await;
            self.delivery.unseal(permits, payloads, from_connector, deadline).await
        })
    }

    /// Like [`Connector::own_copies`](crate::Connector::own_copies), from our connector.
    pub fn own_copies<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        only_at: Option<NodeId>,
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<crate::OwnCopy>> {
        Box::pin(self.delivery.own_copies_at(only_at.unwrap_or(self.connector), permits, deadline))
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
