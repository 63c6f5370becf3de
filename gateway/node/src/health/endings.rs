//! Ends the alerts that lower layers raise about a node's health, since those layers do not see the recovery.

use super::{CLOCK_OFFSET_MS_MAX, Monitor};
use waybill_consensus::node::Node;
use waybill_ledger::findings::{Check, Subject, Watch};
use waybill_types::LedgerId;

/// Ends `replica-halted` once no replica of the topic is halted, as after a restart or `waybill recover`.
pub(super) fn watch_halts(monitor: &Monitor) -> Watch {
    let health = monitor.clone();
    monitor.ledgers.consensus.findings().watch(&[Check::ReplicaHalted], move |finding| {
        let topic = finding.topic.unwrap_or(LedgerId::SYSTEM.topic);
        // A replica that is still catching up has yet to reach the block at which it halted.
        health.is_current() && health.halted.lock().replicas().iter().all(|replica| replica.ledger.topic != topic)
    })
}

/// Ends `clock-differs` once the caller's clock agrees with ours on its link, or the caller has left the network.
pub(super) fn watch_clocks(node: &Node) -> Watch {
    let us = node.clone();
    node.findings().watch(&[Check::ClockDiffers], move |finding| {
        let Subject::Node(caller) = finding.subject else { return false };
        let contact = us.contacts().into_iter().find(|contact| contact.node == caller);
        let offset_ms = contact.and_then(|contact| contact.clock_offset_ms);
        offset_ms.is_some_and(|offset_ms| offset_ms.unsigned_abs() <= CLOCK_OFFSET_MS_MAX)
            || us.roster().node(caller).is_none()
    })
}
