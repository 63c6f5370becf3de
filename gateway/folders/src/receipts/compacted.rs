//! Finds the records that compaction has removed from a partner's batch before the archive has reached it.
//!
//! Consumers may have got them, at this node or at another. Each node keeps its earlier copy until the archive has
//! written the batch, beside the compacted one that a plain read prefers.

use super::Archive;
use super::writing::{PATIENCE, READ_TIMEOUT, Setback};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::exchange::disclose::{OwnBatch, earliest_copy_at, own_copies};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::receipt::Opening;
use waybill_node::own_batches::{self, Erased};
use waybill_node::siblings;
use waybill_types::{LedgerId, Offset};

/// The earliest form of the batch at an offset that our nodes have, if that is earlier than the form that a plain
/// read gives. `waited` is how long the ledger has been unable to go on.
pub(super) async fn earlier_form(
    archive: &Archive,
    ledger: LedgerId,
    offset: Offset,
    waited: Duration,
) -> Result<Option<Opening>, Setback> {
    let exchange = &archive.broker.exchange;
    let node = &archive.broker.ledgers.consensus;
    let entry = own_batches::entry_at(node, ledger, offset).map_err(Setback::unavailable)?;
    let Some(entry) = entry.filter(|entry| entry.sender != *node.org() && !entry.former().is_empty()) else {
        return Ok(None);
    };
    let erased = Erased::within(node, ledger, offset..=entry.last_offset()).map_err(Setback::unavailable)?;
    let earliest = entry.all_versions().position(|version| erased.spares(&entry, version.commitment));
    let deadline = Instant::now() + READ_TIMEOUT;
    let here = Box::pin(own_copies(exchange, std::slice::from_ref(&entry), deadline)).await;
    let here = here.map_err(|refusal| Setback::Unavailable(format!("our store: {refusal:?}")))?.pop().flatten();
    let (Some(earliest), Some(mut best)) = (earliest, here) else { return Ok(None) };

    let mut found = None;
    let mut silent = None;
    let this_node = exchange.embedded_connector().map(|_| node.id());
    for holder in this_node.into_iter().chain(siblings::connectors(node)) {
        if revision(&entry, &best) <= earliest {
            break;
        }
        let answer = match holder == node.id() || node.responds(holder) {
            true => Box::pin(earliest_copy_at(exchange, holder, &entry, deadline)).await.ok(),
            false => None,
        };
        match answer {
            Some(Some(copy)) if revision(&entry, &copy) < revision(&entry, &best) => {
                found = Some(copy.opening());
                best = copy;
            }
            Some(_) => {}
            None => silent = Some(holder),
        }
    }
    match silent.filter(|_| revision(&entry, &best) > earliest && waited < PATIENCE) {
        Some(holder) => Err(Setback::Waiting(format!(
            "node {holder} does not answer, and may have records that compaction has removed at offset {offset}"
        ))),
        None => Ok(found),
    }
}

/// How often a batch had been rewritten when it was as in this copy.
fn revision(entry: &BatchEntry, copy: &OwnBatch) -> usize {
    entry.all_versions().take_while(|version| version.commitment != copy.commitment()).count()
}
