//! Says which of our organisation's nodes are dismissed, and whether a running node still uses one's part of the store.
//!
//! When release 0.4 made a successor on its predecessor's disk, the successor went on storing its payloads under the
//! predecessor's number. Only its own disk says so. A part is therefore adopted only after asking every node that has
//! joined since its owner left.

use super::{Adoption, AdoptionError};
use crate::reconcile::Reconciler;
use crate::siblings;
use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_links::Service;
use waybill_types::{Codec, NodeId};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Tells the organisation's other nodes, when they ask, under which number this one stores its payloads.
pub(in crate::reconcile) fn answer_siblings(reconciler: &Reconciler) {
    let node = &reconciler.node;
    let part = reconciler.connector.leftovers().map_or(node.id(), |leftovers| leftovers.own_part());
    node.services().register(Service::StorePart, move |_, _| ready(Some(part.to_bytes())));
}

/// Whether `origin` is a dismissed node of ours, of which the ledger will never execute another entry.
///
/// Unlike a height, that also decides what the node proposed in blocks that a takeover has left out.
pub(in crate::reconcile) fn can_never_submit(node: &Node, replica: &ReplicaHandle, origin: NodeId) -> bool {
    let submitters = replica.reader.submitters();
    if submitters.present().contains_key(&origin) || !submitters.present().contains_key(&node.id()) {
        return false;
    }
    let Some(later_nodes) = with_later_nodes(node).remove(&origin) else { return false };
    // The ledger has never admitted the node if a takeover has left that block out. But our replica may also just be
    // behind, unless it has admitted a later node or is the only replica.
    let replicas = replica.reader.membership();
    submitters.has_left(origin)
        || later_nodes.iter().any(|later| submitters.present().contains_key(later))
        || replicas.size() == 1 && replicas.index_of(node.id()).is_some()
}

/// Returns our dismissed nodes, each with our present nodes that joined when it left, or later. It returns none if this
/// node is not in the network itself.
pub(super) fn with_later_nodes(node: &Node) -> BTreeMap<NodeId, Vec<NodeId>> {
    let roster = node.roster();
    let present = Vec::from_iter(roster.nodes_of(node.org()).iter().map(|entry| entry.id));
    if !present.contains(&node.id()) {
        return BTreeMap::new();
    }
    among(&roster.generations_of(node.org()), &present)
}

fn among(generations: &[Vec<NodeId>], present: &[NodeId]) -> BTreeMap<NodeId, Vec<NodeId>> {
    let mut dismissed = BTreeMap::new();
    let mut later_nodes = present.to_vec();
    for nodes in generations {
        later_nodes.retain(|node| !nodes.contains(node));
        dismissed.extend(nodes.iter().filter(|node| !present.contains(node)).map(|node| (*node, later_nodes.clone())));
    }
    dismissed
}

impl Adoption {
    /// Whether one of these later nodes stores its own payloads in a dismissed node's part.
    pub(super) async fn is_in_use(&self, dismissed: NodeId, later_nodes: &[NodeId]) -> Result<bool, AdoptionError> {
        let mut silent = None;
        for sibling in siblings::connectors(&self.node).into_iter().filter(|node| later_nodes.contains(node)) {
            match self.part_of(sibling).await {
                Some(part) if part == dismissed => return Ok(true),
                Some(_) => {}
                None => silent = Some(sibling),
            }
        }
        silent.map_or(Ok(false), |sibling| Err(AdoptionError::SiblingSilent { sibling, dismissed }))
    }

    /// Returns `None` if the node is down, or runs a release that does not know the question.
    async fn part_of(&self, sibling: NodeId) -> Option<NodeId> {
        let known = self.known.lock().parts.get(&sibling).copied();
        if known.is_some() {
            return known;
        }
        let answer = self.node.call(sibling, Service::StorePart, Default::default(), ANSWER_TIMEOUT).await.ok()?;
        let part = NodeId::from_bytes(&answer).ok()?;
        self.known.lock().parts.insert(sibling, part);
        Some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_never_ran_beside_a_dismissed_one_may_have_its_disk() {
        let nodes = |numbers: &[u32]| Vec::from_iter(numbers.iter().copied().map(NodeId));
        let generations = [&[1][..], &[1, 2], &[1, 2, 3], &[2, 3, 4], &[2, 4], &[2, 5], &[2, 5, 6]].map(nodes);
        let expected = [1, 3, 4].map(|node| (NodeId(node), nodes(&[5, 6])));
        assert_eq!(among(&generations, &nodes(&[2, 5, 6])), BTreeMap::from(expected));
        let expected = [(NodeId(1), nodes(&[4])), (NodeId(3), Vec::new())];
        assert_eq!(among(&generations[..5], &nodes(&[2, 4])), BTreeMap::from(expected));
        assert_eq!(among(&generations[..3], &nodes(&[1, 2, 3])), BTreeMap::new());
    }
}
