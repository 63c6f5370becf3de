//! Finds partners' batches that are stored here, although no receipt for them is on the ledger or owed.
//!
//! That happens if the node crashed between storing a payload and noting its receipt, or was restored from a backup.

use super::Deleted;
use crate::participation;
use crate::payloads::at_once;
use std::error::Error;
use waybill_connector::Connector;
use waybill_connector::store::Labelled;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::ReadError;
use waybill_types::Offset;

/// How far back a restarted node looks.
const ENTRIES_MAX: usize = 10_000;

/// Asks the connector to sign for stored batches that have no receipt, without pulling any.
///
/// Where consumers decide what is pulled, such batches are among the newest, or directly after our highest receipt.
pub(crate) async fn sign_for_stored(
    node: &Node,
    connector: &Connector,
    replica: &ReplicaHandle,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    if connector.list_inbox(Labelled::start_of(replica.ledger), 1).await?.is_empty() {
        return Ok(());
    }
    let reader = &replica.reader;
    let deleted = Deleted::of(reader);
    let reads = participation::reads(node, replica);
    let recent = first_unacknowledged(node, replica)?;
    let behind = node.global().last_received(replica.ledger, node.org())?.map_or(0, |last| last + 1);
    for offsets in [behind..recent, recent..reader.high_watermark()].into_iter().filter(|offsets| !offsets.is_empty()) {
        let first = offsets.start.max(deleted.before);
        let mut entries = reader.pages(first..offsets.end).page_size(ENTRIES_MAX).next_page()?;
        entries.retain(|it| it.sender != *node.org() && !deleted.has(it.base_offset, it.last_offset()));
        let mut holdings = connector.holdings(&entries).await?.into_iter();
        // A former reader would ask in vain for a missing key.
        entries.retain(|_| holdings.next().is_some_and(|holding| holding.has_current && (holding.has_key || reads)));
        let mut left = &entries[..];
        while let Some(page) = left.split_off(..at_once(left)).filter(|page| !page.is_empty()) {
            connector.sign_for_stored(page).await?;
        }
    }
    Ok(())
}

/// The offset after this organisation's last receipt, searching back from the newest batch.
pub(crate) fn first_unacknowledged(node: &Node, replica: &ReplicaHandle) -> Result<Offset, ReadError> {
    let reader = &replica.reader;
    let mut offset = reader.high_watermark();
    for entry in reader.retained_pages_before(offset).batches().take(ENTRIES_MAX) {
        let entry = entry?;
        // Our own batches need no receipt, and looking for one is expensive.
        if entry.sender != *node.org() && reader.receives(offset - 1)?.contains_key(node.org()) {
            break;
        }
        offset = entry.base_offset;
    }
    Ok(offset)
}
