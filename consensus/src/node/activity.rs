//! Finds the replicas that have made progress, without looking at the idle ones.

use super::{Changed, Node, TopicEvents};
use crate::peers::BoxFuture;
use crate::replica::{Progress, ReplicaHandle};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::collections::{BTreeSet, HashSet};
use tokio::sync::watch;
use waybill_types::LedgerId;

/// For work that is done at intervals. A busy replica costs one notification in each interval, an idle one none.
pub struct Activity {
    node: Node,
    events: TopicEvents,
    watched: HashSet<LedgerId>,
    /// One for each watched replica. It returns the receiver unless the replica has stopped.
    waiting: FuturesUnordered<BoxFuture<'static, (LedgerId, Option<watch::Receiver<Progress>>)>>,
}

impl Activity {
    /// Starts to watch all present and future replicas of a node.
    pub fn new(node: &Node) -> Self {
        let (watched, waiting) = Default::default();
        Activity { node: node.clone(), events: node.topic_events(), watched, waiting }
    }

    /// The ledgers whose [`Progress`] or configuration may have changed since the last call, or whose replica has stopped. The first
    /// call returns all.
    pub fn take(&mut self) -> BTreeSet<LedgerId> {
        let (mut active, mut again) = (BTreeSet::new(), Vec::new());
        // Tokio's budget would end the loop early.
        while let Some(Some((ledger, progress))) = tokio::task::unconstrained(self.waiting.next()).now_or_never() {
            active.insert(ledger);
            match progress {
                Some(progress) => again.push((ledger, progress)),
                None => drop(self.watched.remove(&ledger)),
            }
        }
        again.into_iter().for_each(|(ledger, progress)| self.wait_for(ledger, progress));
        if let Some(changed) = self.events.take() {
            for replica in changed.replicas(&self.node) {
                active.insert(replica.ledger);
                self.watch(&replica);
            }
            if let Changed::Replicas(ledgers) = changed {
                active.extend(ledgers);
            }
        }
        active
    }

    fn watch(&mut self, replica: &ReplicaHandle) {
        if self.watched.insert(replica.ledger) {
            self.wait_for(replica.ledger, replica.progress());
        }
    }

    fn wait_for(&mut self, ledger: LedgerId, mut progress: watch::Receiver<Progress>) {
        self.waiting.push(Box::pin(async move { (ledger, progress.changed().await.is_ok().then_some(progress)) }));
    }
}
