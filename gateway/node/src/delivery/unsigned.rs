//! Finds the partners' batches that this organisation may have stored just before a crash, and not signed for.

use super::Deleted;
use crate::payloads::at_once;
use waybill_connector::Connector;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::state_machine::authorise;
use waybill_types::Offset;

/// How far back a restarted node looks.
const ENTRIES_MAX: usize = 10_000;

/// Has the connector sign for such batches, without pulling any. Where consumers decide what is pulled, they are among the newest, or
/// directly behind our highest receipt.
pub(crate) async fn sign_for_stored(node: &Node, connector: &Connector, replica: &ReplicaHandle) {
    let (reader, org, recent) = (&replica.reader, node.org(), first_unacknowledged(node, replica));
    let (Some(config), deleted) = (reader.config(), Deleted::of(reader)) else { return };
    let behind = node.global().last_received(replica.ledger, org).ok().flatten().map_or(0, |last| last + 1);
    for offsets in [behind..recent, recent..reader.high_watermark()].into_iter().filter(|offsets| !offsets.is_empty()) {
        let mut entries = reader.entries(offsets.start.max(deleted.before), ENTRIES_MAX).unwrap_or_default();
        entries.retain(|it| {
            it.base_offset < offsets.end && it.sender != *org && !deleted.has(it.base_offset, it.last_offset())
        });
        let mut holdings = connector.holdings(&entries).await.unwrap_or_default().into_iter();
        entries.retain(|_| holdings.next().is_some_and(|holding| holding.has_current));
        for mut left in entries.chunk_by(|left, right| left.sender == right.sender) {
            while let Some(page) = left.split_off(..at_once(left)).filter(|page| !page.is_empty()) {
                connector
                    .obtain(&page.iter().flat_map(|entry| authorise(&config, org, entry)).collect::<Vec<_>>())
                    .await;
            }
        }
    }
}

/// The offset after this organisation's last receipt, searching back from the newest batch.
pub(crate) fn first_unacknowledged(node: &Node, replica: &ReplicaHandle) -> Offset {
    let reader = &replica.reader;
    let mut offset = reader.high_watermark();
    for _ in 0..ENTRIES_MAX {
        let Some(before) = (offset > reader.log_start_offset()).then_some(offset - 1) else { break };
        let Ok(Some(entry)) = reader.entry_at(before) else { break };
        // Our own batches need no receipt, and looking for one is expensive.
        let is_acknowledged = || reader.receives(before).is_ok_and(|orgs| orgs.contains_key(node.org()));
        if entry.sender != *node.org() && is_acknowledged() {
            break;
        }
        offset = entry.base_offset;
    }
    offset
}
