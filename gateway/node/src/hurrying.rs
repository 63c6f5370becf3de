//! When deferred evidence must not wait: before somebody reads it, and before a party loses the means to put it on the ledger.

use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::{Awaited, Node};
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_types::access::AlterAccess;
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, OrgId, TopicId};

/// How long a reader of evidence waits. A countersignature that another node asks for takes up to a second.
const READER_WAITS: Duration = Duration::from_secs(4);
/// How long a slow partner can delay a revocation, a deletion or this node's stop.
const CHANGE_WAITS: Duration = Duration::from_secs(1);

/// Waits until this node's global ledger shows what has happened in a topic so far, or in all topics.
pub async fn before_reading(node: &Node, topic: Option<TopicId>, awaited: Awaited) {
    let ledgers = match topic {
        Some(id) => node.global().system().topic(id).into_iter().flat_map(|topic| topic.ledgers()).collect(),
        None => all(node),
    };
    node.hurry(ledgers, awaited, Instant::now() + READER_WAITS).await;
}

/// Puts this node's own evidence on the ledgers.
pub async fn before_stop(node: &Node) {
    node.hurry(all(node), Awaited::OwnEvidence, Instant::now() + CHANGE_WAITS).await;
}

/// Has all parties put their evidence on ledgers that some of them are about to leave, and countersign it.
pub(crate) async fn before_leaving(node: &Node, ledgers: Vec<LedgerId>) {
    node.hurry(ledgers, Awaited::Countersignature, Instant::now() + CHANGE_WAITS).await;
}

/// The same for the ledgers that a change of ours makes somebody leave.
pub(crate) async fn before_change(node: &Node, change: &SystemChange) {
    let ledgers = match change {
        SystemChange::ChangeNetwork(_) => all(node),
        _ => left_by(&node.global().system(), node.org(), change).iter().flat_map(|topic| topic.ledgers()).collect(),
    };
    before_leaving(node, ledgers).await;
}

fn left_by<'a>(system: &'a SystemState, org: &'a OrgId, change: &'a SystemChange) -> Vec<&'a std::sync::Arc<Topic>> {
    match change.unnumbered() {
        SystemChange::DeleteTopic(id) => Vec::from_iter(system.topic(*id)),
        SystemChange::EndPartnerHold(end) if end.revoked => Vec::from_iter(system.topic(end.topic)),
        SystemChange::AlterAccess(AlterAccess { removed, added }) => {
            // An added grant may replace one that lasts longer.
            let ending = removed.iter().chain(added.iter().filter(|grant| !grant.allow || grant.until_ms.is_some()));
            ending.flat_map(|grant| system.topics_matching(org, &grant.topics)).collect()
        }
        SystemChange::Respond(respond) if !respond.response.accepts() => match &respond.topic {
            Some(name) => Vec::from_iter(system.topic_of(&respond.owner, name)),
            None => system.topics_owned_by(&respond.owner).collect(),
        },
        _ => Vec::new(),
    }
}

fn all(node: &Node) -> Vec<LedgerId> {
    node.replicas().iter().map(|replica| replica.ledger).collect()
}
