//! Alerts about partners that have tried to pull what they may not read.
//!
//! A partner may learn of its new permission before this node does. Our `Refuse` is ordered behind all that the partner had seen
//! of the partition, so a denial is judged once that is executed here, or by what this node knows if that takes too long.

use crate::ledgers::ORDERED_WITHIN;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use waybill_consensus::node::Node;
use waybill_consensus::replica::{Executed, ReplicaHandle};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::state_machine::may_read;
use waybill_types::entry::Refuse;

/// A pull that was refused because its organisation is no reader.
pub(super) struct Denial {
    pub replica: ReplicaHandle,
    pub refuse: Refuse,
    /// `None` if the `Refuse` could not be submitted.
    pub executed: Option<oneshot::Receiver<Executed>>,
}

pub(super) async fn raise(node: Node, denials: Vec<Denial>) {
    let deadline = Instant::now() + ORDERED_WITHIN;
    for Denial { replica, refuse, executed } in denials {
        if let Some(executed) = executed {
            let _ = timeout_at(deadline, executed).await;
        }
        if !replica.reader.config().is_some_and(|config| may_read(&config, &refuse.to)) {
            let finding = Finding::failed(Check::DeniedPull, Subject::Partner(refuse.to));
            node.findings().raise(finding.on(replica.ledger).with("offset", refuse.offset));
        }
    }
}
