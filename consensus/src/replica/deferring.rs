//! Tracks how far a partition's upkeep is due.
//!
//! *Upkeep* is the work that follows a block and that no client waits for, such as submitting evidence. While the
//! node's [pacer](super::pacer) finds the flow of batches steady, the upkeep of new batches is deferred until the
//! partition's next scheduled moment. A block with any other entry is due at once, but its batches are not, because one
//! party's evidence must not trigger the evidence of all the others.

use super::Progress;
use super::inbox::Inbox;
use super::pacer::{DEFERRED_MAX, Pacer};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use waybill_ledger::partition::{Applied, Reader};
use waybill_types::conditions::Sealing;
use waybill_types::{Height, LedgerId, Offset, Outcome};

/// The most batches whose upkeep is deferred. This many justify a round of upkeep of their own.
const BATCHES_MAX: usize = 64;
/// Nothing is deferred for this long after a hurry, so that the hurry also covers batches that are still in flight.
const HURRIED_FOR: Duration = Duration::from_secs(5);
/// Upkeep that has become due is done within this time.
const DONE_WITHIN: Duration = Duration::from_secs(3);
/// The first key for evidence that has been submitted. Such evidence is due whichever offset it concerns, so it is
/// numbered from here on, below all real offsets.
const FIRST_SUBMITTED: Offset = Offset::MIN;

/// The replica task's side of deferral, which decides how much of the ledger's progress is due for upkeep.
pub(super) struct Deferring {
    pacer: Arc<Pacer>,
    reader: Reader,
    inbox: Arc<Inbox>,
    due: watch::Sender<Progress>,
    times: Arc<Mutex<Times>>,
    deferred: Option<Deferred>,
    hurried_until: Instant,
}

/// The work that has been deferred since upkeep was last due.
struct Deferred {
    batches: usize,
    /// The last block that is due despite the deferral.
    due_height: Height,
    /// The log start and the newest erasure. Payloads are removed without delay when they change.
    deleted: (Offset, Height),
}

#[derive(Debug)]
struct Times {
    /// When the last batch was executed whose evidence any party may defer. Initially, the time of the replica's start.
    last_batch: Instant,
    /// The latest time at which deferred upkeep will be due, or the time at which it last became due.
    due_by: Option<Instant>,
}

/// How far a partition's upkeep is due, as the rest of the node sees it.
#[derive(Debug)]
pub struct Upkeep {
    due: watch::Receiver<Progress>,
    times: Arc<Mutex<Times>>,
    /// How many [`Deferral`]s there are for each offset.
    deferrals: watch::Sender<BTreeMap<Offset, usize>>,
    /// The key for the next evidence that is submitted.
    next_submitted: AtomicI64,
    inbox: Arc<Inbox>,
}

/// A guard for evidence that this node has yet to put on the ledger. A flush of evidence waits until the guard is
/// dropped.
#[derive(Debug)]
pub struct Deferral {
    offset: Offset,
    due: watch::Receiver<Progress>,
    all: watch::Sender<BTreeMap<Offset, usize>>,
}

impl Deferring {
    pub(super) fn new(pacer: Arc<Pacer>, reader: Reader, inbox: Arc<Inbox>) -> (Self, Upkeep) {
        let now = Instant::now();
        let (due, watched) = watch::channel(Progress::default());
        let times = Arc::new(Mutex::new(Times { last_batch: now, due_by: None }));
        let upkeep = Upkeep {
            due: watched,
            times: times.clone(),
            deferrals: watch::Sender::default(),
            next_submitted: AtomicI64::new(FIRST_SUBMITTED),
            inbox: inbox.clone(),
        };
        (Deferring { pacer, reader, inbox, due, times, deferred: None, hurried_until: now }, upkeep)
    }

    /// Decides whether to defer the upkeep of a block that the ledger has just executed.
    pub(super) fn on_block(&mut self, applied: &Applied) {
        let height = applied.header.height;
        if applied.config_changed || applied.next_membership.is_some() || !self.may_defer() {
            return self.end();
        }
        if !applied.entries.is_empty() {
            self.times.lock().last_batch = Instant::now();
            if self.pacer.note_block() && self.deferred.is_none() && Instant::now() >= self.hurried_until {
                self.times.lock().due_by = Some(self.pacer.defer(self.reader.ledger(), &self.inbox));
                self.deferred = Some(Deferred { batches: 0, due_height: height - 1, deleted: deleted(&self.reader) });
            }
        }
        let Some(deferred) = &mut self.deferred else { return };
        deferred.batches += applied.entries.len();
        let has_other_entries = applied.outcomes.contains(&Outcome::Recorded);
        if has_other_entries {
            deferred.due_height = height;
        }
        // A deletion ends the deferral. The first deferred block may have had both batches and a deletion, which
        // `deferred.deleted` would already include.
        let has_deleted = has_other_entries
            && (deferred.batches == applied.entries.len() || deferred.deleted != deleted(&self.reader));
        if deferred.batches >= BATCHES_MAX || has_deleted {
            self.end();
        }
    }

    /// Whether this partition's upkeep may be deferred. It may not if something waits for the evidence: a sender of
    /// files, a contract, a delivery deadline, or a key that is released on receipt.
    fn may_defer(&self) -> bool {
        let Some(config) = self.reader.config().filter(|config| config.ledger != LedgerId::SYSTEM) else {
            return false;
        };
        let conditions = &config.conditions;
        self.reader.rules().is_some_and(|rules| rules.defer_evidence())
            && !config.has_files
            && conditions.contract.is_none()
            && conditions.delivery_deadline_ms.is_none()
            && conditions.sealing != Some(Sealing::KeyOnReceipt)
    }

    /// Ends the deferral, which makes all upkeep due.
    pub(super) fn end(&mut self) {
        if self.deferred.take().is_some() {
            self.times.lock().due_by = Some(Instant::now());
        }
    }

    /// Makes all upkeep due, and defers nothing for the next few seconds.
    pub(super) fn hurry(&mut self) {
        self.hurried_until = Instant::now() + HURRIED_FOR;
        self.end();
    }

    /// Publishes as much of the replica's progress as is due. Returns whether the published part has a new certificate.
    pub(super) fn follow(&mut self, now: Progress) -> bool {
        let before = *self.due.borrow();
        let role = |it: Progress| (it.member, it.learner, it.view, it.halted);
        if role(before) != role(now) {
            self.end();
        }
        let due = match &self.deferred {
            None => now,
            Some(deferred) if before.stable < deferred.due_height => {
                Progress { high_watermark: before.high_watermark, ..now }
            }
            Some(_) => before,
        };
        self.due.send_if_modified(|published| std::mem::replace(published, due) != due);
        due.stable > before.stable
    }
}

fn deleted(reader: &Reader) -> (Offset, Height) {
    (reader.log_start_offset(), reader.erasures().newest())
}

impl Upkeep {
    /// Like [`ReplicaHandle::progress`](super::ReplicaHandle::progress), as far as upkeep is due. It signals from now
    /// on.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        let mut due = self.due.clone();
        due.mark_unchanged();
        due
    }

    /// The first offset whose upkeep is not due, and the latest time at which it will be. `None` unless upkeep is
    /// deferred.
    pub fn deferred(&self) -> Option<(Offset, Instant)> {
        let due_by = self.times.lock().due_by.filter(|due_by| Instant::now() < *due_by)?;
        Some((self.due.borrow().high_watermark, due_by))
    }

    /// Registers deferred evidence about an offset. Returns `None` if that evidence is due now.
    pub fn defer(&self, offset: Offset) -> Option<Deferral> {
        self.deferred().filter(|(first, _)| offset >= *first).map(|_| self.deferral(offset))
    }

    /// Registers evidence that is being submitted. The guard is held until the entry has its outcome.
    pub(super) fn submitted(&self) -> Deferral {
        self.deferral(self.next_submitted.fetch_add(1, Ordering::Relaxed))
    }

    fn deferral(&self, offset: Offset) -> Deferral {
        self.deferrals.send_if_modified(|all| {
            *all.entry(offset).or_default() += 1;
            false
        });
        Deferral { offset, due: self.due.clone(), all: self.deferrals.clone() }
    }

    /// Whether the newest batch is so young that some party may not have done its upkeep.
    pub(crate) fn is_recent(&self) -> bool {
        self.times.lock().last_batch.elapsed() < DEFERRED_MAX + DONE_WITHIN
    }

    /// Makes all upkeep due, now and for the next few seconds. Returns whether this node may have deferred upkeep that
    /// it has not finished yet.
    pub(crate) fn hurry(&self) -> bool {
        self.inbox.hurried();
        self.times.lock().due_by.is_some_and(|due_by| Instant::now() < due_by + DONE_WITHIN)
    }

    /// Whether any of our evidence about the offsets before `end` is deferred, or submitted and without an outcome.
    pub(crate) fn has_open_evidence(&self, end: Offset) -> bool {
        self.deferrals.borrow().range(..end).next().is_some()
    }

    /// Waits until our deferred evidence about the offsets before `end` has its outcome. Evidence that is submitted
    /// after that is not waited for, since a busy ledger always has some.
    pub(crate) async fn await_evidence(&self, end: Offset) {
        let mut deferrals = self.deferrals.subscribe();
        // Neither wait can fail, because we hold a sender.
        let _ = deferrals.wait_for(|all| all.range(0..end).next().is_none()).await;
        let next_submitted = self.next_submitted.load(Ordering::Relaxed);
        let _ = deferrals.wait_for(|all| all.range(..next_submitted).next().is_none()).await;
    }
}

impl Deferral {
    /// Waits until the evidence is due, or the replica has stopped. The evidence must be submitted before the result is
    /// dropped.
    pub async fn due(mut self) -> Self {
        let offset = self.offset;
        let _ = self.due.wait_for(|due| offset < due.high_watermark).await;
        self
    }
}

impl Drop for Deferral {
    fn drop(&mut self) {
        self.all.send_modify(|all| {
            all.entry(self.offset).and_modify(|count| *count -= 1);
            all.retain(|_, count| *count > 0);
        });
    }
}
