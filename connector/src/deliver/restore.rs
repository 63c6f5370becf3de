//! This module restores our own organisation's payloads that this node lacks.
//!
//! It asks our other nodes first, and then the partners that received the payloads. A batch in place is only read
//! through its holder: it is not stored here, and is not reported as missed.

use super::Delivery;
use super::flights::{FlightGuard, FlightWaiter};
use crate::model::{BatchRef, DeliverError, OutboxError, PullError, Refusal, StoreError, Verified};
use crate::pull::Pulled;
use metrics::counter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_storage::hint::Hint;
use waybill_types::{Commitment, LedgerId, NodeId};

/// How long a node may deliver nothing before the next node is asked. `PATIENCE_PER_BYTE` is added for each byte of the
/// largest payload.
const PATIENCE: Duration = Duration::from_secs(2);
const PATIENCE_PER_BYTE: Duration = Duration::from_micros(1);
/// The most missed batches that are remembered. The scrub finds any others.
const MISSED_MAX: usize = 4096;

/// A payload to restore.
#[derive(Debug)]
struct Wanted {
    batch: BatchRef,
    /// The error to report if no source supplies the payload. It is the local error, unless a node that may have the
    /// payload has not answered. The silence of one of our own nodes takes precedence over a partner's.
    error: DeliverError,
    /// Connectors that may have a copy and were not asked yet, the likeliest last.
    sources: Vec<NodeId>,
    flight: FlightGuard,
}

impl Delivery {
    /// Starts restoring batches of our own, and returns a waiter for each. A waiter gets only the payload that the
    /// ledger names now.
    pub(crate) fn restore(self: &Arc<Self>, missing: Vec<(BatchRef, OutboxError)>) -> Vec<FlightWaiter> {
        let mut ledgers: BTreeMap<LedgerId, Vec<Wanted>> = BTreeMap::new();
        let mut waiting = Vec::with_capacity(missing.len());
        for (batch, error) in missing {
            let (wait, flight) = self.flights.join(batch.ledger, batch.first, batch.revision());
            waiting.push(wait);
            if let Some(flight) = flight {
                let mut sources = self.siblings(&batch);
                sources.retain(|node| !batch.in_place || *node == batch.holder);
                let wanted = Wanted { sources, batch, error: error.into(), flight };
                ledgers.entry(wanted.batch.ledger).or_default().push(wanted);
            }
        }
        for (_, wanted) in ledgers {
            self.tasks.job("payload-restore", self.clone().restore_all(wanted));
        }
        waiting
    }

    /// Returns our other connectors, with the batch's holder last.
    pub(super) fn siblings(&self, batch: &BatchRef) -> Vec<NodeId> {
        let mut siblings = self.puller.context.directory.connectors_of(&self.org);
        siblings.retain(|node| *node != self.node);
        siblings.sort_by_key(|node| *node == batch.holder);
        siblings
    }

    pub(super) fn is_sibling(&self, node: NodeId) -> bool {
        self.puller.context.directory.node(node).is_some_and(|node| node.org == self.org)
    }

    /// The connectors of the partners that have signed for a batch.
    pub(super) fn receivers(&self, batch: &BatchRef) -> Vec<NodeId> {
        let receivers = self.ledgers.received_by(batch.ledger, batch.first);
        let partners = receivers.iter().filter(|org| **org != self.org);
        partners.flat_map(|org| self.puller.context.directory.connectors_of(org)).collect()
    }

    /// Whether any connector of a partner that has signed for the batch is unreachable.
    pub(super) fn has_absent_receiver(&self, batch: &BatchRef) -> bool {
        !self.receivers(batch).into_iter().all(|node| self.ledgers.is_reachable(node))
    }

    /// Whether one of our other nodes may still have the payload, despite this error.
    pub(crate) fn awaits_sibling(&self, error: &DeliverError) -> bool {
        match error {
            DeliverError::Pull(PullError::PeerUnavailable { node, .. }) => self.is_sibling(*node),
            other => other.is_retriable(),
        }
    }

    /// Restores batches of one ledger, first from our other nodes and then from their receivers.
    async fn restore_all(self: Arc<Self>, wanted: Vec<Wanted>) {
        let mut wanted = self.ask_sources(wanted).await;
        // If our store is merely unavailable, it has lost nothing, so partners are not asked.
        let is_down = |one: &Wanted| matches!(one.error, DeliverError::Outbox(OutboxError::StoreUnavailable(_)));
        for one in wanted.iter_mut().filter(|one| !is_down(one) && !one.batch.in_place) {
            one.sources = self.receivers(&one.batch);
        }
        for one in self.ask_sources(wanted).await {
            if !one.error.is_retriable() && !one.batch.in_place {
                self.note_missed(&one.batch);
            }
            one.flight.resolve(Err(one.error));
        }
    }

    /// Records that a batch which should be here is missing, so that the node looks for it, and reports it if it is
    /// lost.
    pub(super) fn note_missed(&self, batch: &BatchRef) {
        let mut missed = self.missed.lock();
        if missed.len() < MISSED_MAX {
            missed.insert((batch.ledger, batch.first, batch.last));
        }
    }

    /// Asks each payload's sources in turn. Returns the payloads that no source has supplied.
    async fn ask_sources(&self, mut wanted: Vec<Wanted>) -> Vec<Wanted> {
        let mut not_found = Vec::new();
        while !wanted.is_empty() {
            wanted.sort_by_key(|one| one.batch.first);
            let mut by_source: BTreeMap<NodeId, Vec<Wanted>> = BTreeMap::new();
            for mut one in wanted.drain(..) {
                match one.sources.pop() {
                    Some(node) => by_source.entry(node).or_default().push(one),
                    None => not_found.push(one),
                }
            }
            for (node, asked) in by_source {
                for request in self.puller.requests(asked, |one| one.batch.size_bytes, false) {
                    wanted.extend(self.restore_from(node, request).await);
                }
            }
        }
        not_found
    }

    /// Asks one connector. Returns the payloads that it has not supplied.
    async fn restore_from(&self, node: NodeId, wanted: Vec<Wanted>) -> Vec<Wanted> {
        let asked: Vec<_> = wanted.iter().map(|one| BatchRef { connector: node, ..one.batch.clone() }).collect();
        let answers = self.pull_while_it_delivers(node, &asked).await;
        // Store the payloads concurrently, so that they share syncs.
        let taken = wanted.into_iter().zip(answers).map(|(one, answer)| self.take(node, one, answer));
        futures_util::future::join_all(taken).await.into_iter().flatten().collect()
    }

    /// Pulls batches from a node, and gives up when the node stalls or becomes unreachable. A batch for which the node
    /// has given no answer yields `None`.
    pub(super) async fn pull_while_it_delivers(
        &self,
        node: NodeId,
        asked: &[BatchRef],
    ) -> Vec<Option<Result<Pulled, PullError>>> {
        let answers = parking_lot::Mutex::new(Vec::with_capacity(asked.len()));
        let patience = PATIENCE + PATIENCE_PER_BYTE * asked.iter().map(|batch| batch.size_bytes).max().unwrap_or(0);
        let stalled = async {
            let mut seen = None;
            while self.ledgers.is_reachable(node) && seen.replace(answers.lock().len()) != seen {
                sleep(patience).await;
            }
        };
        let deadline = Instant::now() + self.pull_deadline.max(patience);
        tokio::select! {
            biased;
            () = stalled => {}
            () = self.puller.pull(asked, deadline, |_, pulled| answers.lock().push(Some(pulled))) => {}
        }
        let mut answers = answers.into_inner();
        answers.resize_with(asked.len(), || None);
        answers
    }

    /// Stores the payload that a node has answered with. Returns `one` if the search for it must go on.
    async fn take(&self, node: NodeId, mut one: Wanted, answer: Option<Result<Pulled, PullError>>) -> Option<Wanted> {
        let BatchRef { ledger, first: offset, .. } = one.batch;
        let Pulled { payload, hold: _hold } = match answer {
            Some(Ok(pulled)) => pulled,
            // `Gone` is not treated as a loss, because a batch that is deleted there will soon be deleted here too.
            Some(Err(PullError::PeerLost { reason, .. })) if reason != Refusal::Gone.code() => return Some(one),
            Some(Err(PullError::PeerRefused { .. } | PullError::PeerMisbehaved { .. })) => return Some(one),
            unanswered => {
                if !self.awaits_sibling(&one.error) {
                    let reason = unanswered.and_then(Result::err).map_or("no answer".into(), |error| error.to_string());
                    one.error = PullError::PeerUnavailable { node, reason }.into();
                }
                return Some(one);
            }
        };
        // The node may not have replaced its copy of a rewritten batch. An earlier payload is better than none, so it
        // is stored, but the search goes on.
        let is_current = payload.commitment() == one.batch.commitment;
        let is_here = async || self.storage.has(&self.org, payload.commitment()).await;
        if !is_current && is_here().await.or_log("an earlier payload is not stored") != Some(false) {
            return Some(one);
        }
        if let Err(error) = self.storage.keep_ordered(&one.batch, &payload).await {
            tracing::debug!(%error, %ledger, offset, "failed to store one of our payloads");
        }
        if !is_current {
            return Some(one);
        }
        // Copying from our other nodes is routine. It counts as a restore only if our copy was damaged or this node is
        // the batch's holder.
        if one.batch.holder == self.node || matches!(one.error, DeliverError::Outbox(OutboxError::Corrupt { .. })) {
            counter!("waybill_connector_restored_payloads_total").increment(1);
            tracing::debug!(%node, %ledger, offset, "restored one of our payloads");
        }
        // Resolve the flight only now. Until the payload is stored, another reader would find it missing and restore it
        // again.
        one.flight.resolve(Ok(payload));
        None
    }

    /// The newest payload of each batch that is in our own stores. Never pulls.
    pub(crate) async fn copies(&self, batches: &[BatchRef]) -> Vec<Result<Option<Verified>, StoreError>> {
        let mut copies = vec![Ok(None); batches.len()];
        for back in 0..=batches.iter().map(BatchRef::revision).max().unwrap_or(0) {
            let open = batches.iter().enumerate().filter(|(place, _)| matches!(copies[*place], Ok(None)));
            let (places, wanted): (Vec<_>, Vec<_>) =
                open.filter_map(|(place, batch)| Some((place, (batch, batch.payloads().nth_back(back)?)))).unzip();
            for (place, copy) in places.into_iter().zip(self.read_here(wanted).await) {
                copies[place] = match copy {
                    Err(OutboxError::StoreUnavailable(error)) => Err(error),
                    copy => Ok(copy.ok()),
                };
            }
        }
        copies
    }

    /// Reads payloads from the outbox or the inbox. Releases up to 0.2 kept copies of our other nodes' batches in the
    /// inbox.
    pub(crate) async fn read_here(&self, wanted: Vec<(&BatchRef, Commitment)>) -> Vec<Result<Verified, OutboxError>> {
        let ours = wanted.iter().filter(|(batch, _)| batch.sender == self.org).map(|(_, payload)| *payload);
        let mut sent = self.storage.outbox.read_committed(ours.collect()).await.into_iter();
        let from_outbox = |(batch, commitment): &(&BatchRef, Commitment)| {
            let read = if batch.sender == self.org { sent.next() } else { None };
            read.unwrap_or(Err(OutboxError::Missing { commitment: *commitment }))
        };
        let mut payloads: Vec<_> = wanted.iter().map(from_outbox).collect();
        let is_absent =
            |place: &usize| matches!(payloads[*place], Err(OutboxError::Missing { .. } | OutboxError::Corrupt { .. }));
        let absent: Vec<_> = (0..wanted.len()).filter(is_absent).collect();
        let lookups = absent.iter().map(|place| self.lookup(wanted[*place].0, wanted[*place].1)).collect();
        for (place, copy) in absent.into_iter().zip(self.storage.inbox.read_all(lookups).await) {
            if let Some(copy) = copy.map_err(OutboxError::StoreUnavailable).transpose() {
                payloads[place] = copy;
            }
        }
        payloads
    }
}
