//! Removes the payloads of dropped files. Nobody is served them any more, so there is no delay.

use super::source::Source;
use super::{StepError, Work};
use std::sync::Arc;
use waybill_connector::Removal;
use waybill_connector::store::Disposal;
use waybill_ledger::partition::BatchEntry;
use waybill_types::Height;
use waybill_types::files::DropReason;

impl Work<'_> {
    /// Resolves when all drops that our replica has executed are carried out.
    pub(super) async fn remove_dropped(self, source: &Source) -> Result<bool, StepError> {
        let Some(reader) = source.replica().map(|it| &it.reader).filter(|it| it.has_files()) else { return Ok(true) };
        let (notes, newest) = (&self.connector.progress().dropped, reader.uploads().newest_drop());
        let mut done: Height = notes.read(self.ledger)?.unwrap_or(0);
        while done < newest {
            let drops = reader.drops_after(done)?;
            done = drops.last().map_or(newest, |last| last.height);
            let _turn = self.all.disposing.acquire().await;
            self.connector.settle().await?;
            // Destroying a page at a time would copy the later pages again and again, so all are removed first. No erasure
            // could find an abandoned upload by its name later, so that is destroyed now.
            for disposal in [Disposal::Remove, Disposal::Destroy] {
                let due = drops.iter().filter(|it| disposal == Disposal::Remove || it.reason == DropReason::Abandoned);
                for page in reader.pieces(due.map(|dropped| dropped.file), done) {
                    let payloads: Vec<_> = page?.iter().flat_map(|entry| self.discarded(entry)).collect();
                    if !payloads.is_empty() {
                        self.discard(&payloads, &[], disposal).await?;
                    }
                    tokio::task::yield_now().await;
                }
            }
            notes.write(self.ledger, &done)?;
        }
        Ok(true)
    }

    /// A batch's payload, if it goes with its file.
    pub(super) fn discarded(self, entry: &Arc<BatchEntry>) -> Option<Removal> {
        let is_kept = entry.dropped == Some(DropReason::Erased) && self.all.keeps_erased.is_some();
        (entry.is_discarded() && !is_kept).then(|| Removal::of(entry, &entry.version()))
    }
}
