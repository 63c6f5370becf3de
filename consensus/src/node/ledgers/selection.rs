//! Finds the replicas that periodic work must visit, without looking at the unchanged ones.

use super::replicas::Replicas;
use crate::node::{Changed, Node, TopicEvents};
use crate::replica::{Progress, ReplicaHandle};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::coop::unconstrained;
use waybill_types::LedgerId;

impl Changed {
    /// The running replicas that may have changed.
    pub fn replicas(&self, node: &Node) -> Vec<ReplicaHandle> {
        self.among(&node.0.replicas)
    }

    pub(crate) fn among(&self, replicas: &Replicas) -> Vec<ReplicaHandle> {
        match self {
            Changed::Replicas(ledgers) => ledgers.iter().filter_map(|ledger| replicas.get(*ledger)).collect(),
            Changed::Anything => replicas.all(),
        }
    }
}

type Condition = dyn Fn(&Node, &ReplicaHandle) -> bool + Send + Sync;

/// The replicas of a node that satisfy a condition, cached for periodic work.
pub struct Selection {
    node: Node,
    events: TopicEvents,
    condition: Box<Condition>,
    selected: BTreeMap<LedgerId, ReplicaHandle>,
}

impl Selection {
    /// The condition is only evaluated again for replicas that have [`Changed`].
    pub fn new(node: &Node, condition: impl Fn(&Node, &ReplicaHandle) -> bool + Send + Sync + 'static) -> Self {
        let condition = Box::new(condition);
        Selection { node: node.clone(), events: node.topic_events(), condition, selected: BTreeMap::new() }
    }

    /// The replicas that currently satisfy the condition.
    pub fn replicas(&mut self) -> Vec<ReplicaHandle> {
        self.current().values().cloned().collect()
    }

    /// Like [`replicas`](Self::replicas), but borrowed and keyed by ledger.
    pub fn current(&mut self) -> &BTreeMap<LedgerId, ReplicaHandle> {
        if let Some(changed) = self.events.take() {
            self.selected.retain(|ledger, _| !changed.concerns(*ledger));
            let selected =
                changed.replicas(&self.node).into_iter().filter(|replica| (self.condition)(&self.node, replica));
            self.selected.extend(selected.map(|replica| (replica.ledger, replica)));
        }
        &self.selected
    }
}

/// Finds the replicas that have [`Changed`], or whose [progress](ReplicaHandle::progress) has. The others cost nothing.
pub struct Movements {
    replicas: Arc<Replicas>,
    events: TopicEvents,
    /// One future for each replica, which completes when the replica has made progress or stopped.
    waits: FuturesUnordered<BoxFuture<'static, LedgerId>>,
    /// The ledgers that have a future in `waits`.
    awaited: BTreeSet<LedgerId>,
    progress_of: fn(&ReplicaHandle) -> watch::Receiver<Progress>,
}

impl Movements {
    /// The first [`take`](Self::take) returns all replicas.
    pub fn new(node: &Node) -> Self {
        Self::of(&node.0.replicas)
    }

    pub(crate) fn of(replicas: &Arc<Replicas>) -> Self {
        let events = replicas.events().subscribe();
        Movements {
            replicas: replicas.clone(),
            events,
            waits: FuturesUnordered::new(),
            awaited: BTreeSet::new(),
            progress_of: ReplicaHandle::progress,
        }
    }

    /// Counts progress only when its [upkeep](crate::replica::Upkeep) is due.
    pub fn of_upkeep(self) -> Self {
        Movements { progress_of: |replica| replica.upkeep.progress(), ..self }
    }

    /// The ledgers that have moved since the last call, and the `further` ones, each with its replica if that runs.
    pub fn take(&mut self, further: impl IntoIterator<Item = LedgerId>) -> BTreeMap<LedgerId, Option<ReplicaHandle>> {
        let mut ledgers = BTreeSet::from_iter(further);
        while let Some(Some(ledger)) = self.waits.next().now_or_never() {
            self.awaited.remove(&ledger);
            ledgers.insert(ledger);
        }
        match self.events.take().unwrap_or_default() {
            Changed::Replicas(changed) => ledgers.extend(changed),
            Changed::Anything => self.replicas.for_each(|replica| ledgers.extend([replica.ledger])),
        }
        let moved: BTreeMap<_, _> = ledgers.into_iter().map(|ledger| (ledger, self.replicas.get(ledger))).collect();
        for replica in moved.values().flatten().filter(|replica| self.awaited.insert(replica.ledger)) {
            let ledger = replica.ledger;
            let mut progress = (self.progress_of)(replica);
            progress.mark_unchanged();
            // Tokio would otherwise report no more than 128 of them in one turn of the caller's task.
            self.waits.push(Box::pin(unconstrained(async move { progress.changed().map(|_| ledger).await })));
        }
        moved
    }
}
