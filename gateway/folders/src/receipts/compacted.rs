//! Finds the records that compaction removed from a partner's batch before the archive reached it.
//!
//! Consumers may have read those records, at this node or at another. Each node therefore keeps its earlier copy until
//! the archive has written the batch, beside the compacted copy that an ordinary read prefers.

use super::setbacks::{Place, Setback};
use super::writing::{Openings, READ_TIMEOUT};
use tokio::time::Instant;
use waybill_broker::exchange::disclose::earliest_copy_at;
use waybill_ledger::partition::BatchEntry;
use waybill_node::own_batches::{self, Erased};
use waybill_node::siblings;
use waybill_types::content::Opening;
use waybill_types::{NodeId, Offset};

/// Replaces each rewritten batch with the earliest form of it that our nodes have.
pub(super) async fn take_earlier_forms(place: Place<'_>, openings: &mut Openings) -> Result<(), Setback> {
    let mut doubtful = Vec::new();
    for (offset, opening) in openings {
        if let Some(holder) = take_earlier_form(place, *offset, opening).await? {
            doubtful.push((*offset, holder));
            // Stop at the first silent node, which would otherwise cost a time-out for each batch of each attempt.
            if place.is_patient() {
                break;
            }
        }
    }
    let Some((offset, holder)) = doubtful.first() else { return Ok(()) };
    let reason =
        format!("node {holder} does not answer, and may have records that compaction has removed at offset {offset}");
    place.wait_or_go_on(&reason, *offset, doubtful.len()).await
}

/// Replaces one batch with the earliest form that our nodes have. Returns a node that has not answered and may have a
/// still earlier form.
async fn take_earlier_form(place: Place<'_>, offset: Offset, opening: &mut Opening) -> Result<Option<NodeId>, Setback> {
    let exchange = &place.archive.broker.exchange;
    let node = &place.archive.broker.ledgers.consensus;
    let entry = own_batches::entry_at(node, place.ledger, offset).map_err(Setback::unavailable)?;
    let Some(entry) = entry.filter(|entry| entry.sender != *node.org() && !entry.former().is_empty()) else {
        return Ok(None);
    };
    let erased = Erased::within(node, place.ledger, offset..=entry.last_offset()).map_err(Setback::unavailable)?;
    let Some(earliest) = entry.all_versions().position(|version| erased.spares(&entry, version.commitment)) else {
        return Ok(None);
    };

    let deadline = Instant::now() + READ_TIMEOUT;
    let mut best = revision(&entry, opening);
    let mut silent = None;
    let this_node = exchange.embedded_connector().map(|_| node.id());
    for holder in this_node.into_iter().chain(siblings::connectors(node)) {
        if best <= earliest {
            break;
        }
        if holder != node.id() && !node.responds(holder) {
            silent = Some(holder);
            continue;
        }
        match Box::pin(earliest_copy_at(exchange, holder, &entry, deadline)).await {
            Ok(copy) => {
                let copy = copy.map(|copy| copy.opening()).map(|copy| (revision(&entry, &copy), copy));
                if let Some(earlier) = copy.filter(|(revision, _)| *revision < best) {
                    (best, *opening) = earlier;
                }
            }
            Err(refusal) if holder == node.id() => return Err(Setback::Unavailable(format!("our store: {refusal:?}"))),
            Err(_) => silent = Some(holder),
        }
    }
    Ok(silent.filter(|_| best > earliest))
}

/// Returns how many times the batch had been rewritten when it had this copy's content.
fn revision(entry: &BatchEntry, copy: &Opening) -> usize {
    let commitment = copy.commitment();
    entry.all_versions().take_while(|version| version.commitment != commitment).count()
}
