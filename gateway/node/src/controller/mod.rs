//! The controller learns which partitions this node has, and runs the workers of each.
//!
//! | worker | runs for | ends when |
//! |---|---|---|
//! | [`reconciling`](crate::reconcile) | each known partition, even without a replica | it is deleted and cleaned up |
//! | [`claims`] | each replica | the replica stops or halts |
//! | [`record-roots`](record_roots) | each replica | the replica stops or halts |
//! | [`checking`](payloads) | each replica of a topic with a contract | the replica stops or halts |
//! | [`contracts`](upkeep) | each replica with a contract or quarantined batches | the replica has neither, or stops |
//!
//! The first four workers need the connector in this process.
//!
//! # Invariants
//! - **Each worker is a task of its own**, in a span with its topic and partition. After a panic, only that worker is
//!   restarted.
//! - **Workers decide for themselves when to end**, so no worker is cut off in the middle of a step. They are cancelled
//!   only when the node stops.
//! - **An idle partition costs the controller nothing.** It looks at a partition only when an event names it, or a
//!   worker has ended.

mod supervisor;

use crate::contracts::payloads::{self, Checker};
use crate::contracts::upkeep;
use crate::delivery::claims;
use crate::reconcile::{self, PartitionWorker, Reconciler};
use crate::record_roots;
use std::collections::HashMap;
use std::sync::Arc;
use supervisor::{Replica, Supervisor, Worker};
use tracing::Span;
use waybill_connector::Connector;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_tasks::Tasks;
use waybill_types::{Height, LedgerId};

/// What the workers that handle payloads need. Only a node with the connector in its own process has it.
pub struct PayloadWork {
    /// The embedded connector.
    pub connector: Arc<Connector>,
    /// Keeps the connector's stores in agreement with the ledgers.
    pub reconciler: Arc<Reconciler>,
    /// Runs contracts on the batches that the connector receives.
    pub checker: Arc<Checker>,
}

/// Runs the workers of all present and future partitions, until `tasks` stop.
pub fn start(node: &Node, payload_work: Option<PayloadWork>, tasks: &Tasks) {
    let supervisor = Supervisor::new(replica_workers(node, payload_work.as_ref()), tasks.clone());
    let reconciler = payload_work.map(|work| work.reconciler);
    let controller = Controller { node: node.clone(), reconciler, tasks: tasks.clone() };
    if controller.reconciler.is_some() {
        // This task is not essential: it reads what other organisations have put on the global ledger, and that must
        // not end the process.
        tasks.restarting(reconcile::TASK, controller.clone(), Controller::run_global_ledger);
    }
    // This task is essential: a new supervisor would not know the running workers, and would start each a second time.
    tasks.essential("deliveries", controller.run_replicas(supervisor));
}

fn replica_workers(node: &Node, payload_work: Option<&PayloadWork>) -> Vec<Worker<ReplicaHandle>> {
    let mut workers =
        vec![Worker::new("contracts", node.clone(), |_, replica| upkeep::needs_tending(replica), upkeep::run)];
    if let Some(PayloadWork { connector, checker, .. }) = payload_work {
        workers.push(Worker::new(
            "claims",
            (node.clone(), connector.clone()),
            |_, replica| is_running(replica),
            |(node, connector), replica| claims::run(node, connector, replica),
        ));
        workers.push(Worker::new(
            "record-roots",
            (node.clone(), connector.clone()),
            |_, replica| is_running(replica),
            |(node, connector), replica| record_roots::run(node, connector, replica),
        ));
        workers.push(Worker::new(
            "checking",
            (node.clone(), connector.clone(), checker.clone()),
            |(node, ..), replica| is_running(replica) && payloads::has_contract(node, replica),
            |(node, connector, checker), replica| payloads::check_ahead(node, connector, checker, replica),
        ));
    }
    workers
}

fn is_running(replica: &ReplicaHandle) -> bool {
    let progress = replica.progress();
    progress.has_changed().is_ok() && !progress.borrow().halted
}

#[derive(Clone)]
struct Controller {
    node: Node,
    reconciler: Option<Arc<Reconciler>>,
    tasks: Tasks,
}

impl Controller {
    /// Follows the partitions of which this node has a replica.
    async fn run_replicas(self, mut supervisor: Supervisor<ReplicaHandle>) {
        let mut events = self.node.topic_events();
        loop {
            let replicas = tokio::select! {
                changed = events.next() => {
                    let replicas = changed.replicas(&self.node);
                    replicas.iter().for_each(|replica| self.reconcile(replica.ledger));
                    replicas
                }
                // The worker may have become wanted again while it was ending.
                ledger = supervisor.next_ended() => self.node.replica(ledger).into_iter().collect(),
            };
            for replica in &replicas {
                supervisor.start_wanted(replica);
            }
        }
    }

    /// Wakes the reconciler for partitions that grow on the global ledger or are deleted. The stores may hold their
    /// payloads even without a replica.
    async fn run_global_ledger(self) {
        let global = self.node.global();
        let mut looks = reconcile::looks();
        let mut heights = HashMap::<LedgerId, Height>::new();
        let mut known_revision = None;
        let mut known_system = None;
        let mut system = self.node.system_changed();
        system.mark_changed();
        loop {
            tokio::select! {
                Ok(()) = system.changed() => {
                    let before = known_system.replace(global.system());
                    let deleted = global.deleted_ledgers(before.as_deref());
                    deleted.iter().for_each(|ledger| _ = heights.remove(ledger));
                    if !deleted.is_empty() {
                        let job = |(this, deleted)| Self::reconcile_deleted(this, deleted);
                        self.tasks.restarting_job(reconcile::TASK, (self.clone(), deleted), job);
                    }
                }
                _ = looks.tick() => {
                    if known_revision.replace(global.revision()) == known_revision {
                        continue;
                    }
                    for (ledger, height) in global.ledgers() {
                        if heights.insert(ledger, height) != Some(height) {
                            self.reconcile(ledger);
                        }
                    }
                }
            }
        }
    }

    /// Starts workers for the deleted partitions that still need one. At a start, the list has every partition that was
    /// ever deleted, and most are done with.
    async fn reconcile_deleted(self, deleted: Vec<LedgerId>) {
        let Some(reconciler) = &self.reconciler else { return };
        for ledger in deleted {
            if !reconciler.is_done_with(ledger).await {
                self.reconcile(ledger);
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Wakes the worker that reconciles a partition, and starts it if there is none.
    fn reconcile(&self, ledger: LedgerId) {
        if let Some(worker) = self.reconciler.as_ref().and_then(|reconciler| reconciler.wake(ledger)) {
            let tasks = self.tasks.group_in_span(self.node.span_of(ledger));
            tasks.restarting_job(reconcile::TASK, worker, PartitionWorker::run);
        }
    }
}

impl Replica for ReplicaHandle {
    fn ledger(&self) -> LedgerId {
        self.ledger
    }

    fn span(&self) -> Span {
        ReplicaHandle::span(self)
    }

    fn is_same(&self, other: &Self) -> bool {
        self.progress().same_channel(&other.progress())
    }
}
