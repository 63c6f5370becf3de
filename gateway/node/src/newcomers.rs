//! Decides how many of the organisation's nodes count for the majority of copies.
//!
//! A new node counts once it has caught up: it votes on the organisation ledger, and has copied the payloads. Until
//! then it takes copies like any other node, but does not raise the number that `acks=all` and rewrites need.
//!
//! The nodes need not agree on the count, because nothing relies on two majorities of copies overlapping: erasures,
//! the search for orphans and the search for lost batches wait for every node in the roster. What must hold everywhere
//! is that an organisation of three or more nodes acknowledges no batch that only one disk has. That rests on the
//! roster and on Raft's voters alone, and never on what a node has last heard from another.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_links::Service;
use waybill_types::{Codec, NodeId};

/// From this many nodes that store payloads on, `acks=all` waits for two disks.
pub(crate) const COPYING_NODES_MIN: usize = 3;
const ASK_EVERY: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Our other nodes that were still copying payloads when they last answered. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Newcomers(Arc<Mutex<BTreeSet<NodeId>>>);

impl Newcomers {
    /// Returns how many nodes count, this one included. `others` are our other nodes that store payloads.
    pub fn count(&self, node: &Node, others: &[NodeId]) -> usize {
        count(node.id(), others, &node.organisation_voters(), &self.0.lock())
    }

    /// Asks each of `others` whether it has caught up, until it has. Never returns.
    pub async fn run(&self, node: &Node, others: impl Fn() -> Vec<NodeId>) {
        let mut changes = node.system_changed();
        let mut caught_up = BTreeSet::new();
        loop {
            changes.mark_unchanged();
            let mut asked = others();
            // Among three nodes, the count does not depend on the answers.
            let do_answers_matter = 1 + asked.len() > COPYING_NODES_MIN;
            asked.retain(|other| do_answers_matter && !caught_up.contains(other));
            self.0.lock().retain(|other| asked.contains(other));
            for other in &asked {
                match has_caught_up(node, *other).await {
                    Some(true) => _ = caught_up.insert(*other),
                    Some(false) => _ = self.0.lock().insert(*other),
                    None => {}
                }
            }
            if !asked.is_empty() {
                waybill_tasks::tick(ASK_EVERY).await;
            } else if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// Registers the service that tells our other nodes whether this one has caught up since it joined.
pub(crate) fn answer_siblings(node: &Node, has_caught_up: impl Fn() -> bool + Send + Sync + 'static) {
    node.services().register(Service::CaughtUp, move |_, _| ready(Some(has_caught_up().to_bytes())));
}

/// Asks another of our nodes whether it has caught up since it joined. Returns `None` if that node is down, is just
/// starting, or runs a release up to 0.4.
pub(crate) async fn has_caught_up(node: &Node, other: NodeId) -> Option<bool> {
    if !node.responds(other) {
        return None;
    }
    let answer = node.call(other, Service::CaughtUp, Bytes::new(), ANSWER_TIMEOUT).await;
    bool::from_bytes(&answer.ok()?).ok()
}

fn count(me: NodeId, others: &[NodeId], voters: &BTreeSet<NodeId>, copying: &BTreeSet<NodeId>) -> usize {
    let all = 1 + others.len();
    // A node that is new itself may know only voters of long ago.
    if !voters.contains(&me) {
        return all;
    }
    // No other node has ever caught up. This cannot be outdated, since a second voter needs this node's vote.
    if voters.len() == 1 {
        return 1;
    }
    let caught_up = others.iter().filter(|other| voters.contains(other) && !copying.contains(other));
    (1 + caught_up.count()).max(all.min(COPYING_NODES_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_counts_once_it_votes_and_has_the_payloads_but_three_nodes_never_count_as_two() {
        type Ids = &'static [u32];
        let cases: [(&str, Ids, Ids, Ids, usize); 8] = [
            ("all have caught up", &[2, 3, 4], &[1, 2, 3, 4], &[], 4),
            ("the fourth has not started", &[2, 3, 4], &[1, 2, 3], &[], 3),
            ("the fourth votes, and still copies", &[2, 3, 4], &[1, 2, 3, 4], &[4], 3),
            ("the fourth has replaced the third", &[2, 4], &[1, 2], &[], 3),
            ("the third was dismissed, and still votes", &[2], &[1, 2, 3], &[], 2),
            ("two have joined the first, and not started", &[2, 3], &[1], &[], 1),
            ("this node is new, and knows only the founder", &[2, 3, 4], &[2], &[], 4),
            ("this node has no log yet", &[2, 3], &[], &[], 3),
        ];
        for (case, others, voters, copying, expected) in cases {
            let [others, voters, copying] = [others, voters, copying].map(|ids| ids.iter().copied().map(NodeId));
            let counted = count(NodeId(1), &Vec::from_iter(others), &voters.collect(), &copying.collect());
            assert_eq!(counted, expected, "{case}");
        }
    }
}
