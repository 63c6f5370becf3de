//! Gets the partners' batches that the organisation [should have](crate::wanted) and that this node lacks. A batch
//! comes from another of our nodes or, where we pull ahead, from its sender again. Nothing is pulled that we have not
//! signed for.
//!
//! One [lane](super::lane) follows our receipts. A batch that the receipts have skipped waits in the lane until a
//! receipt covers it.

use super::fill::page;
use super::lane::{Attempt, Kind, Lane, OpenReason, Outcome};
use super::{Shortfall, StepError, Work};
use crate::payloads::at_once;
use crate::received;
use crate::wanted::{Origin, Want, Wants};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use waybill_connector::store::Disposal;
use waybill_connector::{Holding, Lack, Removal};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_types::Offset;
use waybill_types::conditions::Sealing;

/// The pause after a failure, and while no event would tell of a change.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(2);
/// The state of a batch that is tried again, but is not reported as missing.
const QUIETLY: OpenReason = OpenReason::Lacking(Lack::Refused);

/// The progress of copying. Every batch before `next` that we have signed for is either here or in the lane.
#[derive(Default)]
pub(super) struct Copies {
    pub next: Offset,
    pub lane: Lane,
    /// The offset in the durable cursor, or `None` until that has been read.
    noted: Option<Offset>,
    /// The ranges that an operator had given up at the last check.
    given_up: Vec<RangeInclusive<Offset>>,
}

/// A batch that we have signed for, and that this node cannot read.
struct Absent {
    entry: Arc<BatchEntry>,
    want: Want,
    /// Whether the payload is here, and only its key is not.
    has_payload: bool,
}

impl Work<'_> {
    /// Copies received batches whenever an attempt is due. Never returns.
    pub(super) async fn run_copies(self) {
        let mut wake = self.partition.wake.subscribe();
        let mut hurry = self.reconciler.hurry.subscribe();
        loop {
            wake.mark_unchanged();
            // Boxed, since a node has thousands of idle partitions.
            let due_at = Box::pin(self.copy_next()).await.unwrap_or_else(|error| {
                tracing::debug!(ledger = %self.ledger, %error, "cannot look for received batches now");
                Some(Instant::now() + LOOK_AGAIN_AFTER)
            });
            tokio::select! {
                _ = wake.changed() => {}
                _ = hurry.changed(), if due_at.is_some() => self.partition.copies.lock().lane.hurry(Instant::now()),
                () = sleep_until(due_at.unwrap_or_else(Instant::now)), if due_at.is_some() => tokio::task::yield_now().await,
            }
        }
    }

    /// Puts received batches that have gone missing back into the lane. The ranges must be in ascending order.
    pub(super) fn reopen_received(self, mut missing: Vec<Range<Offset>>) {
        let mut copies = self.partition.copies.lock();
        missing.retain(|offsets| offsets.end <= copies.next);
        if !missing.is_empty() {
            copies
                .lane
                .reopen(missing.into_iter().map(|offsets| (offsets, Lack::Unavailable)).collect(), Instant::now());
            self.partition.wake.send_replace(());
        }
    }

    /// Makes one attempt, if one is due. Returns when the next attempt is due.
    async fn copy_next(self) -> Result<Option<Instant>, StepError> {
        let global = self.node.global();
        let notes = &self.connector.progress().copied;
        let is_wanted = !global.system().is_deleted(self.ledger.topic) && !self.node.has_dropped(self.ledger.topic);
        let replica = self.node.replica(self.ledger).filter(|_| is_wanted);
        let last = if replica.is_some() { global.last_received(self.ledger, self.node.org())? } else { None };
        let (Some(replica), Some(last)) = (replica, last) else {
            *self.partition.copies.lock() = Copies::default();
            self.reconciler.note_shortfall(self.ledger, Origin::Received, Shortfall::default());
            return Ok(None);
        };

        let began = Instant::now();
        if let Some(attempt) = self.next_attempt(&replica, last + 1, began)? {
            let outcome = self.copy_page(&replica, &attempt).await?;
            let first_lost = outcome.first(OpenReason::Lacking(Lack::Lost));
            let lane = &mut self.partition.copies.lock().lane;
            lane.note(&attempt, outcome, Instant::now());
            self.report_loss(lane, first_lost);
        }

        let mut copies = self.partition.copies.lock();
        let start = copies.lane.start().unwrap_or(copies.next);
        if copies.noted.is_some_and(|noted| noted != start) {
            notes.write(self.ledger, &start)?;
            copies.noted = Some(start);
        }
        let shortfall = Shortfall::of(&copies.lane);
        self.reconciler.note_shortfall(self.ledger, Origin::Received, shortfall);
        // Poll, because no event tells us when the replica has caught up with the global ledger, or another node has
        // given batches up.
        let must_look = copies.next <= last || shortfall != Shortfall::default();
        Ok(copies.lane.due_at(began).into_iter().chain(must_look.then(|| began + LOOK_AGAIN_AFTER)).min())
    }

    /// Brings the lane up to date with our receipts, which end before `end`, and returns the attempt that is due.
    fn next_attempt(self, replica: &ReplicaHandle, end: Offset, now: Instant) -> Result<Option<Attempt>, StepError> {
        let reader = &replica.reader;
        let given_up = received::given_up(self.node, self.ledger);
        let copies = &mut *self.partition.copies.lock();
        if copies.noted.is_none() {
            copies.next = self.connector.progress().copied.read(self.ledger)?.unwrap_or(0);
            copies.noted = Some(copies.next);
        }
        let end = end.min(reader.log_end_offset());
        if copies.next < end {
            copies.lane.extend(copies.next..end);
            copies.next = end;
        }
        copies.lane.cut(reader.log_start_offset());
        if std::mem::replace(&mut copies.given_up, given_up) != copies.given_up {
            copies.lane.hurry(now);
        }
        let mut signed = Vec::new();
        for run in copies.lane.runs().filter(|run| run.open == OpenReason::PassedOver) {
            let offsets = run.offsets.start..=run.offsets.end - 1;
            if !self.node.global().received(self.ledger, self.node.org(), offsets)?.is_empty() {
                signed.push(run.offsets.start);
            }
        }
        copies.lane.resume(&signed, now);
        Ok(copies.lane.attempt(now, now))
    }

    /// Gets the first batches of an attempt, as many as fit into memory together.
    pub(super) async fn copy_page(self, replica: &ReplicaHandle, attempt: &Attempt) -> Result<Outcome, StepError> {
        let (entries, mut end) = page(&replica.reader, attempt, Offset::MAX)?;
        let mut wanted = self.wanted_copies(replica, entries)?;
        let mut absent = self.absent(&wanted).await?;
        let fitting = at_once(&Vec::from_iter(absent.iter().map(|one| one.entry.clone())));
        if let Some(next) = absent.split_off(fitting).first() {
            end = next.entry.base_offset;
            wanted.retain(|(entry, _)| entry.base_offset < end);
        }
        let mut states = Vec::new();
        if !absent.is_empty() {
            states = Box::pin(self.get_absent(replica, absent)).await?;
        }

        let mut open = Vec::new();
        let mut follows = false;
        for (entry, want) in wanted {
            let found = states.binary_search_by_key(&entry.base_offset, |(offset, _)| *offset);
            let state =
                if want == Want::Unsigned { Some(OpenReason::PassedOver) } else { found.ok().map(|at| states[at].1) };
            open.extend(state.map(|state| (entry.base_offset..entry.last_offset() + 1, state, follows)));
            follows = state.is_some();
        }
        Ok(Outcome { end, open })
    }

    /// Filters entries down to the partners' batches that are still wanted. A file that stays for a sink is not copied.
    pub(super) fn wanted_copies(
        self,
        replica: &ReplicaHandle,
        mut entries: Vec<Arc<BatchEntry>>,
    ) -> Result<Vec<(Arc<BatchEntry>, Want)>, StepError> {
        let heard = self.partition.heard.lock().clone();
        entries.retain(|entry| {
            let is_erased = || heard.erasures.iter().any(|erasure| received::touches(erasure, entry));
            Origin::of(self.node, entry) == Origin::Received
                && replica.reader.is_live(entry)
                && entry.last_offset() >= heard.log_start
                && (replica.progress().borrow().takes_part() || !is_erased())
        });
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let wants = Wants::of(self.node, replica, &entries)?;
        let all = entries.iter().map(|entry| (entry.clone(), wants.want(entry)));
        Ok(all.filter(|(_, want)| *want != Want::No).collect())
    }

    /// Returns the wanted batches that we have signed for and cannot read here.
    async fn absent(self, wanted: &[(Arc<BatchEntry>, Want)]) -> Result<Vec<Absent>, StepError> {
        let (entries, wants): (Vec<_>, Vec<_>) =
            wanted.iter().filter(|(_, want)| *want > Want::Unsigned).cloned().unzip();
        let holdings = self.connector.holdings(&entries).await?;
        let lacking = entries.into_iter().zip(wants).zip(holdings).filter(|(_, holding)| !holding.is_readable());
        let absent = |((entry, want), holding): (_, Holding)| Absent { entry, want, has_payload: holding.has_current };
        Ok(lacking.map(absent).collect())
    }

    /// Tries to get the absent batches. Returns the first offset of each batch that stays in the lane, with the reason.
    async fn get_absent(
        self,
        replica: &ReplicaHandle,
        absent: Vec<Absent>,
    ) -> Result<Vec<(Offset, OpenReason)>, StepError> {
        let asked: Vec<_> = absent.iter().map(|one| one.entry.clone()).collect();
        let acquired = self.acquire(replica, &asked).await;

        // The batches may have been erased or deleted during the transfer. Unless our replica follows the ledger, the
        // stores have not refused them.
        let wanted = self.wanted_copies(replica, asked.clone())?;
        let is_wanted =
            |entry: &BatchEntry| wanted.binary_search_by_key(&entry.base_offset, |it| it.0.base_offset).is_ok();
        if !replica.progress().borrow().takes_part() {
            let gone = asked.iter().filter(|entry| !is_wanted(entry)).flat_map(|entry| Removal::all_of(entry));
            self.discard(&Vec::from_iter(gone), &[], Disposal::Destroy).await?;
        }
        let left = self.absent(&wanted).await?;
        self.reconciler.note_copied((wanted.len() - left.len()) as u64);

        let state = |now: &Absent| {
            let offset = now.entry.base_offset;
            let place = asked.binary_search_by_key(&offset, |entry| entry.base_offset).ok()?;
            let open = match acquired[place] {
                // The batch has just been copied, and its key is still being stored.
                Ok(()) => OpenReason::Arriving,
                Err(lack) => self.why_absent(replica, &absent[place], now.want, lack)?,
            };
            Some((offset, open))
        };
        Ok(left.iter().filter_map(state).collect())
    }

    /// Says how a batch that could not be acquired stays in the lane, or returns `None` if it is not looked for again.
    /// `want` is what the ledgers say after the attempt.
    fn why_absent(self, replica: &ReplicaHandle, one: &Absent, want: Want, lack: Lack) -> Option<OpenReason> {
        if want < Want::Yes {
            return (lack == Lack::Unavailable).then_some(QUIETLY);
        }
        let progress = *replica.progress().borrow();
        // A replica that is behind must not declare the batch lost, since a later block may erase it.
        let is_behind = progress.behind || progress.executed < self.node.global().whole_height(self.ledger);
        let has_room = self.connector.tally().room(&one.entry.sender) > 0;
        Some(match lack {
            Lack::Outdated => QUIETLY,
            // We never had the key if its sender withholds it.
            _ if one.has_payload && one.entry.send.sealing() == Some(Sealing::KeyOnReceipt) => QUIETLY,
            // A full disk has its own alert, and must not keep a new node from becoming ready.
            Lack::Unavailable if !has_room => QUIETLY,
            Lack::Lost if is_behind => OpenReason::Arriving,
            _ => OpenReason::Lacking(lack),
        })
    }

    /// The ranges of the received batches within these offsets that are still lost, each with its number of batches.
    pub(super) async fn confirm_received(
        self,
        replica: &ReplicaHandle,
        mut offsets: Range<Offset>,
        is_lost: impl Fn(Lack) -> bool,
    ) -> Result<Vec<(Range<Offset>, u64)>, StepError> {
        let mut lost: Vec<(Range<Offset>, u64)> = Vec::new();
        let mut was_lost = false;
        while !offsets.is_empty() {
            let attempt = Attempt { ranges: vec![offsets.clone()], kind: Kind::Repeated };
            let Outcome { end, open } = self.copy_page(replica, &attempt).await?;
            for (batch, open, follows) in open {
                let joins = was_lost && follows;
                was_lost = matches!(open, OpenReason::Lacking(lack) if is_lost(lack));
                match lost.last_mut() {
                    _ if !was_lost => {}
                    Some((last, batches)) if joins || last.end == batch.start => {
                        last.end = batch.end;
                        *batches += 1;
                    }
                    _ => lost.push((batch, 1)),
                }
            }
            offsets.start = if end > offsets.start { end } else { offsets.end };
        }
        Ok(lost)
    }
}
