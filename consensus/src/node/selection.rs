//! Finds the replicas that periodic work concerns, without looking at the unchanged ones.

use super::replicas::Replicas;
use super::{Changed, Node, TopicEvents};
use crate::replica::ReplicaHandle;
use std::collections::BTreeMap;
use waybill_types::LedgerId;

impl Changed {
    /// The running replicas that may have changed.
    pub fn replicas(&self, node: &Node) -> Vec<ReplicaHandle> {
        self.among(&node.0.replicas)
    }

    pub(super) fn among(&self, replicas: &Replicas) -> Vec<ReplicaHandle> {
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
        if let Some(changed) = self.events.take() {
            self.selected.retain(|ledger, _| !changed.concerns(*ledger));
            let selected =
                changed.replicas(&self.node).into_iter().filter(|replica| (self.condition)(&self.node, replica));
            self.selected.extend(selected.map(|replica| (replica.ledger, replica)));
        }
        self.selected.values().cloned().collect()
    }
}
