//! Deals with topics that are private in the backup, and that the lost node shared afterwards.
//!
//! A node that runs alone takes such a topic over as a private one, and so continues it from another block than its
//! partners have reached. The partners' history must win, since our accident must not roll them back. So before the
//! node opens its links, a [scout](Node::start_scout) finds out which topics the network knows. What the node has added
//! to them becomes a [branch](waybill_node::branches), and they are taken over again from the longest copy.

use crate::Failure;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waybill_broker::broker::Broker;
use waybill_consensus::node::{METADATA_LOG_BYTES, Node, NodeParts, Rewinds};
use waybill_consensus::replica::ReplicaHandle;
use waybill_identity::{Directory, Identity};
use waybill_ledger::genesis::Agreement;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_ledger::state_machine::SystemState;
use waybill_node::branches::Branch;
use waybill_setup::config::ProcessConfig;
use waybill_storage::files;
use waybill_transport::{Port, Route};
use waybill_types::{Height, LedgerId, NodeId, TopicId};

/// The scout's directory within the data directory.
const SCOUT_DIR: &str = "scout";
/// How long the scout may go without a new block.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const HALTED_WITHIN: Duration = Duration::from_secs(10);

/// Returns the system ledger's state from after this node's admission. No lost node can have shared a topic since.
pub(super) async fn scout(
    node: &Node,
    config: &ProcessConfig,
    network: &Agreement,
    route: Route,
) -> Result<Arc<SystemState>, Failure> {
    network.roster().node(node.id()).ok_or("the genesis file no longer lists this node")?;
    let dir = config.data_dir.join(SCOUT_DIR);
    files::remove_dir(&dir)?;
    std::fs::create_dir(&dir)?;
    let directory = Directory::from_genesis(&network.genesis);
    directory.update(network.roster().parts());
    let scout = Node::start_scout(NodeParts {
        identity: Arc::new(Identity::load_unbound(&config.keys, node.org().clone(), node.id())?),
        genesis: Arc::new(network.genesis.clone()),
        roster: Arc::new(network.roster().clone()),
        directory,
        dir: dir.clone(),
        listener: Port::new(None, route),
        limits: Default::default(),
        timing: Default::default(),
        metadata_log_bytes: METADATA_LOG_BYTES,
        preallocate: false,
        history_wait: Duration::ZERO,
    })
    .await?;
    let found = await_admission(&scout).await;
    scout.shutdown().await;
    drop(scout);
    files::remove_dir(&dir)?;
    found.ok_or_else(|| "the core has not supplied the system ledger".into())
}

async fn await_admission(scout: &Node) -> Option<Arc<SystemState>> {
    let mut reached = 0;
    let mut since = Instant::now();
    while since.elapsed() < PATIENCE {
        let system = scout.global().system_on_ledger();
        if system.roster().owner(scout.id()).is_some() {
            return Some(system);
        }
        let height = scout.global().height(LedgerId::SYSTEM);
        if std::mem::replace(&mut reached, height) < height {
            since = Instant::now();
        }
        sleep(LOOK_EVERY).await;
    }
    None
}

/// The topics that are private or deleted at this node, and that the network knows.
pub(super) struct Conflicts {
    /// The partitions to which we have added blocks alone, each with the last block before those.
    continued: Vec<(ReplicaHandle, Height)>,
    /// The partitions that the network has of topics that we have deleted.
    deleted: Vec<LedgerId>,
}

impl Conflicts {
    /// Compares the node with the `network`'s state. `ran_alone` are this node and its predecessors of that kind.
    pub fn find(node: &Node, network: &SystemState, ran_alone: &[NodeId]) -> Result<Self, ReadError> {
        let ours = node.global().system();
        let mut continued = Vec::new();
        for replica in node.replicas() {
            let topic = replica.ledger.topic;
            if ours.topic(topic).is_some() && ours.is_at_home(topic) && network.owner_of(topic).is_some() {
                continued.extend(last_block_before(&replica.reader, ran_alone)?.map(|last| (replica, last)));
            }
        }
        let known = network.topics_owned_by(node.org());
        let deleted = known.filter(|topic| ours.is_at_home(topic.id) && ours.is_deleted(topic.id));
        Ok(Conflicts { continued, deleted: deleted.flat_map(|topic| topic.ledgers()).collect() })
    }

    /// Returns the topics in which somebody would miss records, so that only the operator may decide to go on.
    pub fn with_losses(&self) -> Result<BTreeSet<TopicId>, ReadError> {
        let mut topics: BTreeSet<_> = self.deleted.iter().map(|ledger| ledger.topic).collect();
        for (replica, last) in &self.continued {
            if has_records_after(&replica.reader, *last)? {
                topics.insert(replica.ledger.topic);
            }
        }
        Ok(topics)
    }

    /// Whether [`halt`](Self::halt) has any partition to halt.
    pub fn halts_any(&self) -> bool {
        !self.continued.is_empty()
    }

    /// Halts the partitions, which stay so until the node starts again.
    pub async fn halt(&self) -> Result<(), Failure> {
        for (replica, _) in &self.continued {
            replica.stop_on_branch();
            let mut progress = replica.progress();
            // A replica that has ended takes no writes either.
            let halted = timeout(HALTED_WITHIN, progress.wait_for(|progress| progress.halted)).await.is_ok();
            halted.then_some(()).ok_or("a partition has not stopped yet")?;
        }
        Ok(())
    }

    /// Keeps what was added to the halted partitions in files, and has the next start rewind them. Returns their
    /// ledgers.
    pub async fn set_aside(&self, broker: &Broker) -> Result<Vec<LedgerId>, Failure> {
        let node = &broker.ledgers.consensus;
        let mut rewinds: Rewinds = self.deleted.iter().map(|ledger| (*ledger, 0)).collect();
        let mut kept = Vec::new();
        let mut released = Vec::new();
        for (replica, last) in &self.continued {
            rewinds.insert(replica.ledger, *last);
            kept.push(Branch::after(node, &replica.reader, *last)?);
            // A predecessor may have rejoined after its backup. Its batches are then in the network's history, so its
            // payloads are left to the scrub.
            if let Some(last) = last_block_before(&replica.reader, &[node.id()])? {
                released.push(Branch::after(node, &replica.reader, last)?);
            }
        }
        let ledgers: Vec<_> = rewinds.keys().copied().collect();
        if !ledgers.is_empty() {
            broker.restore_catch_up.fall_behind(ledgers.clone()).await?;
            broker.branches.set_aside(&kept, &released, &rewinds).await?;
        }
        kept.iter().for_each(|branch| tracing::warn!(%branch, "a branch is kept in files, since its topic was shared"));
        Ok(ledgers)
    }
}

/// Returns the last certified block before any of these nodes began to sequence a ledger, or `None` if none has.
fn last_block_before(reader: &Reader, nodes: &[NodeId]) -> Result<Option<Height>, ReadError> {
    if reader.membership_at(1).members.iter().any(|member| nodes.contains(&member.node)) {
        return Ok(Some(0));
    }
    for takeover in reader.takeovers() {
        let (_, step) = takeover?;
        if nodes.contains(&step.successor.node) {
            return Ok(Some(step.certified.min(step.last.height)));
        }
    }
    Ok(None)
}

fn has_records_after(reader: &Reader, last: Height) -> Result<bool, ReadError> {
    let first = reader.header(last)?.map_or(0, |header| header.next_offset);
    for page in reader.pages(first.max(reader.log_start_offset())..) {
        if page?.iter().any(|entry| !entry.is_marker()) {
            return Ok(true);
        }
    }
    Ok(false)
}
