//! The signer collects receipts, and submits them until their ledger has them or can never accept them.
//!
//! ```text
//! receipt -> group, until it is due -> attempt -> done
//!              |                          |  ^
//!              v                          v  |
//!            noted on disk               pause
//! ```
//!
//! Each ledger has at most one attempt in progress, independently of the others, so a stuck ledger delays no other
//! ledger. The signer never holds up a pull or an erasure.

use super::acknowledged::Acknowledged;
use super::owed::{Owed, RowId};
use super::receipt::{Receipt, join};
use crate::model::NodeLedgers;
use crate::request::now_ms;
use crate::store::Notes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use metrics::counter;
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_tasks::{Backoff, contain};
use waybill_types::receive::ReceivedBatch;
use waybill_types::{LedgerEntry, LedgerId, OrgId};

/// An attempt takes whole rows until it has this many entries, which fill one envelope.
const ENTRIES_PER_ATTEMPT: usize = 1024;
/// The most entries that one ledger is owed, about 10 MB. An owner could otherwise fill our memory, by sequencing
/// batches and no receipts.
const ENTRIES_PER_LEDGER_MAX: usize = 65_536;
/// The shortest time between two writes of the notes, because each write costs syncs.
const NOTE_EVERY: Duration = Duration::from_millis(25);
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the last attempts. Receipts that are still owed after that are noted for the next
/// start.
const LAST_ATTEMPTS_WITHIN: Duration = Duration::from_millis(500);

/// A guard that keeps another task waiting for a ledger's evidence until it is dropped.
type Guard = Box<dyn Send>;

/// A message to the signer.
#[derive(derive_more::Debug)]
pub(crate) enum ToSigner {
    /// A further receipt is owed.
    Owe(Receipt),
    /// A ledger's receipts are due now.
    Hurry(LedgerId, #[debug(skip)] Guard),
    /// Asks the signer to drop this sender once all earlier receipts are noted on disk.
    Note(oneshot::Sender<()>),
}

/// The task's settings.
pub(crate) struct Signer {
    pub receiver: OrgId,
    pub ledgers: Arc<dyn NodeLedgers>,
    pub notes: Notes,
    /// How long receipts that are not deferred are collected before they are submitted.
    pub linger: Duration,
    /// The number of collected receipts at which they are submitted without waiting for `linger` to pass.
    pub batch_limit: usize,
}

/// Receipts of one ledger that will be submitted together. Their salts are needed to merge them, and stay in memory.
struct Group {
    row: RowId,
    receipts: Vec<Receipt>,
    /// Whether receipts were added since the group's row was last updated.
    has_grown: bool,
}

/// When a group is due.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    AfterLinger,
    /// The group is due with the rest of its ledger's deferred evidence.
    Deferred,
}

/// A ledger whose receipts are being submitted.
struct Submitting {
    pauses: Backoff,
    /// The guards for the next attempt.
    guards: Vec<Guard>,
}

/// An event that wakes the signer's task.
enum Wake {
    DeferralEnded(LedgerId, Guard),
    /// An attempt to submit these rows has ended. The flag says whether they are done, or must be submitted again.
    Attempted(LedgerId, Vec<RowId>, bool),
    PauseEnded(LedgerId),
    Flushed,
}

/// The task's state.
struct Signing<'a> {
    signer: &'a Signer,
    acknowledged: Acknowledged,
    groups: BTreeMap<(LedgerId, Due), Group>,
    lingering: usize,
    linger_until: Option<Instant>,
    owed: Owed,
    submitting: BTreeMap<LedgerId, Submitting>,
    waits: FuturesUnordered<BoxFuture<'a, Wake>>,
    /// Whether rows should be written as soon as no flush is under way. `note_waiters` has the callers that wait for
    /// that write.
    is_note_due: bool,
    note_waiters: Vec<oneshot::Sender<()>>,
    is_flushing: bool,
    /// When rows were last written.
    noted_at: Instant,
}

impl Signer {
    /// Runs until `closing` resolves. It then makes a last attempt to submit the owed receipts, and notes on disk those
    /// that remain.
    pub async fn run(self, mut queue: mpsc::Receiver<ToSigner>, closing: impl Future<Output = ()>) {
        let mut closing = pin!(closing);
        // Partners cause this work, so a panic must not end the process. The signer restarts from its notes on disk.
        while contain("evidence", Signing::new(&self).run_queue(&mut queue, closing.as_mut())).await.is_err() {}
    }
}

impl<'a> Signing<'a> {
    fn new(signer: &'a Signer) -> Self {
        let alert = |reason: &str| {
            signer.ledgers.findings().raise(Finding::failed(Check::ReceiptLost, Subject::Topic).with("reason", reason));
        };
        let on_loss = || alert("this node's notes of what it owes were damaged, so its last signatures may be missing");
        let owed = Owed::open(signer.notes.clone(), on_loss).unwrap_or_else(|error| {
            tracing::error!(%error, "the notes of owed receipts cannot be read");
            alert(&format!("this node's notes of what it owes cannot be read, and wait for its next start: {error}"));
            Owed::beside_unreadable(signer.notes.clone(), now_ms())
        });
        Signing {
            signer,
            acknowledged: Acknowledged::default(),
            groups: BTreeMap::new(),
            lingering: 0,
            linger_until: None,
            owed,
            submitting: BTreeMap::new(),
            waits: FuturesUnordered::new(),
            is_note_due: false,
            note_waiters: Vec::new(),
            is_flushing: false,
            noted_at: Instant::now(),
        }
    }

    async fn run_queue(
        mut self,
        queue: &mut mpsc::Receiver<ToSigner>,
        mut closing: Pin<&mut impl Future<Output = ()>>,
    ) {
        self.owed.ledgers().into_iter().for_each(|ledger| self.submit(ledger, None));
        let mut arrived = Vec::new();
        loop {
            tokio::select! {
                count = queue.recv_many(&mut arrived, self.signer.batch_limit) => {
                    if count == 0 {
                        break;
                    }
                    arrived.drain(..).for_each(|message| self.handle(message));
                }
                Some(wake) = self.waits.next() => self.on_wake(wake),
                () = sleep_until(self.linger_until.unwrap_or_else(Instant::now)), if self.linger_until.is_some() => {
                    self.end_linger();
                }
                () = sleep_until(self.noted_at + NOTE_EVERY), if self.is_note_due && !self.is_flushing => {}
                () = &mut closing, if !queue.is_closed() => queue.close(),
            }
            debug_assert!(
                self.is_note_due || self.note_waiters.is_empty(),
                "a note must be due while a caller waits for one"
            );
            if self.is_note_due && !self.is_flushing && self.noted_at.elapsed() >= NOTE_EVERY {
                let flush = self.note();
                self.waits.push(flush);
            }
        }
        self.close().await;
    }

    fn handle(&mut self, message: ToSigner) {
        match message {
            ToSigner::Owe(receipt) => self.add(receipt),
            ToSigner::Hurry(ledger, guard) => {
                self.end_group(ledger, Due::AfterLinger);
                self.submit(ledger, Some(guard));
            }
            ToSigner::Note(waiter) => {
                self.note_waiters.push(waiter);
                self.end_linger();
            }
        }
    }

    fn add(&mut self, receipt: Receipt) {
        let ledger = receipt.ledger;
        let ReceivedBatch { first, last, .. } = receipt.batch;
        let ledgers = &self.signer.ledgers;
        if !receipt.is_recheck && !self.acknowledged.insert(ledger, ledgers.config_version(ledger), first, last) {
            return;
        }
        let deferral = ledgers.defer(ledger, first).filter(|_| !receipt.is_recheck);
        let due = if deferral.is_some() { Due::Deferred } else { Due::AfterLinger };
        let group = self.groups.entry((ledger, due)).or_insert_with(|| {
            self.waits.extend(deferral.map(|wait| wait.map(move |guard| Wake::DeferralEnded(ledger, guard)).boxed()));
            Group { row: self.owed.new_row(ledger), receipts: Vec::new(), has_grown: false }
        });
        group.receipts.push(receipt);
        group.has_grown = true;
        if due == Due::Deferred {
            // Note the receipt at once, because its payload has already waited to share a sync with others.
            self.is_note_due = true;
            return;
        }
        // The first receipt after a pause is noted at once. In a steady stream, receipts are noted together when they
        // have lingered.
        self.is_note_due |= self.linger_until.is_none() && self.noted_at.elapsed() >= self.signer.linger;
        self.lingering += 1;
        self.linger_until.get_or_insert_with(|| Instant::now() + self.signer.linger);
        if self.lingering >= self.signer.batch_limit {
            self.end_linger();
        }
    }

    fn on_wake(&mut self, wake: Wake) {
        debug_assert!(!matches!(wake, Wake::Flushed) || self.is_flushing, "a flush must have begun before it ends");
        match wake {
            Wake::DeferralEnded(ledger, guard) => {
                self.end_group(ledger, Due::Deferred);
                self.submit(ledger, Some(guard));
            }
            Wake::Attempted(ledger, rows, true) => {
                rows.into_iter().for_each(|row| drop(self.owed.remove(row)));
                self.submitting.entry(ledger).and_modify(|submitting| submitting.pauses.reset());
                self.attempt(ledger);
            }
            Wake::Attempted(ledger, _, false) => {
                let pause = self.submitting.get_mut(&ledger).map_or(PAUSE_MAX, |submitting| submitting.pauses.pause());
                self.waits.push(sleep(pause).map(move |()| Wake::PauseEnded(ledger)).boxed());
            }
            Wake::PauseEnded(ledger) => self.attempt(ledger),
            Wake::Flushed => self.is_flushing = false,
        }
    }

    fn end_linger(&mut self) {
        self.lingering = 0;
        self.linger_until = None;
        self.is_note_due = true;
        let lingering = self.groups.keys().filter(|(_, due)| *due == Due::AfterLinger);
        for ledger in Vec::from_iter(lingering.map(|(ledger, _)| *ledger)) {
            self.end_group(ledger, Due::AfterLinger);
            self.submit(ledger, None);
        }
    }

    /// Closes a group, so that the next attempt takes its row. If the ledger is owed too many entries, the oldest rows
    /// are given up with an alert.
    fn end_group(&mut self, ledger: LedgerId, due: Due) {
        let Some(mut group) = self.groups.remove(&(ledger, due)) else { return };
        self.is_note_due |= group.has_grown;
        group.update_row(self.signer, &mut self.owed);
        while self.owed.count(ledger) > ENTRIES_PER_LEDGER_MAX {
            let Some((oldest, _)) = self.due_rows(ledger).next() else { break };
            let given_up = self.owed.remove(oldest);
            let finding =
                Finding::failed(Check::ReceiptLost, Subject::Topic).on(ledger).with("entries", given_up.len());
            let reason = "the partition sequences batches, and has not sequenced our signatures for a long time";
            self.signer.ledgers.findings().raise(finding.with("reason", reason));
        }
    }

    /// The rows of a ledger that no longer grow, the oldest first.
    fn due_rows(&self, ledger: LedgerId) -> impl Iterator<Item = (RowId, &[LedgerEntry])> {
        let growing = [Due::AfterLinger, Due::Deferred].map(|due| self.groups.get(&(ledger, due)).map(|it| it.row));
        self.owed.of(ledger).filter(move |(row, _)| !growing.contains(&Some(*row)))
    }

    /// Begins an attempt, unless one is in progress or waiting to be retried. In that case the next attempt takes the
    /// new rows.
    fn submit(&mut self, ledger: LedgerId, guard: Option<Guard>) {
        let is_idle = !self.submitting.contains_key(&ledger);
        let new = || Submitting { pauses: Backoff::new(PAUSE_MIN, PAUSE_MAX), guards: Vec::new() };
        self.submitting.entry(ledger).or_insert_with(new).guards.extend(guard);
        if is_idle {
            self.attempt(ledger);
        }
    }

    fn attempt(&mut self, ledger: LedgerId) {
        debug_assert!(
            self.submitting.contains_key(&ledger),
            "a ledger's attempt must be registered, or a second one could start"
        );
        let mut rows = Vec::new();
        let mut entries = Vec::new();
        for (row, of_row) in self.due_rows(ledger) {
            if entries.len() >= ENTRIES_PER_ATTEMPT {
                break;
            }
            rows.push(row);
            entries.extend_from_slice(of_row);
        }
        if rows.is_empty() {
            self.submitting.remove(&ledger);
            return;
        }
        let guards = self.submitting.get_mut(&ledger).map(|submitting| std::mem::take(&mut submitting.guards));
        let ledgers = &self.signer.ledgers;
        counter!("waybill_connector_evidence_total").increment(entries.len() as u64);
        self.waits.push(Box::pin(async move {
            let is_done = ledgers.submit_receipts(ledger, entries).await;
            drop(guards);
            Wake::Attempted(ledger, rows, is_done)
        }));
    }

    /// Writes the rows that have changed, and returns the flush that makes them durable.
    fn note(&mut self) -> BoxFuture<'a, Wake> {
        debug_assert!(
            self.linger_until.is_some() || self.groups.keys().all(|(_, due)| *due == Due::Deferred),
            "lingering receipts must have a deadline"
        );
        self.is_note_due = false;
        self.is_flushing = true;
        self.noted_at = Instant::now();
        self.groups.values_mut().for_each(|group| group.update_row(self.signer, &mut self.owed));
        let written = self.owed.write();
        let waiters = std::mem::take(&mut self.note_waiters);
        let ledgers = &self.signer.ledgers;
        Box::pin(async move {
            let flushed = match written {
                // Sync the blocks too. After a revocation no node supplies them again, and the receipt archive needs
                // them.
                Ok(Some(notes)) => tokio::join!(notes.flush(), ledgers.sync_blocks()).0,
                unwritten => unwritten.map(drop),
            };
            if let Err(error) = flushed {
                tracing::warn!(%error, "cannot note the receipts that are owed, so a crash may lose them");
            }
            drop(waiters);
            Wake::Flushed
        })
    }

    async fn close(mut self) {
        for (ledger, due) in Vec::from_iter(self.groups.keys().copied()) {
            self.end_group(ledger, due);
            self.submit(ledger, None);
        }
        let last_attempts = async {
            while !self.submitting.is_empty()
                && let Some(wake) = self.waits.next().await
            {
                self.on_wake(wake);
            }
        };
        if timeout(LAST_ATTEMPTS_WITHIN, last_attempts).await.is_err() {
            tracing::info!(partitions = self.submitting.len(), "some receipts are left to the next start");
        }
        debug_assert!(self.groups.is_empty(), "every group must be closed before the last note");
        self.note().await;
    }
}

impl Group {
    fn update_row(&mut self, signer: &Signer, owed: &mut Owed) {
        if std::mem::take(&mut self.has_grown) {
            self.receipts.sort_by_key(|receipt| (receipt.is_recheck, receipt.batch.first));
            owed.set(self.row, join(&signer.receiver, &self.receipts, &*signer.ledgers));
        }
    }
}
