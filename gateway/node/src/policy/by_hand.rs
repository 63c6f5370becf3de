//! Records which partitions an operator has placed by hand.
//!
//! It notes those that an operator has put on one node, because all others grow to three replicas once their owner has
//! three nodes. It also notes those for which an operator has named a partner's node first, because automatic moves do
//! that too, and the two could not be told apart otherwise.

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

const USUAL: char = '0';
const ON_ONE_NODE: char = '1';
const PARTNER_FIRST: char = '2';

/// The value of the hidden setting after these placements: a digit for each partition, up to the last that is not `0`.
pub fn after<'a>(before: &str, placements: impl IntoIterator<Item = (u32, &'a Vec<NodeId>)>) -> Option<String> {
    let flag = |nodes: &[NodeId]| if nodes.len() == 1 { ON_ONE_NODE } else { USUAL };
    with_flags(before, placements.into_iter().map(|(partition, nodes)| (partition, flag(nodes))))
}

fn with_flags(before: &str, changed: impl Iterator<Item = (u32, char)>) -> Option<String> {
    let mut flags: Vec<char> = before.chars().collect();
    for (partition, flag) in changed {
        flags.resize(flags.len().max(partition as usize + 1), USUAL);
        flags[partition as usize] = flag;
    }
    Some(String::from_iter(flags).trim_end_matches(USUAL).to_owned()).filter(|value| !value.is_empty())
}

/// Records an operator's placements of new partitions.
pub async fn note(
    ledgers: &Ledgers,
    topic: &Topic,
    placements: &[(u32, Vec<NodeId>)],
    deadline: Instant,
) -> Result<(), Failure> {
    let value = after(flags(topic), placements.iter().map(|(partition, nodes)| (*partition, nodes)));
    store(ledgers, topic, value, deadline).await
}

/// Records an operator's reassignments. Call it before the move, which would otherwise be undone at once.
pub async fn note_moves(
    ledgers: &Ledgers,
    topic: &Topic,
    placements: &[(u32, Vec<NodeId>)],
    deadline: Instant,
) -> Result<(), Failure> {
    let system = ledgers.system();
    let flag = |nodes: &[NodeId]| match nodes {
        [_] => ON_ONE_NODE,
        [first, ..] if system.org_of(*first) != Some(&topic.owner) => PARTNER_FIRST,
        _ => USUAL,
    };
    let value = with_flags(flags(topic), placements.iter().map(|(partition, nodes)| (*partition, flag(nodes))));
    store(ledgers, topic, value, deadline).await
}

async fn store(ledgers: &Ledgers, topic: &Topic, value: Option<String>, deadline: Instant) -> Result<(), Failure> {
    if value.as_deref().unwrap_or_default() != flags(topic) && ledgers.system().rules().know_manual_placement() {
        let change = AlterSettings { topic: topic.id, changes: vec![(PLACED_BY_HAND.to_owned(), value)] };
        registry::order(ledgers, SystemChange::AlterSettings(change), deadline).await?;
    }
    Ok(())
}

/// Whether an operator may have chosen the order of a partition's replicas in a reassignment. False if it was never
/// moved, and if an automatic move has put a partner's node first.
pub fn may_be_reassigned(system: &SystemState, topic: &Topic, ledger: LedgerId) -> bool {
    system.wanted(ledger).and_then(<[_]>::first).is_some_and(|first| {
        system.org_of(*first) == Some(&topic.owner)
            || has_flag(topic, ledger, PARTNER_FIRST)
            || !system.rules().know_manual_placement()
    })
}

/// Whether an operator chose the single node on which a partition is planned.
pub(super) fn is_placed(node: &Node, system: &SystemState, topic: &Topic, ledger: LedgerId) -> bool {
    has_flag(topic, ledger, ON_ONE_NODE) || was_placed_earlier(node, system, ledger) == Some(true)
}

fn has_flag(topic: &Topic, ledger: LedgerId, flag: char) -> bool {
    flags(topic).as_bytes().get(ledger.partition as usize) == Some(&(flag as u8))
}

fn flags(topic: &Topic) -> &str {
    topic.policy.settings.iter().find(|(name, _)| name == PLACED_BY_HAND).map_or("", |(_, value)| value)
}

/// Guesses whether an operator chose the single node under rules before 0.4, which have no such setting. Under those
/// rules, only an operator chose one node while three were available.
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
        let one = vec![NodeId(1)];
        let three = vec![NodeId(1), NodeId(2), NodeId(3)];
        assert_eq!(after("", [(2, &one), (5, &three)]).as_deref(), Some("001"));
        assert_eq!(after("001", [(2, &three)]), None);
    }
}
