//! Evidence about payloads for the ledger: who was served (`Retrieve`), what was received (`Receive`) and who was
//! refused (`Refuse`).
//!
//! Events are collected briefly, merged into ranges and reported in batches. If a ledger records only the digest of a
//! signed pull request, the request is made durable here before its `Retrieve` is reported.

use crate::model::NodeLedgers;
use crate::request::SignedPullRequest;
use crate::store::{Record, Store};
use futures_util::future::join_all;
use metrics::counter;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use waybill_ledger::state_machine::RefuseReason;
use waybill_types::codec::Codec;
use waybill_types::digest::Hasher;
use waybill_types::entry::{Receive, Refuse, Retrieve};
use waybill_types::{Commitment, Digest, LedgerEntry, LedgerId, Offset, OrgId, Salt};

mod acknowledged;
mod refusals;

use acknowledged::Acknowledged;
use refusals::RecentRefusals;
use waybill_tasks::contain;

/// The most batches that one `Receive` covers.
pub const BATCHES_PER_RECEIVE_MAX: usize = 4096;

/// The proof of delivery in a `Receive`:
/// `SHA-256("waybill-receive-v1\0" | canonical encoding of the receiver's name | salts in offset order)`. Computing it
/// requires having been served every batch of the range, and the receiver's name keeps another organisation from
/// copying it.
pub fn receive_digest<'s>(receiver: &OrgId, salts: impl IntoIterator<Item = &'s Salt>) -> Digest {
    let mut hasher = Hasher::new(b"waybill-receive-v1");
    hasher.update(&receiver.to_bytes());
    salts.into_iter().for_each(|salt| hasher.update(&salt.0));
    hasher.finish()
}

/// Something that happened to a payload.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A batch of another organisation is verified and durable here.
    Received { ledger: LedgerId, sender: OrgId, first: Offset, last: Offset, salt: Salt },
    /// Batches of ours were served to `request.receiver`, all of `first..=last`.
    Retrieved { first: Offset, last: Offset, request: Arc<SignedPullRequest> },
    /// An organisation was refused one of our batches.
    Refused { ledger: LedgerId, to: OrgId, offset: Offset, reason: RefuseReason },
}

/// The sending end of the event queue.
#[derive(Clone, Debug)]
pub(crate) struct Evidence(Option<mpsc::Sender<Event>>);

impl Evidence {
    /// Creates the event queue, and the receiver for the [`Reporter`].
    pub fn queue(limit: usize) -> (Self, mpsc::Receiver<Event>) {
        let (sender, receiver) = mpsc::channel(limit.max(1));
        (Evidence(Some(sender)), receiver)
    }

    /// Drops all events: for a gateway whose connector is another process.
    pub fn none() -> Self {
        Evidence(None)
    }

    /// Queues an event, waiting while the queue is full.
    pub async fn note(&self, event: Event) {
        if let Some(queue) = &self.0
            && queue.send(event).await.is_err()
        {
            tracing::warn!("the connector is shutting down: an event is not reported to the ledger");
        }
    }

    /// Queues an event unless the queue is full. For events that a peer can trigger at will.
    pub fn note_if_room(&self, event: Event) {
        if let Some(queue) = &self.0
            && queue.try_send(event).is_err()
        {
            counter!("waybill_connector_evidence_dropped_total").increment(1);
        }
    }
}

/// Gathers events and reports them.
pub(crate) struct Reporter {
    pub receiver: OrgId,
    pub ledgers: Arc<dyn NodeLedgers>,
    /// Where signed pull requests are kept, under their digests.
    pub requests: Arc<dyn Store>,
    pub linger: Duration,
    pub batch_limit: usize,
}

impl Reporter {
    /// Runs until `closing` resolves, then reports the events that are already queued.
    pub async fn drive(self, mut events: mpsc::Receiver<Event>, closing: impl Future<Output = ()>) {
        let mut closing = pin!(closing);
        // Partners cause these events, so a panic loses those that were gathered and does not end the process.
        while contain("evidence", self.report(&mut events, closing.as_mut())).await.is_err() {}
    }

    async fn report(&self, events: &mut mpsc::Receiver<Event>, mut closing: Pin<&mut impl Future<Output = ()>>) {
        let mut acknowledged = Acknowledged::default();
        let mut refusals = RecentRefusals::default();
        loop {
            let gathered = self.gather(events, closing.as_mut()).await;
            if gathered.is_empty() {
                return;
            }
            let mut entries = self.keep_requests(&gathered).await;
            entries.extend(join_received(&self.receiver, &gathered, &mut acknowledged));
            entries.extend(gathered.into_iter().filter_map(|event| refused(event, &mut refusals)));
            if !entries.is_empty() {
                counter!("waybill_connector_evidence_total").increment(entries.len() as u64);
                self.ledgers.report(entries).await;
            }
        }
    }

    /// Waits for an event, then lingers briefly for more. An empty result means that the queue is closed.
    async fn gather(
        &self,
        events: &mut mpsc::Receiver<Event>,
        mut closing: Pin<&mut impl Future<Output = ()>>,
    ) -> Vec<Event> {
        let mut gathered = Vec::new();
        let mut until = None;
        while gathered.len() < self.batch_limit {
            let room = self.batch_limit - gathered.len();
            tokio::select! {
                received = events.recv_many(&mut gathered, room) => {
                    if received == 0 {
                        break;
                    }
                    until.get_or_insert_with(|| Instant::now() + self.linger);
                }
                () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => break,
                () = &mut closing, if !events.is_closed() => events.close(),
            }
        }
        gathered
    }

    /// Makes signed requests durable before referring to them: a `Retrieve` whose request is lost would prove nothing.
    async fn keep_requests(&self, events: &[Event]) -> Vec<(LedgerId, LedgerEntry)> {
        // All at once, so that they share a sync.
        join_all(events.iter().map(|event| self.keep_request(event))).await.into_iter().flatten().collect()
    }

    async fn keep_request(&self, event: &Event) -> Option<(LedgerId, LedgerEntry)> {
        let Event::Retrieved { first, last, request } = event else { return None };
        let (ledger, receiver) = (request.request.ledger, &request.request.receiver);
        if !self.ledgers.records_requests(ledger) {
            let record = Record {
                label: None,
                commitment: Commitment(request.digest()),
                parts: vec![request.to_bytes()],
                salt: Salt([0; 32]),
            };
            let kept = self.requests.keep(record).await;
            kept.inspect_err(|error| tracing::error!(%error, %receiver, "failed to store a signed pull request"))
                .ok()?;
        }
        Some((ledger, LedgerEntry::Retrieve(Retrieve::requested(*first, *last, request))))
    }
}

/// Merges consecutive received batches of one sender into ranges.
fn join_received(receiver: &OrgId, events: &[Event], acknowledged: &mut Acknowledged) -> Vec<(LedgerId, LedgerEntry)> {
    let mut received: Vec<_> = events
        .iter()
        .filter_map(|event| match event {
            Event::Received { ledger, sender, first, last, salt } => Some((*ledger, *first, *last, sender, salt)),
            _ => None,
        })
        .collect();
    received.sort_by_key(|(ledger, first, ..)| (*ledger, *first));
    received.dedup_by_key(|(ledger, first, ..)| (*ledger, *first));
    received.retain(|(ledger, first, last, ..)| acknowledged.insert(*ledger, *first, *last));
    let follows = |left: &(LedgerId, Offset, Offset, &OrgId, &Salt),
                   right: &(LedgerId, Offset, Offset, &OrgId, &Salt)| {
        left.0 == right.0 && left.2.checked_add(1) == Some(right.1) && left.3 == right.3
    };
    received
        .chunk_by(follows)
        .filter_map(|range| {
            let ((ledger, first, ..), (_, _, last, ..)) = (range.first()?, range.last()?);
            let salts = receive_digest(receiver, range.iter().map(|batch| batch.4));
            Some((*ledger, LedgerEntry::Receive(Receive { first: *first, last: *last, salts })))
        })
        .collect()
}

fn refused(event: Event, recent: &mut RecentRefusals) -> Option<(LedgerId, LedgerEntry)> {
    let Event::Refused { ledger, to, offset, reason } = event else { return None };
    let news = recent.is_new(ledger, &to, reason as u16, Instant::now());
    news.then_some((ledger, LedgerEntry::Refuse(Refuse { to, offset, reason: reason as u16 })))
}

#[cfg(test)]
mod tests;
