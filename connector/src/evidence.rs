//! This module reports evidence about payloads to the ledger.
//!
//! The evidence says who was served (`Retrieve`), what was received (`Receive`) and who was refused (`Refuse`). Events
//! are collected briefly, or until their ledger's deferred evidence is due, and are then merged into ranges and
//! reported together. If a ledger records only the digest of a signed pull request, the request is made durable here
//! before its `Retrieve` is reported.
//!
//! | module | holds |
//! |---|---|
//! | `receipt` | the receipt for one payload, and the merging of many receipts into ledger entries |
//! | `signer` | the task that collects receipts, and submits them until their ledger has them |
//! | `owed` | the entries that are not on their ledgers yet, in memory and on disk |
//! | `acknowledged` | the batches that need no second receipt |
//! | `deferred`, `refusals` | the sender's deferred events, and the deduplication of refusals |

use crate::model::NodeLedgers;
use crate::request::SignedPullRequest;
use crate::store::{Notes, Record, Store};
use deferred::{Deferred, Due};
use futures_util::future::join_all;
use metrics::counter;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use waybill_ledger::state_machine::RefuseReason;
use waybill_types::codec::Codec;
use waybill_types::digest::Hasher;
use waybill_types::entry::{Refuse, Retrieve};
use waybill_types::{Commitment, Digest, LedgerEntry, LedgerId, Offset, OrgId, Salt};

mod acknowledged;
mod deferred;
mod owed;
mod receipt;
mod refusals;
mod signer;

pub(crate) use receipt::{Receipt, join};
pub(crate) use signer::{Signer, ToSigner};

use refusals::RecentRefusals;
use waybill_tasks::contain;

/// The most batches that one `Receive` covers, whichever release has made it.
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

/// Something that happened to a payload of ours.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// Batches of ours were served to `request.receiver`, all of `first..=last`.
    Retrieved { first: Offset, last: Offset, request: Arc<SignedPullRequest> },
    /// An organisation was refused one of our batches.
    Refused { ledger: LedgerId, to: OrgId, offset: Offset, reason: RefuseReason },
}

/// The sending ends of the queues to the [`Reporter`] and the [`Signer`].
#[derive(Clone, Debug)]
pub(crate) struct Evidence(Option<(mpsc::Sender<Event>, mpsc::Sender<ToSigner>)>);

impl Evidence {
    /// Creates the queues, and returns their receiving ends too.
    pub fn queues(limit: usize) -> (Self, mpsc::Receiver<Event>, mpsc::Receiver<ToSigner>) {
        let (to_reporter, events) = mpsc::channel(limit.max(1));
        let (to_signer, receipts) = mpsc::channel(limit.max(1));
        (Evidence(Some((to_reporter, to_signer))), events, receipts)
    }

    /// Drops all evidence: for a gateway whose connector is another process.
    pub fn none() -> Self {
        Evidence(None)
    }

    /// Whether this process signs for what it receives.
    pub fn is_signed_here(&self) -> bool {
        self.0.is_some()
    }

    /// Queues an event, waiting while the queue is full.
    pub async fn note(&self, event: Event) {
        if let Some((queue, _)) = &self.0
            && queue.send(event).await.is_err()
        {
            tracing::warn!("the connector is shutting down: an event is not reported to the ledger");
        }
    }

    /// Queues an event unless the queue is full. For events that a peer can trigger at will.
    pub fn note_if_room(&self, event: Event) {
        if let Some((queue, _)) = &self.0
            && queue.try_send(event).is_err()
        {
            counter!("waybill_connector_evidence_dropped_total").increment(1);
        }
    }

    /// Queues a receipt, which the connector owes from now on. Waits while the queue is full.
    pub async fn owe(&self, receipt: Receipt) {
        self.tell_signer(ToSigner::Owe(receipt)).await;
    }

    /// Submits the receipts that are owed on a ledger without further delay. `guard` is dropped after the first
    /// attempt.
    pub async fn hurry(&self, ledger: LedgerId, guard: Box<dyn Send>) {
        self.tell_signer(ToSigner::Hurry(ledger, guard)).await;
    }

    /// Resolves when the receipts that are owed so far would survive a crash, or when writing them has failed. It does
    /// not wait for any ledger.
    pub async fn await_noted(&self) {
        let (noted, is_noted) = oneshot::channel();
        self.tell_signer(ToSigner::Note(noted)).await;
        // The signer signals completion by dropping the channel's sender.
        let _ = is_noted.await;
    }

    async fn tell_signer(&self, message: ToSigner) {
        if let Some((_, queue)) = &self.0
            && queue.send(message).await.is_err()
        {
            tracing::warn!("the connector is shutting down: a receipt is left to the next start");
        }
    }
}

/// Gathers events and reports them.
pub(crate) struct Reporter {
    pub ledgers: Arc<dyn NodeLedgers>,
    /// Where signed pull requests are kept, under their digests.
    pub requests: Arc<dyn Store>,
    /// Where deferred events about served batches are noted.
    pub served: Notes,
    pub linger: Duration,
    pub batch_limit: usize,
}

impl Reporter {
    /// Runs until `closing` resolves, then reports the events that are already queued.
    pub async fn run(self, mut events: mpsc::Receiver<Event>, closing: impl Future<Output = ()>) {
        let mut closing = pin!(closing);
        // Partners cause these events, so a panic must not end the process. It only loses the events that were
        // gathered.
        while contain("evidence", self.report(&mut events, closing.as_mut())).await.is_err() {}
    }

    async fn report(&self, events: &mut mpsc::Receiver<Event>, mut closing: Pin<&mut impl Future<Output = ()>>) {
        let mut refusals = RecentRefusals::default();
        let mut deferred = Deferred::open(self.served.clone());
        loop {
            let Some((mut gathered, due)) = self.gather(events, &mut deferred, closing.as_mut()).await else { return };
            gathered.splice(0..0, due.iter().flat_map(|(ledger, _)| deferred.take(*ledger)).collect::<Vec<_>>());
            let mut entries = self.keep_requests(&gathered).await;
            entries.extend(gathered.into_iter().filter_map(|event| refused(event, &mut refusals)));
            if !entries.is_empty() {
                counter!("waybill_connector_evidence_total").increment(entries.len() as u64);
                self.ledgers.report(entries).await;
            }
            drop(due);
            deferred.note().await;
        }
    }

    /// Waits for an event and lingers briefly for more, or waits until deferred ones are due. Returns the events that
    /// are not deferred, or `None` if the queue is closed.
    async fn gather(
        &self,
        events: &mut mpsc::Receiver<Event>,
        deferred: &mut Deferred,
        mut closing: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<(Vec<Event>, Vec<Due>)> {
        let mut arrived = Vec::new();
        let mut gathered = Vec::new();
        let mut due = Vec::<Due>::new();
        let mut until = None;
        while gathered.len() < self.batch_limit && due.is_empty() {
            let room = self.batch_limit - gathered.len();
            tokio::select! {
                received = events.recv_many(&mut arrived, room) => {
                    if received == 0 {
                        return until.map(|_| (gathered, due));
                    }
                    until.get_or_insert_with(|| Instant::now() + self.linger);
                }
                now_due = deferred.next_due() => due = now_due,
                () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => break,
                () = &mut closing, if !events.is_closed() => events.close(),
            }
            gathered.extend(arrived.drain(..).filter_map(|event| deferred.offer(event, &*self.ledgers)));
        }
        Some((gathered, due))
    }

    /// Makes signed requests durable before referring to them: a `Retrieve` whose request is lost would prove nothing.
    async fn keep_requests(&self, events: &[Event]) -> Vec<(LedgerId, LedgerEntry)> {
        // Store the requests concurrently, so that they share a sync.
        join_all(events.iter().map(|event| self.keep_request(event))).await.into_iter().flatten().collect()
    }

    async fn keep_request(&self, event: &Event) -> Option<(LedgerId, LedgerEntry)> {
        let Event::Retrieved { first, last, request } = event else { return None };
        let ledger = request.request.ledger;
        let receiver = &request.request.receiver;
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

fn refused(event: Event, recent: &mut RecentRefusals) -> Option<(LedgerId, LedgerEntry)> {
    let Event::Refused { ledger, to, offset, reason } = event else { return None };
    let news = recent.is_new(ledger, &to, reason as u16, Instant::now());
    news.then_some((ledger, LedgerEntry::Refuse(Refuse { to, offset, reason: reason as u16 })))
}

#[cfg(test)]
mod tests;
