//! Waits for batches with erased records to be rewritten.
//!
//! Such a batch has no content to archive until its sender has rewritten it, which can take as long as the sender is
//! down. The archive writes the batch's remaining records once the rewrite has arrived.

use super::Archive;
use super::setbacks::Setback;
use super::writing::read_first_own;
use waybill_ledger::organisation::sinks::Mark;
use waybill_node::own_batches::{self, Erased};
use waybill_receipts::archiving::Cursor;
use waybill_types::{LedgerId, Offset};

/// Whether a rewrite is expected for the batch at this offset, because only some of its records are erased. A file is
/// always erased whole.
pub(super) fn is_expected(archive: &Archive, ledger: LedgerId, offset: Offset) -> Result<bool, Setback> {
    let node = &archive.broker.ledgers.consensus;
    let Some(entry) = own_batches::entry_at(node, ledger, offset).map_err(Setback::unavailable)? else {
        return Ok(false);
    };
    let erased = Erased::within(node, ledger, offset..=entry.last_offset()).map_err(Setback::unavailable)?;
    Ok(!erased.is_empty() && !erased.covers(&entry) && entry.file().is_none())
}

/// Marks the batches whose rewrites have arrived as due, and stops waiting for batches that are deleted or erased
/// whole.
pub(super) async fn look_for(
    archive: &Archive,
    ledger: LedgerId,
    mark: Mark,
    cursor: &mut Cursor,
) -> Result<(), Setback> {
    // A revocation does not end the wait, since a new grant brings the rewrite.
    let deleted_before = mark.deleted_before.min(archive.broker.ledgers.consensus.global().deleted_before(ledger));
    let waiting = cursor.unrewritten();
    let mut left = &waiting[..];
    while !left.is_empty() {
        let openings = read_first_own(archive, ledger, left).await?;
        for (&offset, opening) in left.iter().zip(&openings) {
            if opening.is_some() {
                cursor.note_rewritten(offset);
            } else if offset < deleted_before || !is_expected(archive, ledger, offset)? {
                cursor.give_up_rewrite(offset);
            }
        }
        left = &left[openings.len()..];
    }
    Ok(())
}
