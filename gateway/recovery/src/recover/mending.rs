//! Makes the repairs after which a node can keep its key. It restores blocks and batches from the backup, takes over
//! the ledgers of lost nodes, and sets back a ledger's time that has run ahead.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::genesis::Agreement;
use waybill_node::backup::describe;
use waybill_setup::credentials::Root;
use waybill_setup::credentials::renewal::Current;
use waybill_tasks::Tasks;
use waybill_types::calendar::utc;
use waybill_types::plural::count;
use waybill_types::{LedgerId, NodeId, Takeover};

use super::Case;
use super::examination::NodeCopy;
use super::facts::Ledger;
use crate::later_nodes::LaterNodes;
use crate::rejoin::client::{RejoinClient, SystemCopy};
use crate::running::RestoringNode;
use crate::source::Source;
use crate::{Failure, payloads};

/// The network as it is known to a node that takes over from lost nodes.
pub(super) struct Survivor {
    agreement: Agreement,
    system: SystemCopy,
    /// The organisation's other nodes that stay in the network.
    kept: BTreeSet<NodeId>,
}

impl Survivor {
    pub fn of(case: Case<'_>, node: &Node, kept: BTreeSet<NodeId>) -> Result<Self, Failure> {
        let mut agreement = case.directory.load()?.agreement;
        agreement.catch_up(&node.global().network_changes()?)?;
        let replicas = Arc::unwrap_or_clone(node.system_replicas());
        Ok(Survivor { agreement, system: SystemCopy { replicas, ..SystemCopy::of(node.global()) }, kept })
    }

    /// Dismisses the nodes that are not kept, and takes over the ledgers that have no quorum then.
    pub async fn take_over(self, case: Case<'_>) -> Result<(), Failure> {
        let tasks = Tasks::default();
        let taken = Box::pin(take_over(case, self, &tasks)).await;
        tasks.shutdown().await;
        taken
    }
}

pub(super) fn renew_certificate(case: Case<'_>) -> Result<(), Failure> {
    let config = case.directory.process();
    let agreement = config.own_agreement()?;
    let current = Current::find(&config.keys, agreement.roster())?;
    current.renew(&Root::load(&case.asked.restore.root)?)?;
    (case.say)(format!("The node's certificate, which was valid until {}, is renewed.", utc(current.expiry_s * 1000)));
    Ok(())
}

/// Imports the batches that the stores lack, or only counts them unless `writes` is set.
pub(super) async fn take_batches(
    case: Case<'_>,
    copy: &NodeCopy,
    backup: &Source,
    writes: bool,
) -> Result<u64, Failure> {
    payloads::with_stores(case.directory, &copy.node, &copy.identity, async |importer| {
        Ok(payloads::import(backup, &copy.node, importer, writes).await?.added)
    })
    .await
}

pub(super) async fn take_blocks(case: Case<'_>, backup: &Source, ledgers: &[Ledger]) -> Result<(), Failure> {
    // Start the node once, which salvages the archive if no earlier start has done so.
    Node::start_alone(case.directory.parts_alone()?).await?.shutdown().await;
    backup.seed(&case.directory.process().data_dir, |id| is_among(ledgers, id)).await?;
    Ok(())
}

async fn take_over(Case { asked, directory, say }: Case<'_>, survivor: Survivor, tasks: &Tasks) -> Result<(), Failure> {
    debug_assert!(asked.is_confirmed, "a takeover needs the operator's confirmation");
    let restore = &asked.restore;
    let prepared = directory.load()?;
    let successor =
        &survivor.agreement.roster().node(prepared.identity.node).ok_or("this node has left the network")?.clone();
    let rejoin =
        &Arc::new(RejoinClient::new(Root::load(&restore.root)?, survivor.kept, survivor.agreement, survivor.system));
    let port = directory.port(prepared.ports).await?;
    let later_nodes = &LaterNodes::default();
    restore.ask_around(rejoin, successor, later_nodes, &port, tasks).await?;

    let node = Node::start(directory.parts(prepared, port.clone())).await?;
    let running =
        RestoringNode { restore, later_nodes, directory, rejoin, successor, node: &node, started: Instant::now(), say };
    let taken = async {
        running.get_admitted(&port).await?;
        if restore.dismisses_all {
            crate::groups::start_at_last_commits(&node, say).await?;
        }
        running.catch_up().await;
        let obstacles = running.take_over().await?;
        for (ledger, obstacle) in &obstacles {
            say(format!("{}: NOT taken over: {obstacle}.", describe(&node.global().system(), *ledger)));
        }
        if obstacles.is_empty() {
            Ok(())
        } else {
            Err(format!("{} cannot be taken over yet", count(obstacles.len(), "partition")).into())
        }
    };
    let taken = taken.await;
    node.shutdown().await;
    taken
}

/// Sets back the time of ledgers that have run ahead. The node runs without links, so no block can come between
/// planning a step and the root's signature on it.
pub(super) async fn set_time_back(case: Case<'_>, ledgers: &[Ledger]) -> Result<(), Failure> {
    debug_assert!(case.asked.is_confirmed, "setting a ledger's time back needs the operator's confirmation");
    let root = Root::load(&case.asked.restore.root)?;
    let node = Node::start_alone(case.directory.parts_alone()?).await?;
    let stepped = async {
        node.settle().await?;
        for (ledger, step) in node.plan_time_steps().into_iter().filter(|(id, _)| is_among(ledgers, *id)) {
            let name = describe(&node.global().system(), ledger);
            let step = step.map_err(|obstacle| format!("{name}: its time cannot be set back: {obstacle}"))?;
            node.take_over(Takeover { signature: root.sign(&step.signed().0), ..step }).await?;
        }
        Ok(node.settle().await.map(drop)?)
    };
    let stepped = stepped.await;
    node.shutdown().await;
    stepped
}

fn is_among(ledgers: &[Ledger], id: LedgerId) -> bool {
    ledgers.iter().any(|ledger| ledger.id == id)
}
