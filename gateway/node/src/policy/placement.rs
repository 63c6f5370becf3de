//! Chooses the nodes that run a partition's replicas: 3f + 1 nodes of different organisations, or those that a client
//! names. An organisation gets several replicas only in a network that began with fewer than four, whose founders
//! agreed to share trust.

use crate::ledgers::Ledgers;
use std::collections::{BTreeMap, BTreeSet};
use waybill_consensus::load::Load;
use waybill_ledger::contract::{SystemState, Topic};
use waybill_ledger::placement::{BFT_FACTOR_MIN, REPLICATION_FACTORS, shared_factor_max, spread};
use waybill_pbft::primary_of;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::{LedgerId, NodeId, OrgId};

/// The default and minimum replication factor: 4, if there are that many organisations.
pub fn default_replication_factor(ledgers: &Ledgers) -> usize {
    let system = ledgers.system();
    default_factor(replicas_max(&system, &nodes_by_organisation(&system)))
}

fn default_factor(replicas_max: usize) -> usize {
    REPLICATION_FACTORS.into_iter().find(|factor| *factor <= replicas_max.min(BFT_FACTOR_MIN)).unwrap_or(1)
}

/// The number of independent fault domains: organisations, or nodes if trust is shared.
fn replicas_max(system: &SystemState, organisations: &[Vec<NodeId>]) -> usize {
    match system.shares_trust() && organisations.len() < BFT_FACTOR_MIN {
        true => shared_factor_max(organisations),
        false => organisations.len(),
    }
}

/// In the order of the organisations' first nodes.
fn nodes_by_organisation(system: &SystemState) -> Vec<Vec<NodeId>> {
    let mut nodes: BTreeMap<&OrgId, Vec<NodeId>> = BTreeMap::new();
    system.roster().members().iter().for_each(|member| nodes.entry(&member.org).or_default().push(member.node));
    let mut nodes: Vec<_> = nodes.into_values().collect();
    nodes.sort_unstable();
    nodes
}

/// Places a partition on 1, 4 or 7 nodes, as far as the network allows. A topic that is visible only to its parties is
/// placed on as few other organisations as possible.
pub fn place(
    ledgers: &Ledgers,
    replication_factor: i16,
    ledger: LedgerId,
    parties: Option<&BTreeSet<&OrgId>>,
) -> Result<Vec<NodeId>, Failure> {
    let system = ledgers.system();
    let mut organisations = nodes_by_organisation(&system);
    let replicas_max = replicas_max(&system, &organisations);
    let default = default_factor(replicas_max);
    if default < default_factor(system.founding_organisations()) {
        let reason = format!(
            "{} organisations are left, and a partition needs four: assign it to one node, which the others would have to trust, \
             or let another organisation join",
            organisations.len()
        );
        return Err(Failure::new(Refusal::InvalidReplicationFactor, reason));
    }
    let wanted = if replication_factor == -1 { default } else { usize::try_from(replication_factor).unwrap_or(0) };
    if wanted == 0 {
        return Err(Failure::new(Refusal::InvalidReplicationFactor, "replication factor must be -1 or above 0"));
    }
    let at_least = |factor: &usize| *factor >= wanted;
    let factor = if wanted <= default { Some(default) } else { REPLICATION_FACTORS.into_iter().rev().find(at_least) };
    let Some(factor) = factor.filter(|factor| *factor <= replicas_max) else {
        let count = organisations.len();
        let reason = format!("replication factor {wanted}: the network has {count} organisations with nodes");
        return Err(Failure::new(Refusal::InvalidReplicationFactor, reason));
    };
    if let Some(parties) = parties {
        let is_party = |node: &NodeId| system.org_of(*node).is_some_and(|org| parties.contains(org));
        organisations.sort_by_key(|nodes| !nodes.first().is_some_and(is_party));
        organisations.truncate(factor);
    }
    let (load, mut nodes) = (ledgers.consensus.load(), spread(&organisations, factor, ledger.partition as usize));
    replace_slow(load, &organisations, &mut nodes);
    order_primaries(load, ledger, &mut nodes);
    Ok(nodes)
}

/// Replaces a slow node by a quicker one of its organisation. Another organisation gets its seat only if the node is away: otherwise a
/// partner could gain seats by claiming to be idle.
fn replace_slow(load: &Load, organisations: &[Vec<NodeId>], nodes: &mut [NodeId]) {
    for at in 0..nodes.len() {
        let (node, is_free) = (nodes[at], |other: &NodeId| !nodes.contains(other));
        let of_same = organisations.iter().filter(|others| others.contains(&node)).flatten().copied().filter(is_free);
        let of_others = organisations.iter().filter(|others| load.is_away(node) && others.iter().all(is_free));
        let better = load.better_than(node, of_same).or_else(|| load.better_than(node, of_others.flatten().copied()));
        nodes[at] = better.unwrap_or(node);
    }
}

/// Puts slow nodes where they become primary last.
fn order_primaries(load: &Load, ledger: LedgerId, nodes: &mut [NodeId]) {
    let first = usize::from(primary_of(ledger, nodes.len(), 0));
    nodes.rotate_left(first);
    load.slow_last(nodes);
    nodes.rotate_right(first);
}

/// The nodes of a topic's first partition, rotated so that another one is the primary.
pub fn like_the_first(ledgers: &Ledgers, topic: &Topic, partition: usize) -> Vec<NodeId> {
    let mut nodes = replicas(ledgers, topic, 0);
    let turn = partition % nodes.len().max(1);
    nodes.rotate_left(turn);
    order_primaries(ledgers.consensus.load(), LedgerId::new(topic.id, partition as u32), &mut nodes);
    nodes
}

/// Validates a client's assignment of the partitions from `first` on, as Kafka does: consecutive indexes, and no broker
/// twice in one partition.
pub fn assigned(
    ledgers: &Ledgers,
    first: usize,
    assignments: impl IntoIterator<Item = (i32, Vec<i32>)>,
) -> Result<Vec<Vec<NodeId>>, Failure> {
    let invalid = |reason: String| Failure::new(Refusal::InvalidReplicaAssignment, reason);
    let assignments: BTreeMap<i32, Vec<i32>> = assignments.into_iter().collect();
    if !assignments.keys().copied().eq((first as i32..).take(assignments.len())) {
        return Err(invalid(format!("partitions must be numbered without a gap from {first} on")));
    }
    let placed =
        assignments.into_iter().map(|(partition, replicas)| assigned_to(ledgers, partition as usize, replicas));
    placed.collect()
}

/// Validates the assignment of one partition.
pub fn assigned_to(
    ledgers: &Ledgers,
    partition: usize,
    replicas: impl IntoIterator<Item = i32>,
) -> Result<Vec<NodeId>, Failure> {
    let invalid =
        |reason: String| Failure::new(Refusal::InvalidReplicaAssignment, format!("partition {partition}: {reason}"));
    let system = ledgers.system();
    let (mut nodes, mut organisations) = (Vec::new(), BTreeSet::new());
    for id in replicas {
        let node = u32::try_from(id).ok().map(NodeId);
        let known = node.and_then(|node| Some((node, system.org_of(node)?)));
        let (node, org) = known.ok_or_else(|| invalid(format!("the network has no node {id}")))?;
        if nodes.contains(&node) {
            return Err(invalid(format!("node {node} is named twice")));
        }
        if !organisations.insert(org) && !system.shares_trust() {
            return Err(invalid(format!("two replicas belong to {org}, so both could fail or lie at once")));
        }
        nodes.push(node);
    }
    if !REPLICATION_FACTORS.contains(&nodes.len()) {
        return Err(invalid(format!("{} replicas tolerate no more faults than fewer do: use 1, 4 or 7", nodes.len())));
    }
    if !system.check_placement(&nodes) {
        let reason =
            "an organisation can have several replicas only if every other one has some, and it cannot decide alone";
        return Err(invalid(reason.into()));
    }
    Ok(nodes)
}

/// A partition whose replicas are not yet those that its owner chose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moving {
    /// The current replicas.
    pub now: Vec<NodeId>,
    /// The target replicas.
    pub wanted: Vec<NodeId>,
}

impl Moving {
    /// `None` if the partition is not moving.
    pub fn of(ledgers: &Ledgers, topic: &Topic, partition: usize) -> Option<Self> {
        let now = replicas(ledgers, topic, partition);
        let wanted = ledgers.system().wanted(LedgerId::new(topic.id, partition as u32))?.to_vec();
        (now != wanted).then_some(Moving { now, wanted })
    }
}

/// A partition's current replicas, according to our copy of the global ledger.
pub fn replicas(ledgers: &Ledgers, topic: &Topic, partition: usize) -> Vec<NodeId> {
    let members = ledgers.consensus.global().membership_of(LedgerId::new(topic.id, partition as u32));
    let nodes = members.map(|members| members.members.iter().map(|member| member.node).collect());
    nodes.unwrap_or_else(|| topic.partitions.get(partition).cloned().unwrap_or_default())
}
