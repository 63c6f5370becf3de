//! This module is the registry of the replicas that run on this node, by ledger and by cluster.

use crate::events::EventSender;
use crate::replica::ReplicaHandle;
use bytes::Bytes;
use dashmap::DashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_ledger::organisation::own_erasures::OwnErasures;
use waybill_links::QueuePermit;
use waybill_tasks::{Tasks, preemption_point};
use waybill_types::{ClusterId, LedgerId, NodeId};

pub(crate) struct Replicas {
    by_ledger: DashMap<LedgerId, RunningReplica>,
    by_cluster: DashMap<ClusterId, ReplicaHandle>,
    events: EventSender,
}

struct RunningReplica {
    handle: ReplicaHandle,
    tasks: Tasks,
    /// Whether it has caught up with the others at some point since this node started.
    has_been_level: AtomicBool,
}

impl Replicas {
    pub(crate) fn new(events: EventSender) -> Self {
        Replicas { by_ledger: DashMap::new(), by_cluster: DashMap::new(), events }
    }

    pub(crate) fn events(&self) -> &EventSender {
        &self.events
    }

    pub(crate) fn get(&self, ledger: LedgerId) -> Option<ReplicaHandle> {
        preemption_point();
        self.by_ledger.get(&ledger).map(|running| running.handle.clone())
    }

    pub(crate) fn contains(&self, ledger: LedgerId) -> bool {
        preemption_point();
        self.by_ledger.contains_key(&ledger)
    }

    pub(crate) fn all(&self) -> Vec<ReplicaHandle> {
        preemption_point();
        self.by_ledger.iter().map(|running| running.handle.clone()).collect()
    }

    /// Cheaper than [`all`](Self::all). `visit` runs under a lock, so it must not block or use this set.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&ReplicaHandle)) {
        self.by_ledger.iter().for_each(|running| visit(&running.handle));
    }

    /// Adds a replica that has been started in `tasks`.
    pub(crate) fn add(&self, handle: ReplicaHandle, tasks: Tasks) {
        let ledger = handle.ledger;
        self.by_cluster.insert(handle.cluster, handle.clone());
        let earlier =
            self.by_ledger.insert(ledger, RunningReplica { handle, tasks, has_been_level: AtomicBool::new(false) });
        debug_assert!(earlier.is_none(), "two tasks own the state of {ledger}");
        self.events.replica_changed(ledger);
    }

    /// Tells the readers of the running replicas to treat these batches as erased.
    pub(crate) fn erase_own(&self, erasures: &OwnErasures) {
        for ledger in erasures.ledgers() {
            if let Some(running) = self.by_ledger.get(&ledger) {
                running.handle.reader.erase_own(erasures.ranges(ledger));
            }
        }
    }

    /// Stops a replica, and forgets it.
    pub(crate) fn stop(&self, ledger: LedgerId) {
        if let Some((_, running)) = self.by_ledger.remove(&ledger) {
            running.tasks.stop();
            self.by_cluster.remove(&running.handle.cluster);
            self.events.replica_changed(ledger);
        }
    }

    /// Queues a peer's message. It is dropped if the cluster has not started here yet, or has stopped. Once it runs,
    /// the status exchange recovers what matters.
    pub(crate) fn deliver(&self, from: NodeId, cluster: ClusterId, message: Bytes, room: QueuePermit) {
        // Hidden members submit to the system ledger without being its learners.
        let takes_it = |replica: &ReplicaHandle| replica.ledger == LedgerId::SYSTEM || replica.concerns(from);
        if let Some(replica) = self.by_cluster.get(&cluster).filter(|replica| takes_it(replica)) {
            replica.inbox.put(from, message, room);
        }
    }

    /// Whether no replica has halted, and each has caught up at least once since it started.
    pub(crate) fn are_ready(&self) -> bool {
        let is_ready = |running: &RunningReplica| {
            let progress = *running.handle.progress.borrow();
            // Only the first catch-up counts, since a learner is always slightly behind.
            let has_been_level =
                running.has_been_level.fetch_or(!progress.behind, Ordering::Relaxed) || !progress.behind;
            // A fork is the sequencer's fault, and must not give it a way to take our nodes out of service.
            progress.forked || has_been_level && !progress.halted
        };
        // Do not short-circuit: each replica must be checked, because each catches up at a different moment.
        self.by_ledger.iter().filter(|running| !is_ready(running)).count() == 0
    }
}
