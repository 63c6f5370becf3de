//! Describes for the operator what the loss of one disk would cost.

use waybill_consensus::node::Node;
use waybill_types::LedgerId;

use super::problem::some_of;
use crate::backup::keeps_system_ledger_alone;
use crate::newcomers::COPYING_NODES_MIN;
use waybill_types::plural::count;

/// Describes the cost in words that continue the sentence "The loss of one disk would cost".
pub fn cost_of_a_lost_disk(node: &Node, has_backup: bool) -> String {
    let system = node.global().system();
    let nodes = system.roster().nodes_of(node.org());
    let own = || system.topics_owned_by(node.org());
    if nodes.len() <= 1 {
        let private = own().filter(|topic| topic.is_at_home()).count();
        let extent = if has_backup { "what is newer than the last backup in" } else { "all of" };
        return format!(
            "{extent}: users, groups, {}, and the batches that no partner has pulled",
            count(private, "private topic")
        );
    }
    let is_single = |ledger| node.replica(ledger).is_some_and(|replica| replica.membership().size() == 1);
    let single: Vec<_> = own().filter(|topic| topic.ledgers().any(is_single)).map(|topic| topic.name.clone()).collect();
    let away = nodes.iter().filter(|other| !node.responds(other.id)).count();
    let costs = [
        (!single.is_empty()).then(|| {
            format!("the last writes to {} that one node sequences ({})", count(single.len(), "topic"), some_of(single))
        }),
        match nodes.iter().filter(|node| node.connector_address.is_some()).count() {
            1 => Some("the batches that neither a partner nor a backup has, since one node stores them".to_owned()),
            2..COPYING_NODES_MIN => Some("the batches that are not copied to the other node yet".to_owned()),
            _ => None,
        },
        (2 * (nodes.len() - away).saturating_sub(1) <= nodes.len())
            .then(|| "an outage until `waybill recover`, since no majority of our nodes would be left".to_owned()),
    ];
    let costs: Vec<_> = costs.into_iter().flatten().collect();
    if costs.is_empty() { "nothing that was acknowledged with acks=all".to_owned() } else { costs.join("; ") }
}

/// What to tell the operator of the only node that has the system ledger. `backup_ms` is the moment that its last
/// backup shows.
pub fn risk_to_system_ledger(node: &Node, backup_ms: Option<u64>) -> Option<String> {
    let global = node.global();
    if !keeps_system_ledger_alone(node) {
        return None;
    }
    let state = match (backup_ms, global.header(LedgerId::SYSTEM, global.system_version())) {
        (None, _) => "It has no backup".to_owned(),
        (Some(_), Err(error)) => format!("It CANNOT BE READ, so the last backup may lack changes: {error}"),
        (Some(backup_ms), Ok(Some(last))) if backup_ms < last.time_ms => {
            "It has CHANGED since the last backup".to_owned()
        }
        (Some(_), Ok(_)) => "The last backup has all of it".to_owned(),
    };
    Some(format!(
        "only this node has the system ledger, since members are hidden: add two more nodes, or run `waybill backup --if-due` \
         every few minutes, as `waybill install` does. {state}"
    ))
}
