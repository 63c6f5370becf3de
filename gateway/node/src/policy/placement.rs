//! Chooses the nodes that run a partition's replicas.
//!
//! They are 3f + 1 nodes of different organisations, one or three of the owner's nodes, or the nodes that a client
//! names. Where several organisations sequence a partition, each gets only one replica. The exception is a network that
//! began with fewer than four organisations, whose founders agreed to share trust.

use crate::ledgers::{Ledgers, turn};
use std::collections::{BTreeMap, BTreeSet};
use waybill_consensus::load::Load;
use waybill_ledger::placement::{BFT_FACTOR_MIN, OWN_FACTOR_MAX, REPLICATION_FACTORS, shared_factor_max, spread};
use waybill_ledger::state_machine::{Orderer, Ordering, SystemState, Topic, Visibility};
use waybill_pbft::primary_of;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::digest::Hasher;
use waybill_types::{LedgerId, NodeId, OrgId, TopicId};

/// The default and minimum replication factor of a new private topic with this ordering.
pub fn default_replication_factor(ledgers: &Ledgers, ordering: Ordering) -> usize {
    let system = ledgers.system();
    if ordering != Ordering::Network && system.rules().know_owner_ordering() {
        return own_factor(system.roster().nodes_of(&ledgers.org).len());
    }
    default_factor(replicas_max(&system, &nodes_by_organisation(&system, system.roster().core().chain([&ledgers.org]))))
}

/// Returns how many of an owner's own nodes sequence a partition: one or three. Two would tolerate no more faults than
/// one, and would need both nodes.
fn own_factor(nodes: usize) -> usize {
    if nodes >= OWN_FACTOR_MAX { OWN_FACTOR_MAX } else { 1 }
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

/// Groups the nodes by organisation, in the order of each organisation's first node.
fn nodes_by_organisation<'a>(system: &SystemState, organisations: impl Iterator<Item = &'a OrgId>) -> Vec<Vec<NodeId>> {
    let nodes_of = |org| system.roster().nodes_of(org).iter().map(|node| node.id).collect::<Vec<_>>();
    let mut nodes: Vec<_> = BTreeSet::from_iter(organisations).into_iter().map(nodes_of).collect();
    nodes.retain(|nodes| !nodes.is_empty());
    nodes.sort_unstable();
    nodes
}

/// Returns who sequences a topic's new partitions.
pub fn orderer_of(system: &SystemState, topic: &Topic) -> Orderer {
    let is_auto = Ordering::of(&topic.policy.settings) == Some(Ordering::Auto) && system.rules().know_owner_ordering();
    let has_stayed = topic.partitions.is_empty() || system.are_own(&topic.owner, system.planned(topic, 0));
    system.due_orderer(topic).unwrap_or(if is_auto && has_stayed { Orderer::Owner } else { Orderer::Network })
}

/// Places the partitions of one of our topics.
pub struct Placer<'a> {
    load: &'a Load,
    topic: TopicId,
    /// The nodes of the organisations that may get seats, in the order in which they do.
    organisations: Vec<Vec<NodeId>>,
    factor: usize,
}

impl<'a> Placer<'a> {
    /// Prepares to place a topic's partitions.
    ///
    /// The owner's node is a replica and the first primary. Under the network's ordering, readers and writers that vote
    /// come next, and then the rest of the core, in an order that differs from topic to topic. A topic that only its
    /// parties may see uses as few other organisations as possible.
    pub fn new(
        ledgers: &'a Ledgers,
        topic: &Topic,
        orderer: Orderer,
        replication_factor: i16,
    ) -> Result<Self, Failure> {
        let system = ledgers.system();
        let mut organisations = nodes_by_organisation(&system, system.orderers(topic));
        let factor = match orderer {
            Orderer::Network => {
                network_factor(&system, &organisations, replication_factor)?.max(system.due_factor(topic))
            }
            Orderer::Owner if replication_factor == -1 || (1..=BFT_FACTOR_MIN as i16).contains(&replication_factor) => {
                own_factor(system.roster().nodes_of(&topic.owner).len())
            }
            Orderer::Owner => {
                let reason = format!(
                    "replication factor {replication_factor}: one or three of its nodes sequence an owner's topic"
                );
                return Err(Failure::new(Refusal::InvalidReplicationFactor, reason));
            }
        };
        organisations.sort_by_cached_key(|nodes| {
            nodes.first().and_then(|node| system.org_of(*node)).map(|org| rank(topic, org))
        });
        match (orderer, topic.visibility()) {
            (Orderer::Owner, _) => {
                organisations.truncate(1);
                organisations.iter_mut().for_each(|nodes| leave_out_absent(ledgers, nodes, factor));
            }
            (Orderer::Network, Visibility::Parties) => organisations.truncate(factor),
            (Orderer::Network, Visibility::Network) => {}
        }
        Ok(Placer { load: ledgers.consensus.load(), topic: topic.id, organisations, factor })
    }

    /// A partition's nodes, in the order of their indices.
    pub fn place(&self, partition: u32) -> Vec<NodeId> {
        let ledger = LedgerId::new(self.topic, partition);
        // A multiple of the number of organisations keeps them in their order, and rotates the nodes within each.
        let mut nodes = spread(&self.organisations, self.factor, turn(ledger) * self.organisations.len());
        replace_slow(self.load, &self.organisations, &mut nodes);
        order_primaries(self.load, ledger, &mut nodes, usize::from(self.organisations.len() > 1));
        nodes
    }
}

/// Leaves out those of our nodes that are down, as long as `factor` nodes are left. During a replacement both the old
/// node and the new one may be down, and a partition with replicas on both could not be written.
fn leave_out_absent(ledgers: &Ledgers, nodes: &mut Vec<NodeId>, factor: usize) {
    while nodes.len() > factor
        && let Some(absent) = nodes.iter().position(|node| !ledgers.consensus.responds(*node))
    {
        nodes.remove(absent);
    }
}

/// Returns an organisation's sort key for a topic. Organisations get seats in ascending order of it.
fn rank(topic: &Topic, org: &OrgId) -> (bool, bool, [u8; 32]) {
    let lot = Hasher::digest(b"waybill-seats-v1", &[&topic.id.0[..], org.as_str().as_bytes()].concat());
    (*org != topic.owner, !topic.parties().any(|party| party == org), lot.0)
}

/// 1, 4 or 7, as far as the network allows.
fn network_factor(
    system: &SystemState,
    organisations: &[Vec<NodeId>],
    replication_factor: i16,
) -> Result<usize, Failure> {
    let replicas_max = replicas_max(system, organisations);
    let default = default_factor(replicas_max);
    if default < default_factor(system.founding_organisations()) {
        let reason = format!(
            "{} organisations are left, and a partition needs four: set waybill.ordering=owner, which the others would have to trust, \
             assign it to one node, or let another organisation join",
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
    factor.filter(|factor| *factor <= replicas_max).ok_or_else(|| {
        let count = organisations.len();
        let reason = format!(
            "replication factor {wanted}: the network has {count} organisations with nodes that can sequence this topic"
        );
        Failure::new(Refusal::InvalidReplicationFactor, reason)
    })
}

/// Replaces a slow node by a quicker one of its organisation. Another organisation gets its seat only if the node is
/// away: otherwise a partner could gain seats by claiming to be idle.
fn replace_slow(load: &Load, organisations: &[Vec<NodeId>], nodes: &mut [NodeId]) {
    for at in 0..nodes.len() {
        let node = nodes[at];
        let is_free = |other: &NodeId| !nodes.contains(other);
        let of_same = organisations.iter().filter(|others| others.contains(&node)).flatten().copied().filter(is_free);
        let of_others = organisations.iter().filter(|others| load.is_away(node) && others.iter().all(is_free));
        let better = load.better_than(node, of_same).or_else(|| load.better_than(node, of_others.flatten().copied()));
        nodes[at] = better.unwrap_or(node);
    }
}

/// Orders nodes so that they become primary one after the other, slow ones last. The first `fixed` keep their turns.
fn order_primaries(load: &Load, ledger: LedgerId, nodes: &mut [NodeId], fixed: usize) {
    load.slow_last(nodes.get_mut(fixed..).unwrap_or_default());
    nodes.rotate_right(usize::from(primary_of(ledger, nodes.len(), 0)));
}

/// The nodes of a topic's first partition, ordered so that the owner's is the primary.
pub fn like_the_first(ledgers: &Ledgers, topic: &Topic, partition: u32) -> Vec<NodeId> {
    let system = ledgers.system();
    let mut nodes = replicas(ledgers, topic, 0);
    nodes.sort_by_key(|node| system.org_of(*node) != Some(&topic.owner));
    order_primaries(ledgers.consensus.load(), LedgerId::new(topic.id, partition), &mut nodes, 1);
    nodes
}

/// Refuses a client's assignment that the topic's ordering would undo, or that names a member without a part in the
/// topic.
pub fn check_ordering(system: &SystemState, topic: &Topic, nodes: &[NodeId]) -> Result<(), Failure> {
    if let Some(org) = system.unasked(topic, nodes) {
        let reason =
            format!("{org} is a member, and votes only on topics that are shared with it and that it has accepted");
        return Err(Failure::new(Refusal::InvalidReplicaAssignment, reason));
    }
    let reason = match system.due_orderer(topic) {
        Some(Orderer::Owner) if !system.are_own(&topic.owner, nodes) => {
            "its owner sequences this topic: name one or three of its nodes, or change waybill.ordering"
        }
        Some(Orderer::Network) if system.are_of_one_organisation(nodes) => {
            "the network sequences this topic: name nodes of several organisations, or change waybill.ordering"
        }
        Some(Orderer::Network) if nodes.len() < system.due_factor(topic) => {
            "with waybill.ordering=auto a topic has as many replicas as the system ledger: name that many, or set it to network"
        }
        _ => return Ok(()),
    };
    Err(Failure::new(Refusal::InvalidReplicaAssignment, reason))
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
    let mut nodes = Vec::new();
    let mut organisations = BTreeSet::new();
    let mut repeated = None;
    for id in replicas {
        let node = u32::try_from(id).ok().map(NodeId);
        let known = node.and_then(|node| Some((node, system.org_of(node)?)));
        let (node, org) = known.ok_or_else(|| invalid(format!("the network has no node {id}")))?;
        if nodes.contains(&node) {
            return Err(invalid(format!("node {node} is named twice")));
        }
        if !organisations.insert(org) {
            repeated.get_or_insert(org);
        }
        nodes.push(node);
    }
    if system.are_own(&ledgers.org, &nodes) && system.check_placement(&ledgers.org, &nodes) {
        return Ok(nodes);
    }
    if let Some(org) = repeated.filter(|_| !system.shares_trust()) {
        return Err(invalid(format!("two replicas belong to {org}, so both could fail or lie at once")));
    }
    let own = system.roster().nodes_of(&ledgers.org);
    if nodes.len() == 1 && !organisations.contains(&ledgers.org) && !own.is_empty() {
        let named = nodes[0];
        let instead = own[partition % own.len()].id;
        tracing::warn!(partition, %named, %instead, "a single replica must be on a node of the topic's owner");
        return Ok(vec![instead]);
    }
    if let Some(org) = organisations.iter().find(|org| !system.is_willing(org, &ledgers.org)) {
        return Err(invalid(format!("{org} is a member, and has not asked to vote on others' topics")));
    }
    if !REPLICATION_FACTORS.contains(&nodes.len()) {
        return Err(invalid(format!("{} replicas tolerate no more faults than fewer do: use 1, 4 or 7", nodes.len())));
    }
    if !system.check_placement(&ledgers.org, &nodes) {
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
