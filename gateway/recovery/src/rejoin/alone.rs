//! Brings a node that was restored while the core was off back into the network, while it serves its private topics.
//!
//! ```text
//! the core is back -> the root has the node admitted -> conflicts are set aside -> the node starts again, with links
//!     -> it catches up -> the root signs the takeovers of its shared partitions
//! ```
//! The node takes the root's steps itself if it has `root.dir`. Otherwise `waybill recover` takes them. Every step
//! leaves its result on disk and can be repeated, and the warning `alone` always says what the next one waits for.

use super::admission::{Admission, Rejoin, nodes_that_ran_alone};
use super::conflicts::{Conflicts, scout};
use crate::Failure;
use crate::later_nodes::LaterNodes;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::broker::Broker;
use waybill_consensus::node::Node;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::roster::Roster;
use waybill_ledger::state_machine::SystemState;
use waybill_node::backup::{Alone, AloneState, Gaps, describe};
use waybill_node::health::{Kind, Problem, some_of};
use waybill_node::{branches, registry};
use waybill_setup::config::ProcessConfig;
use waybill_setup::credentials::Root;
use waybill_tasks::Tasks;
use waybill_transport::{Route, dial};
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, Membership, NetworkChange, NodeId, Takeover, TopicId};

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The pause after an attempt that has involved the core, and has failed.
const RETRY_AFTER: Duration = Duration::from_secs(10);
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);

/// What a node waits for. Its text continues "it waits for".
#[derive(Debug, thiserror::Error)]
enum Wait {
    #[error("a node of the core to answer")]
    Core,
    #[error("a node of the core to answer, and then for `waybill recover --yes --root DIR`")]
    CoreAndRoot,
    #[error("its root: run `waybill recover --yes --root DIR`")]
    Root,
    #[error("its copies of the ledgers to catch up")]
    Ledgers,
    #[error(
        "your decision, since the lost node had shared these topics after its backup: {0}. `waybill recover --yes --root DIR` \
         goes on with the partners' records, moves those written here to data.dir/{dir}, and deletes for all what was deleted here",
        dir = branches::DIR
    )]
    Decision(String),
    #[error("the other parties, or for `waybill recover --yes --root DIR` with the option named here: {0}")]
    Parties(String),
    #[error("this to change: {}", one_line(.0))]
    Obstacle(#[from] Failure),
}

/// Starts the task that rejoins, if this node was restored alone and has not finished that. `route` is how it dials
/// other organisations.
pub fn rejoin_when_possible(broker: &Arc<Broker>, config: &ProcessConfig, route: Route, tasks: &Tasks) {
    let alone = broker.restore_catch_up.alone().clone();
    if alone.is_under_way() {
        let rejoining =
            Rejoining { broker: broker.clone(), config: config.clone(), route, alone, has_reached_core: false.into() };
        rejoining.report(&if rejoining.node().roster().are_we_unadmitted() {
            rejoining.core_wait()
        } else {
            Wait::Ledgers
        });
        tasks.restarting_job("rejoining", Arc::new(rejoining), Rejoining::run);
    }
}

struct Rejoining {
    broker: Arc<Broker>,
    config: ProcessConfig,
    route: Route,
    alone: Alone,
    has_reached_core: AtomicBool,
}

impl Rejoining {
    async fn run(self: Arc<Self>) {
        let is_unadmitted = self.node().roster().are_we_unadmitted();
        while let Some(state) = self.alone.state() {
            let attempt = if is_unadmitted { self.rejoin(&state).await } else { self.take_over().await };
            match attempt {
                Ok(()) if is_unadmitted => return self.node().restart("it has rejoined the network"),
                Ok(()) => {}
                Err(wait) => {
                    self.report(&wait);
                    let has_failed = matches!(wait, Wait::Obstacle(_) | Wait::Parties(_));
                    waybill_tasks::tick(if has_failed { RETRY_AFTER } else { LOOK_EVERY }).await;
                }
            }
        }
        self.broker.health.notices.set(Kind::Alone, None);
    }

    fn node(&self) -> &Node {
        &self.broker.ledgers.consensus
    }

    fn report(&self, wait: &Wait) {
        let problem = match self.alone.lets_clients_read(self.node(), LedgerId::SYSTEM.topic) {
            Some(is_confirmed) => Problem::alone(is_confirmed, wait),
            None => Problem::rejoined(wait),
        };
        self.broker.health.notices.set(Kind::Alone, Some(problem));
    }

    fn root(&self) -> Option<&Path> {
        self.config.root.as_deref().filter(|root| root.exists())
    }

    fn core_wait(&self) -> Wait {
        if self.root().is_some() { Wait::Core } else { Wait::CoreAndRoot }
    }

    /// Makes one attempt at all that must happen before the node opens its links.
    async fn rejoin(&self, state: &AloneState) -> Result<(), Wait> {
        let data = &self.config.data_dir;
        let file = Agreement::load(&self.config.genesis).map_err(Failure::from)?;
        let alone = state.agreement(&file).map_err(Failure::from)?;
        let Some(admission) = Admission::load(data).map_err(Failure::from)? else {
            // The core logs each of these connections, so they end once only the operator is waited for.
            let awaits_operator = self.root().is_none() && self.has_reached_core.load(Ordering::Relaxed);
            if !awaits_operator && !self.reaches_core([alone.roster(), file.roster()]).await {
                return Err(self.core_wait());
            }
            self.has_reached_core.store(true, Ordering::Relaxed);
            let root = self.root().ok_or(Wait::Root)?;
            Rejoin { config: &self.config, root, dismisses_all: false, accepted: BTreeSet::new() }.admit().await?;
            return Err(Wait::Ledgers);
        };
        if admission.is_removed {
            self.alone.finish().await.map_err(Failure::from)?;
            return Ok(Admission::remove(data).map_err(Failure::from)?);
        }
        if !state.conflicts.is_subset(&admission.accepted) {
            return Err(self.decision(&state.conflicts));
        }
        self.report(&Wait::Ledgers);
        let system = match scout(self.node(), &self.config, &file, self.route).await {
            Ok(system) => system,
            Err(failure) => {
                // The core or the genesis file may have lost the admission since, so begin again.
                Admission::remove(data).map_err(Failure::from)?;
                return Err(failure.into());
            }
        };
        self.leave_conflicts(state, &alone, &file, &system, &admission.accepted).await
    }

    /// Sets the conflicts aside if the operator has accepted their losses, and notes that the node is admitted.
    async fn leave_conflicts(
        &self,
        state: &AloneState,
        alone: &Agreement,
        network: &Agreement,
        system: &SystemState,
        accepted: &BTreeSet<TopicId>,
    ) -> Result<(), Wait> {
        let node = self.node();
        let ran_alone: Vec<_> = nodes_that_ran_alone(alone).iter().map(|entry| entry.id).collect();
        let conflicts = Conflicts::find(node, system, &ran_alone).map_err(Failure::from)?;
        let losses = conflicts.with_losses().map_err(Failure::from)?;
        if !losses.is_subset(accepted) {
            let wait = self.decision(&losses);
            self.alone.change(|state| state.conflicts = losses).await.map_err(Failure::from)?;
            return Err(wait);
        }
        let left = async {
            conflicts.halt().await?;
            // A record may have come just before the halt. The next attempt then asks the operator.
            if !conflicts.with_losses()?.is_subset(accepted) {
                return Err("a topic that the lost node had shared has just taken a record".into());
            }
            let rewound = conflicts.set_aside(&self.broker).await?;
            let gaps = gaps(state, alone, network, node.id(), rewound);
            self.alone.change(|state| state.gaps = Some(gaps)).await?;
            Ok::<_, Failure>(Admission::remove(&self.config.data_dir)?)
        };
        let left = left.await;
        if left.is_err() && conflicts.halts_any() {
            node.restart("it has halted partitions in order to rejoin, and has failed");
        }
        Ok(left?)
    }

    fn decision(&self, topics: &BTreeSet<TopicId>) -> Wait {
        let global = self.node().global();
        let name = |id: &TopicId| global.topic_by_id(*id).map_or_else(|| id.to_string(), |it| it.topic.name.clone());
        Wait::Decision(some_of(topics.iter().map(name).collect()))
    }

    /// Whether anything accepts a connection at an address of the core. The node has no standing to ask for more.
    async fn reaches_core(&self, rosters: [&Roster; 2]) -> bool {
        let nodes = rosters.into_iter().flat_map(|roster| roster.core().flat_map(|org| roster.nodes_of(org)));
        let addresses: BTreeSet<_> = nodes.map(|node| node.peer_address.clone()).collect();
        let dials: Vec<_> = addresses.iter().map(|address| dial(address, self.route, DIAL_TIMEOUT)).collect();
        join_all(dials).await.iter().any(Result::is_ok)
    }

    /// Makes one attempt at all that is left once the network has admitted the node.
    async fn take_over(&self) -> Result<(), Wait> {
        let node = self.node();
        if node.global().system().awaits_rejoining(LedgerId::SYSTEM.topic) || node.has_unstarted() {
            return Err(Wait::Ledgers);
        }
        self.broker.health.catch_up().await;
        self.alone.note_caught_up();
        self.repeat_deletions().await?;
        if self.lost_partitions() > 0 {
            let root = Root::load(self.root().ok_or(Wait::Root)?).map_err(Failure::from)?;
            let points = &self.broker.exchange.branch_points;
            let mut steps = Vec::new();
            for (ledger, step) in self.alone.plan_takeovers(node, BTreeSet::new()).await {
                let signed = step.map(|step| Takeover { signature: root.sign(&step.signed().0), ..step });
                steps.push(async move {
                    let obstacle = async { points.take_over(node, signed?).await }.await.err()?;
                    Some(format!("{}: {obstacle}", describe(&node.global().system(), ledger)))
                });
            }
            let obstacles: Vec<_> = join_all(steps).await.into_iter().flatten().collect();
            return Err(if obstacles.is_empty() { Wait::Ledgers } else { Wait::Parties(some_of(obstacles)) });
        }
        self.alone.finish().await.map_err(Failure::from)?;
        tracing::info!("this node has rejoined the network, and has taken over its shared partitions");
        Ok(())
    }

    /// Deletes the topics that were deleted here as private ones, and that the lost node had shared.
    async fn repeat_deletions(&self) -> Result<(), Failure> {
        let ledgers = &self.broker.ledgers;
        let system = ledgers.system();
        let known = system.on_ledger().topics_owned_by(&ledgers.org).map(|topic| topic.id);
        for topic in Vec::from_iter(known.filter(|topic| system.is_deleted(*topic))) {
            let ordered = registry::order(ledgers, SystemChange::DeleteTopic(topic), Instant::now() + ORDER_TIMEOUT);
            ordered.await.map_err(|failure| failure.into_parts().1)?;
        }
        Ok(())
    }

    /// Counts the partitions that only lost nodes of ours have sequenced.
    fn lost_partitions(&self) -> usize {
        let node = self.node();
        let system = node.global().system();
        let is_lost = |ledger: LedgerId, replicas: &Membership| {
            system.topic(ledger.topic).is_some()
                && !system.is_frozen(ledger.topic)
                && replicas.is_only_of(node.org())
                && system.roster().has_lost(replicas)
        };
        node.replicas().iter().filter(|replica| is_lost(replica.ledger, &replica.reader.membership())).count()
    }
}

/// Works out the gaps of the takeovers that are left for the node `ours`.
fn gaps(state: &AloneState, alone: &Agreement, network: &Agreement, ours: NodeId, rewound: Vec<LedgerId>) -> Gaps {
    let nodes_in = |changes: &[NetworkChange]| {
        let org = alone.roster().owner(ours);
        let own = changes.iter().filter(|change| Some(&change.part.org.id) == org);
        own.flat_map(|change| &change.part.nodes).map(|node| node.id).collect::<BTreeSet<_>>()
    };
    let founders: BTreeSet<_> = alone.genesis.nodes.iter().map(|node| node.id).collect();
    let backed_up = &nodes_in(alone.split_changes().0) | &founders;
    let later = Vec::from_iter(&nodes_in(network.changes()) - &backed_up);
    let others = LaterNodes(later.iter().copied().filter(|node| *node != ours).collect());
    // A small gap is no longer safe where this node has used the offsets after it.
    let after_rewind = LaterNodes(later).widest_gap(None);
    Gaps {
        usual: others.widest_gap(state.asked_gap),
        rewound: rewound.into_iter().map(|ledger| (ledger, after_rewind)).collect(),
    }
}

/// Joins the lines of a failure, since `/readyz` has one line for each problem.
fn one_line(failure: &Failure) -> String {
    failure.to_string().split_whitespace().collect::<Vec<_>>().join(" ")
}
