//! Publishes and moves the organisation's topics as `waybill.ordering` and their partners require.
//!
//! A topic must be published if it concerns other organisations, and must run on replicas of the right kind. Both
//! follow from the ledgers alone, so it does not matter which command, rule or new member made a step due, or whether
//! the node that caused it has survived.

use super::placement::Placer;
use crate::ledgers::Ledgers;
use crate::log_limiter::LogLimiter;
use crate::registry::{self, publishing, reaches_system};
use futures_util::stream::{self, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_consensus::node::{Changed, Node};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::placement::{BFT_FACTOR_MIN, OWN_FACTOR_MAX};
use waybill_ledger::state_machine::{Orderer, Ordering, SystemState, Topic};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::entry::{MovePartitions, SystemChange};
use waybill_types::{LedgerId, NodeId, Outcome};

const TIMEOUT: Duration = Duration::from_secs(20);
/// How often to try again, and to see whether the node whose turn it is has done it.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Topics that are handled concurrently. One rule can share thousands.
const AT_ONCE: usize = 64;

/// Runs until the node stops.
pub async fn run(ledgers: Ledgers) {
    let mut changes = ledgers.consensus.system_changed();
    let failures = LogLimiter::default();
    let mut events = ledgers.consensus.topic_events();
    let mut again = Vec::new();
    loop {
        changes.borrow_and_update();
        let changed = events.take().unwrap_or_default();
        let system = ledgers.system();
        // A grant or an offer does not change a private topic, and may make it due.
        let private = system.topics_at_home().map(|topic| LedgerId::new(topic.id, 0));
        let changed = changed.and(again).and(private);
        let ours = changed
            .topics(&system)
            .into_iter()
            .filter(|topic| topic.owner == ledgers.org && system.rules().know_owner_ordering());
        let ours = ours.filter(|topic| !system.is_frozen(topic.id));
        let is_unsettled = |topic: &&Arc<Topic>| {
            publishing::is_due(&system, topic)
                || topic.ledgers().any(|it| misplaced(&ledgers, &system, topic, it).is_some())
        };
        let at_home: Vec<_> = match (system.home(), &changed) {
            (Some(home), Changed::Replicas(ledgers)) => {
                ledgers.iter().filter(|it| it.partition == 0).filter_map(|it| home.topic(it.topic)).collect()
            }
            (home, _) => home.into_iter().flat_map(|home| home.topics()).collect(),
        };
        let deleted = at_home.into_iter().filter(|topic| system.is_deleted(topic.id));
        let unsettled: Vec<Arc<Topic>> = ours.filter(is_unsettled).chain(deleted).cloned().collect();
        again = unsettled.iter().map(|topic| LedgerId::new(topic.id, 0)).collect();
        let is_settled = unsettled.is_empty();
        let ledgers = &ledgers;
        let failures = &failures;
        let settled = stream::iter(unsettled).for_each_concurrent(AT_ONCE, |topic| async move {
            if is_our_turn(ledgers, &topic)
                && let Err(failure) = settle(ledgers, &topic).await
                && failure.refusal != Refusal::QuorumUnavailable
                && let Some(count) = failures.due((), Instant::now())
            {
                let reason = failure.into_parts().1;
                tracing::warn!(topic = %topic.name, reason, count, "a topic cannot be shared or moved as it should be");
            }
        });
        settled.await;
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep(LOOK_EVERY), if !is_settled => {}
        }
    }
}

/// Whether this node should take a topic's next step. A partition's only replica makes it grow itself, since a new node
/// may not have the partition's epochs yet.
fn is_our_turn(ledgers: &Ledgers, topic: &Topic) -> bool {
    let system = ledgers.system();
    let grows_from_here = |ledger: LedgerId| {
        system.planned(topic, ledger.partition) == [ledgers.node]
            && can_grow(ledgers, &system, topic, ledger, ledgers.node)
    };
    ledgers.consensus.looks_after(LedgerId::new(topic.id, 0)) || topic.ledgers().any(grows_from_here)
}

/// Takes a topic's next step.
async fn settle(ledgers: &Ledgers, topic: &Topic) -> Result<(), Failure> {
    let system = ledgers.system();
    let deadline = Instant::now() + TIMEOUT;
    let Some(topic) = system.topic(topic.id) else {
        return if system.is_at_home(topic.id) { Ok(()) } else { publishing::forget(ledgers, topic.id).await };
    };
    if publishing::is_due(&system, topic) {
        return publishing::publish(ledgers, topic.id, deadline).await.map(drop);
    }
    if !topic.is_at_home() && !reaches_system(ledgers) {
        return Err(Refusal::QuorumUnavailable.into());
    }
    let moves: Vec<_> =
        topic.ledgers().filter_map(|it| Some((it.partition, misplaced(ledgers, &system, topic, it)?))).collect();
    move_to(ledgers, topic, moves, deadline).await
}

/// Returns who should sequence a partition, if it is planned for the wrong nodes.
fn misplaced(ledgers: &Ledgers, system: &SystemState, topic: &Topic, ledger: LedgerId) -> Option<Orderer> {
    let nodes = system.planned(topic, ledger.partition);
    // After a start, this node may know the topic from its organisation's ledger before it has caught up with the
    // system ledger. A move that went by the older roster would take the partition from every node that has joined
    // since.
    if nodes.iter().any(|node| system.roster().owner(*node).is_none()) {
        return None;
    }
    let is_own = || system.are_own(&topic.owner, nodes);
    // The replicas replace an organisation that has become a member, but cannot do with fewer seats than the owner has
    // asked for.
    let are_too_many = nodes.len() > BFT_FACTOR_MIN
        && system.unasked(topic, nodes).is_some()
        && (BFT_FACTOR_MIN..nodes.len()).contains(&system.orderers(topic).count());
    match system.due_orderer(topic) {
        Some(Orderer::Network) | None if are_too_many => Some(Orderer::Network),
        Some(Orderer::Network) => (system.are_of_one_organisation(nodes) || nodes.len() < system.due_factor(topic))
            .then_some(Orderer::Network),
        Some(Orderer::Owner) if !is_own() => Some(Orderer::Owner),
        // Release 0.2 put single replicas on partners' nodes too.
        _ if nodes.len() == 1 && !is_own() => Some(Orderer::Owner),
        _ if nodes.len() == 1 => can_grow(ledgers, system, topic, ledger, nodes[0]).then_some(Orderer::Owner),
        _ => (is_own() && nodes.len() > system.roster().nodes_of(&topic.owner).len()).then_some(Orderer::Owner),
    }
}

/// Whether we should give three replicas to a partition that is planned for this one node.
fn can_grow(ledgers: &Ledgers, system: &SystemState, topic: &Topic, ledger: LedgerId, planned: NodeId) -> bool {
    system.roster().nodes_of(&ledgers.org).len() >= OWN_FACTOR_MAX
        && (system.roster().member(planned).is_none()
            || planned == ledgers.node && !super::by_hand::is_placed(&ledgers.consensus, system, topic, ledger))
}

async fn move_to(
    ledgers: &Ledgers,
    topic: &Topic,
    moves: Vec<(u32, Orderer)>,
    deadline: Instant,
) -> Result<(), Failure> {
    let Some((_, orderer)) = moves.first() else { return Ok(()) };
    let placer = Placer::new(ledgers, topic, *orderer, -1)?;
    let placements = moves.iter().map(|(partition, _)| (*partition, placer.place(*partition))).collect();
    match registry::order(
        ledgers,
        SystemChange::MovePartitions(MovePartitions { topic: topic.id, placements }),
        deadline,
    )
    .await?
    {
        Outcome::Rejected(rejection) => {
            Err(Failure::new(Refusal::InvalidReplicaAssignment, format!("its move was refused: {rejection:?}")))
        }
        _ => {
            tracing::info!(topic = %topic.name, ?orderer, partitions = moves.len(), "partitions move as their ordering requires");
            if topic.is_at_home() { Ok(()) } else { Ok(ledgers.system_loaded(deadline).await?) }
        }
    }
}

/// Follows a change of a topic's `waybill.ordering`, and waits until the deadline for its new replicas to take over.
/// They may need longer to copy its ledgers.
pub async fn on_changed(ledgers: &Ledgers, topic: &Topic, deadline: Instant) -> Result<(), Failure> {
    let system = ledgers.system();
    let Some(topic) = system.topic(topic.id) else { return Ok(()) };
    // A topic with `auto` stays with the network when its last partner goes, so only this step returns it to its owner.
    if Ordering::of(&topic.policy.settings) == Some(Ordering::Auto) && !topic.is_shared() {
        let partitions = topic.ledgers().map(|ledger| ledger.partition);
        let elsewhere = partitions.filter(|partition| !system.are_own(&topic.owner, system.planned(topic, *partition)));
        move_to(ledgers, topic, elsewhere.map(|partition| (partition, Orderer::Owner)).collect(), deadline).await?;
    }
    for ledger in topic.ledgers() {
        let has_moved = || {
            let system = ledgers.system();
            let replicas = ledgers.consensus.global().membership_of(ledger);
            let Some((topic, replicas)) = system.topic(ledger.topic).zip(replicas) else { return Some(()) };
            let is_planned_alone = system.are_of_one_organisation(system.planned(topic, ledger.partition));
            (misplaced(ledgers, &system, topic, ledger).is_none()
                && replicas.is_of_one_organisation() == is_planned_alone)
                .then_some(())
        };
        if ledgers.wait_for(deadline, has_moved).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Whether batches may be acknowledged on a partition.
///
/// Its replicas must be no weaker than its topic's ordering, and what this node sequences must still be able to reach
/// the intended readers.
pub fn is_in_force(node: &Node, replica: &ReplicaHandle) -> bool {
    let system = node.global().system();
    if !replica.membership().is_of_one_organisation() {
        return !system.is_frozen(replica.ledger.topic);
    }
    system
        .topic(replica.ledger.topic)
        .is_none_or(|topic| system.due_orderer(topic) != Some(Orderer::Network) && !is_cut_off(node, &system, topic))
}

/// Whether this node has left the network, or the topic is frozen. An organisation that has left as a whole keeps its
/// private topics.
fn is_cut_off(node: &Node, system: &SystemState, topic: &Topic) -> bool {
    let roster = system.roster();
    roster.member(node.id()).is_none() && roster.owner(node.id()).is_some() || system.is_frozen(topic.id)
}

/// Waits for [`is_in_force`]. The error is for the producer.
pub async fn await_in_force(node: &Node, replica: &ReplicaHandle, deadline: Instant) -> Result<(), &'static str> {
    let system = node.global().system();
    if system.awaits_rejoining(replica.ledger.topic) {
        return Err(crate::ledgers::NOT_REJOINED);
    }
    if system.topic(replica.ledger.topic).is_some_and(|topic| is_cut_off(node, &system, topic)) {
        return Err("this node has left the network, so its batches would reach nobody");
    }
    let mut events = node.topic_events();
    let mut progress = replica.progress();
    let in_force = async {
        while !is_in_force(node, replica) {
            tokio::select! {
                _ = events.next() => {}
                Ok(()) = progress.changed() => {}
            }
        }
    };
    let late = "the topic is now sequenced by the network, whose replicas have not taken this partition over yet";
    timeout_at(deadline, in_force).await.map_err(|_| late)
}
