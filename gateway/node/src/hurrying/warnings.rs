//! Says in words which evidence may be missing, why, and what to do about it.
//!
//! The sentences name only topics and parties that this node knows from its own ledgers, so they tell a hidden member
//! nothing new.

use std::collections::BTreeSet;
use waybill_consensus::node::{Lack, Node, Outstanding};
use waybill_types::plural::count;
use waybill_types::{LedgerId, OrgId};

/// The most sentences that are shown. A hub can have hundreds of partners that are away, and the sentences travel in a
/// response's headers.
const SENTENCES_MAX: usize = 10;
const LEDGERS_NAMED_MAX: usize = 3;

/// What to tell somebody who has just read evidence. It is empty if nothing is missing.
pub fn warnings(node: &Node, outstanding: &Outstanding) -> Vec<String> {
    let described = descriptions(node, outstanding).zip(outstanding.lacks.keys());
    let mut sentences: Vec<_> = described.map(|(what, lack)| format!("{what}. {}", remedy(lack))).collect();
    let further = outstanding.lacks.len() - sentences.len();
    if further > 0 {
        let reasons = count(further, "further reason");
        sentences.push(format!("evidence may be missing for {reasons}. `waybill status` shows which nodes are down."));
    }
    sentences
}

/// What may be missing and why, as one clause for each of the first reasons.
pub fn descriptions(node: &Node, outstanding: &Outstanding) -> impl Iterator<Item = String> {
    outstanding.lacks.iter().take(SENTENCES_MAX).map(|(lack, ledgers)| describe(node, lack, &names(node, ledgers)))
}

fn describe(node: &Node, lack: &Lack, place: &str) -> String {
    let of = |party: &OrgId| match party == node.org() {
        true => "our own evidence".to_owned(),
        false => format!("{party}'s evidence"),
    };
    let (what, why) = match lack {
        Lack::Silent(party) => (of(party), format!("a node of {party} does not respond")),
        Lack::Unsequenced(party) => (of(party), "it was not sequenced in time".to_owned()),
        Lack::NoQuorum(party) => (of(party), "too few of the nodes that sequence it respond".to_owned()),
        Lack::Countersignature => ("a countersignature".to_owned(), "no witness has signed in time".to_owned()),
        Lack::Behind => ("the newest evidence".to_owned(), "this node has not caught up with the ledger".to_owned()),
        Lack::Unreadable(error) => ("evidence".to_owned(), format!("this node cannot read its ledger ({error})")),
    };
    format!("{what} may be missing from {place}, because {why}")
}

fn remedy(lack: &Lack) -> &'static str {
    match lack {
        Lack::Silent(_) => "Repeat this when that node is back.",
        Lack::NoQuorum(_) => "Repeat this when they are back.",
        Lack::Unsequenced(_) | Lack::Countersignature | Lack::Behind => {
            "Repeat this in a moment, and see `waybill status` if it lasts."
        }
        Lack::Unreadable(_) => "See `waybill status` and the node's log.",
    }
}

/// The first few ledgers by name, such as `acme.orders (partition 0) and 2 other partitions`.
fn names(node: &Node, ledgers: &BTreeSet<LedgerId>) -> String {
    let system = node.global().system();
    let name = |ledger: &LedgerId| match system.topic(ledger.topic) {
        Some(topic) => format!("{} (partition {})", topic.full_name(), ledger.partition),
        None if *ledger == LedgerId::SYSTEM => "the system ledger".to_owned(),
        None => ledger.to_string(),
    };
    let named = Vec::from_iter(ledgers.iter().take(LEDGERS_NAMED_MAX).map(name)).join(", ");
    match ledgers.len().saturating_sub(LEDGERS_NAMED_MAX) {
        0 => named,
        others => format!("{named} and {}", count(others, "other partition")),
    }
}
