//! Finds partners' batches that our nodes have stored without our signature on the ledger, before they go out of reach.
//!
//! A consumer may have read such a batch. Our signature may still be owed when retention passes, can no longer be
//! recorded once the topic is deleted, and may be in a block that we do not get after a revocation.

use super::Archive;
use super::setbacks::{Place, Setback};
use std::ops::Range;
use waybill_ledger::organisation::sinks::Mark;
use waybill_node::unarchived::{end_of_access, finished_before};
use waybill_node::whereabouts::Whereabouts;
use waybill_receipts::archiving;
use waybill_receipts::archiving::Due;
use waybill_tasks::blocking;
use waybill_types::{LedgerId, Offset};

/// The offsets that may have gone out of reach between two marks. After a new grant, that includes those which were out
/// of reach during the revocation. The range is empty if we could never read the ledger.
pub(super) fn offsets(archive: &Archive, ledger: LedgerId, before: Mark, now: Mark) -> Range<Offset> {
    let node = &archive.broker.ledgers.consensus;
    let could_read = node.replica(ledger).is_none() || end_of_access(node, ledger).is_some();
    let finished = finished_before(node, ledger, before);
    // A deleted topic's last blocks can come after the mark that shows its deletion, so the search never begins after
    // that mark's next offset.
    let first = finished.min(before.next_offset);
    if could_read { first..now.out_of_reach_before() } else { 0..0 }
}

/// Removes the first offsets from the range, and returns their batches that our nodes have stored and that were
/// unsigned at the mark.
pub(super) async fn take(place: Place<'_>, offsets: &mut Range<Offset>, mark: Mark) -> Result<Vec<Due>, Setback> {
    let Place { archive, ledger, .. } = place;
    let ledgers = &archive.broker.ledgers;
    let global = ledgers.consensus.global().clone();
    // A new grant brings batches back into reach, and they are then signed for as usual.
    offsets.end = offsets.end.min(global.out_of_reach_before(ledger, &ledgers.org));
    let org = ledgers.org.clone();
    let searched = offsets.clone();
    let found = blocking(move || archiving::unsigned(&global, ledger, &org, searched, mark)).await;
    let (unsigned, next) = found.map_err(Setback::unavailable)?;
    let firsts = Vec::from_iter(unsigned.iter().map(|due| due.batch.base_offset));
    let mut stored = Vec::new();
    let mut doubtful = Vec::new();
    for (due, found) in unsigned.into_iter().zip(archive.whereabouts(ledger, &firsts).await?) {
        match found {
            Whereabouts::Here | Whereabouts::At(_) => stored.push(due),
            Whereabouts::PerhapsAt(node) => doubtful.push((due.batch.base_offset, node)),
            Whereabouts::Nowhere => {}
        }
    }
    if let Some((offset, node)) = doubtful.first() {
        let reason = format!("offset {offset} may be at node {node}, which does not answer");
        place.wait_or_go_on(&reason, *offset, doubtful.len()).await?;
    }
    offsets.start = next;
    Ok(stored)
}
