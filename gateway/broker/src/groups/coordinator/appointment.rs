//! This module decides which of an organisation's nodes coordinates its groups.
//!
//! ```text
//! the leader of the organisation's Raft group -> appoints a node that clients reach, on the organisation's ledger
//! that node, when it finds itself appointed   -> loads the groups, and coordinates in the epoch that began with it
//! ```
//!
//! A node that sees its own appointment has everything that earlier coordinators wrote, and the ledger refuses their
//! later writes. So a coordinator that does not yet know that it was replaced can delay clients, but cannot corrupt
//! anything.

use super::{Candidate, ORGANISATION_TIMEOUT};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use waybill_consensus::node::{Node, Siblings};
use waybill_ledger::organisation::{Command, Coordination};
use waybill_node::branch_points::Noted;
use waybill_node::coordination::CoordinatorState;
use waybill_types::{Codec, NodeId};

/// The pause before a retry when the ledger does not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Tracks the coordinator until the node stops.
pub(super) async fn run(
    node: Node,
    me: Candidate,
    state: watch::Sender<CoordinatorState>,
    changed_at: Arc<Mutex<Instant>>,
    mut branch_points: watch::Receiver<Noted>,
) {
    let mut status = node.organisation_status();
    let mut siblings = node.siblings();
    let mut former = None;
    loop {
        let there = siblings.borrow_and_update().clone();
        // A node that is cut off from the majority may have been replaced without knowing.
        let in_contact = node.is_organisation_majority(|voter| there.there.contains(&voter));
        if former.is_none() && node.organisation_barrier(RETRY_PAUSE).await.is_ok() {
            // An appointment from before our restart is void, since some of that run's writes may still be in flight.
            former = Some(node.organisation().coordinator().map_or(0, |appointed| appointed.epoch));
        }
        // The stored groups are being lowered, in an epoch that this node has begun for that purpose.
        let is_lowering = branch_points.borrow_and_update().has_pending();
        let appointed = node.organisation().coordinator().filter(|_| in_contact);
        let next = match (appointed, former) {
            (Some(appointed), _) if appointed.node != me.node => CoordinatorState::Elsewhere(appointed.node),
            (Some(_), _) if is_lowering => CoordinatorState::Loading,
            (Some(appointed), Some(former)) if appointed.epoch > former => CoordinatorState::Active(appointed.epoch),
            (Some(_), _) => CoordinatorState::Loading,
            // The only node of an organisation is sure to be appointed.
            (None, _) if node.organisation_size() == 1 => CoordinatorState::Loading,
            (None, _) => CoordinatorState::Unknown,
        };
        if *state.borrow() != next {
            *changed_at.lock() = Instant::now();
            state.send_replace(next);
            tracing::debug!(?next, "the group coordinator changed");
        }
        let leads = status.current().leads() && in_contact && former.is_some();
        let wanted = if next == CoordinatorState::Loading && former.is_some() && appointed.is_some() {
            (!is_lowering).then_some(me.node)
        } else if leads {
            choose(&node, me, appointed, &there).filter(|wanted| appointed.map(|now| now.node) != Some(*wanted))
        } else {
            None
        };
        if let Some(wanted) = wanted {
            appoint(&node, wanted).await;
            continue;
        }
        tokio::select! {
            // The status also changes with each command that this node applies, so a new appointment wakes the loop.
            changed = status.changed() => if changed.is_none() { return },
            Ok(()) = siblings.changed() => {}
            Ok(()) = branch_points.changed() => {}
            () = tokio::time::sleep(RETRY_PAUSE), if former.is_none() => {}
        }
    }
}

/// Keeps the current coordinator for as long as clients can reach it, because each change reloads all groups.
fn choose(node: &Node, me: Candidate, appointed: Option<Coordination>, there: &Siblings) -> Option<NodeId> {
    let gateways = node.organisation().gateways().into_iter().filter(|gateway| !gateway.listeners.is_empty());
    let reachable: Vec<NodeId> =
        gateways.map(|gateway| gateway.node).filter(|node| *node != me.node && there.serving.contains(node)).collect();
    let stays =
        appointed.map(|now| now.node).filter(|now| reachable.contains(now) || (*now == me.node && me.is_reachable));
    stays.or(me.is_reachable.then_some(me.node)).or(reachable.first().copied())
}

async fn appoint(node: &Node, wanted: NodeId) {
    let command = Command::Appoint(wanted).to_bytes();
    if node.write_organisation(command, ORGANISATION_TIMEOUT).await.is_err() {
        tracing::debug!("no coordinator can be appointed now");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
