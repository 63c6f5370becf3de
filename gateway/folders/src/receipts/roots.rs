//! Writes the files with the parties' roots over single records, beside the receipts.
//!
//! With such a file, `waybill receipt certificate` can cut one record out of an archived batch. The roots are not in
//! the receipts themselves, because earlier verifiers would refuse those, and because a root that arrives later would
//! have the content written again.

use super::days::Days;
use super::setbacks::Setback;
use super::writing::Receipt;
use waybill_receipts::archive_names::{ROOTS_EXTENSION, file_name};
use waybill_receipts::archiving::{Cause, Cursor};
use waybill_receipts::receipt::{ExportError, export_record_roots};
use waybill_tasks::blocking;

/// Writes the roots of the batches that are due, with all their other evidence so far. It writes nothing if no party
/// has signed one, or if the archive has no content to cut.
pub(super) async fn write(receipt: &Receipt<'_>, days: &mut Days, cursor: &mut Cursor) -> Result<(), Setback> {
    let Receipt { place, direction, .. } = receipt;
    let mut due = receipt.due.clone();
    due.retain(|due| due.batch.send.record_count > 1 && receipt.may_have_content(&due.batch));
    if due.is_empty() {
        return Ok(());
    }
    let global = place.archive.broker.ledgers.consensus.global().clone();
    let selection = receipt.selection(&due);
    let id = place.topic.id;
    let exporting = blocking(move || export_record_roots(&global, id, &selection));
    let (file, exported) = match exporting.await {
        Ok(Some(done)) => done,
        Ok(None) => return Ok(()),
        Err(error) if place.is_patient() || matches!(error, ExportError::Source(_)) => {
            return Err(Setback::unavailable(error));
        }
        Err(error) => {
            let reason = format!("they can only be proved whole, since their roots cannot be written: {error}");
            place.alert(&reason, due[0].batch.base_offset, due.len()).await;
            return Ok(());
        }
    };
    let stem = direction.file_stem(place.topic, place.ledger.partition);
    let name = format!("{}/{}{ROOTS_EXTENSION}", days.today(place.archive).await?, file_name(&stem, &due, &file));
    place.archive.destination.put(&name, file.into()).await?;
    if exported.lacks_countersignature {
        // The receipt notes the other batches itself.
        due.retain(|due| due.cause == Cause::Itemised);
        cursor.note_unwitnessed(place.archive.broker.ledgers.consensus.global(), place.ledger, &due);
    }
    Ok(())
}
