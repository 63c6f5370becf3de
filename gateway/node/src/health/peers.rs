//! Describes the network's nodes as this node sees them, and compares its clock with theirs.

use std::collections::BTreeMap;
use waybill_consensus::node::{Contact, Node, NodeStatus};
use waybill_types::{NodeId, OrgId};

/// A node of the network.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("node {node} of {org}")]
pub struct Peer {
    /// The node's number in the network.
    pub node: NodeId,
    /// The organisation that runs the node.
    pub org: OrgId,
    /// Whether it is this node.
    pub is_self: bool,
    /// Whether the node belongs to the core or to our own organisation. Any other node may be off for weeks, and has no
    /// say in what time it is.
    pub counts: bool,
    /// Whether its link is up and it responds. True for this node.
    pub connected: bool,
    /// The peer's clock minus ours. `None` if the peer is not connected, or runs release 0.1.
    pub clock_offset_ms: Option<i64>,
    /// The release that it last claimed to run. A partner chooses this text.
    pub release: Option<String>,
}

/// Returns the nodes to which this node links, and this node itself unless it has left the network.
pub fn peers(node: &Node) -> Vec<Peer> {
    let contacts = node.contacts().into_iter().chain([Contact { node: node.id(), clock_offset_ms: Some(0) }]);
    let contacts: BTreeMap<NodeId, Contact> = contacts.map(|contact| (contact.node, contact)).collect();
    let peer = |status: NodeStatus| {
        let contact = contacts.get(&status.node);
        Peer {
            node: status.node,
            counts: status.is_core || status.org == *node.org(),
            org: status.org,
            is_self: status.node == node.id(),
            connected: contact.is_some(),
            clock_offset_ms: contact.and_then(|contact| contact.clock_offset_ms),
            release: status.about.map(|about| about.program),
        }
    };
    node.rules().nodes.into_iter().map(peer).collect()
}

/// Our clock minus the median of the organisations' clocks, our own included.
///
/// An organisation has one vote however many nodes it runs, and a tie goes in our favour. So one partner cannot make us
/// unready, whatever it claims and whoever else is away.
pub fn clock_offset_ms(peers: &[Peer]) -> i64 {
    let mut by_org = BTreeMap::<&OrgId, Vec<i64>>::new();
    for peer in peers.iter().filter(|peer| peer.counts) {
        by_org.entry(&peer.org).or_default().extend(peer.clock_offset_ms);
    }
    median(by_org.into_values().filter_map(median).collect()).unwrap_or(0).saturating_neg()
}

/// For an even count, the value between the middle two that is nearest to zero.
fn median(mut offsets: Vec<i64>) -> Option<i64> {
    offsets.sort_unstable();
    let low = offsets[offsets.len().checked_sub(1)? / 2];
    Some(0.clamp(low, offsets[offsets.len() / 2]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// This node is at acme.
    fn offset(others: &[(&str, Option<i64>)]) -> i64 {
        let peer = |(index, (org, clock_offset_ms)): (usize, &(&str, Option<i64>))| Peer {
            node: NodeId(index as u32),
            org: OrgId::new(org).unwrap(),
            is_self: index == 0,
            counts: !org.starts_with("member"),
            connected: true,
            clock_offset_ms: *clock_offset_ms,
            release: None,
        };
        clock_offset_ms(&[("acme", Some(0))].iter().chain(others).enumerate().map(peer).collect::<Vec<_>>())
    }

    #[test]
    fn a_clock_is_off_when_most_organisations_say_so() {
        assert_eq!(offset(&[("b", Some(-HOUR)), ("c", Some(-HOUR)), ("d", Some(-HOUR))]), HOUR);
        assert_eq!(offset(&[("b", Some(HOUR)), ("c", Some(HOUR)), ("d", None)]), -HOUR);
        assert_eq!(offset(&[("acme", Some(HOUR)), ("acme", Some(HOUR))]), -HOUR, "the only organisation");
    }

    #[test]
    fn one_partner_cannot_put_our_clock_in_the_wrong() {
        for wrong in [HOUR, -HOUR, i64::MAX, i64::MIN] {
            assert_eq!(offset(&[("b", Some(wrong)), ("c", None), ("d", None)]), 0);
            assert_eq!(offset(&[("b", Some(wrong)), ("b", Some(wrong)), ("b", Some(wrong)), ("c", Some(0))]), 0);
        }
        assert_eq!(offset(&[]), 0);
    }
}
