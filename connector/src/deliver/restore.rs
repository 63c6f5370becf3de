//! Restores our own lost or damaged payloads from the connectors that received them.
//!
//! This happens on demand: when one of our consumers asks for a payload, or a receiver that has not pulled it yet does.

use super::Delivery;
use super::flights::{FlightGuard, Waiting};
use crate::model::{Consignment, DeliverError, OutboxError, Verified};
use crate::pull::Pulled;
use metrics::counter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::{LedgerId, NodeId};

/// How long to wait for one connector before asking the next.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A payload to restore.
#[derive(Debug)]
struct Lost {
    batch: Consignment,
    /// The local error, which is returned if no copy is found.
    error: OutboxError,
    /// Connectors that may have a copy and were not asked yet, the likeliest last.
    holders: Vec<NodeId>,
    flight: FlightGuard,
}

impl Delivery {
    /// Starts restoring batches of our own, and returns a waiter for each. A batch that no other node has fails at
    /// once.
    pub(crate) fn restore(
        self: &Arc<Self>,
        lost: Vec<(Consignment, OutboxError)>,
    ) -> Vec<Result<Waiting, DeliverError>> {
        let mut ledgers: BTreeMap<LedgerId, Vec<Lost>> = BTreeMap::new();
        let mut waiting = Vec::with_capacity(lost.len());
        for (batch, error) in lost {
            let holders = self.holders_of_copies(&batch);
            if holders.is_empty() {
                waiting.push(Err(error.into()));
                continue;
            }
            let (wait, flight) = self.flights.join(batch.ledger, batch.first);
            waiting.push(Ok(wait));
            if let Some(flight) = flight {
                ledgers.entry(batch.ledger).or_default().push(Lost { batch, error, holders, flight });
            }
        }
        for (_, mut lost) in ledgers {
            lost.sort_by_key(|lost| lost.batch.first);
            self.tasks.job("payload-restore", self.clone().restore_all(lost));
        }
        waiting
    }

    /// The connectors that may have a copy. The list is used from the end, so our own nodes, the nearest, come last.
    pub(crate) fn holders_of_copies(&self, batch: &Consignment) -> Vec<NodeId> {
        let receivers = self.ledgers.received_by(batch.ledger, batch.first);
        let others = receivers.iter().filter(|org| **org != self.org).chain([&self.org]);
        let connectors = others.flat_map(|org| self.puller.context.directory.connectors_of(org));
        connectors.filter(|node| *node != self.node).collect()
    }

    /// Batches of one ledger, in ascending order.
    async fn restore_all(self: Arc<Self>, mut lost: Vec<Lost>) {
        while !lost.is_empty() {
            let mut by_holder: BTreeMap<NodeId, Vec<Lost>> = BTreeMap::new();
            for mut one in lost.drain(..) {
                match one.holders.pop() {
                    Some(node) => by_holder.entry(node).or_default().push(one),
                    None => one.flight.resolve(Err(one.error.into())),
                }
            }
            for (node, wanted) in by_holder {
                for request in self.puller.requests(wanted, |one| one.batch.size_bytes) {
                    lost.extend(self.restore_from(node, request).await);
                }
            }
            lost.sort_by_key(|lost| lost.batch.first);
        }
    }

    /// Asks one connector. Returns the payloads that it could not supply.
    async fn restore_from(&self, node: NodeId, lost: Vec<Lost>) -> Vec<Lost> {
        let at_holder = |lost: &Lost| Consignment { connector: node, ..lost.batch.clone() };
        let wanted: Vec<_> = lost.iter().map(at_holder).collect();
        let mut copies: Vec<Option<Pulled>> = wanted.iter().map(|_| None).collect();
        let take = |index: usize, pulled: Result<Pulled, _>| copies[index] = pulled.ok();
        self.puller.pull(&wanted, Instant::now() + TIMEOUT, take).await;
        let mut still_lost = Vec::new();
        for (lost, copy) in lost.into_iter().zip(copies) {
            let Some(Pulled { payload, .. }) = copy else {
                still_lost.push(lost);
                continue;
            };
            counter!("waybill_connector_restored_payloads_total").increment(1);
            tracing::info!(%node, ledger = %lost.batch.ledger, offset = lost.batch.first, "restored one of our payloads");
            // A receiver may not have replaced its copy of a rewritten batch. Earlier payloads are looked for in the inbox.
            let kept = if payload.commitment() == lost.batch.commitment {
                self.storage.outbox.keep_committed(payload.clone()).await
            } else {
                self.storage.inbox.keep(&lost.batch.sender, &payload).await.map_err(Into::into)
            };
            if let Err(error) = kept {
                tracing::error!(%error, ledger = %lost.batch.ledger, offset = lost.batch.first, "failed to store a restored payload");
            }
            // Only now: until it is stored, another reader would find it lost and restore it again.
            lost.flight.resolve(Ok(payload.clone()));
            self.remove_if_deleted(&lost.batch, &payload).await;
        }
        still_lost
    }

    /// Our copies of batches that their sender has lost. Looks only locally, and never pulls.
    pub(crate) async fn copies(&self, batches: &[Consignment]) -> Vec<Option<Verified>> {
        let now = self
            .storage
            .inbox
            .read_all(batches.iter().map(|batch| self.lookup(batch, batch.commitment)).collect())
            .await;
        let former = self.former_payloads(batches, |_| true).await;
        now.into_iter().zip(former).map(|(now, former)| now.ok().flatten().or(former.ok().flatten())).collect()
    }
}
