//! Starts and stops this node's replicas as topics are created and deleted.
//!
//! A topic may add thousands of partitions at once, and each needs a round of votes for its first block. If all started
//! together, they would miss their view timers, and the resulting view changes would keep them overloaded. Only a
//! limited number therefore wait for their first block at a time. Every node starts them in the same order, so the same
//! partitions are in progress everywhere.
//!
//! A replica that has never voted is *retired* when its partition is [dormant](super::following) or dropped. A hidden
//! member's replica of the system ledger is retired too. A retiring replica stops learning, moves its blocks to the
//! archive, and ends. It can later start again from the archive.

use super::following::Following;
use super::replicas::Replicas;
use super::starter::{FirstEpoch, Starter};
use crate::events::Changed;
use crate::node::NodeError;
use crate::node::network::gateways::{learners, sources};
use crate::node::network::roster::Network;
use crate::replica::{Placement, Progress, ReplicaHandle};
use parking_lot::Mutex;
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::organisation::partners::Partners;
use waybill_ledger::partition::applied_heights;
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_raft::StatusWatch;
use waybill_storage::hint::Hint;
use waybill_tasks::{Tasks, spawn_blocking};
use waybill_types::access::PartnerOperation;
use waybill_types::{Height, LedgerId, Membership, NodeId, OrgId, TopicId};

/// How many replicas can be waiting for their first block at a time.
const BEGINNING_MAX: usize = 64;
/// How many replicas are opened and replayed at a time, each on a thread.
const STARTING_MAX: usize = 4;
/// How long the queue waits for a replica that gets no first block, for example because too few nodes are up.
const BEGINNING_WAIT: Duration = Duration::from_secs(2);
/// Entries that were in flight when a topic was deleted arrive within this time.
const LAST_BLOCKS_WITHIN: Duration = Duration::from_secs(1);
/// How long the replicas of a deleted topic may take to certify its last blocks. Only certified blocks reach the global
/// ledger, where nodes look up the payloads to delete.
const LAST_CERTIFICATE_WITHIN: Duration = Duration::from_secs(10);
/// How often to check whether the replicas of deleted topics have certified their last blocks.
const LOOK_AT_ENDING_EVERY: Duration = Duration::from_millis(250);

/// How often to check whether organisations that lost access to a topic have ended their transactions.
const LOOK_AT_FORMER_WRITERS_EVERY: Duration = Duration::from_secs(5);

/// How often to check whether retiring replicas have archived their blocks.
const LOOK_AT_RETIRING_EVERY: Duration = Duration::from_secs(1);

/// Keeps the running replicas in step with the system ledger.
pub(crate) struct Placer {
    genesis: Arc<Genesis>,
    network: Arc<Network>,
    replicas: Arc<Replicas>,
    starter: Starter,
    /// Whether partitions get replicas. A [scout](crate::node::Node::start_scout) has only the system ledger's.
    has_partitions: bool,
    /// The parent of each replica's group of tasks.
    tasks: Tasks,
    /// Whether some nodes are learners only so that they can end their transactions.
    has_former_writers: AtomicBool,
    /// The ledgers whose replicas are retiring.
    retiring: Mutex<Vec<LedgerId>>,
    /// The ledgers that get a replica even if we are no party to them, because only a replica says which of our batches
    /// to copy and back up. The value is true until the replica has started once. That first start ignores the owner's
    /// budget, since we may have sent batches on the ledger.
    kept: Mutex<HashMap<LedgerId, bool>>,
    /// The last pass over the topics, if it started every replica that it should have.
    last_look: Mutex<Option<PlacementInputs>>,
}

/// The inputs of one pass over the topics. If they differ at the next pass, that pass must visit all topics, and not
/// only the changed ones.
struct PlacementInputs {
    following: Arc<Following>,
    budgets: Arc<Partners>,
    overstaying: BTreeSet<LedgerId>,
    /// The topics to which we are no party.
    foreign: BTreeSet<TopicId>,
}

/// A partition whose replica is to be started, or told of its placement.
struct Placed {
    ledger: LedgerId,
    learners: BTreeSet<NodeId>,
    /// Whether the partition is dormant or dropped.
    is_unwanted: bool,
}

impl Placer {
    pub(crate) fn new(
        genesis: Arc<Genesis>,
        network: Arc<Network>,
        replicas: Arc<Replicas>,
        starter: Starter,
        has_partitions: bool,
        tasks: Tasks,
    ) -> Self {
        let kept = with_evidence(&network, &starter).into_iter().map(|ledger| (ledger, true)).collect();
        Placer {
            kept: Mutex::new(kept),
            genesis,
            network,
            replicas,
            starter,
            has_partitions,
            tasks,
            has_former_writers: AtomicBool::new(false),
            retiring: Mutex::default(),
            last_look: Mutex::default(),
        }
    }

    /// Requests a replica for a ledger on which our organisation has sent or received batches, unless one was requested
    /// before.
    pub(crate) fn keep(&self, ledger: LedgerId) {
        if let Entry::Vacant(new) = self.kept.lock().entry(ledger) {
            new.insert(true);
            self.network.note_change(ledger);
        }
    }

    /// Starts and stops replicas as topics come and go, until the node stops.
    pub(crate) async fn run(self: Arc<Self>, mut organisation: StatusWatch) {
        let mut changed = self.network.changes();
        let mut events = self.network.events();
        let mut ending = HashMap::new();
        let mut has_former_writers = false;
        while !self.tasks.is_stopping() {
            let budgets = self.network.budgets();
            // No event tells when a transaction has ended, or a retiring replica has archived its blocks.
            let is_waiting = has_former_writers || !self.retiring.lock().is_empty();
            let due = events.take().unwrap_or_default();
            let due = if is_waiting { Changed::Anything } else { due };
            if let Err(error) = self.clone().start_placed(due.clone()).await {
                tracing::error!(%error, "a partition cannot be started");
            }
            if self.stop_deleted(&due.and(ending.keys().copied()), &mut ending) {
                self.keep_evidence().await;
            }
            has_former_writers = self.has_former_writers.swap(false, Ordering::Relaxed);
            let is_retiring = !self.retiring.lock().is_empty();
            let new_budgets = async {
                while Arc::ptr_eq(&budgets, &self.network.budgets()) {
                    organisation.changed().await?;
                }
                Some(())
            };
            tokio::select! {
                Ok(()) = changed.changed() => {}
                Some(()) = new_budgets => {}
                () = waybill_tasks::tick(LOOK_AT_RETIRING_EVERY), if is_retiring => {}
                () = tokio::time::sleep(LOOK_AT_ENDING_EVERY), if !ending.is_empty() => {}
                () = waybill_tasks::tick(LOOK_AT_FORMER_WRITERS_EVERY), if has_former_writers => {}
                () = self.tasks.stopping() => {}
            }
        }
    }

    /// Starts every replica of a changed topic that is placed here and does not run yet. A panic is reported, and
    /// [`has_unstarted`] then shows that replicas are left.
    pub(crate) async fn start_placed(self: Arc<Self>, changed: Changed) -> Result<(), NodeError> {
        let started = spawn_blocking("placement", move || {
            let system = self.network.system();
            self.retiring.lock().clear();
            self.start_system(&system)?;
            if self.has_partitions {
                self.start_topics(&system, changed)?;
            }
            self.stop_retired();
            Ok(())
        });
        started.await.unwrap_or(Ok(()))
    }

    fn start_system(&self, system: &SystemState) -> Result<(), NodeError> {
        let learners = learners(&self.network, system, LedgerId::SYSTEM);
        let is_hidden = self.network.is_hidden();
        let tell = |replica: &ReplicaHandle, learners| {
            self.retiring.lock().extend(is_hidden.then_some(LedgerId::SYSTEM));
            self.tell_learners(replica, learners);
        };
        if let Some(replica) = self.replicas.get(LedgerId::SYSTEM) {
            tell(&replica, learners);
            return Ok(());
        }
        if is_hidden && !self.starter.recovered.needs_journal(LedgerId::SYSTEM) {
            return Ok(());
        }
        let first_epoch = FirstEpoch {
            cluster: self.genesis.system_cluster(),
            membership: self.genesis.system_membership(),
            first_body: self.genesis.system_body(),
        };
        let Some(replica) = self.start(LedgerId::SYSTEM, first_epoch, learners.clone())? else { return Ok(()) };
        tell(&replica, learners);
        let newer = replica.reader.rules().filter(|rules| replica.progress.borrow().halted && !rules.are_known());
        newer.map_or(Ok(()), |newer| Err(NodeError::Outdated(newer)))
    }

    fn start(
        &self,
        ledger: LedgerId,
        first_epoch: FirstEpoch,
        learners: BTreeSet<NodeId>,
    ) -> Result<Option<ReplicaHandle>, NodeError> {
        let tasks = self.tasks.group_in_span(self.network.span_of(self.tasks.span(), ledger));
        let started = tasks.span().in_scope(|| self.starter.start(ledger, first_epoch, learners, tasks.clone()));
        let Some(replica) = started? else { return Ok(None) };
        // A node that is admitted starts again, so this never has to be undone.
        let system = self.network.system();
        let is_frozen = system.roster().are_we_unadmitted() && system.is_frozen(ledger.topic);
        replica.is_frozen.store(is_frozen, Ordering::Relaxed);
        let erase_own = || replica.reader.erase_own(self.network.global().own_erasures().ranges(ledger));
        erase_own();
        self.replicas.add(replica.clone(), tasks);
        // Apply the erasures again, because one that was made just before the replica was added has not reached it.
        erase_own();
        // An announcement of new blocks may have missed the replica too, and a learner may have asked for blocks just
        // before there were any.
        replica.inbox.anchored(0);
        // Blocks that were stable before the restart may not be in the global ledger yet.
        let _ = self.starter.stable.send(ledger);
        Ok(Some(replica))
    }

    /// Stops the replicas of deleted topics once their last blocks are certified. `ending` holds the replicas that are
    /// still waiting for that, with the time at which each began. Returns whether any replica has begun to wait, or was
    /// stopped.
    fn stop_deleted(&self, changed: &Changed, ending: &mut HashMap<LedgerId, Instant>) -> bool {
        let system = self.network.system();
        let mut ended = Vec::new();
        let before = std::mem::take(ending);
        for replica in changed.among(&self.replicas) {
            let ledger = replica.ledger;
            if ledger == LedgerId::SYSTEM || system.topic(ledger.topic).is_some() {
                continue;
            }
            replica.upkeep.hurry();
            let since = before.get(&ledger).copied().unwrap_or_else(Instant::now);
            let progress = *replica.progress.borrow();
            let is_certified = progress.halted || progress.stable == progress.executed;
            if since.elapsed() < if is_certified { LAST_BLOCKS_WITHIN } else { LAST_CERTIFICATE_WITHIN } {
                ending.insert(ledger, since);
            } else {
                ended.push(ledger);
            }
        }
        ended.iter().for_each(|ledger| self.replicas.stop(*ledger));
        !ended.is_empty() || ending.keys().any(|ledger| !before.contains_key(ledger))
    }

    /// Makes the global ledger durable. After a crash, only a replica could fill in its newest blocks again, and a
    /// deleted topic gets no replica.
    async fn keep_evidence(&self) {
        let global = self.network.global().clone();
        if let Ok(Err(error)) = spawn_blocking("placement", move || global.flush()).await {
            tracing::warn!(%error, "the evidence of a deleted topic is not durable yet");
        }
    }

    /// Passes on to a replica what only the global ledger knows: the members of a later epoch, which may include this
    /// node, and changed learners.
    fn tell_placement(&self, replica: &ReplicaHandle, mut learners: BTreeSet<NodeId>) {
        // An organisation that has lost access stays a learner while it may have a transaction to end.
        let config = replica.reader.config();
        let pending = replica.reader.pending_txns();
        let roster = self.network.roster();
        let writers = config.iter().flat_map(|config| &config.writers).chain(pending.open().map(|(txn, _)| &txn.org));
        for node in writers.flat_map(|org| roster.nodes_of(org)) {
            self.has_former_writers.fetch_or(learners.insert(node.id), Ordering::Relaxed);
        }
        self.tell_learners(replica, learners);
    }

    fn tell_learners(&self, replica: &ReplicaHandle, learners: BTreeSet<NodeId>) {
        let known = replica.members.borrow().clone();
        let newest = self.network.global().epochs_of(replica.ledger).last().map(|known| known.term.membership.clone());
        let newer = newest.filter(|members| members.epoch > known.current.epoch);
        let sources = sources(&self.network, replica.ledger);
        if newer.is_some() || !known.has(&learners, &sources) {
            let members = newer.unwrap_or(known.current);
            replica.inbox.placed(Placement { members, learners: Arc::new(learners), sources: Arc::new(sources) });
        }
    }

    /// Begins a new pass over the topics. Returns its inputs, and the changes that it must cover.
    fn next_look(&self, system: &SystemState, changed: Changed) -> (PlacementInputs, Changed) {
        let mut last = self.last_look.lock().take().filter(|_| changed != Changed::Anything);
        let changed = if last.is_some() { changed } else { Changed::Anything };
        let mut foreign = last.as_mut().map(|last| std::mem::take(&mut last.foreign)).unwrap_or_default();
        for topic in changed.topics(system) {
            _ = if self.is_party(topic) { foreign.remove(&topic.id) } else { foreign.insert(topic.id) };
        }
        foreign.retain(|id| system.topic(*id).is_some());

        let following = self.network.following();
        let budgets = self.network.budgets();
        let overstaying = self.overstaying(system, &foreign);
        let is_alike = last.is_some_and(|last| {
            (&last.following.excess, &last.budgets.dropped, &last.overstaying)
                == (&following.excess, &budgets.dropped, &overstaying)
        });
        (
            PlacementInputs { following, budgets, overstaying, foreign },
            if is_alike { changed } else { Changed::Anything },
        )
    }

    fn start_topics(self: &Arc<Self>, system: &Arc<SystemState>, changed: Changed) -> Result<(), NodeError> {
        let placed = placed_here(&self.network);
        let (look, changed) = self.next_look(system, changed);
        let PlacementInputs { following, overstaying, .. } = &look;
        let me = self.network.me();
        let mut due = Vec::new();
        for topic in changed.topics(system) {
            let is_dropped = self.network.has_dropped(topic.id);
            for ledger in topic.ledgers() {
                let Some(membership) = system.membership(ledger) else { continue };
                let mut learners = learners(&self.network, system, ledger);
                let is_unwanted = (is_dropped || overstaying.contains(&ledger) || following.is_dormant(ledger))
                    && !placed(ledger, &membership, &system.planned(topic, ledger.partition).iter().copied().collect());
                if is_unwanted {
                    learners.remove(&me);
                }
                if let Some(replica) = self.replicas.get(ledger) {
                    self.tell(&replica, Placed { ledger, learners, is_unwanted });
                    continue;
                }
                let must_archive = is_unwanted && self.starter.recovered.needs_journal(ledger);
                let has_work = must_archive || self.has_uncopied_blocks(ledger) || self.may_have_written(topic, ledger);
                let is_kept = || !is_unwanted && self.is_kept(ledger);
                if placed(ledger, &membership, &learners) || has_work || is_kept() {
                    due.push(Placed { ledger, learners, is_unwanted });
                }
            }
        }
        *self.last_look.lock() = self.start_all(system, due)?.then_some(look);
        Ok(())
    }

    /// Starts replicas in this order, and returns whether all have started. No start is under way afterwards.
    fn start_all(self: &Arc<Self>, system: &Arc<SystemState>, due: Vec<Placed>) -> Result<bool, NodeError> {
        let mut beginning = AwaitingFirstBlock::new(self.tasks.clone());
        let mut due = due.into_iter();
        let mut are_all_started = true;
        let start = |placed| {
            let this = self.clone();
            let system = system.clone();
            spawn_blocking("placement", move || this.start_partition(&system, placed))
        };
        while due.len() > 0 {
            if beginning.wait_for_room_or_stop() {
                return Ok(false);
            }
            let starting: Vec<_> = due.by_ref().take(STARTING_MAX).map(start).collect();
            let outcomes: Vec<_> = starting.into_iter().map(waybill_tasks::block_on).collect();
            for outcome in outcomes {
                // A panic has been reported.
                match outcome.unwrap_or(Ok(None))? {
                    Some(replica) => beginning.add(replica.progress()),
                    None => are_all_started = false,
                }
            }
        }
        Ok(are_all_started)
    }

    fn start_partition(&self, system: &SystemState, placed: Placed) -> Result<Option<ReplicaHandle>, NodeError> {
        let ledger = placed.ledger;
        let (Some(cluster), Some(membership), Some(first_body)) =
            (system.cluster(self.network.id(), ledger), system.membership(ledger), system.first_body(ledger))
        else {
            return Ok(None);
        };
        let started = self.start(ledger, FirstEpoch { cluster, membership, first_body }, placed.learners.clone())?;
        if let Some(replica) = &started {
            self.kept.lock().entry(ledger).and_modify(|is_due| *is_due = false);
            self.tell(replica, placed);
        }
        Ok(started)
    }

    fn tell(&self, replica: &ReplicaHandle, Placed { ledger, learners, is_unwanted }: Placed) {
        // Never retire a ledger on which we have sent: other readers pull our batches, and only a replica says who may.
        if is_unwanted && !replica.reader.involved().senders.contains(self.network.org()) {
            self.retiring.lock().push(ledger);
            self.tell_learners(replica, learners);
        } else {
            self.tell_placement(replica, learners);
        }
    }

    /// Whether a ledger needs a replica because it has our own batches. A short ledger may exist only in the journal,
    /// even after a clean stop.
    fn is_kept(&self, ledger: LedgerId) -> bool {
        let is_listed = self.kept.lock().contains_key(&ledger);
        is_listed || self.starter.recovered.certified_height(ledger) > 0 && may_have_evidence(&self.network, ledger)
    }

    fn is_party(&self, topic: &Topic) -> bool {
        topic.parties().any(|party| party == self.network.org())
    }

    /// The ledgers of revoked or declined topics that get no replica, because their owner has left more of them here
    /// than its budget allows. Without this limit, granting and revoking in turn would fill the memory. Ledgers with
    /// our batches keep their replicas, as far as the budget goes.
    fn overstaying(&self, system: &SystemState, foreign: &BTreeSet<TopicId>) -> BTreeSet<LedgerId> {
        let is_idle = |ledger: &LedgerId| match self.replicas.get(*ledger) {
            Some(replica) => !replica.progress.borrow().member,
            None => self.kept.lock().get(ledger) == Some(&false),
        };
        let mut by_owner = HashMap::<&OrgId, Vec<LedgerId>>::new();
        for topic in foreign.iter().filter_map(|id| system.topic(*id)) {
            by_owner.entry(&topic.owner).or_default().extend(topic.ledgers().filter(is_idle));
        }

        let budgets = self.network.budgets();
        let mut overstaying = BTreeSet::new();
        for (owner, ledgers) in by_owner {
            let mut room = budgets.partitions_max(owner) as usize;
            if ledgers.len() <= room {
                continue;
            }
            for ledger in ledgers {
                if !self.network.has_dropped(ledger.topic) && self.keep_if_ours(ledger) && room > 0 {
                    room -= 1;
                } else {
                    overstaying.insert(ledger);
                }
            }
        }
        overstaying
    }

    /// Whether a ledger that has had a replica has our batches. It then gets one again when its owner's budget has
    /// room.
    fn keep_if_ours(&self, ledger: LedgerId) -> bool {
        let is_ours = self.kept.lock().contains_key(&ledger) || may_have_evidence(&self.network, ledger);
        if is_ours {
            self.kept.lock().insert(ledger, false);
        }
        is_ours
    }

    /// Stops the retiring replicas whose blocks are all in the archive, and in the global ledger, where erasures find
    /// their payloads.
    fn stop_retired(&self) {
        let mut retiring = self.retiring.lock();
        if retiring.is_empty() {
            return;
        }
        let archived: HashMap<_, _> = match applied_heights(&self.starter.storage.archive) {
            Ok(heights) => heights.into_iter().collect(),
            Err(error) => return tracing::error!(%error, "the archive cannot be read, so idle replicas keep running"),
        };
        retiring.retain(|ledger| {
            let Some(replica) = self.replicas.get(*ledger) else { return false };
            let Progress { executed, member, learner, halted, .. } = *replica.progress.borrow();
            if member || halted {
                return false;
            }
            // A hidden member's global ledger has its extract in place of the system ledger's blocks.
            let copied =
                if *ledger == LedgerId::SYSTEM { executed } else { self.network.global().whole_height(*ledger) };
            let kept = archived.get(ledger).copied().unwrap_or(0).min(copied);
            if learner || kept < executed {
                // No segment comes before 0, so this only flushes the replica's blocks to the archive.
                replica.inbox.leave_segments_before(0);
                return true;
            }
            self.replicas.stop(*ledger);
            self.starter.recovered.forget(*ledger);
            false
        });
    }

    /// Whether we could write to a ledger before we declined its topic. Ending our transactions and serving our batches
    /// needs a replica.
    fn may_have_written(&self, topic: &Topic, ledger: LedgerId) -> bool {
        topic.unaccepted.contains(&(self.network.org().clone(), PartnerOperation::Write))
            && self.starter.recovered.certified_height(ledger) > 0
    }

    /// Whether the journal has certified blocks that our copy of the global ledger lacks, as after a crash. The feed
    /// copies them only from a running replica. A former reader needs them to find erased payloads, and to serve a
    /// successor.
    fn has_uncopied_blocks(&self, ledger: LedgerId) -> bool {
        self.starter.recovered.certified_height(ledger) > self.network.global().whole_height(ledger)
    }
}

/// Whether our organisation has sent or signed for batches of a partner's ledger. This is also true if the evidence
/// cannot be read.
fn may_have_evidence(network: &Network, ledger: LedgerId) -> bool {
    let is_ours = network.system().topic(ledger.topic).is_some_and(|topic| topic.owner == *network.org());
    !is_ours && network.global().has_evidence_of(ledger, network.org()).or_log("the replica is kept") != Some(false)
}

/// The archive's ledgers on which our organisation has sent or received batches, and those that a restore has put
/// there.
fn with_evidence(network: &Network, starter: &Starter) -> Vec<LedgerId> {
    let global = network.global();
    let archived = applied_heights(&starter.storage.archive).unwrap_or_else(|error| {
        tracing::error!(%error, "the archive cannot be read, so topics that are no longer shared with us get no replicas");
        Vec::new()
    });
    let has_evidence = |(ledger, height): &(LedgerId, Height)| {
        *height > global.whole_height(*ledger) || may_have_evidence(network, *ledger)
    };
    archived.into_iter().filter(has_evidence).map(|(ledger, _)| ledger).collect()
}

/// See [`Node::has_unstarted`](crate::node::Node::has_unstarted).
pub(crate) fn has_unstarted(network: &Network, replicas: &Replicas) -> bool {
    let system = network.system();
    let placed = placed_here(network);
    let learners = |ledger| learners(network, &system, ledger);
    let placed = |ledger| system.membership(ledger).is_some_and(|first| placed(ledger, &first, &learners(ledger)));
    let mut ledgers = system.topics().flat_map(|topic| topic.ledgers().collect::<Vec<_>>());
    let following = network.following();
    ledgers.any(|ledger| !following.is_dormant(ledger) && placed(ledger) && !replicas.contains(ledger))
}

/// A predicate for the ledgers that this node keeps: those where it is an initial member or a learner, and those that
/// it joined later. It also keeps a ledger that it has left, because others may still need its blocks.
fn placed_here(network: &Network) -> impl Fn(LedgerId, &Membership, &BTreeSet<NodeId>) -> bool + use<> {
    let me = network.me();
    let joined: BTreeSet<LedgerId> = network.global().ledgers_joined_by(me).into_iter().collect();
    move |ledger, first, learners| first.index_of(me).is_some() || joined.contains(&ledger) || learners.contains(&me)
}

/// The replicas that have been started and have no block yet, the oldest first.
struct AwaitingFirstBlock {
    replicas: VecDeque<(Instant, watch::Receiver<Progress>)>,
    tasks: Tasks,
}

impl AwaitingFirstBlock {
    fn new(tasks: Tasks) -> Self {
        Self { replicas: VecDeque::new(), tasks }
    }

    fn add(&mut self, progress: watch::Receiver<Progress>) {
        self.replicas.push_back((Instant::now(), progress));
    }

    /// Waits until another replica may start. Returns true if the node stops instead.
    fn wait_for_room_or_stop(&mut self) -> bool {
        while self.replicas.len() >= BEGINNING_MAX
            && let Some((started, mut progress)) = self.replicas.pop_front()
        {
            waybill_tasks::block_on(async {
                let begun = progress.wait_for(|progress| progress.executed > 0 || progress.halted);
                let deadline = (started + BEGINNING_WAIT).into();
                tokio::select! {
                    _ = tokio::time::timeout_at(deadline, begun) => {}
                    () = self.tasks.stopping() => {}
                }
            });
        }
        self.tasks.is_stopping()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full queue, the senders of its replicas' progress, and the node's tasks.
    fn full() -> (AwaitingFirstBlock, Vec<watch::Sender<Progress>>, Tasks) {
        let tasks = Tasks::default();
        let mut beginning = AwaitingFirstBlock::new(tasks.clone());
        let progress = || watch::Sender::new(Progress::default());
        let replicas: Vec<_> = std::iter::repeat_with(progress).take(BEGINNING_MAX).collect();
        for replica in &replicas {
            // Far in the future, so that it only times out in the test for that.
            let started = Instant::now() + Duration::from_secs(3_600);
            beginning.replicas.push_back((started, replica.subscribe()));
        }
        (beginning, replicas, tasks)
    }

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
    }

    #[test]
    fn the_next_starts_once_the_oldest_has_a_block() {
        let (mut beginning, replicas, _tasks) = full();
        let runtime = runtime();
        let waiting = runtime.spawn_blocking(move || (beginning.wait_for_room_or_stop(), beginning.replicas.len()));
        replicas[0].send_modify(|progress| progress.executed = 1);
        assert_eq!(runtime.block_on(waiting).ok(), Some((false, BEGINNING_MAX - 1)));
    }

    #[test]
    fn one_that_never_begins_holds_the_others_for_a_limited_time() {
        let (mut beginning, _replicas, _tasks) = full();
        beginning.replicas[0].0 = Instant::now() - BEGINNING_WAIT;
        let stopped =
            runtime().block_on(async { tokio::task::spawn_blocking(move || beginning.wait_for_room_or_stop()).await });
        assert_eq!(stopped.ok(), Some(false));
    }

    #[test]
    fn a_stop_ends_the_wait() {
        let (mut beginning, _replicas, tasks) = full();
        let runtime = runtime();
        let waiting = runtime.spawn_blocking(move || beginning.wait_for_room_or_stop());
        tasks.stop();
        assert_eq!(runtime.block_on(waiting).ok(), Some(true));
    }
}
