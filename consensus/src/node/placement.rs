//! Starts and stops this node's replicas as topics are created and deleted.
//!
//! A topic may add thousands of partitions at once, and each needs a round of votes for its first block. If all started
//! together, they would miss their view timers, and the resulting view changes would keep them overloaded. So only a
//! limited number wait for their first block at a time. Every node starts them in the same order, so the same ones are
//! in progress everywhere.

use super::{NodeError, Shared};
use crate::replica::{Placement, Progress, ReplicaHandle};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;
use waybill_ledger::contract::SystemState;
use waybill_types::{LedgerId, Membership, NodeId};

/// How many replicas can be waiting for their first block at a time.
const BEGINNING_MAX: usize = 64;
/// How long the queue waits for a replica that gets no first block, for example because too few nodes are up.
const BEGINNING_WAIT: Duration = Duration::from_secs(2);
/// Transactions that were in flight when a topic was deleted arrive within this time.
const LAST_BLOCKS_WITHIN: Duration = Duration::from_secs(1);
/// How long the replicas of a deleted topic may take to certify its last blocks. Only certified blocks reach the global
/// ledger, where nodes look up the payloads to delete.
const LAST_CERTIFICATE_WITHIN: Duration = Duration::from_secs(10);
/// How often to check whether they have.
const LOOK_AT_ENDING_EVERY: Duration = Duration::from_millis(250);

/// How often to check whether organisations that lost access to a topic have ended their transactions.
const LOOK_AT_FORMER_WRITERS_EVERY: Duration = Duration::from_secs(5);

/// Starts and stops replicas as topics come and go, until the node stops; then stops them all.
pub(super) async fn follow_topics(shared: Arc<Shared>) {
    let mut changed = shared.system_changed.subscribe();
    let mut stop = shared.stopped();
    loop {
        if let Err(error) = start_placed(shared.clone()).await {
            tracing::error!(%error, "a partition cannot be started");
        }
        let ends_some = shared.stop_deleted(&shared.global.system());
        let has_former_writers = shared.has_former_writers.swap(false, Ordering::Relaxed);
        tokio::select! {
            changed = changed.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK_AT_ENDING_EVERY), if ends_some => {}
            () = tokio::time::sleep(LOOK_AT_FORMER_WRITERS_EVERY), if has_former_writers => {}
            _ = stop.wait_for(|stop| *stop) => break,
        }
    }
    for running in &shared.replicas {
        running.stop.send_replace(true);
    }
}

/// Starts every replica that is placed here and does not run yet.
pub(super) async fn start_placed(shared: Arc<Shared>) -> Result<(), NodeError> {
    tokio::task::spawn_blocking(move || {
        let _runtime = Handle::current().enter();
        let system = shared.global.system();
        let membership = shared.genesis.system_membership();
        let learners = shared.learners(&system, LedgerId::SYSTEM);
        if let Some(running) = shared.replicas.get(&LedgerId::SYSTEM) {
            shared.tell_placement(LedgerId::SYSTEM, &running.handle, learners);
        } else {
            let (cluster, body) = (shared.genesis.system_cluster(), shared.genesis.system_body());
            let started = shared.start_replica(LedgerId::SYSTEM, cluster, membership, learners, &body)?;
            let halted = started.filter(|replica| replica.progress().borrow().halted);
            if let Some(newer) = halted.and_then(|replica| replica.reader.rules()).filter(|rules| !rules.are_known()) {
                return Err(NodeError::Outdated(newer));
            }
        }
        shared.start_topics(&system)
    })
    .await
    .unwrap_or(Ok(()))
}

impl Shared {
    /// See [`Node::has_unstarted`](super::Node::has_unstarted).
    pub(super) fn has_unstarted(&self) -> bool {
        let system = self.global.system();
        let placed = self.placed_here();
        let learners = |ledger| self.learners(&system, ledger);
        let placed = |ledger| system.membership(ledger).is_some_and(|first| placed(ledger, &first, &learners(ledger)));
        let mut ledgers = system.topics().flat_map(|topic| topic.ledgers().collect::<Vec<_>>());
        ledgers.any(|ledger| placed(ledger) && !self.replicas.contains_key(&ledger))
    }

    /// Stops the replicas of deleted topics once their last blocks are certified. Returns true if some are still
    /// waiting for that.
    fn stop_deleted(&self, system: &SystemState) -> bool {
        let (mut ends_some, mut ended) = (false, Vec::new());
        self.replicas.retain(|ledger, running| {
            if *ledger == LedgerId::SYSTEM || system.topic(ledger.topic).is_some() {
                return true;
            }
            let since = running.deleted.get_or_init(Instant::now).elapsed();
            let progress = *running.handle.progress().borrow();
            let is_certified = progress.halted || progress.stable == progress.executed;
            let goes_on = since < LAST_BLOCKS_WITHIN || !is_certified && since < LAST_CERTIFICATE_WITHIN;
            if !goes_on {
                running.stop.send_replace(true);
                self.by_cluster.remove(&running.handle.cluster);
                ended.push(*ledger);
            }
            ends_some |= goes_on;
            goes_on
        });
        ended.into_iter().for_each(|ledger| self.events.replica_changed(ledger));
        ends_some
    }

    /// A predicate for the ledgers that this node keeps: those where it is an initial member or a learner, and those
    /// that it joined later. It also keeps a ledger that it has left, because others may still need its blocks.
    pub(super) fn placed_here(&self) -> impl Fn(LedgerId, &Membership, &BTreeSet<NodeId>) -> bool + use<> {
        let me = self.me();
        let joined: BTreeSet<LedgerId> = self.global.ledgers_joined_by(me).into_iter().collect();
        move |ledger, first, learners| {
            first.index_of(me).is_some() || joined.contains(&ledger) || learners.contains(&me)
        }
    }

    /// Passes on to a replica what only the global ledger knows: the members of a later epoch, which may include this
    /// node, and changed learners.
    fn tell_placement(&self, ledger: LedgerId, replica: &ReplicaHandle, mut learners: BTreeSet<NodeId>) {
        // An organisation that has lost access stays a learner while it may have a transaction to end.
        let (config, pending, roster) = (replica.reader.config(), replica.reader.pending_txns(), self.roster());
        let writers = config.iter().flat_map(|config| &config.writers).chain(pending.open().map(|(txn, _)| &txn.org));
        for node in writers.flat_map(|org| roster.nodes_of(org)) {
            self.has_former_writers.fetch_or(learners.insert(node.id), Ordering::Relaxed);
        }
        let known = replica.members.borrow().clone();
        let newest = self.global.epochs_of(ledger).last().map(|known| known.term.membership.clone());
        let newer = newest.filter(|members| members.epoch > known.current.epoch);
        if newer.is_some() || !known.has_learners(&learners) {
            let members = newer.unwrap_or(known.current);
            replica.inbox.placed(Placement { members, learners: Arc::new(learners) });
        }
    }

    fn start_topics(&self, system: &SystemState) -> Result<(), NodeError> {
        let mut beginning = Beginning::new(self.stopped());
        let placed = self.placed_here();
        for topic in system.topics() {
            for ledger in topic.ledgers() {
                let Some(membership) = system.membership(ledger) else { continue };
                let learners = self.learners(system, ledger);
                if let Some(running) = self.replicas.get(&ledger) {
                    self.tell_placement(ledger, &running.handle, learners);
                    continue;
                }
                if !placed(ledger, &membership, &learners) {
                    continue;
                }
                let (Some(body), Some(cluster)) = (system.first_body(ledger), system.cluster(self.network, ledger))
                else {
                    continue;
                };
                if beginning.wait_for_room_or_stop() {
                    return Ok(());
                }
                let started = self.start_replica(ledger, cluster, membership, learners.clone(), &body)?;
                if let Some(replica) = started {
                    self.tell_placement(ledger, &replica, learners);
                    beginning.add(replica.progress());
                }
            }
        }
        Ok(())
    }
}

/// The replicas that have been started and have no block yet, the oldest first.
struct Beginning {
    replicas: VecDeque<(Instant, watch::Receiver<Progress>)>,
    stop: watch::Receiver<bool>,
}

impl Beginning {
    fn new(stop: watch::Receiver<bool>) -> Self {
        Self { replicas: VecDeque::new(), stop }
    }

    fn add(&mut self, progress: watch::Receiver<Progress>) {
        self.replicas.push_back((Instant::now(), progress));
    }

    /// Waits until another replica may start. Returns true if the node stops instead.
    fn wait_for_room_or_stop(&mut self) -> bool {
        while self.replicas.len() >= BEGINNING_MAX
            && let Some((started, mut progress)) = self.replicas.pop_front()
        {
            let stop = &mut self.stop;
            Handle::current().block_on(async move {
                let begun = progress.wait_for(|progress| progress.executed > 0 || progress.halted);
                let deadline = (started + BEGINNING_WAIT).into();
                tokio::select! {
                    _ = tokio::time::timeout_at(deadline, begun) => {}
                    _ = stop.wait_for(|stop| *stop) => {}
                }
            });
        }
        *self.stop.borrow()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full queue, the senders of its replicas' progress, and the node's stop signal.
    fn full() -> (Beginning, Vec<watch::Sender<Progress>>, watch::Sender<bool>) {
        let stop = watch::Sender::new(false);
        let mut beginning = Beginning::new(stop.subscribe());
        let progress = || watch::Sender::new(Progress::default());
        let replicas: Vec<_> = std::iter::repeat_with(progress).take(BEGINNING_MAX).collect();
        for replica in &replicas {
            // Far in the future, so that it only times out in the test for that.
            let started = Instant::now() + Duration::from_secs(3_600);
            beginning.replicas.push_back((started, replica.subscribe()));
        }
        (beginning, replicas, stop)
    }

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
    }

    #[test]
    fn the_next_starts_once_the_oldest_has_a_block() {
        let (mut beginning, replicas, _stop) = full();
        let runtime = runtime();
        let waiting = runtime.spawn_blocking(move || (beginning.wait_for_room_or_stop(), beginning.replicas.len()));
        replicas[0].send_modify(|progress| progress.executed = 1);
        assert_eq!(runtime.block_on(waiting).ok(), Some((false, BEGINNING_MAX - 1)));
    }

    #[test]
    fn one_that_never_begins_holds_the_others_for_a_limited_time() {
        let (mut beginning, _replicas, _stop) = full();
        beginning.replicas[0].0 = Instant::now() - BEGINNING_WAIT;
        let stopped =
            runtime().block_on(async { tokio::task::spawn_blocking(move || beginning.wait_for_room_or_stop()).await });
        assert_eq!(stopped.ok(), Some(false));
    }

    #[test]
    fn a_stop_ends_the_wait() {
        let (mut beginning, _replicas, stop) = full();
        let runtime = runtime();
        let waiting = runtime.spawn_blocking(move || beginning.wait_for_room_or_stop());
        stop.send_replace(true);
        assert_eq!(runtime.block_on(waiting).ok(), Some(true));
    }
}
