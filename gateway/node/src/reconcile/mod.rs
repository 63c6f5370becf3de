//! Makes the stores agree with the ledgers, which say what a node must hold and what it must not.
//!
//! Each partition has one task, which the [controller](crate::controller) starts. Most of the steps below have a
//! durable cursor. Events only wake the task: a step compares its progress with the ledger, so a missed event delays
//! work but never loses it.
//!
//! | module | step |
//! |---|---|
//! | `fill`, `lane` | get our organisation's batches, and the partners' batches that we pull ahead |
//! | `copies` | gets the partners' batches that our organisation has signed for |
//! | [`cleaner::replace`](crate::deletion::cleaner) | stores rewritten batches in place of the old ones |
//! | `removal` | removes the batches before the log start, and those of deleted topics |
//! | `drops` | removes dropped files |
//! | `declined` | removes partners' batches in the topics that an operator has dropped |
//! | `erasures` | destroys erased payloads, and confirms that |
//! | `orphans` | removes proposed payloads that can never be sequenced, and those that arrived after their batch went |
//! | `scrub` | slowly compares everything again, to catch what the other steps have missed |
//!
//! | module | holds |
//! |---|---|
//! | [`adoption`] | taking over what dismissed nodes have left in a bucket or a database |
//! | `source` | reading a partition's ledger, whether this node follows it or not |
//! | `stale` | payloads that are still stored although the step that removes them has passed |
//! | `gathering` | letting partitions share the cost of a destruction |
//! | `former` | erasures on a ledger that this node no longer follows |
//! | `counting` | how much the stores hold of each partner's payloads |
//! | `status` | what is missing or failing, and whether a new node has its payloads |
//! | `found` | ending the alert about lost batches |
//! | [`losses`] | giving up lost batches |
//! | [`only_copies`] | what would be lost with a node |
//!
//! A payload is destroyed only on evidence. A missing entry does not prove that a payload is garbage: the entry may be
//! about to be sequenced, or this copy of the ledger may be behind or cut.

pub mod adoption;
mod copies;
mod counting;
mod declined;
mod drops;
mod erasures;
mod fill;
mod former;
mod found;
mod gathering;
mod lane;
pub mod losses;
pub mod only_copies;
mod orphans;
mod removal;
mod scrub;
mod source;
mod stale;
mod status;

pub use status::{Copying, Refusing, Shortfall, Status, mark_if_new};

use crate::deletion::cleaner::{self, CleanError, Outdated};
use crate::retry::Retry;
use crate::wanted::{Acquirer, Origin, Turns};
use crate::{erasure_news, unarchived};
use adoption::Adoption;
use lane::Lane;
use parking_lot::Mutex;
use source::Source;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};
use waybill_connector::store::{Disposal, Removed, StoreError};
use waybill_connector::{Connector, Lack, Removal};
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::global::ProvedDeletions;
use waybill_ledger::organisation::sinks::Mark;
use waybill_ledger::partition::{BatchEntry, ReadError};
use waybill_ledger::state_machine::Erasure;
use waybill_storage::hint::Hint;
use waybill_tasks::Tasks;
use waybill_types::{Commitment, LedgerId, NodeId, Offset, OrgId};

/// The name of the tasks that reconcile partitions, and of those that wake them.
pub(crate) const TASK: &str = "reconciling";
/// The shortest interval between two checks of what must be removed from a partition.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Partitions that are worked on at a time. A peer answers only 16 of our calls at a time, and Raft needs some.
const DISPOSING_AT_ONCE: usize = 6;
/// Checking a partner's rewrites takes up to 45 MB, and may wait for the partner.
const REPLACING_AT_ONCE: usize = 2;

/// Why a step cannot be done now.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Partition(#[from] ReadError),
    #[error(transparent)]
    Global(#[from] waybill_ledger::global::StoreError),
    #[error(transparent)]
    Evidence(#[from] SourceError),
    #[error(transparent)]
    Clean(#[from] CleanError),
}

/// The reconciler of one node with a connector.
pub struct Reconciler {
    node: Node,
    connector: Arc<Connector>,
    /// The organisation's reason for keeping erased records, if it does.
    keeps_erased: Option<String>,
    /// It is `None` if the payloads are on the local disk.
    adoption: Option<Arc<Adoption>>,
    /// The batches that only the cleaner can mend, which we hand over to it here.
    outdated: Outdated,
    dir: PathBuf,
    /// When the reconciler started, by the node's clock.
    started_ms: u64,
    tasks: Tasks,
    partitions: Mutex<HashMap<LedgerId, Arc<Partition>>>,
    /// Signals that failed work is worth retrying, because a node is back or the network has changed.
    hurry: watch::Sender<()>,
    /// Limits the pages of batches that are being pulled from each organisation.
    pulling: Turns,
    /// Whether the first count of partners' payloads is done.
    is_counted: watch::Sender<bool>,
    /// The deadline until which pulling ahead waits for the first count.
    counted_by: Instant,
    /// Whether the node has learned since its start what sinks and receipt archives have yet to write.
    knows_sinks: AtomicBool,
    /// Whether the scrub has compared the ledgers with the stores since the start.
    has_checked_stores: watch::Sender<bool>,
    /// Held while a note of kept files changes, because the scrub changes those notes too.
    noting_kept: Mutex<()>,
    disposing: Semaphore,
    /// When a partition last removed payloads that it is going to destroy. See [`gathering`].
    last_removal: Mutex<Instant>,
    replacing: Semaphore,
    status: Mutex<status::Known>,
}

/// The state that a partition's task shares with other tasks.
struct Partition {
    ledger: LedgerId,
    /// Signals changes that the replica's progress does not show.
    wake: watch::Sender<()>,
    /// The progress of filling, and the batches that may still be missing.
    filling: Mutex<Filling>,
    /// Set when `filling` no longer holds because copies were dropped, so that filling starts again.
    fills_anew: AtomicBool,
    /// The batches that we have signed for and that may still be missing.
    copies: Mutex<copies::Copies>,
    /// Whether payloads have been proposed since the last search for orphans. A late copy comes without any change of
    /// the ledger.
    has_proposed: AtomicBool,
    /// The erasures that this node has carried out.
    erased: Mutex<Vec<Erasure>>,
    /// The round of [`adoption`] in which the steps last started again, and so the one for which `erased` holds.
    round: AtomicU64,
    /// What other nodes have proved about the ledger since this node stopped following it.
    heard: Mutex<Arc<ProvedDeletions>>,
    /// Held while this node has a fence under way: a ledger entry after which its abandoned entries can no longer
    /// execute.
    fence: Arc<Semaphore>,
}

impl Partition {
    fn new(ledger: LedgerId) -> Arc<Self> {
        let fence = Arc::new(Semaphore::new(1));
        Arc::new(Partition {
            ledger,
            wake: watch::Sender::default(),
            filling: Mutex::default(),
            fills_anew: AtomicBool::default(),
            copies: Mutex::default(),
            has_proposed: AtomicBool::default(),
            erased: Mutex::default(),
            round: AtomicU64::default(),
            heard: Mutex::default(),
            fence,
        })
    }
}

/// The progress of filling a partition. Every batch before `next` is either done with or in its sender's lane.
#[derive(Default)]
struct Filling {
    next: Offset,
    lanes: BTreeMap<OrgId, Lane>,
}

/// One partition, and everything needed to reconcile it.
#[derive(Clone, Copy)]
struct Work<'a> {
    reconciler: &'a Reconciler,
    node: &'a Node,
    connector: &'a Connector,
    partition: &'a Partition,
    ledger: LedgerId,
}

impl Reconciler {
    /// Creates the reconciler. `dir` is the node's data directory.
    pub fn new(
        node: Node,
        connector: Arc<Connector>,
        keeps_erased: Option<String>,
        dir: PathBuf,
        tasks: Tasks,
    ) -> Arc<Self> {
        Arc::new(Reconciler {
            started_ms: node.clock().now_ms(),
            adoption: connector.leftovers().map(|leftovers| Arc::new(Adoption::new(node.clone(), leftovers, &dir))),
            node,
            connector,
            keeps_erased,
            outdated: Outdated::default(),
            status: status::Known::of(&dir).into(),
            dir,
            tasks,
            partitions: Mutex::default(),
            hurry: watch::Sender::new(()),
            pulling: Turns::default(),
            has_checked_stores: watch::Sender::new(false),
            is_counted: watch::Sender::new(false),
            counted_by: Instant::now() + counting::FIRST_COUNT_AWAITED,
            knows_sinks: AtomicBool::new(false),
            noting_kept: Mutex::default(),
            disposing: Semaphore::new(DISPOSING_AT_ONCE),
            last_removal: Instant::now().into(),
            replacing: Semaphore::new(REPLACING_AT_ONCE),
        })
    }

    /// Starts the tasks and services that concern all partitions.
    ///
    /// A node without a reconciler also answers other nodes' questions, since it may have proposed batches earlier.
    pub fn start(reconciler: Option<&Arc<Self>>, node: &Node, tasks: &Tasks) {
        orphans::answer_siblings(node, reconciler, tasks);
        erasure_news::answer_others(node);
        let Some(this) = reconciler else { return };
        erasures::answer_siblings(this);
        only_copies::answer_others(this);
        status::answer_siblings(this);
        adoption::answer_siblings(this);
        if let Some(adoption) = &this.adoption {
            tasks.restarting("adoption", (this.clone(), adoption.clone()), |(this, it)| adoption::run(this, it));
        }
        tasks.restarting(TASK, this.clone(), Self::run);
        tasks.restarting("former-ledgers", this.clone(), former::run);
        tasks.restarting("scrub", this.clone(), scrub::run);
        tasks.restarting("counting", this.clone(), counting::run_counts);
        tasks.restarting("room", this.clone(), counting::run_alerts);
        tasks.restarting("found", this.clone(), found::run);
        tasks.restarting("stores", this.clone(), status::run_store_checks);
        tasks.restarting_job("kept-files", this.clone(), drops::learn_of_sinks);
        tasks.restarting_job("copying", this.clone(), status::await_payloads);
    }

    /// Returns the set of our batches whose current payloads are lost, but of which this node has earlier payloads.
    pub fn outdated(&self) -> Outdated {
        self.outdated.clone()
    }

    /// Passes on the events that the partitions' tasks do not watch themselves.
    async fn run(self: Arc<Self>) {
        let node = &self.node;
        let mut siblings = node.siblings();
        let mut system = node.system_changed();
        let mut looks = looks();
        let mut online = Vec::new();
        let mut partners = node.organisation().partners();
        system.mark_changed();
        loop {
            tokio::select! {
                Ok(()) = siblings.changed() => self.hurry.send_replace(()),
                Ok(()) = system.changed() => {
                    self.wake_dropped();
                    self.hurry.send_replace(());
                }
                _ = looks.tick() => {
                    self.reopen_missed();
                    self.wake_proposed();
                    if !Arc::ptr_eq(&std::mem::replace(&mut partners, node.organisation().partners()), &partners) {
                        self.wake_dropped();
                    }
                    let before = std::mem::replace(&mut online, node.contacts().iter().map(|it| it.node).collect::<Vec<NodeId>>());
                    if online.iter().any(|peer| !before.contains(peer)) {
                        self.hurry.send_replace(());
                    }
                }
            }
        }
    }

    /// Wakes the partitions of which an operator has dropped or erased our copies. Their ledgers do not show that.
    fn wake_dropped(&self) {
        let partners = self.node.organisation().partners();
        let erased = self.node.global().own_erasures();
        if partners.dropped.is_empty() && erased.is_empty() {
            return;
        }
        let partitions = self.partitions.lock();
        let dropped = partitions
            .values()
            .filter(|it| partners.dropped.contains(&it.ledger.topic) || !erased.of(it.ledger).is_empty());
        dropped.for_each(|partition| partition.wake.send_replace(()));
    }

    fn wake_proposed(&self) {
        for partition in self.connector.take_proposed_on().filter_map(|ledger| self.partition(ledger)) {
            if !partition.has_proposed.swap(true, Ordering::Relaxed) {
                partition.wake.send_replace(());
            }
        }
    }

    fn reopen_missed(&self) {
        for missed in self.connector.take_missed().chunk_by(|left, right| left.0 == right.0) {
            let ledger = missed[0].0;
            let Some((partition, replica)) = self.partition(ledger).zip(self.node.replica(ledger)) else { continue };
            let is_received = |offsets: &Range<Offset>| {
                let entry =
                    replica.reader.entry_at(offsets.start).or_log("a missed batch is left to the scrub").flatten();
                entry.is_some_and(|entry| entry.sender != *self.node.org())
            };
            let (received, sent): (Vec<_>, Vec<_>) =
                missed.iter().map(|(_, first, last)| *first..last + 1).partition(is_received);
            self.work(&partition).reopen(sent.into_iter().map(|offsets| (offsets, Lack::Unavailable)).collect());
            self.work(&partition).reopen_received(received);
        }
    }

    /// Wakes a partition's worker. If the partition has no worker yet, this returns a new one, which the caller must
    /// run.
    #[must_use]
    pub(crate) fn wake(self: &Arc<Self>, ledger: LedgerId) -> Option<PartitionWorker> {
        if ledger == LedgerId::SYSTEM {
            return None;
        }
        match self.partitions.lock().entry(ledger) {
            Entry::Occupied(known) => {
                known.get().wake.send_replace(());
                None
            }
            Entry::Vacant(new) => {
                let partition = new.insert(Partition::new(ledger)).clone();
                Some(PartitionWorker { reconciler: self.clone(), partition })
            }
        }
    }

    /// Whether a deleted partition has no worker, and nothing is left for a worker to remove.
    pub(crate) async fn is_done_with(&self, deleted: LedgerId) -> bool {
        if self.partition(deleted).is_some() {
            return false;
        }
        let is_all_removed = self.work(&Partition::new(deleted)).is_all_removed().await;
        is_all_removed.or_log("a deleted partition is worked on again") == Some(true)
    }

    fn partition(&self, ledger: LedgerId) -> Option<Arc<Partition>> {
        self.partitions.lock().get(&ledger).cloned()
    }

    /// Returns all partitions, sorted by ledger.
    fn partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions_where(|_| true)
    }

    /// Returns the wanted partitions, sorted by ledger. `is_wanted` is called under a lock.
    fn partitions_where(&self, is_wanted: impl Fn(&LedgerId) -> bool) -> Vec<Arc<Partition>> {
        let mut wanted = Vec::from_iter(self.partitions.lock().values().filter(|it| is_wanted(&it.ledger)).cloned());
        wanted.sort_by_key(|partition| partition.ledger);
        wanted
    }

    fn work<'a>(&'a self, partition: &'a Partition) -> Work<'a> {
        Work { reconciler: self, node: &self.node, connector: &self.connector, partition, ledger: partition.ledger }
    }
}

/// The worker that reconciles one partition. Its steps keep durable cursors, so it can start again after a panic.
#[derive(Clone)]
pub(crate) struct PartitionWorker {
    reconciler: Arc<Reconciler>,
    partition: Arc<Partition>,
}

impl PartitionWorker {
    /// Reconciles the partition until its topic is deleted and nothing of it is left.
    pub(crate) async fn run(self) {
        let PartitionWorker { reconciler, partition } = self;
        let work = reconciler.work(&partition);
        tokio::select! {
            () = work.run_fills() => {}
            () = work.run_copies() => {}
            () = work.run_disposals() => {}
        }
        for origin in [Origin::Sent, Origin::Received] {
            reconciler.note_shortfall(partition.ledger, origin, Shortfall::default());
        }
        reconciler.connector.forget(partition.ledger);
        reconciler.partitions.lock().remove(&partition.ledger);
    }
}

/// The times at which to look for changes that no event announces. They fall on the node's shared ticks.
pub(crate) fn looks() -> Interval {
    let mut looks = interval_at(waybill_tasks::next_tick(LOOK_EVERY), LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    looks
}

/// The state of the steps that take payloads away.
#[derive(Default)]
struct Steps {
    replacing: cleaner::Replacements,
    erasing: erasures::State,
    removing: removal::State,
    orphans: orphans::State,
    has_dropped_declined: bool,
    /// The last attempt at each step, in the order of [`Work::dispose`].
    attempts: [Retry; 6],
}

impl<'a> Work<'a> {
    /// Repeats the steps that remove payloads, until the topic is deleted and nothing of the partition is left.
    async fn run_disposals(self) {
        let mut wake = self.partition.wake.subscribe();
        let mut hurry = self.reconciler.hurry.subscribe();
        let mut steps = Steps::default();
        loop {
            // Do not stretch the pause if there are erasures: each takes several passes, and somebody is waiting for
            // it.
            sleep(if steps.erasing.has_any() { LOOK_EVERY } else { self.stretch(LOOK_EVERY) }).await;
            wake.mark_unchanged();
            if hurry.has_changed().unwrap_or(false) {
                hurry.mark_unchanged();
                steps.attempts.iter_mut().for_each(Retry::hurry);
            }
            if let Err(error) = Box::pin(self.follow_adoption(&mut steps)).await {
                tracing::debug!(ledger = %self.ledger, %error, "the steps cannot start again after an adoption yet");
                continue;
            }
            let source = Source::of(self.node, self.ledger).with(self.partition.heard.lock().clone());
            let progress = source.replica().map(|replica| replica.upkeep.progress());
            // Boxed, since a node has thousands of idle partitions.
            if !Box::pin(self.dispose(&source, &mut steps)).await {
                continue;
            }
            if source.is_deleted {
                return;
            }
            tokio::select! {
                _ = wake.changed() => {}
                Some(Ok(())) = async { Some(progress?.changed().await) } => {}
            }
        }
    }

    /// Makes all steps start again if payloads have been adopted, since some of those should already be gone.
    async fn follow_adoption(self, steps: &mut Steps) -> Result<(), StepError> {
        let round = self.reconciler.adoption.as_ref().map_or(0, |adoption| adoption.round());
        if round != self.partition.round.load(Ordering::Acquire) {
            let is_new = self.connector.progress().start_again(self.ledger, round)?;
            *steps = Steps::default();
            self.partition.erased.lock().clear();
            self.partition.round.store(round, Ordering::Release);
            if is_new && !self.node.global().system().is_at_home(self.ledger.topic) {
                let _turn = self.take_turn().await;
                self.count().await.or_log("adopted payloads count towards partners' budgets from the next start on");
            }
        }
        Ok(())
    }

    /// Whether no dismissed node's part of our store can have payloads that this partition's steps have not seen.
    fn has_seen_all_adopted(self) -> bool {
        let round = self.partition.round.load(Ordering::Acquire);
        self.reconciler.adoption.as_ref().is_none_or(|adoption| adoption.is_complete_in(round))
    }

    /// See [`BusyPartitions::stretch`](waybill_consensus::replica::BusyPartitions::stretch).
    fn stretch(self, pause: Duration) -> Duration {
        self.node.replica(self.ledger).map_or(pause, |replica| replica.busy_partitions.stretch(pause))
    }

    /// One attempt at each step that is due. True if nothing is left to do until the ledger changes. A step that fails
    /// does not hold up the others.
    async fn dispose(self, source: &Source, steps: &mut Steps) -> bool {
        let Steps {
            replacing,
            erasing,
            removing,
            orphans,
            has_dropped_declined,
            attempts: [declined, replaced, dropped, erased, removed, searched],
        } = steps;
        let is_done = [
            self.attempt("drop declined copies", declined, self.drop_declined(source, has_dropped_declined)).await,
            self.attempt("replace rewritten batches", replaced, self.replace(source, replacing)).await,
            self.attempt("remove dropped files", dropped, self.remove_dropped(source)).await,
            self.attempt("carry out erasures", erased, self.erase(source, erasing, orphans)).await,
            self.attempt("remove deleted batches", removed, self.remove(source, removing, erasing.has_any())).await,
            self.attempt("destroy unused payloads", searched, self.look_for_orphans(source, orphans)).await,
        ];
        is_done == [true; 6]
    }

    async fn attempt(self, what: &str, last: &mut Retry, step: impl Future<Output = Result<bool, StepError>>) -> bool {
        if last.is_waiting() {
            return false;
        }
        let began = Instant::now();
        let outcome = step.await;
        if let Err(error) = &outcome
            && !last.has_failed()
        {
            tracing::warn!(ledger = %self.ledger, %error, "cannot {what} now, and will try again");
        }
        last.note(outcome.is_ok(), began, RETRY_MAX);
        outcome.unwrap_or(false)
    }

    /// Calls [`Connector::dispose`], and notes the removal so that the freed space returns to the sender's budget.
    async fn discard(
        self,
        payloads: &[Removal],
        listed: &[Commitment],
        disposal: Disposal,
    ) -> Result<Removed, StoreError> {
        let removed = self.connector.dispose(payloads, listed, disposal).await;
        if removed != Ok(Removed::default()) {
            self.connector.tally().note_removal(self.ledger);
        }
        removed
    }

    async fn replace(self, source: &Source, state: &mut cleaner::Replacements) -> Result<bool, StepError> {
        let Some(replica) = source.replica() else { return Ok(true) };
        let archived = match self.reconciler.knows_sinks.load(Ordering::Acquire) {
            true => unarchived::content_mark(self.node, self.ledger),
            false => Some(Mark::default()),
        };
        let keeps_erased = self.reconciler.keeps_erased.is_some();
        Ok(self.log(replica).replace_copies(state, &self.reconciler.replacing, keeps_erased, archived).await?)
    }

    /// Gets or verifies batches that our organisation has sent, and counts them towards a new node's progress.
    async fn acquire_sent(self, replica: &'a ReplicaHandle, entries: &[Arc<BatchEntry>]) -> Vec<Result<(), Lack>> {
        let acquired = self.acquire(replica, entries).await;
        self.reconciler.note_copied(acquired.iter().flatten().count() as u64);
        acquired
    }

    /// See [`Acquirer::acquire`]. No batch counts as lost while it may still be in a dismissed node's part of our
    /// store.
    async fn acquire(self, replica: &'a ReplicaHandle, entries: &[Arc<BatchEntry>]) -> Vec<Result<(), Lack>> {
        let has_all = self.reconciler.adoption.as_ref().is_none_or(|adoption| adoption.has_all());
        let mut acquired = self.acquirer(replica).acquire(entries).await;
        for got in acquired.iter_mut().filter(|got| !has_all && matches!(got, Err(Lack::Lost | Lack::AtPartners))) {
            *got = Err(Lack::Unavailable);
        }
        acquired
    }

    fn acquirer(self, replica: &'a ReplicaHandle) -> Acquirer<'a> {
        Acquirer {
            node: self.node,
            connector: self.connector,
            replica,
            turns: &self.reconciler.pulling,
            will_retry: true,
        }
    }

    fn log(self, replica: &'a ReplicaHandle) -> cleaner::Log<'a> {
        cleaner::Log { node: self.node, connector: self.connector, replica, outdated: &self.reconciler.outdated }
    }
}
