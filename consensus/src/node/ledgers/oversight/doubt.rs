//! Finds the offsets that a fork puts in doubt: all offsets after the last block that both histories share.
//!
//! The other history's headers come from other nodes. Each header must link to a signed checkpoint, so nobody can make
//! the doubtful range look smaller than it is.

use super::Context;
use super::wire::Stretch;
use waybill_ledger::fork::Fork;
use waybill_links::Service;
use waybill_types::{Checkpoint, NodeId, Offset};

/// The most requests that go to one node. Together they cover half a million blocks.
const STRETCHES_MAX: usize = 1024;

/// Describes the doubtful offsets for a message. If none of the `sources` shows where the histories diverge, all
/// offsets are in doubt.
pub(super) async fn offsets(context: &Context, fork: &Fork, sources: &[NodeId]) -> String {
    let earlier = &fork.earlier.checkpoint;
    let later = &fork.later.checkpoint;
    let ledger = earlier.ledger;
    let is_ours =
        context.in_history(ledger, |ours| ours.header_at(earlier.height)).is_some_and(|it| it.hash() == earlier.head);
    let mut first = None;
    for node in sources {
        if first.is_none() {
            first = parting(context, if is_ours { later } else { earlier }, *node).await;
        }
    }
    let newest = context.in_history(ledger, |ours| ours.header_at(ours.newest_certificate()?.checkpoint.height));
    match (first.unwrap_or(0), newest.map_or(0, |header| header.next_offset)) {
        (first, next) if first < next => format!("{first} to {}", next - 1),
        (first, _) => format!("from {first} on"),
    }
}

/// The first offset after the last block that our history shares with the one that leads to `theirs`.
async fn parting(context: &Context, theirs: &Checkpoint, node: NodeId) -> Option<Offset> {
    let ledger = theirs.ledger;
    let mut height = theirs.height;
    let mut head = theirs.head;
    for _ in 0..STRETCHES_MAX {
        let Stretch { headers, .. } = context.call(node, Service::Headers, &(ledger, height)).await.ok()?;
        let asked = height;
        for header in headers.iter().rev().skip_while(|header| header.height > asked) {
            if header.hash() != head {
                return None;
            }
            height = header.height.checked_sub(1)?;
            head = header.previous;
            let ours = context.in_history(ledger, |ours| ours.header_at(height));
            if let Some(shared) = ours.filter(|ours| ours.hash() == head) {
                return Some(shared.next_offset);
            }
        }
        // An honest answer has hundreds of headers, so a slow trickle cannot hold up the alert.
        if asked.saturating_sub(height) < 256 {
            return None;
        }
    }
    None
}
