//! This module gets partners' batches from our other nodes, once our organisation has signed for them.
//!
//! Such a copy needs neither the sender nor a grant. It does not count as a delivery, so nothing is signed for again.

use super::flights::FlightGuard;
use super::{Delivery, Lack, Seal};
use crate::model::{BatchRef, DeliverError, PullError, StoreError, Verified};
use crate::pull::Pulled;
use futures_util::future::join_all;
use metrics::counter;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::NodeId;

/// How long a copy waits for its keys. The keys are still fetched in the background after that.
const KEYS_WITHIN: Duration = Duration::from_secs(3);

/// A partner's batch that this node lacks.
pub(super) struct Absent {
    pub batch: BatchRef,
    pub flight: FlightGuard,
    is_received: bool,
    /// The outcome to report if the sender fails too: an earlier payload from one of our nodes, or the error that one
    /// of our nodes has not answered.
    fallback: Option<Result<Verified, DeliverError>>,
}

impl Delivery {
    /// Asks our other nodes for the requested batches that we have signed for. All must be of one ledger. Returns the
    /// batches that are still missing, in their original order.
    pub(super) async fn take_from_siblings(self: &Arc<Self>, request: Vec<(BatchRef, FlightGuard)>) -> Vec<Absent> {
        let are_received = self.are_received(&Vec::from_iter(request.iter().map(|(batch, _)| batch)));
        let absent = |((batch, flight), is_received)| Absent { batch, flight, is_received, fallback: None };
        let mut left: Vec<_> = request.into_iter().zip(are_received).map(absent).collect();
        let mut asked: Vec<_> = left.extract_if(.., |one| one.is_received).collect();
        let Some(first) = asked.first().map(|one| one.batch.clone()) else { return left };

        for node in self.siblings(&first) {
            let answers = self.ask_sibling(node, asked.iter().map(|one| &one.batch)).await;
            for (mut one, answer) in std::mem::take(&mut asked).into_iter().zip(answers) {
                match answer {
                    Ok(pulled) if pulled.payload.commitment() == one.batch.commitment => {
                        one.flight.resolve(Ok(pulled.payload.clone()));
                        self.tasks.job("inbox-write", self.clone().keep_in_flight(one, pulled));
                        continue;
                    }
                    // An earlier payload is not stored. This node may have checked the rewrite already, and then
                    // nothing would ever replace the payload.
                    Ok(earlier) => one.fallback = Some(Ok(earlier.payload)),
                    Err(Lack::Unavailable) if one.fallback.is_none() => {
                        let reason = "it may have a copy, and does not answer".into();
                        one.fallback = Some(Err(PullError::PeerUnavailable { node, reason }.into()));
                    }
                    Err(_) => {}
                }
                asked.push(one);
            }
        }

        let senders = self.puller.context.directory.connectors_of(&first.sender);
        let is_sender_away = !senders.into_iter().any(|node| self.ledgers.is_reachable(node));
        for one in asked {
            match &one.fallback {
                Some(Ok(earlier)) if is_sender_away => one.flight.resolve(Ok(earlier.clone())),
                None if is_sender_away => {
                    // Note the miss now, because the pull may take a long time to fail.
                    self.note_missed(&one.batch);
                    left.push(one);
                }
                _ => left.push(one),
            }
        }
        left.sort_by_key(|one| one.batch.first);
        left
    }

    /// Ends the flight of a batch that its sender has not supplied either.
    pub(super) fn on_unsupplied(&self, one: Absent, error: PullError) {
        if one.is_received && one.fallback.is_none() {
            self.note_missed(&one.batch);
        }
        one.flight.resolve(one.fallback.unwrap_or(Err(error.into())));
    }

    /// Whether we have signed for each of one ledger's batches, which are in ascending order. Dropped files are not
    /// counted.
    pub(super) fn are_received(&self, batches: &[&BatchRef]) -> Vec<bool> {
        let Some((first, last)) = batches.first().zip(batches.last()) else { return Vec::new() };
        let ranges = self.ledgers.received(first.ledger, first.first..=last.last);
        let is_received = |batch: &&BatchRef| {
            let range = ranges.get(ranges.partition_point(|range| *range.end() < batch.first));
            batch.sender != self.org && !batch.is_dropped && range.is_some_and(|range| range.contains(&batch.first))
        };
        batches.iter().map(is_received).collect()
    }

    /// Fails for a batch that is withheld after a restore.
    pub(crate) fn check_not_withheld(&self, batch: &BatchRef) -> Result<(), DeliverError> {
        let is_withheld = match batch.sender == self.org {
            true => self.ledgers.withholds_sent(batch.ledger),
            false => self.ledgers.withholds_received(batch.ledger),
        };
        if !is_withheld {
            return Ok(());
        }
        let reason = "this node was restored from a backup, and has not caught up on erasures: see /readyz";
        Err(DeliverError::InboxUnavailable(StoreError::Unavailable(reason.into())))
    }

    /// See [`Connector::copy_from`](crate::Connector::copy_from).
    pub async fn copy_from(
        self: &Arc<Self>,
        sibling: NodeId,
        batches: Vec<BatchRef>,
        takes_earlier: bool,
    ) -> Vec<Result<(), Lack>> {
        let mut seals = Vec::with_capacity(batches.len());
        for request in self.puller.requests(batches.iter().collect(), |batch| batch.size_bytes, false) {
            let answers = self.ask_sibling(sibling, request.iter().copied()).await;
            // Store the copies concurrently, so that they share syncs.
            let kept = request.into_iter().zip(answers).map(|(batch, answer)| async move {
                let pulled = answer?;
                if pulled.payload.commitment() != batch.commitment && !takes_earlier {
                    return Err(Lack::Outdated);
                }
                self.keep_copy(batch, &pulled.payload).await.map_err(|_| Lack::Unavailable)?;
                Ok(batch.sealing.map(|_| Seal::new(&batch.sender, batch, &pulled.payload)))
            });
            seals.extend(join_all(kept).await);
        }
        let sealed: Vec<_> = seals.iter().flatten().flatten().cloned().collect();
        let mut keys = self.keys(&sealed, Instant::now() + KEYS_WITHIN).await.into_iter();
        let with_key = |seal: Result<Option<Seal>, Lack>| match seal?.and_then(|_| keys.next()) {
            Some(Err(_)) => Err(Lack::Unavailable),
            _ => Ok(()),
        };
        seals.into_iter().map(with_key).collect()
    }

    /// Pulls from another of our nodes, and returns one answer for each batch. [`Lack::Lost`] means that the node has
    /// no copy.
    async fn ask_sibling(
        &self,
        node: NodeId,
        batches: impl Iterator<Item = &BatchRef> + Send,
    ) -> Vec<Result<Pulled, Lack>> {
        let asked: Vec<_> = batches.map(|batch| BatchRef { connector: node, ..batch.clone() }).collect();
        let outcome = |answer: Option<Result<Pulled, PullError>>| match answer {
            Some(Ok(pulled)) => Ok(pulled),
            Some(Err(error)) if !error.is_retriable() => Err(Lack::Lost),
            _ => Err(Lack::Unavailable),
        };
        self.pull_while_it_delivers(node, &asked).await.into_iter().map(outcome).collect()
    }

    /// Stores a copy from another of our nodes. The flight ends only once the payload is in the inbox, so that it is
    /// not copied twice.
    async fn keep_in_flight(self: Arc<Self>, one: Absent, pulled: Pulled) {
        if let Err(error) = self.keep_copy(&one.batch, &pulled.payload).await {
            tracing::debug!(%error, ledger = %one.batch.ledger, offset = one.batch.first, "failed to store a copy");
        }
    }

    async fn keep_copy(&self, batch: &BatchRef, payload: &Verified) -> Result<(), StoreError> {
        // The payload may be here already, if only its key was missing.
        if !self.storage.has(&batch.sender, payload.commitment()).await? {
            self.storage.keep_copy(batch, payload).await?;
            counter!("waybill_connector_copied_payloads_total").increment(1);
        }
        Ok(())
    }
}
