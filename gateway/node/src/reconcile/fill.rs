//! Gets the batches that this node must hold and lacks.
//!
//! Every node with a connector holds all of its organisation's own batches. One of those nodes also pulls partners'
//! batches ahead, as far as their budgets allow. Once the organisation's receipt for a partner's batch is on the
//! ledger, [`copies`](super::copies) takes over.
//!
//! Each sender has its own [lane](super::lane), so a sender that is away does not delay the others.

use super::lane::{Attempt, Kind, Lane, OpenReason, Outcome};
use super::source::Source;
use super::{Filling, Shortfall, StepError, Work};
use crate::delivery::unsigned;
use crate::payloads::at_once;
use crate::wanted::{self, Origin, Turns};
use crate::{holds, participation};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch::error::RecvError;
use tokio::time::{Instant, sleep, sleep_until};
use waybill_connector::{Lack, STORE_EVERY, Tally};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::pages::PAGE_SIZE;
use waybill_ledger::partition::{BatchEntry, Reader};

use waybill_storage::hint::Hint;
use waybill_types::{LedgerId, Offset, OrgId};

/// How often a busy ledger is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How long a partner's batches accumulate before a pull, while they keep coming.
///
/// Each pull costs a signature, a sync at both ends and evidence on the ledger. Consumers do not wait for this, because
/// the batches that they ask for are pulled at once.
const PULL_EVERY: Duration = Duration::from_millis(100);
/// The amount of new data that is pulled immediately, even beside earlier pulls, while the sender still has it in
/// memory.
const PULL_BYTES: u64 = 2 << 20;
/// How long our own batches accumulate before we check that they are stored here. Nearly all of them are.
const VERIFY_EVERY: Duration = Duration::from_millis(500);
/// The age below which a copy of one of our batches may still be on its way.
const COPIED_AFTER_MS: u64 = 1_000;
const NOTE_EVERY: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The durable form of [`Filling`]: `next`, and the start of each lane.
pub(super) type Cursor = (Offset, BTreeMap<OrgId, Offset>);

/// What an attempt does with a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Nothing,
    Get,
    /// The batch stays in its lane for this reason.
    Wait(OpenReason),
}

/// When a lane may look at fresh offsets.
struct Pace {
    fresh_at: Instant,
    fresh_bytes: u64,
    /// The attempt that is under way, besides the reserved ones.
    busy: Option<Kind>,
    reserved: usize,
}

impl Work<'_> {
    /// Fills the partition whenever this node follows its ledger. Never returns.
    pub(super) async fn run_fills(self) {
        let mut wake = self.partition.wake.subscribe();
        let mut has_signed_for_stored = false;
        loop {
            if !has_signed_for_stored {
                match Box::pin(self.sign_for_stored()).await {
                    Ok(is_done) => has_signed_for_stored = is_done,
                    Err(error) => {
                        tracing::error!(ledger = %self.ledger, %error, "cannot look for receipts that are owed now");
                        sleep(RETRY_PAUSE).await;
                        continue;
                    }
                }
            }
            if let Some(replica) = Source::of(self.node, self.ledger).replica()
                // Boxed, since most ledgers of a large network are not followed here.
                && let Err(error) = Box::pin(self.fill(replica)).await
            {
                tracing::error!(ledger = %self.ledger, %error, "cannot look for missing payloads now");
                sleep(RETRY_PAUSE).await;
                continue;
            }
            self.reconciler.note_shortfall(self.ledger, Origin::Sent, Shortfall::default());
            // The wait cannot fail: the channel's sender belongs to the partition, which outlives this loop.
            let _ = wake.changed().await;
        }
    }

    /// Signs for the stored batches of a partition that we do not pull ahead. Pulling ahead would sign for them anyway.
    ///
    /// Returns false if it must be called again when our part in the topic has changed.
    async fn sign_for_stored(self) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
        if self.node.global().system().is_deleted(self.ledger.topic) {
            return Ok(true);
        }
        let Some(replica) = self.node.replica(self.ledger) else {
            // The node may have no replica only because the ledger does not show that we hold batches. Keep one, which
            // a backup needs too.
            if !self.connector.tally().of(self.ledger).is_empty() {
                self.node.keep_replica(self.ledger);
            }
            return Ok(false);
        };
        if participation::reads(self.node, &replica) && holds::pulls_ahead(self.node, &replica) {
            return Ok(false);
        }
        unsigned::sign_for_stored(self.node, self.connector, &replica).await.map(|()| true)
    }

    /// Puts our own batches that have gone missing back into our lane. The ranges must be in ascending order.
    pub(super) fn reopen(self, failed: Vec<(Range<Offset>, Lack)>) {
        if !failed.is_empty() {
            let mut filling = self.partition.filling.lock();
            // Batches beyond `filling.next` will enter the lane anyway.
            let failed = failed.into_iter().filter(|(offsets, _)| offsets.end <= filling.next).collect();
            filling.lanes.entry(self.node.org().clone()).or_default().reopen(failed, Instant::now());
            self.partition.wake.send_replace(());
        }
    }

    /// Gets missing batches as the ledger grows. Returns when this node no longer follows the ledger.
    async fn fill(self, replica: &ReplicaHandle) -> Result<(), StepError> {
        let reader = &replica.reader;
        let notes = &self.connector.progress().filled;
        let mut progress = replica.progress();
        let mut wake = self.partition.wake.subscribe();
        let mut hurry = self.reconciler.hurry.subscribe();
        let mut noted: Cursor = notes.read(self.ledger)?.unwrap_or_default();
        *self.partition.filling.lock() = Filling::from(&noted);
        let mut paces = HashMap::<OrgId, Pace>::new();
        let mut running = FuturesUnordered::new();
        let mut upkeep = replica.upkeep.progress();
        let mut noted_at = Instant::now();
        let mut erased_through = 0;
        while Source::of(self.node, self.ledger).replica().is_some() {
            progress.mark_unchanged();
            upkeep.mark_unchanged();
            let deferred = replica.upkeep.deferred();
            if self.partition.fills_anew.swap(false, Ordering::Relaxed) {
                running.clear();
                paces.clear();
                *self.partition.filling.lock() = Filling::default();
            }
            let now = Instant::now();
            let has_more = self.discover(reader, &mut paces)?;
            let is_erased = std::mem::replace(&mut erased_through, reader.erasures().newest()) != erased_through;
            let (mut due_at, cursor) = {
                let mut filling = self.partition.filling.lock();
                let mut due_at = has_more.then_some(now);
                for (sender, lane) in &mut filling.lanes {
                    let pace = paces.entry(sender.clone()).or_insert_with(Pace::new);
                    lane.cut(reader.log_start_offset());
                    if let Some((first, until)) = deferred {
                        lane.defer_unsigned(first, until);
                    }
                    if is_erased {
                        lane.hurry(now);
                    }
                    if !self.may_get(replica, sender, lane) {
                        continue;
                    }
                    let is_eager = sender != self.node.org()
                        && pace.fresh_bytes >= PULL_BYTES
                        && pace.reserved < Turns::PAGES_PER_SENDER - 1
                        && pace.busy != Some(Kind::Fresh)
                        && lane.fresh().is_some_and(|fresh| fresh.end <= reader.high_watermark());
                    if is_eager && let Some(attempt) = lane.reserve(now) {
                        pace.reserved += 1;
                        pace.fresh_bytes = 0;
                        pace.fresh_at = now + PULL_EVERY;
                        running.push(Box::pin(self.look_at(replica, sender.clone(), attempt, now)));
                    }
                    if pace.busy.is_some() {
                        continue;
                    }
                    let fresh_at = pace.fresh_at;
                    match lane.attempt(now, fresh_at) {
                        Some(attempt) => {
                            pace.busy = Some(attempt.kind);
                            running.push(Box::pin(self.look_at(replica, sender.clone(), attempt, now)));
                        }
                        None => due_at = due_at.into_iter().chain(lane.due_at(fresh_at)).min(),
                    }
                }
                self.reconciler.note_shortfall(
                    self.ledger,
                    Origin::Sent,
                    filling.lanes.get(self.node.org()).map(Shortfall::of).unwrap_or_default(),
                );
                (due_at, filling.cursor())
            };
            let note_at = deferred.map_or(noted_at + replica.busy_partitions.stretch(NOTE_EVERY), |(_, until)| until);
            if cursor != noted && now >= note_at {
                notes.write(self.ledger, &cursor)?;
                noted = cursor;
                noted_at = now;
            } else if cursor != noted {
                due_at = due_at.into_iter().chain([note_at]).min();
            }
            // Ignore `hurry` if nothing is missing: a hub has thousands of such partitions, and its partners come and
            // go all day.
            let lacks_any = self.partition.filling.lock().lanes.values().any(|lane| lane.start().is_some());
            if !lacks_any {
                hurry.mark_unchanged();
            }
            let executed = async {
                if self.has_every_new_batch(reader) { upkeep.changed().await } else { progress.changed().await }?;
                // Pause before the next pass, so that a waiting consumer has pulled its batches by then.
                let is_trickle = deferred.is_some() && now.elapsed() >= STORE_EVERY;
                sleep_until(if is_trickle { waybill_tasks::next_tick(STORE_EVERY) } else { now + LOOK_EVERY }).await;
                Ok::<_, RecvError>(())
            };
            tokio::select! {
                Some((sender, attempt, began, outcome)) = running.next() => {
                    self.on_outcome(&sender, &attempt, outcome?, paces.entry(sender.clone()).or_insert_with(Pace::new), began);
                }
                executed = executed => if executed.is_err() { break },
                _ = wake.changed() => {}
                _ = hurry.changed(), if lacks_any => self.partition.filling.lock().lanes.values_mut().for_each(|lane| lane.hurry(Instant::now())),
                () = sleep_until(due_at.unwrap_or(now)), if due_at.is_some() => tokio::task::yield_now().await,
            }
        }
        Ok(())
    }

    /// Whether no other node can add a batch to this ledger.
    fn has_every_new_batch(self, reader: &Reader) -> bool {
        let org = self.node.org();
        self.node.organisation_size() == 1
            && reader.config().is_some_and(|it| it.owner == *org && it.writers.iter().all(|writer| writer == org))
    }

    /// Puts new batches into their senders' lanes. True if there are more.
    fn discover(self, reader: &Reader, paces: &mut HashMap<OrgId, Pace>) -> Result<bool, StepError> {
        let next = self.partition.filling.lock().next.max(reader.log_start_offset());
        let mut pages = reader.pages(next..);
        let entries = pages.next_page()?;
        let mut filling = self.partition.filling.lock();
        for run in entries.chunk_by(|left, right| left.sender == right.sender) {
            let sender = &run[0].sender;
            let last = &run[run.len() - 1];
            filling.lanes.entry(sender.clone()).or_default().extend(run[0].base_offset..last.last_offset() + 1);
            let bytes: u64 = run.iter().map(|entry| u64::from(entry.send.size_bytes)).sum();
            paces.entry(sender.clone()).or_insert_with(Pace::new).fresh_bytes += bytes;
        }
        debug_assert!(pages.position() >= filling.next, "the search for new batches must not move back");
        filling.next = pages.position();
        Ok(entries.len() == PAGE_SIZE)
    }

    /// Whether a lane can make progress now. Our own lane always can, since we want our own batches even while they are
    /// held.
    fn may_get(self, replica: &ReplicaHandle, sender: &OrgId, lane: &Lane) -> bool {
        let reader = &replica.reader;
        sender == self.node.org()
            || lane.start().is_some_and(|start| start < reader.high_watermark())
                && !reader.awaits_contract()
                && holds::pulls_ahead(self.node, replica)
                && self.connector.tally().has_room(sender, self.ledger)
    }

    fn on_outcome(self, sender: &OrgId, attempt: &Attempt, outcome: Outcome, pace: &mut Pace, began: Instant) {
        let is_ours = sender == self.node.org();
        let end = outcome.end;
        let lacking =
            |lack| outcome.open.iter().filter(move |it| it.1 == OpenReason::Lacking(lack)).map(|it| it.0.start);
        self.reconciler.outdated.add(self.ledger, lacking(Lack::Outdated));
        let first_lost = outcome.first(OpenReason::Lacking(Lack::Lost));
        let mut filling = self.partition.filling.lock();
        let lane = filling.lanes.entry(sender.clone()).or_default();
        debug_assert!(
            if attempt.kind == Kind::Reserved { pace.reserved > 0 } else { pace.busy == Some(attempt.kind) },
            "an outcome must belong to an attempt that is under way"
        );
        lane.note(attempt, outcome, Instant::now());
        match attempt.kind {
            Kind::Reserved => pace.reserved -= 1,
            Kind::Fresh | Kind::Repeated => pace.busy = None,
        }
        if attempt.kind == Kind::Fresh {
            let has_backlog = (attempt.ranges[0].start + 1..attempt.ranges[0].end).contains(&end);
            let pause = if is_ours { self.stretch(VERIFY_EVERY) } else { PULL_EVERY };
            pace.fresh_at = if has_backlog { began } else { began + pause };
            pace.fresh_bytes = 0;
        }
        self.report_loss(lane, first_lost);
    }

    /// Raises the alert for the first batch that an attempt has found lost, once the lane has noted that.
    pub(super) fn report_loss(self, lane: &Lane, first_lost: Option<Offset>) {
        // Alert on the second miss: the first may race with a rewrite by the batch's holder, or with a node that has
        // just joined.
        let is_news = |offset| lane.runs().any(|run| run.offsets.contains(&offset) && run.attempts == 2);
        // A branch's payloads are destroyed while its replica is halted, and that is no loss.
        let is_halted = || self.node.replica(self.ledger).is_none_or(|replica| replica.progress().borrow().halted);
        let is_taken_over = |ledger| ledger == self.ledger || ledger == LedgerId::SYSTEM;
        let is_branch = || is_halted() && self.node.diverged().iter().any(|it| is_taken_over(it.takeover.last.ledger));
        if let Some(offset) = first_lost.filter(|offset| is_news(*offset) && !is_branch()) {
            let batches = Shortfall::of(lane).lost;
            let finding = Finding::failed(Check::LostPayload, Subject::Topic).on(self.ledger).with("offset", offset);
            self.node.findings().raise(finding.with("batches", batches).with("node", self.node.id()));
        }
    }

    async fn look_at(
        self,
        replica: &ReplicaHandle,
        sender: OrgId,
        attempt: Attempt,
        began: Instant,
    ) -> (OrgId, Attempt, Instant, Result<Outcome, StepError>) {
        let outcome = self.get_page(replica, &sender, &attempt).await;
        (sender, attempt, began, outcome)
    }

    /// Gets the first batches of an attempt, as many as fit into memory together.
    async fn get_page(self, replica: &ReplicaHandle, sender: &OrgId, attempt: &Attempt) -> Result<Outcome, StepError> {
        let reader = &replica.reader;
        let is_ours = sender == self.node.org();
        let (mut entries, mut end) =
            page(reader, attempt, if is_ours { Offset::MAX } else { reader.high_watermark() })?;
        let mut needs = if is_ours {
            entries = wanted::required(self.node, replica, Origin::Sent, entries)?;
            entries.retain(|entry| !(attempt.kind == Kind::Fresh && self.has_just_stored(entry)));
            self.sort_own(&entries, attempt).await
        } else {
            entries.retain(|entry| entry.sender == *sender && reader.is_live(entry));
            self.reconciler.await_first_count().await;
            self.reconciler.await_siblings_copies().await;
            self.sort_partners(replica, &entries).await?
        };
        debug_assert_eq!(needs.len(), entries.len(), "each batch must have one need");
        let mut wanted: Vec<_> =
            entries.iter().zip(&needs).filter(|(_, need)| **need == Need::Get).map(|it| it.0.clone()).collect();
        let room = if is_ours { u64::MAX } else { self.connector.tally().room(sender) };
        if let Some(next) = wanted.split_off(at_once(&wanted).min(fitting(&wanted, room))).first() {
            end = next.base_offset;
            entries.retain(|entry| entry.base_offset < end);
            needs.truncate(entries.len());
        }
        let obtained = if is_ours {
            self.acquire_sent(replica, &wanted).await
        } else {
            self.acquirer(replica).pull_ahead(&wanted).await
        };
        debug_assert_eq!(obtained.len(), wanted.len(), "each wanted batch must have one result");
        let mut obtained = obtained.into_iter();
        let mut open = Vec::new();
        let mut follows = false;
        for (entry, need) in entries.iter().zip(needs) {
            let state = match need {
                Need::Nothing => None,
                Need::Wait(open) => Some(open),
                Need::Get => match obtained.next().unwrap_or(Err(Lack::Unavailable)) {
                    Ok(()) => (!is_ours).then_some(OpenReason::Unsigned),
                    // The original of a batch that is served in place may be gone for good. The check of its file
                    // decides whether to ask again.
                    Err(Lack::Refused) if entry.is_in_place() => None,
                    Err(lack) => Some(OpenReason::Lacking(lack)),
                },
            };
            let state = state.filter(|_| reader.is_live(entry));
            open.extend(state.map(|state| (entry.base_offset..entry.last_offset() + 1, state, follows)));
            follows = state.is_some();
        }
        debug_assert_eq!(obtained.len(), 0, "each result must have gone to its batch");
        Ok(Outcome { end, open })
    }

    /// Whether this process synced the batch's payload before it was sequenced, so that there is no need to look for
    /// it.
    ///
    /// Differing clocks may make this wrong, but the scrub after a start compares everything.
    fn has_just_stored(self, entry: &BatchEntry) -> bool {
        entry.send.connector == self.node.id()
            && entry.former().is_empty()
            && entry.time_ms > self.reconciler.started_ms
    }

    /// Decides what each of our own batches needs. A repeated attempt reads all of them, because a stored batch may be
    /// damaged.
    async fn sort_own(self, entries: &[Arc<BatchEntry>], attempt: &Attempt) -> Vec<Need> {
        let holdings = if attempt.kind == Kind::Repeated {
            None
        } else {
            self.connector.holdings(entries).await.or_log("batches count as unavailable")
        };
        let now_ms = self.node.clock().now_ms();
        let need = |(place, entry): (usize, &Arc<BatchEntry>)| match holdings.as_ref().map(|holdings| holdings[place]) {
            Some(holding) if holding.is_whole() => Need::Nothing,
            _ if attempt.kind == Kind::Repeated => Need::Get,
            Some(_) if now_ms < entry.time_ms + COPIED_AFTER_MS => Need::Wait(OpenReason::Arriving),
            Some(_) => Need::Get,
            None => Need::Wait(OpenReason::Lacking(Lack::Unavailable)),
        };
        entries.iter().enumerate().map(need).collect()
    }

    /// Decides what each of a partner's batches needs.
    async fn sort_partners(self, replica: &ReplicaHandle, entries: &[Arc<BatchEntry>]) -> Result<Vec<Need>, StepError> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(Vec::new());
        };
        let org = self.node.org();
        let received = self.node.global().received(self.ledger, org, first.base_offset..=last.last_offset())?;
        let is_received = |entry: &BatchEntry| {
            let range = received.get(received.partition_point(|range| range.last < entry.base_offset));
            range.is_some_and(|range| range.first <= entry.base_offset)
        };
        // With `key-on-receipt` the key comes after the receipt, and a restart may have come in between.
        let has_keys = entries.iter().any(|entry| entry.send.sealing().is_some() && is_received(entry));
        let dropped_before = self.connector.progress().declined.read(self.ledger)?.unwrap_or(0);
        let holdings = if has_keys || first.base_offset < dropped_before {
            self.connector.holdings(entries).await.map(Some)
        } else {
            Ok(None)
        };
        let pulls = self.node.looks_after(self.ledger);
        let now_ms = self.node.clock().now_ms();
        let need = |(place, entry): (usize, &Arc<BatchEntry>)| match &holdings {
            // A chunk that waits for its manifest is pulled when the file is checked.
            _ if entry.withheld.is_some() => Need::Nothing,
            Err(_) => Need::Wait(OpenReason::Lacking(Lack::Unavailable)),
            Ok(Some(held)) if is_received(entry) && held[place].has_current && !held[place].has_key => Need::Get,
            Ok(Some(held)) if is_received(entry) && held[place].has_current => Need::Nothing,
            _ if is_received(entry) && !(pulls && entry.base_offset < dropped_before) => Need::Nothing,
            _ if !pulls => Need::Wait(OpenReason::Unsigned),
            _ if replica.reader.may_fetch(org, entry, now_ms).is_err() => {
                Need::Wait(OpenReason::Lacking(Lack::Refused))
            }
            _ => Need::Get,
        };
        Ok(entries.iter().enumerate().map(need).collect())
    }
}

/// How many batches it takes to use up this room, or all. At least one.
fn fitting(entries: &[Arc<BatchEntry>], mut room_bytes: u64) -> usize {
    let last = entries.iter().position(|entry| {
        room_bytes = room_bytes.saturating_sub(Tally::cost(entry.send.size_bytes));
        room_bytes == 0
    });
    last.map_or(entries.len(), |last| last + 1)
}

/// Returns the first entries of an attempt that begin before `limit`, and the offset up to which the list is complete.
pub(super) fn page(
    reader: &Reader,
    attempt: &Attempt,
    limit: Offset,
) -> Result<(Vec<Arc<BatchEntry>>, Offset), StepError> {
    let mut entries = Vec::new();
    let mut end = attempt.ranges[0].start;
    for range in &attempt.ranges {
        let start = range.start.max(reader.log_start_offset());
        let stop = range.end.min(limit);
        if entries.len() >= PAGE_SIZE || range.start >= limit {
            break;
        }
        let mut pages = reader.pages(start..stop);
        entries.extend(pages.next_page()?);
        // After a start, the replica may not yet have re-executed the entries that the cursor has passed.
        end = pages.position().min(stop);
        if end < range.end {
            break;
        }
    }
    debug_assert!(entries.last().is_none_or(|last| last.base_offset < end), "a page's end must lie beyond its batches");
    Ok((entries, end))
}

impl Pace {
    fn new() -> Self {
        Pace { fresh_at: Instant::now(), fresh_bytes: 0, busy: None, reserved: 0 }
    }
}

impl Filling {
    fn cursor(&self) -> Cursor {
        debug_assert!(
            self.lanes.values().filter_map(Lane::start).all(|start| start < self.next),
            "an open batch must lie before the cursor, or a restart would drop it"
        );
        (self.next, self.lanes.iter().filter_map(|(sender, lane)| Some((sender.clone(), lane.start()?))).collect())
    }
}

impl From<&Cursor> for Filling {
    fn from((next, starts): &Cursor) -> Self {
        let mut filling = Filling { next: *next, lanes: BTreeMap::new() };
        starts
            .iter()
            .for_each(|(sender, start)| filling.lanes.entry(sender.clone()).or_default().extend(*start..*next));
        filling
    }
}
