//! Evidence about payloads for the ledger: who was served (`Retrieve`), what was received (`Receive`) and who was
//! refused (`Refuse`).
//!
//! Events are collected briefly, or until their ledger's evidence is due. They are merged into ranges and reported in batches. If a
//! ledger records only the digest of a signed pull request, the request is made durable here before its `Retrieve` is reported.

use crate::model::{BatchRef, NodeLedgers};
use crate::request::SignedPullRequest;
use crate::store::{Notes, Record, Store};
use deferred::{Deferred, Due};
use futures_util::future::join_all;
use metrics::counter;
use parking_lot::Mutex;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use waybill_ledger::state_machine::RefuseReason;
use waybill_types::codec::Codec;
use waybill_types::digest::Hasher;
use waybill_types::entry::{Receive, Refuse, Retrieve};
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Commitment, Digest, LedgerEntry, LedgerId, Offset, OrgId, Salt};

mod acknowledged;
mod deferred;
mod refusals;

use acknowledged::Acknowledged;
use refusals::RecentRefusals;
use waybill_tasks::contain;

/// The most batches that one `Receive` of any release covers.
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

/// What we sign for one payload.
#[derive(Clone, Debug)]
pub(crate) struct Receipt {
    pub ledger: LedgerId,
    pub batch: ReceivedBatch,
    /// How often the batch had been rewritten when it had this payload.
    pub revision: u32,
    pub salt: Salt,
}

impl Receipt {
    /// For the payload of `batch` that has this commitment and salt.
    pub fn new(batch: &BatchRef, commitment: Commitment, salt: Salt) -> Self {
        let revision = batch.payloads().position(|payload| payload == commitment).unwrap_or(batch.revision());
        let received = ReceivedBatch { sender: batch.sender.clone(), first: batch.first, last: batch.last, commitment };
        Receipt { ledger: batch.ledger, batch: received, revision: revision as u32, salt }
    }

    /// Whether one `Receive` can have both.
    fn is_followed_by(&self, next: &Receipt) -> bool {
        (self.ledger, &self.batch.sender, self.revision) == (next.ledger, &next.batch.sender, next.revision)
            && self.batch.last.checked_add(1) == Some(next.batch.first)
    }
}

/// Merges receipts into as few entries as can have them. They must be in the order of their ledgers and offsets.
pub(crate) fn join(receiver: &OrgId, receipts: &[Receipt], ledgers: &dyn NodeLedgers) -> Vec<(LedgerId, LedgerEntry)> {
    let runs = receipts.chunk_by(Receipt::is_followed_by).flat_map(|run| run.chunks(BatchesRoot::COUNT_MAX));
    let receive = |run: &[Receipt]| {
        let (Receipt { ledger, revision, batch: oldest, .. }, newest) = (&run[0], &run[run.len() - 1].batch);
        let salts = receive_digest(receiver, run.iter().map(|receipt| &receipt.salt));
        let root = || BatchesRoot::new(*revision, run.iter().map(|receipt| &receipt.batch));
        let batches = ledgers.records_commitments(*ledger).then(root);
        (*ledger, LedgerEntry::Receive(Receive { first: oldest.first, last: newest.last, salts, batches }))
    };
    runs.map(receive).collect()
}

/// Something that happened to a payload.
#[derive(Clone, derive_more::Debug)]
pub(crate) enum Event {
    /// A batch of another organisation is verified and durable here.
    Received(Receipt),
    /// Batches of ours were served to `request.receiver`, all of `first..=last`.
    Retrieved { first: Offset, last: Offset, request: Arc<SignedPullRequest> },
    /// An organisation was refused one of our batches.
    Refused { ledger: LedgerId, to: OrgId, offset: Offset, reason: RefuseReason },
    /// Somebody may wait for the events before this one, until it is dropped.
    Awaited(LedgerId, #[debug(skip)] Arc<Mutex<Box<dyn Send>>>),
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
    /// Where deferred events about served batches are noted.
    pub served: Notes,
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
        let mut deferred = Deferred::open(self.served.clone());
        loop {
            let Some((mut gathered, due)) = self.gather(events, &mut deferred, closing.as_mut()).await else { return };
            gathered.splice(0..0, due.iter().flat_map(|(ledger, _)| deferred.take(*ledger)).collect::<Vec<_>>());
            let mut entries = self.keep_requests(&gathered).await;
            let receipts = new_receipts(&gathered, &mut acknowledged, &*self.ledgers);
            entries.extend(join(&self.receiver, &receipts, &*self.ledgers));
            entries.extend(gathered.into_iter().filter_map(|event| refused(event, &mut refusals)));
            if !entries.is_empty() {
                counter!("waybill_connector_evidence_total").increment(entries.len() as u64);
                self.ledgers.report(entries).await;
            }
            drop(due);
            deferred.note().await;
        }
    }

    /// Waits for an event and lingers briefly for more, or waits until deferred ones are due. Returns the events that are not
    /// deferred, or `None` if the queue is closed.
    async fn gather(
        &self,
        events: &mut mpsc::Receiver<Event>,
        deferred: &mut Deferred,
        mut closing: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<(Vec<Event>, Vec<Due>)> {
        let (mut arrived, mut gathered, mut due) = (Vec::new(), Vec::new(), Vec::<Due>::new());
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
            for event in arrived.drain(..) {
                match event {
                    Event::Awaited(ledger, kept) => due.push((ledger, Box::new(kept))),
                    event => gathered.extend(deferred.offer(event, &*self.ledgers)),
                }
            }
        }
        Some((gathered, due))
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

/// The receipts among these events that were not reported before, in the order of their ledgers and offsets.
fn new_receipts(events: &[Event], acknowledged: &mut Acknowledged, ledgers: &dyn NodeLedgers) -> Vec<Receipt> {
    let receipt = |event: &Event| if let Event::Received(receipt) = event { Some(receipt.clone()) } else { None };
    let mut receipts: Vec<_> = events.iter().filter_map(receipt).collect();
    receipts.sort_by_key(|receipt| (receipt.ledger, receipt.batch.first));
    receipts.retain(|Receipt { ledger, batch, .. }| {
        acknowledged.insert(*ledger, ledgers.config_version(*ledger), batch.first, batch.last)
    });
    receipts
}

fn refused(event: Event, recent: &mut RecentRefusals) -> Option<(LedgerId, LedgerEntry)> {
    let Event::Refused { ledger, to, offset, reason } = event else { return None };
    let news = recent.is_new(ledger, &to, reason as u16, Instant::now());
    news.then_some((ledger, LedgerEntry::Refuse(Refuse { to, offset, reason: reason as u16 })))
}

#[cfg(test)]
mod tests;
