//! Decides when a consumer's fetch keeps pulls open for future batches, and at which connectors.

use crate::holds;
use crate::ledgers::Partition;
use std::collections::BTreeSet;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_ledger::partition::Reader;
use waybill_ledger::state_machine::may_read;
use waybill_storage::hint::Hint;
use waybill_types::{NodeId, Offset, Rules};

/// The round trip from which pulls are kept open. From a nearer sender, ordinary pulls are nearly as quick, and
/// cheaper, since each takes many batches.
pub const FAR: Duration = Duration::from_millis(5);
/// How long a pull stays open after a fetch. On a lazy topic, a shorter time only bridges the gap until the consumer's
/// next fetch.
pub const LINGER: Duration = Duration::from_secs(10);
const LAZY_LINGER: Duration = Duration::from_millis(250);
/// How far a consumer may lag and still have pulls kept open. One that is further behind will not ask for new batches
/// soon.
const BEHIND_BYTES_MAX: u64 = 16 << 20;
/// The number of recent batches whose senders are expected to send the next batch.
const RECENT_BATCHES: usize = 8;

/// The connectors from which a consumer at this offset awaits batches, and how long their pulls outlast its fetch.
pub fn sources(node: &Node, partition: &Partition, offset: Offset) -> (BTreeSet<NodeId>, Duration) {
    let Partition { topic, replica } = partition;
    let reader = &replica.reader;
    let is_lazy = holds::pulls_lazily(node, replica.ledger);
    let is_awaited = reader.rules().is_some_and(Rules::deliver_at_once)
        && reader.config().is_some_and(|config| may_read(&config, node.org()) && !config.has_files)
        && !holds::pauses_our_pulls(node, replica)
        && reader
            .bytes_sent_from(offset)
            .or_log("no pull is kept open")
            .is_some_and(|bytes| bytes <= if is_lazy { 0 } else { BEHIND_BYTES_MAX });
    if !is_awaited {
        return Default::default();
    }
    let mut connectors = recent_connectors(reader);
    let roster = node.roster();
    if connectors.is_empty() {
        let of_owner = roster.nodes_of(&topic.owner).iter().filter(|node| node.connector_address.is_some());
        connectors.extend(of_owner.map(|node| node.id));
    }
    connectors.retain(|connector| {
        roster.member(*connector).is_some_and(|member| member.org != *node.org())
            && node.round_trip(*connector).is_some_and(|round_trip| round_trip >= FAR)
    });
    (connectors, if is_lazy { LAZY_LINGER } else { LINGER })
}

fn recent_connectors(reader: &Reader) -> BTreeSet<NodeId> {
    let start = reader.log_start_offset();
    let mut end = reader.log_end_offset();
    let earlier = || {
        let entry = (end > start).then(|| reader.entry_at(end - 1).or_log("fewer pulls are kept open"))???;
        end = entry.base_offset;
        Some(entry)
    };
    let batches = std::iter::from_fn(earlier).take(RECENT_BATCHES).filter(|entry| !entry.is_marker());
    batches.map(|entry| entry.send.connector).collect()
}
