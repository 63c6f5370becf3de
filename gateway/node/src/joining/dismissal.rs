//! Decides whether the organisation can do without a node that is being replaced.

use crate::backup::describe;
use crate::health::some_of;
use crate::ledgers::Ledgers;
use crate::reconcile::{Reconciler, only_copies};
use crate::{newcomers, registry};
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::roster::Roster;
use waybill_types::entry::{MovePartitions, SystemChange};
use waybill_types::plural::count;
use waybill_types::{LedgerId, Membership, NetworkChange, NodeId, Outcome};

const MOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a node is still needed. Each text continues a sentence about that node.
#[derive(Debug, thiserror::Error)]
pub enum StillNeeded {
    /// The node that replaces it is not ready.
    #[error("is needed until node {0} has started and caught up")]
    SuccessorBehind(NodeId),
    /// A partition whose only replica is on the old node cannot be moved to the new one.
    #[error("is the only replica of {topic}, which cannot be moved: {reason}")]
    NotMoved {
        /// The topic's name.
        topic: String,
        /// Why the move has failed.
        reason: String,
    },
    /// The system ledger would have no quorum without it.
    #[error("is needed to sequence the system ledger")]
    SystemLedger,
    /// These partitions would have no quorum without it.
    #[error("is needed to sequence {}", some_of(.0.clone()))]
    Partitions(Vec<String>),
    /// No other node is known to have this many batches.
    #[error("may have the only copy of {}", count(*.0, "batch"))]
    OnlyCopies(u64),
    /// This node cannot read its own ledgers or stores.
    #[error("may have the only copy of some batches, and this node cannot tell ({0})")]
    Uncounted(String),
}

/// Returns the unsigned change that dismisses a node, or `None` if the node is not in the network.
pub fn dismissal_of(roster: &Roster, old: NodeId) -> Option<NetworkChange> {
    let org = &roster.member(old)?.org;
    let mut part = roster.part(org)?.clone();
    part.nodes.retain(|node| node.id != old);
    Some(roster.change_with_role(part, roster.role(org)?))
}

/// Checks that dismissing one of our nodes would stop no ledger and lose no batch. `reconciler` is this node's.
pub async fn check_dispensable(node: &Node, reconciler: Option<&Reconciler>, old: NodeId) -> Result<(), StillNeeded> {
    let roster = node.roster();
    let Some(dismissal) = dismissal_of(&roster, old) else { return Ok(()) };
    let mut replicas = node.replicas();
    replicas.retain(|replica| depends_on(node, &roster, &replica.membership(), old));
    if replicas.iter().any(|replica| replica.ledger == LedgerId::SYSTEM) {
        return Err(StillNeeded::SystemLedger);
    }
    if !replicas.is_empty() {
        let system = node.global().system();
        return Err(StillNeeded::Partitions(replicas.iter().map(|it| describe(&system, it.ledger)).collect()));
    }
    let counted = only_copies::count(node, reconciler, &dismissal.part).await.map_err(StillNeeded::Uncounted)?;
    if counted.count.batches == 0 { Ok(()) } else { Err(StillNeeded::OnlyCopies(counted.count.batches)) }
}

/// Checks that `new` has caught up, and moves to it the partitions whose only replica is `old`. The moves take effect
/// a little later. Other replicas of `old` need no move, because its dismissal passes them to a sibling.
pub async fn hand_over(ledgers: &Ledgers, old: NodeId, new: NodeId) -> Result<(), StillNeeded> {
    let node = &ledgers.consensus;
    if !node.organisation_voters().contains(&new) || newcomers::has_caught_up(node, new).await != Some(true) {
        return Err(StillNeeded::SuccessorBehind(new));
    }
    let system = ledgers.system();
    for topic in Vec::from_iter(system.topics_owned_by(&ledgers.org).cloned()) {
        let stays_on_old = |ledger: &LedgerId| match system.planned(&topic, ledger.partition) {
            [planned] if system.roster().member(*planned).is_some() => *planned == old,
            // The node may have inherited the replica from the dismissed node for which it was planned.
            [_] => node.replica(*ledger).is_some_and(|replica| replica.membership().index_of(old).is_some()),
            _ => false,
        };
        let placements = Vec::from_iter(topic.ledgers().filter(stays_on_old).map(|it| (it.partition, vec![new])));
        if placements.is_empty() {
            continue;
        }
        let moves = SystemChange::MovePartitions(MovePartitions { topic: topic.id, placements });
        let reason = match registry::order(ledgers, moves, Instant::now() + MOVE_TIMEOUT).await {
            Ok(Outcome::Rejected(rejection)) => format!("{rejection:?}"),
            Ok(_) => continue,
            Err(failure) => failure.into_parts().1,
        };
        return Err(StillNeeded::NotMoved { topic: topic.name.clone(), reason });
    }
    Ok(())
}

/// Whether a ledger with these replicas would need a takeover after the dismissal of `old`, or would stop until another
/// replica is back.
fn depends_on(node: &Node, roster: &Roster, replicas: &Membership, old: NodeId) -> bool {
    let responding = || replicas.members.iter().filter(|member| node.responds(member.node)).count();
    replicas.index_of(old).is_some()
        && (replicas.is_of_one_organisation() && roster.count_among(replicas) == replicas.quorum()
            || node.responds(old) && responding() == replicas.quorum())
}
