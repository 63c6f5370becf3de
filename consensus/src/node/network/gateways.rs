//! Decides which nodes of our organisation serve a ledger to clients, and which nodes follow it.
//!
//! Faults are counted per organisation, so an organisation normally runs at most one replica of a partition. Its
//! clients must keep working when that node is down. All its nodes therefore follow the ledgers that it may see as
//! *learners*, which get blocks but do not vote. An organisation without a replica has only learners.

use super::roster::Network;
use std::collections::BTreeSet;
use waybill_ledger::state_machine::SystemState;
use waybill_types::{LedgerId, Membership, NodeId};

/// Our organisation's nodes that serve a ledger to clients, in order of preference: the one with a replica, then
/// the others in an order that varies by partition.
pub(crate) fn gateways(network: &Network, ledger: LedgerId, members: &Membership) -> Vec<NodeId> {
    let roster = network.roster();
    let nodes = roster.nodes_of(network.org());
    // If the organisation has connectors, a node without one cannot serve its clients.
    let trades = nodes.iter().any(|node| node.connector_address.is_some());
    let serving = nodes.iter().filter(|node| !trades || node.connector_address.is_some());
    let mut nodes = preferred(serving.map(|node| node.id).collect(), ledger, members);
    let system = network.system();
    // As in Kafka, a reassignment names the preferred leader first. That matters where an organisation has several
    // replicas.
    if system.wanted(ledger).is_some() && system.rules().balance_load() {
        nodes.sort_by_key(|node| members.index_of(*node).unwrap_or(usize::MAX));
    }
    nodes
}

/// The nodes that get each certificate of a ledger, and may fetch its blocks and submit through its members: every
/// node of an organisation that may see it, and its future replicas.
pub(crate) fn learners(network: &Network, system: &SystemState, ledger: LedgerId) -> BTreeSet<NodeId> {
    let roster = network.roster();
    if ledger == LedgerId::SYSTEM {
        return match system.hides_members() {
            true => roster.core().flat_map(|org| roster.nodes_of(org)).map(|node| node.id).collect(),
            false => roster.members().iter().map(|member| member.node).collect(),
        };
    }
    let Some(topic) = system.topic(ledger.topic) else { return BTreeSet::new() };
    let keep_it = topic.parties().flat_map(|org| roster.nodes_of(org)).map(|node| node.id);
    keep_it.chain(system.wanted(ledger).into_iter().flatten().copied()).collect()
}

/// The nodes that may have a ledger's blocks, regardless of who sequences it now. Only a member needs this list,
/// because Raft tells the core of every epoch.
pub(crate) fn sources(network: &Network, ledger: LedgerId) -> BTreeSet<NodeId> {
    if !network.is_member() {
        return BTreeSet::new();
    }
    let system = network.system();
    let roster = network.roster();
    let topic = system.topic(ledger.topic);
    // The core must not hear of a private topic.
    let organisations =
        roster.core().filter(|_| !system.is_at_home(ledger.topic)).chain(topic.map(|topic| &topic.owner));
    let planned = topic.into_iter().flat_map(|topic| system.planned(topic, ledger.partition)).copied();
    organisations.flat_map(|org| roster.nodes_of(org)).map(|node| node.id).chain(planned).collect()
}

fn preferred(mut nodes: Vec<NodeId>, ledger: LedgerId, members: &Membership) -> Vec<NodeId> {
    if !nodes.is_empty() {
        let turn = ledger.partition as usize + usize::from(ledger.topic.0[0]);
        let start = turn % nodes.len();
        nodes.rotate_left(start);
    }
    nodes.sort_by_key(|node| members.index_of(*node).is_none());
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::{Member, OrgId, PublicKey, TopicId};

    #[test]
    fn a_replica_comes_first_and_the_others_take_turns() {
        let member = Member { node: NodeId(2), org: OrgId::new("acme").unwrap(), key: PublicKey([0; 32]) };
        let members = Membership { epoch: 1, members: vec![member] };
        let of = |partition, nodes: &[u32]| -> Vec<u32> {
            let nodes = nodes.iter().copied().map(NodeId).collect();
            let ledger = LedgerId::new(TopicId([0; 16]), partition);
            preferred(nodes, ledger, &members).into_iter().map(|node| node.0).collect()
        };
        assert_eq!((of(0, &[1, 2, 3]), of(1, &[1, 2, 3])), (vec![2, 1, 3], vec![2, 3, 1]));
        assert_eq!((of(0, &[5, 6]), of(1, &[5, 6])), (vec![5, 6], vec![6, 5]), "without a replica");
        assert!(of(3, &[]).is_empty());
    }
}
