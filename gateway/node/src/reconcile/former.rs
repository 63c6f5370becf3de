//! Asks other nodes what has been erased or deleted on ledgers that this node no longer follows.
//!
//! That is needed only where Raft does not deliver the ledger's blocks to this node. The answers are kept in memory
//! only, so the node asks again after a start.

use super::Reconciler;
use super::source::Source;
use crate::erasure_news;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::{Node, Selection};
use waybill_ledger::state_machine::Visibility;
use waybill_storage::hint::Hint;
use waybill_types::{LedgerId, NodeId};

const ASK_EVERY: Duration = Duration::from_secs(5);
/// Each question costs about 300 bytes. With more ledgers, they take turns.
const LEDGERS_PER_ROUND: usize = 8;

pub(super) async fn run(reconciler: Arc<Reconciler>) {
    let node = &reconciler.node;
    let global = reconciler.node.global();
    let mut asked = 0;
    let mut followed = Selection::new(node, Node::follows);
    loop {
        waybill_tasks::tick(ASK_EVERY).await;
        let followed = followed.current();
        let mut former = reconciler.partitions_where(|ledger| !followed.contains_key(ledger));
        former.retain(|partition| {
            let ledger = partition.ledger;
            let source = Source::of(node, partition.ledger);
            source.replica().is_none()
                && !source.is_deleted
                && (node.is_member() || global.visibility(ledger) == Visibility::Parties)
                && global.deletions_wanted(ledger, &partition.heard.lock()).is_some()
                && reconciler.work(partition).may_have_copies().or_log("others are asked for deletions") != Some(false)
        });
        for _ in 0..former.len().min(LEDGERS_PER_ROUND) {
            let partition = former[asked % former.len()].clone();
            let turn = asked / former.len();
            asked += 1;
            let ledger = partition.ledger;
            let before = partition.heard.lock().clone();
            let (Some(wanted), Some(other)) = (global.deletions_wanted(ledger, &before), informant(node, ledger, turn))
            else {
                continue;
            };
            let heard = erasure_news::ask(node, other, &wanted, before.clone()).await;
            if let Some(heard) = heard.filter(|heard| *heard != *before) {
                *partition.heard.lock() = Arc::new(heard);
                partition.wake.send_replace(());
            }
        }
    }
}

/// Picks a different node on each turn, so that no single node can keep an erasure from us.
fn informant(node: &Node, ledger: LedgerId, turn: usize) -> Option<NodeId> {
    let mut nodes = erasure_news::informants(node, ledger);
    nodes.retain(|other| node.responds(*other));
    nodes.iter().nth(turn % nodes.len().max(1)).copied()
}
