//! Ends the alert `lost-payload` once this node no longer misses the batches: they are back, given up, or deleted.

use super::lane::{Lane, OpenReason};
use super::{Partition, Reconciler};
use std::sync::Arc;
use waybill_connector::Lack;
use waybill_ledger::findings::{Check, Finding};
use waybill_types::{LedgerId, Offset};

/// Keeps the watch until the node stops.
pub(super) async fn run(reconciler: Arc<Reconciler>) {
    let watched = reconciler.clone();
    let has_ended = move |finding: &Finding| watched.has_found(finding).unwrap_or(false);
    let _watch = reconciler.node.findings().watch(&[Check::LostPayload], has_ended);
    std::future::pending().await
}

impl Reconciler {
    /// Returns `None` if this node cannot tell yet, as just after its start.
    fn has_found(&self, lost: &Finding) -> Option<bool> {
        let topic = lost.topic?;
        if self.node.global().system().is_deleted(topic) || self.node.has_dropped(topic) {
            return Some(true);
        }
        let ledger = LedgerId::new(topic, lost.value_of("partition")?.parse().ok()?);
        let offset: Offset = lost.value_of("offset")?.parse().ok()?;
        let of_topic = |partition: &&Arc<Partition>| partition.ledger.topic == topic;
        let partitions = Vec::from_iter(self.partitions.lock().values().filter(of_topic).cloned());
        let named = partitions.iter().find(|partition| partition.ledger == ledger)?;
        // The alert names only the last loss, and stands for those in the topic's other partitions too.
        Some(self.has_passed(named, offset) && !partitions.iter().any(|partition| has_losses(partition)))
    }

    /// Whether the node has looked for its organisation's batches up to this offset, and awaits none of them.
    fn has_passed(&self, partition: &Partition, offset: Offset) -> bool {
        let is_beyond = |lane: &Lane| lane.start().is_none_or(|start| start > offset);
        let (copied_to, has_copies) = {
            let copies = partition.copies.lock();
            (copies.next, is_beyond(&copies.lane))
        };
        let filling = partition.filling.lock();
        filling.next.max(copied_to) > offset && has_copies && filling.lanes.get(self.node.org()).is_none_or(is_beyond)
    }
}

fn has_losses(partition: &Partition) -> bool {
    let has_lost = |lane: &Lane| lane.runs().any(|run| run.open == OpenReason::Lacking(Lack::Lost));
    let has_lost_copies = has_lost(&partition.copies.lock().lane);
    has_lost_copies || partition.filling.lock().lanes.values().any(has_lost)
}
