//! Writes the receipt archive to a folder or a bucket.
//!
//! The archive holds the receipts of everything that the organisation sends or receives. It works in rounds:
//!
//! ```text
//! mark each ledger -> let signatures arrive -> write what is due before the marks -> sync the cursors -> report the
//! marks
//! ```
//!
//! Our nodes [keep](waybill_node::unarchived) everything that the last report does not cover. A crash at any point can
//! therefore repeat a receipt, but cannot leave one out. No file is ever changed or removed.
//!
//! | module | holds |
//! |---|---|
//! | `writing` | one receipt, with its index and its files |
//! | `index` | the table in which a clerk finds a receipt |
//! | `roots` | the parties' roots over single records, in files beside the receipts |
//! | `rewrites` | waiting for a batch with erased records to be rewritten, to archive its other records |
//! | `compacted` | finding the records that compaction removed before the archive reached them |
//! | `unsigned` | finding stored batches that lack our signature on the ledger |
//! | `setbacks` | waiting for missing data, and the alert when the archive continues without it |
//! | `days` | each day's folder, and its list of checksums |
//! | `time_stamps` | asking an authority to sign those lists |
//! | `destination` | writing whole files, and noticing that the archive's disk or bucket is unavailable |

mod compacted;
mod days;
mod destination;
mod index;
mod rewrites;
mod roots;
mod setbacks;
mod time_stamps;
mod unsigned;
mod writing;

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use time_stamps::fuzzing;

pub use time_stamps::check_authorities;

use crate::session::{Status, open_state};
use crate::settings::ReceiptArchiveSettings;
use crate::state::{Row, State};
use days::Days;
use destination::Destination;
use setbacks::{PATIENCE, Place, Setback};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use waybill_broker::broker::Broker;
use waybill_ledger::findings::Check;
use waybill_ledger::global::KnownTopic;
use waybill_ledger::organisation::sinks::{Archived, Mark, SinkId};
use waybill_ledger::state_machine::{Topic, described_by};
use waybill_node::absences::Absences;
use waybill_node::whereabouts::{self, Whereabouts};
use waybill_node::{kept_files, siblings, unarchived};
use waybill_receipts::archiving;
use waybill_receipts::archiving::{Cause, Cursor, Due};
use waybill_receipts::statement::Direction;
use waybill_tasks::{blocking, tick};
use waybill_types::{LedgerId, NodeId, Offset};
use writing::Receipt;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a round waits after taking its marks. By then a batch usually has its readers' signatures and a
/// countersignature, so one receipt is enough.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// A partition that has been stalled for this long raises an alert.
const ALERT_AFTER: Duration = Duration::from_secs(15);
const MARKS_PER_REPORT: usize = 1024;

/// Runs the receipt archive until it is cancelled, and starts a new session after each failure.
pub(crate) async fn run(broker: Arc<Broker>, settings: ReceiptArchiveSettings) {
    let archive = Archive {
        status: Status::new(broker.clone(), Check::ReceiptArchivePaused, "", &settings.medium),
        destination: Destination::new(&settings, &broker),
        id: (broker.ledgers.node, settings.id()),
        day_closed: Notify::new(),
        absences: Absences::new(broker.ledgers.consensus.clone()),
        broker,
        settings,
    };
    let writing = async {
        kept_files::await_reports(&archive.broker.ledgers.consensus).await;
        loop {
            let Err(error) = archive.run().await;
            archive.status.pause(&error);
            tick(RETRY_PAUSE).await;
        }
    };
    tokio::select! {
        () = archive.status.watching(&archive.settings.medium, writing) => {}
        () = time_stamps::run(&archive) => {}
        () = archive.absences.run() => {}
    }
}

/// The parts of a receipt archive that outlive its sessions.
struct Archive {
    broker: Arc<Broker>,
    settings: ReceiptArchiveSettings,
    id: SinkId,
    status: Arc<Status>,
    destination: Destination,
    day_closed: Notify,
    absences: Absences,
}

/// One session of the archive, which lasts from opening the destination until the destination fails.
struct Session<'a> {
    archive: &'a Archive,
    state: Arc<State>,
    days: Days,
    /// For each ledger, the mark before which everything has been written.
    passed: BTreeMap<LedgerId, Mark>,
    /// The ledgers with receipts that are written again when a witness has signed, or a rewritten batch has arrived.
    waiting: BTreeSet<LedgerId>,
    /// The ledgers in which the archive cannot make progress.
    stalled: HashMap<LedgerId, Stall>,
}

/// The reason why the archive cannot make progress in a ledger, and since when.
struct Stall {
    since: Instant,
    /// When the stall raises an alert.
    alert_at: Instant,
    reason: String,
}

impl Archive {
    async fn run(&self) -> io::Result<Infallible> {
        // Announce the archive before opening it, so that our nodes keep payloads even while the destination is
        // unavailable.
        self.report(&BTreeMap::new()).await;
        let state = self.open().await?;
        self.destination.update_instructions().await?;
        let mut session = Session {
            archive: self,
            state,
            days: Days::default(),
            passed: BTreeMap::new(),
            waiting: BTreeSet::new(),
            stalled: HashMap::default(),
        };
        let global = self.broker.ledgers.consensus.global();
        let settled_after = SETTLED_AFTER.min(self.settings.interval);
        let mut known_system = None;
        let mut deleted = BTreeSet::new();
        loop {
            let system = global.system();
            let newly_deleted = global.deleted_ledgers(known_system.replace(system).as_deref());
            deleted.extend(newly_deleted.into_iter().filter(|ledger| self.shared_topic(*ledger).is_some()));
            let ledgers = global.ledgers().into_iter().map(|(ledger, _)| ledger).chain(deleted.iter().copied());
            let mut marks: BTreeMap<_, _> = ledgers.map(|ledger| (ledger, self.mark(ledger))).collect();
            marks.retain(|ledger, mark| session.passed.get(ledger) != Some(&*mark) || session.waiting.contains(ledger));
            // A deleted topic's last blocks may arrive late, so keep checking its ledgers until their marks have not
            // changed for a round.
            deleted.retain(|ledger| marks.get(ledger).is_some_and(|mark| session.passed.get(ledger) != Some(mark)));
            sleep(settled_after).await;
            session.round(marks).await?;
            tick((self.settings.interval - settled_after).max(Duration::from_millis(100))).await;
        }
    }

    /// Opens the state and the destination. If an earlier node has already written to the destination, the archive
    /// continues from that node's marks.
    async fn open(&self) -> io::Result<Arc<State>> {
        let node = &self.broker.ledgers.consensus;
        let state = open_state(self.broker.dir.join("folders").join(format!("receipts-{:016x}", self.id.1))).await?;
        if state.read::<u64>(Row::Began)?.is_some() {
            self.destination.check().await?;
            return Ok(state);
        }
        let archives = node.organisation().receipt_archives();
        let earlier = archives.iter().filter(|(id, _)| **id == self.id || self.succeeds(id));
        let marks = Vec::from_iter(earlier.flat_map(|(_, archived)| &archived.marks));
        let is_known = archives.iter().any(|(id, archived)| id.1 == self.id.1 && !archived.marks.is_empty());
        if self.destination.is_begun(is_known).await? {
            state.write(marks.iter().map(|(ledger, mark)| Row::Archived(**ledger).set(&Cursor::after(**mark))));
        } else {
            if archives.get(&self.id).is_some_and(|own| !own.marks.is_empty()) {
                self.report(&marks.iter().map(|(ledger, _)| (**ledger, Mark::default())).collect()).await;
            }
            self.destination.begin().await?;
        }
        state.write([Row::Began.set(&self.broker.ledgers.now_ms())]);
        state.sync().await?;
        Ok(state)
    }

    /// Whether `other` is this same archive, run by a node that has been dismissed or that this node replaces.
    fn succeeds(&self, other: &SinkId) -> bool {
        let is_gone = self.broker.restore_catch_up.predecessor() == Some(other.0)
            || unarchived::is_dismissed(&self.broker.ledgers.consensus, other.0);
        other.1 == self.id.1 && is_gone
    }

    /// Tells our nodes that the archive exists, and reports the marks that they do not know yet. Returns false if a
    /// report fails; the next round repeats it.
    async fn report(&self, passed: &BTreeMap<LedgerId, Mark>) -> bool {
        let node = &self.broker.ledgers.consensus;
        let has_content = self.settings.has_content;
        let archives = node.organisation().receipt_archives();
        let known = archives.get(&self.id).filter(|known| known.has_content == has_content);
        let mut new = Vec::from_iter(passed.clone());
        new.retain(|(ledger, mark)| known.is_none_or(|known| known.marks.get(ledger) != Some(mark)));
        let announcement = (known.is_none() && new.is_empty()).then_some(&[][..]);
        for marks in new.chunks(MARKS_PER_REPORT).chain(announcement) {
            let report = Archived { has_content, marks: marks.iter().copied().collect() };
            if !unarchived::report(node, self.id, Some(report)).await {
                return false;
            }
        }
        true
    }

    fn mark(&self, ledger: LedgerId) -> Mark {
        archiving::mark(self.broker.ledgers.consensus.global(), ledger, &self.broker.ledgers.org)
    }

    /// Which of our nodes have the batches that begin at these offsets.
    async fn whereabouts(&self, ledger: LedgerId, offsets: &[Offset]) -> Result<Vec<Whereabouts>, Setback> {
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        let connector = self.broker.exchange.embedded_connector();
        let finding = Box::pin(whereabouts::find(&self.broker.ledgers.consensus, connector, ledger, offsets));
        finding.await.map_err(Setback::unavailable)
    }

    /// Copies the last blocks of a deleted topic from our other nodes, whose consumers may have read further while this
    /// node was down. Returns a node that may have more blocks than it has supplied.
    async fn copy_deleted_ledger(&self, ledger: LedgerId) -> Result<Option<NodeId>, Setback> {
        let node = &self.broker.ledgers.consensus;
        let mut silent = None;
        for sibling in siblings::connectors(node) {
            let has_answered = node.responds(sibling)
                && node.copy_deleted_ledger(sibling, ledger).await.map_err(Setback::unavailable)?;
            // A node of an earlier release never confirms that it has no more blocks, so we do not wait for it.
            let can_answer = node.links().about(sibling).is_none_or(|about| about.rules.serve_deleted_ledgers());
            silent = silent.or((!has_answered && can_answer).then_some(sibling));
        }
        Ok(silent)
    }

    /// Returns a ledger's topic, unless there are no receipts to write: the system ledger has no topic, and a private
    /// topic has no receipts.
    fn shared_topic(&self, ledger: LedgerId) -> Option<Arc<KnownTopic>> {
        self.broker.ledgers.consensus.global().topic_by_id(ledger.topic).filter(|known| !known.topic.is_at_home())
    }

    /// Whether the archive's filter selects a topic. A schema topic goes with the topic that it describes, whose
    /// records could not be read without it.
    fn takes(&self, topic: &Topic) -> bool {
        let topics = &self.settings.topics;
        let is_named = |topic: &Topic| topics.matches(&topic.name) || topics.matches(&topic.full_name().to_string());
        // If the described topic cannot be looked up, a needless schema does less harm than a lost one.
        let describes_named =
            |id| self.broker.ledgers.consensus.global().topic_by_id(id).is_none_or(|known| is_named(&known.topic));
        topics.is_empty() || is_named(topic) || described_by(&topic.name).is_some_and(describes_named)
    }
}

impl<'a> Session<'a> {
    /// Writes the receipts that are due before these marks. A stalled ledger does not hold up the others.
    async fn round(&mut self, marks: BTreeMap<LedgerId, Mark>) -> io::Result<()> {
        let archive = self.archive;
        let node = &archive.broker.ledgers.consensus;
        let began = Instant::now();
        archive.destination.check().await?;
        for (ledger, mark) in marks {
            let Some(known) = archive.shared_topic(ledger) else { continue };
            let outcome =
                if archive.takes(&known.topic) { self.pass(&known.topic, ledger, mark).await } else { Ok(()) };
            match outcome {
                Ok(()) => {
                    // A deleted topic's last blocks can arrive after its deletion. If the mark has moved, do not report
                    // it, so that their payloads stay until the next round.
                    let is_overtaken = mark.deleted_before == Mark::DELETED && archive.mark(ledger) != mark;
                    if !is_overtaken {
                        self.passed.insert(ledger, mark);
                    }
                    self.stalled.remove(&ledger);
                }
                Err(Setback::Destination(error)) => return Err(error),
                Err(Setback::Unavailable(reason)) => self.note_stall(&known.topic, ledger, &reason, ALERT_AFTER),
                // It is normal for a partner or a single node to be down for a while, so this alert comes later.
                Err(Setback::Waiting(reason)) => self.note_stall(&known.topic, ledger, &reason, PATIENCE / 2),
            }
        }
        if self.state.has_changed() {
            self.state.sync().await?;
        }
        if archive.report(&self.passed).await {
            for id in node.organisation().receipt_archives().keys() {
                if archive.succeeds(id) {
                    unarchived::report(node, *id, None).await;
                }
            }
        }
        self.days.close_past(archive).await?;
        let overdue = self.stalled.values().filter(|stall| stall.alert_at <= began);
        let stall = overdue.min_by_key(|stall| (stall.since, &stall.reason));
        match stall.map(|stall| stall.reason.as_str()).or(self.days.obstacle()) {
            Some(reason) => archive.status.pause(&reason),
            None => archive.status.resume(),
        }
        Ok(())
    }

    fn note_stall(&mut self, topic: &Topic, ledger: LedgerId, reason: &str, alert_after: Duration) {
        let now = Instant::now();
        let reason = format!("{}-{}: {reason}", topic.full_name(), ledger.partition);
        let earlier = self.stalled.get(&ledger);
        let since = earlier.map_or(now, |stall| stall.since);
        let alert_at = earlier.map_or(now + alert_after, |stall| stall.alert_at.min(now + alert_after));
        self.stalled.insert(ledger, Stall { since, alert_at, reason });
    }

    fn place<'t>(&self, topic: &'t Topic, ledger: LedgerId) -> Place<'t>
    where
        'a: 't,
    {
        let waited = self.stalled.get(&ledger).map(|stall| stall.since.elapsed()).unwrap_or_default();
        Place { archive: self.archive, topic, ledger, waited }
    }

    /// Writes all receipts that are due in one ledger before a mark.
    async fn pass(&mut self, topic: &Topic, ledger: LedgerId, mark: Mark) -> Result<(), Setback> {
        let archive = self.archive;
        let node = &archive.broker.ledgers.consensus;
        let org = &archive.broker.ledgers.org;
        // Check the rows first, because a mark would mistake a deleted topic with damaged rows for an empty topic.
        node.global().check_readable(ledger.topic).map_err(Setback::unavailable)?;
        let stored = self.state.read::<Cursor>(Row::Archived(ledger))?;
        let reported =
            node.organisation().receipt_archives().get(&archive.id).and_then(|it| it.marks.get(&ledger).copied());
        // During a revocation a mark counts everything as deleted, although no payload is removed. The ledger's own
        // deletion point therefore limits `kept_from`.
        let released = archiving::released_before(node.global(), ledger, org, reported.unwrap_or(mark));
        let kept_from = released.min(node.global().deleted_before(ledger));
        let has_new_deletion = mark.deleted_before == Mark::DELETED && reported != Some(mark);
        let silent = if has_new_deletion { archive.copy_deleted_ledger(ledger).await? } else { None };
        let mut cursor = stored.unwrap_or_default();
        let seen = self.state.read(Row::BranchPoint(ledger))?.unwrap_or(0);
        let left = archive.broker.exchange.branch_points.left_since(node, ledger, seen);
        for (number, point) in left.map_err(Setback::unavailable)? {
            cursor.go_back(point.height, point.offset);
            self.state.write([Row::Archived(ledger).set(&cursor), Row::BranchPoint(ledger).set(&number)]);
        }
        rewrites::look_for(archive, ledger, mark, &mut cursor).await?;
        loop {
            let global = node.global().clone();
            let us = org.clone();
            let stepping = blocking(move || cursor.step(&global, ledger, &us, mark).map(|due| (cursor, due)));
            let (next, due) = stepping.await.map_err(Setback::unavailable)?;
            cursor = next;
            let is_done = due.is_none();
            self.write(topic, ledger, due.unwrap_or_default(), kept_from, &mut cursor).await?;
            if is_done {
                break;
            }
        }
        let before = self.passed.get(&ledger).copied().or(reported).unwrap_or_default();
        let mut offsets = unsigned::offsets(archive, ledger, before, mark);
        while !offsets.is_empty() {
            let due = unsigned::take(self.place(topic, ledger), &mut offsets, mark).await?;
            self.write(topic, ledger, due, kept_from, &mut cursor).await?;
        }
        match cursor.is_waiting() {
            true => self.waiting.insert(ledger),
            false => self.waiting.remove(&ledger),
        };
        let Some(silent) = silent else { return Ok(()) };
        let reason = format!("node {silent} may have later blocks of this deleted topic, and does not supply them");
        self.place(topic, ledger).wait_or_go_on(&reason, mark.next_offset, 1).await
    }

    /// Writes one receipt for the due batches that we have sent and one for those that we have received, and then saves
    /// the cursor.
    async fn write(
        &mut self,
        topic: &Topic,
        ledger: LedgerId,
        due: Vec<Due>,
        kept_from: Offset,
        cursor: &mut Cursor,
    ) -> Result<(), Setback> {
        let archive = self.archive;
        let (sent, received) = due.into_iter().partition(|due| due.batch.sender == archive.broker.ledgers.org);
        for (direction, due) in [(Direction::Sent, sent), (Direction::Received, received)] {
            let mut receipt = Receipt { place: self.place(topic, ledger), direction, due, kept_from };
            roots::write(&receipt, &mut self.days, cursor).await?;
            receipt.due.retain(|due| due.cause != Cause::Itemised);
            if !receipt.due.is_empty() {
                receipt.write(&mut self.days, cursor).await?;
            }
        }
        self.state.write([Row::Archived(ledger).set(cursor)]);
        Ok(())
    }
}
