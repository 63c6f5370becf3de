//! Which partitions an operator has put on one node. All others grow to three replicas once their owner has three nodes.

use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_protocol::error::Failure;
use waybill_types::access::AlterSettings;
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, Member, NodeId};

use super::settings::PLACED_BY_HAND;
use crate::ledgers::Ledgers;
use crate::registry;

/// The value of the hidden setting after these placements: a `1` or a `0` for each partition, up to the last `1`.
pub fn after<'a>(before: &str, placements: impl IntoIterator<Item = (u32, &'a Vec<NodeId>)>) -> Option<String> {
    let mut flags: Vec<char> = before.chars().collect();
    for (partition, nodes) in placements {
        flags.resize(flags.len().max(partition as usize + 1), '0');
        flags[partition as usize] = if nodes.len() == 1 { '1' } else { '0' };
    }
    Some(String::from_iter(flags).trim_end_matches('0').to_owned()).filter(|value| !value.is_empty())
}

/// Records an operator's placements. It comes before the move, which would otherwise be undone at once.
pub async fn note(
    ledgers: &Ledgers,
    topic: &Topic,
    placements: &[(u32, Vec<NodeId>)],
    deadline: Instant,
) -> Result<(), Failure> {
    let value = after(flags(topic), placements.iter().map(|(partition, nodes)| (*partition, nodes)));
    if value.as_deref().unwrap_or_default() != flags(topic) && ledgers.system().rules().know_manual_placement() {
        let change = AlterSettings { topic: topic.id, changes: vec![(PLACED_BY_HAND.to_owned(), value)] };
        registry::order(ledgers, SystemChange::AlterSettings(change), deadline).await?;
    }
    Ok(())
}

/// For a partition that is planned for one node.
pub(super) fn is_placed(node: &Node, system: &SystemState, topic: &Topic, ledger: LedgerId) -> bool {
    flags(topic).as_bytes().get(ledger.partition as usize) == Some(&b'1')
        || was_placed_earlier(node, system, ledger) == Some(true)
}

fn flags(topic: &Topic) -> &str {
    topic.policy.settings.iter().find(|(name, _)| name == PLACED_BY_HAND).map_or("", |(_, value)| value)
}

/// Rules before 0.4 have no such setting. There, only an operator chose one node while three were at hand.
fn was_placed_earlier(node: &Node, system: &SystemState, ledger: LedgerId) -> Option<bool> {
    let first = system.first_body(ledger)?.config.filter(|config| !config.rules.know_manual_placement())?;
    let are_three_of_ours = |members: &[Member]| {
        members
            .iter()
            .filter(|member| member.org == *node.org() && system.roster().member(member.node).is_some())
            .count()
            >= 3
    };
    let terms = node.global().terms_of(ledger)?;
    Some(match terms.iter().rfind(|term| term.membership.size() > 1) {
        Some(term) => {
            !terms.rules_at(term.base + 1, first.rules).know_manual_placement()
                && are_three_of_ours(&term.membership.members)
        }
        None => are_three_of_ours(&first.origins),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_partitions_on_one_node_are_flagged() {
        let (one, three) = (vec![NodeId(1)], vec![NodeId(1), NodeId(2), NodeId(3)]);
        assert_eq!(after("", [(2, &one), (5, &three)]).as_deref(), Some("001"));
        assert_eq!(after("001", [(2, &three)]), None);
    }
}
