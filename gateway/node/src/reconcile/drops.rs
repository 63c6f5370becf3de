//! Removes the payloads of dropped files.
//!
//! No client is served those files any more, so only sinks and receipt archives delay the removal.

use super::source::Source;
use super::{Reconciler, StepError, Work};
use crate::kept_files::{self, KeptFiles};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use waybill_connector::Removal;
use waybill_connector::store::Disposal;
use waybill_ledger::partition::{BatchEntry, Dropped, Reader};
use waybill_types::files::DropReason;
use waybill_types::{Height, Offset};

pub(super) async fn learn_of_sinks(reconciler: Arc<Reconciler>) {
    kept_files::await_reports(&reconciler.node).await;
    reconciler.knows_sinks.store(true, Ordering::Release);
}

impl Work<'_> {
    /// Carries out the drops that our replica has executed. False if some wait for a sink.
    pub(super) async fn remove_dropped(self, source: &Source) -> Result<bool, StepError> {
        let Some(reader) = source.replica().map(|it| &it.reader).filter(|it| it.has_files()) else { return Ok(true) };
        let notes = &self.connector.progress().dropped;
        let newest = reader.uploads().newest_drop();
        let mut done: Height = notes.read(self.ledger)?.unwrap_or(0);
        while done < newest {
            let drops = reader.drops_after(done)?;
            done = drops.last().map_or(newest, |last| last.height);
            let turn = self.take_turn().await;
            self.connector.settle().await?;
            // Abandoned uploads are destroyed now, because no later erasure could find them by name.
            let (abandoned, others): (Vec<_>, Vec<_>) = drops.iter().partition(|it| it.reason == DropReason::Abandoned);
            self.discard_files(reader, &others, done, Disposal::Remove).await?;
            let pass = |disposal| self.discard_files(reader, &abandoned, done, disposal);
            let _turn = self.destroy_in_passes(turn, pass).await?;
            notes.write(self.ledger, &done)?;
        }
        self.remove_written(reader).await
    }

    /// Disposes of the pieces that these files had at `height`, and returns how many were stored.
    async fn discard_files(
        self,
        reader: &Reader,
        drops: &[&Dropped],
        height: Height,
        disposal: Disposal,
    ) -> Result<u64, StepError> {
        let mut stored = 0;
        for page in reader.pieces(drops.iter().map(|dropped| dropped.file), height) {
            let payloads: Vec<_> = self.without_kept(page?)?.iter().flat_map(|entry| self.discarded(entry)).collect();
            if !payloads.is_empty() {
                stored += self.discard(&payloads, &[], disposal).await?.payloads;
            }
            tokio::task::yield_now().await;
        }
        Ok(stored)
    }

    /// Removes what is before the log start at these offsets, except what sinks have yet to write.
    pub(super) async fn remove_around_kept(self, reader: &Reader, offsets: Range<Offset>) -> Result<(), StepError> {
        for page in reader.pages(offsets) {
            let payloads: Vec<_> = self.without_kept(page?)?.iter().flat_map(|entry| Removal::all_of(entry)).collect();
            self.discard(&payloads, &[], Disposal::Remove).await?;
        }
        Ok(())
    }

    pub(super) fn kept_files(self) -> KeptFiles {
        match self.reconciler.knows_sinks.load(Ordering::Acquire) {
            true => KeptFiles::of(self.node, self.ledger.topic),
            false => KeptFiles::all(self.ledger.topic),
        }
    }

    /// Takes out the batches that stay for a sink, and notes their files for [`remove_written`](Self::remove_written).
    pub(super) fn without_kept(self, mut entries: Vec<Arc<BatchEntry>>) -> Result<Vec<Arc<BatchEntry>>, StepError> {
        let kept = self.kept_files();
        let files: Vec<_> = entries.extract_if(.., |entry| kept.has(entry)).filter_map(|entry| entry.file()).collect();
        if !files.is_empty() {
            self.change_noted(|noted| noted.extend(files))?;
            self.partition.wake.send_replace(());
        }
        Ok(entries)
    }

    /// Removes the noted files that no sink waits for any more. Returns true if no noted file is left.
    async fn remove_written(self, reader: &Reader) -> Result<bool, StepError> {
        let noted: BTreeSet<Offset> = self.connector.progress().kept.read(self.ledger)?.unwrap_or_default();
        let kept = self.kept_files();
        let written: BTreeSet<_> = noted.iter().copied().filter(|file| !kept.has_file(*file)).collect();
        if !written.is_empty() {
            let _turn = self.take_turn().await;
            for page in reader.pieces(written.clone(), Height::MAX) {
                let mut pieces = page?;
                pieces.retain(|piece| self.discarded(piece).is_some() || piece.base_offset < reader.log_start_offset());
                let payloads: Vec<_> = pieces.iter().flat_map(|piece| Removal::all_of(piece)).collect();
                self.discard(&payloads, &[], Disposal::Remove).await?;
            }
            self.change_noted(|noted| noted.retain(|file| !written.contains(file)))?;
        }
        Ok(written.len() == noted.len())
    }

    fn change_noted(self, change: impl FnOnce(&mut BTreeSet<Offset>)) -> Result<(), StepError> {
        let _alone = self.reconciler.noting_kept.lock();
        let notes = &self.connector.progress().kept;
        let mut noted = notes.read(self.ledger)?.unwrap_or_default();
        change(&mut noted);
        Ok(notes.write(self.ledger, &noted)?)
    }

    /// Returns a batch's payload if it must be removed along with its dropped file.
    pub(super) fn discarded(self, entry: &Arc<BatchEntry>) -> Option<Removal> {
        let is_kept = entry.dropped == Some(DropReason::Erased) && self.reconciler.keeps_erased.is_some();
        (entry.is_discarded() && !is_kept).then(|| Removal::of(entry, &entry.version()))
    }
}
