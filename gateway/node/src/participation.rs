//! Says whether our organisation currently reads a partition.
//!
//! The partition's configuration is not enough to tell. It begins with readers that may never accept the topic, only
//! the owner changes it, and a node that stops following the ledger keeps the last configuration that it saw. So the
//! system ledger's entry for the topic must agree.

use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::state_machine::may_read;
use waybill_types::access::PartnerOperation;

/// Whether we read a partition: its owner lets us, and we accept that.
pub fn reads(node: &Node, replica: &ReplicaHandle) -> bool {
    let system = node.global().system();
    let topic = system.topic(replica.ledger.topic);
    topic.is_none_or(|topic| topic.allows(node.org(), PartnerOperation::Read, node.time().latest_ms()))
        && replica.reader.config().is_some_and(|config| may_read(&config, node.org()))
}
