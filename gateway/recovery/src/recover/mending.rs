//! Makes the repairs after which a node can keep its key. It restores blocks and batches from the backup, takes over
//! the ledgers of lost nodes, and sets back a ledger's time that has run ahead.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::genesis::Agreement;
use waybill_node::backup::describe;
use waybill_tasks::Tasks;
use waybill_types::calendar::utc;
use waybill_types::takeover::GAP;
use waybill_types::{Membership, NodeId, Takeover};

use super::examination::NodeCopy;
use super::{Case, Plan};
use crate::later_nodes::LaterNodes;
use crate::rejoin::client::{RejoinClient, SystemCopy};
use crate::running::RestoringNode;
use crate::source::Source;
use crate::{Failure, payloads};
use waybill_setup::credentials::Root;
use waybill_types::plural::{agreeing, count};

/// The network as it is known to a node that takes over from lost nodes.
struct Survivor {
    agreement: Agreement,
    system: SystemCopy,
    /// The organisation's other nodes that stay in the network.
    kept: BTreeSet<NodeId>,
}

pub(super) async fn mend(
    case: Case<'_>,
    copy: NodeCopy,
    backup: Option<&Source>,
    mut plan: Plan,
) -> Result<(), Failure> {
    let Case { asked, directory, say } = case;
    let node = &copy.node;
    let completed = copy.completed.clone();
    for name in completed.iter().map(|ledger| describe(&node.global().system(), *ledger)) {
        plan.found.push(format!("{name}: blocks are missing from the archive."));
        plan.steps.push(format!("{name}: takes them from the backup."));
    }
    let survivor = plan_takeovers(case, &copy, &mut plan)?;
    let sets_time_back = plan_time_steps(node, &mut plan);
    let is_confirmed = match backup.filter(|_| directory.load().is_ok_and(|prepared| prepared.has_connector)) {
        Some(backup) => {
            payloads::with_stores(directory, node, &copy.identity, async |importer| {
                let missing = payloads::import(backup, node, importer, false).await?.added;
                plan.found.extend((missing > 0).then(|| {
                    format!(
                        "{} that the backup has {} missing from the stores, or damaged.",
                        count(missing, "batch"),
                        agreeing(missing, "is", "are")
                    )
                }));
                plan.steps.extend((missing > 0).then(|| "Takes those batches from the backup.".to_owned()));
                let is_confirmed = asked.present(&plan, say);
                if is_confirmed && missing > 0 {
                    payloads::import(backup, node, importer, true).await?;
                }
                Ok(is_confirmed)
            })
            .await?
        }
        None => asked.present(&plan, say),
    };
    copy.close().await;
    if !is_confirmed {
        return Ok(());
    }

    if let Some(backup) = backup.filter(|_| !completed.is_empty()) {
        // Start the node once, which salvages the archive if no earlier start has done so.
        Node::start_alone(directory.parts_alone()?).await?.shutdown().await;
        backup.seed(&directory.process().data_dir, |ledger| completed.contains(&ledger)).await?;
    }
    if sets_time_back {
        set_time_back(case).await?;
    }
    if let Some(survivor) = survivor {
        let tasks = Tasks::default();
        let taken = Box::pin(take_over(case, survivor, &tasks)).await;
        tasks.shutdown().await;
        taken?;
    }
    say(format!("Done. Start the node with:\n  {}", directory.command()));
    Ok(())
}

fn plan_takeovers(case: Case<'_>, copy: &NodeCopy, plan: &mut Plan) -> Result<Option<Survivor>, Failure> {
    let node = &copy.node;
    let restore = &case.asked.restore;
    let mut kept = copy.siblings();
    let roster = node.roster();
    if restore.dismisses_all
        && let Some(running) = kept.intersection(&copy.answered).next()
    {
        return Err(format!(
            "our node {running} still runs: leave out --dismiss-all, and dismiss a lost node with `waybill remove`"
        )
        .into());
    }
    let dismissed = if restore.dismisses_all { std::mem::take(&mut kept) } else { BTreeSet::new() };
    if !kept.is_empty() && kept.is_disjoint(&copy.answered) {
        plan.found.push("If all our other nodes are lost for good, add --dismiss-all.".into());
    }
    plan.steps.extend(dismissed.iter().map(|node| format!("Dismisses node {node}, which must never start again.")));
    let is_quorumless = |replicas: &Membership| {
        replicas.is_only_of(node.org())
            && !replicas.has_quorum(|member| roster.member(member.node).is_some() && !dismissed.contains(&member.node))
    };
    let quorumless = node.replicas().iter().filter(|replica| is_quorumless(&replica.reader.membership())).count();
    if quorumless == 0 && dismissed.is_empty() {
        return Ok(None);
    }
    plan.found.push(format!(
        "{} {}.",
        count(quorumless, "ledger"),
        agreeing(quorumless, "has lost the nodes that sequenced it", "have lost the nodes that sequenced them")
    ));
    plan.steps.push(format!("Takes them over. Their offsets jump by {}.", restore.gap.unwrap_or(GAP)));
    plan.lost.push("Writes that only the lost nodes had.".into());
    // A node that goes on with its own disk knows of all the nodes that the root has admitted.
    LaterNodes::default().check_gap(restore.gap, Some(node.global().system().rules()), case.say)?;

    let mut agreement = case.directory.load()?.agreement;
    agreement.catch_up(&node.global().network_changes()?)?;
    let system = SystemCopy { replicas: Arc::unwrap_or_clone(node.system_replicas()), ..SystemCopy::of(node.global()) };
    Ok(Some(Survivor { agreement, system, kept }))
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
        running.catch_up().await;
        let obstacles = running.take_over().await;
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

/// Adds to the plan the ledgers whose time has run ahead. Returns true if the time of any of them can be set back.
fn plan_time_steps(node: &Node, plan: &mut Plan) -> bool {
    let before = plan.steps.len();
    for (ledger, step) in node.plan_time_steps() {
        let name = describe(&node.global().system(), ledger);
        match step {
            Ok(step) => {
                plan.found.push(format!("{name}: its time has run ahead to {}.", utc(step.last.time_ms)));
                plan.steps.push(format!(
                    "{name}: sets its time back to this machine's, {}. Receipts will say so.",
                    utc(node.clock().now_ms())
                ));
            }
            Err(obstacle) => {
                plan.found.push(format!("{name}: its time is ahead of this machine's, and stays: {obstacle}."))
            }
        }
    }
    plan.steps.len() > before
}

/// Sets back the time of the ledgers where it has run ahead. The node runs without links, so no block can come between
/// planning a step and the root's signature on it.
async fn set_time_back(case: Case<'_>) -> Result<(), Failure> {
    debug_assert!(case.asked.is_confirmed, "setting a ledger's time back needs the operator's confirmation");
    let root = Root::load(&case.asked.restore.root)?;
    let node = Node::start_alone(case.directory.parts_alone()?).await?;
    let stepped = async {
        node.settle().await?;
        for step in node.plan_time_steps().into_iter().filter_map(|(_, step)| step.ok()) {
            node.take_over(Takeover { signature: root.sign(&step.signed().0), ..step }).await?;
        }
        Ok(node.settle().await.map(drop)?)
    };
    let stepped = stepped.await;
    node.shutdown().await;
    stepped
}
