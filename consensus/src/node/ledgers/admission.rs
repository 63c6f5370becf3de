//! Works out which nodes may submit entries to a ledger.
//!
//! Every node may submit to the system ledger, and the nodes of a topic's parties may submit to its partitions. A node
//! that has been admitted stays admitted until it leaves the network, since it may still have deliveries to report.

use crate::replica::ReplicaHandle;
use std::collections::BTreeSet;
use waybill_ledger::state_machine::{SystemState, Unaccepted};
use waybill_types::{Admission, LedgerId, NodeId};

/// The admission that brings a ledger in step with the system ledger, if it needs one.
pub(crate) fn wanted(system: &SystemState, replica: &ReplicaHandle) -> Option<Admission> {
    let reader = &replica.reader;
    let roster = system.roster();
    let now = reader.submitters();
    let replicas = reader.membership();
    let config = reader.config()?;
    let involved = reader.involved();
    let theirs: Vec<NodeId> = match replica.ledger {
        LedgerId::SYSTEM => roster.members().iter().map(|member| member.node).collect(),
        ledger => {
            let topic = system.topic(ledger.topic)?;
            // The first configuration also has the readers that have never accepted the topic.
            let readers =
                config.readers.iter().filter(|org| system.why_unaccepted(topic, org) != Some(Unaccepted::Unanswered));
            let organisations = topic.parties().chain(readers).chain(&config.writers).chain(&involved.senders);
            organisations.flat_map(|org| roster.nodes_of(org)).map(|node| node.id).collect()
        }
    };
    let mut nodes: BTreeSet<NodeId> = theirs.into_iter().chain(now.present().keys().copied()).collect();
    nodes.retain(|node| replicas.index_of(*node).is_none());
    let there = nodes.iter().filter_map(|node| roster.member(*node));
    let origins: Vec<_> = there.filter(|member| now.present().get(&member.node) != Some(member)).cloned().collect();
    // The other replicas may have admitted a node that our copy of the system ledger does not know yet. Such a node has
    // not left.
    let has_left = |node: &NodeId| roster.member(*node).is_none() && roster.owner(*node).is_some();
    let left: Vec<NodeId> = nodes.into_iter().filter(has_left).collect();
    (!origins.is_empty() || !left.is_empty()).then(|| Admission { number: now.next_admission(), origins, left })
}
