//! Finds out how far the network's ledgers have come.
//!
//! A node of the core learns that from Raft. A member's node must ask other nodes.

use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::node::Node;
use waybill_types::membership::faults;
use waybill_types::{Height, LedgerId};

/// How long we wait without progress. A node that names a height and then sends nothing for this long may be lying.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(30);
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until this node has all that the network had of the system ledger at the time of the call. In the core, that
/// goes for every other ledger too.
///
/// Returns `None` if no node tells the position within `timeout`, or the missing blocks stop coming.
pub(crate) async fn await_global(node: &Node, timeout: Duration) -> Option<()> {
    if node.roster().are_we_alone() {
        return Some(());
    }
    let is_member = node.is_member();
    let wanted =
        if is_member { told(node, LedgerId::SYSTEM, timeout).await? } else { node.global_committed(timeout).await? };
    let reached = || match is_member {
        true => node.global().height(LedgerId::SYSTEM),
        false => node.global_status().current().applied_index.unwrap_or(0),
    };
    let mut before = reached();
    let mut since = Instant::now();
    while before < wanted {
        node.renew_extract();
        sleep(PROGRESS_INTERVAL).await;
        if reached() > before {
            before = reached();
            since = Instant::now();
        }
        (since.elapsed() < STALL_MAX).then_some(())?;
    }
    Some(())
}

/// A ledger's height, after [`await_global`].
pub(crate) async fn height(node: &Node, ledger: LedgerId, timeout: Duration) -> Height {
    let told = if node.is_member() { told(node, ledger, timeout).await } else { None };
    told.unwrap_or(0).max(node.global().height(ledger))
}

/// Asks other nodes for a ledger's height. Returns the greatest answer after discarding as many of the highest as could
/// be lies.
async fn told(node: &Node, ledger: LedgerId, timeout: Duration) -> Option<Height> {
    let asked = node.sources(ledger).into_iter().filter(|other| node.responds(*other));
    let answers = join_all(asked.map(|other| node.height_at(other, ledger, timeout))).await;
    let mut heights: Vec<Height> = answers.into_iter().flatten().collect();
    heights.sort_unstable();
    heights.iter().rev().nth(faults(heights.len())).copied()
}
