//! Raises alerts about partners that have tried to pull batches which they may not read.
//!
//! A partner may learn of its new permission before this node does. Our `Refuse` is sequenced after everything that the
//! partner had seen of the partition, so we judge a denial only once that entry is executed here. If that takes too
//! long, we go by what this node knows.

use crate::ledgers::ORDERED_WITHIN;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use waybill_consensus::node::Node;
use waybill_consensus::replica::{Executed, ReplicaHandle};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::state_machine::may_read;
use waybill_types::entry::Refuse;

/// A pull that was refused because the calling organisation is not a reader of the topic.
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
