//! This module answers the receipt archive's queries about a ledger.
//!
//! The main query is which evidence a block adds to earlier batches.

use super::deliveries::RANGES_PER_REPORT_MAX;
use super::keys::Track;
use super::{Covered, GlobalLedger, SentBatch, StoreError};
use crate::evidence::{About, Level, Report};
use waybill_types::{Height, LedgerId, Offset, OrgId};

/// Evidence that no earlier leaf gave.
pub enum News {
    /// A report of one level about one organisation.
    Report {
        /// What has happened, such as a retrieval or a receipt.
        level: Level,
        /// The organisation that the report is about.
        org: OrgId,
        /// The offsets that the report is the first to cover.
        covered: Covered,
    },
    /// This leaf ends a transaction.
    TxnEnd(u64),
}

impl GlobalLedger {
    /// Returns the new evidence in a block about the offsets before `end`, except for commits, rewrites and drops. The
    /// result is empty if the block has been cut off.
    pub fn news(&self, ledger: LedgerId, height: Height, end: Offset) -> Result<Vec<News>, StoreError> {
        let Some(row) = self.block_row(ledger, height)? else { return Ok(Vec::new()) };
        let leaves = row.leaves()?;
        let system = self.system();
        let mut news = Vec::new();
        for (leaf_index, leaf) in (row.block.header.tree_size - leaves.len() as u64..).zip(&leaves) {
            let Some(actor) = leaf.origin.and_then(|(header, _)| system.org_of(header.origin)) else { continue };
            news.extend(Level::of_txn(leaf, actor).map(|_| News::TxnEnd(leaf_index)));
            let Some(report) = Report::of(leaf, actor).filter(|it| it.level != Level::Committed) else { continue };
            let (first, last) = match report.about {
                About::Offsets(first, last) => (first, last),
                About::Batch(offset) => (offset, offset),
            };
            let track = Track { level: report.level, org: report.org, by: report.is_senders_word.then_some(actor) };
            let ranges = self.ranges(ledger, track, first.max(0)..=last.min(end - 1), RANGES_PER_REPORT_MAX)?;
            let added = ranges.into_iter().filter(|covered| covered.leaf_index == leaf_index);
            news.extend(added.map(|covered| News::Report { level: report.level, org: report.org.clone(), covered }));
        }
        Ok(news)
    }

    /// Returns the index of the first leaf that dropped the file which begins at this offset.
    pub fn dropped_at(&self, ledger: LedgerId, file: Offset) -> Result<Option<u64>, StoreError> {
        let Some(batch) = self.sent_at(ledger, file)? else { return Ok(None) };
        Ok(self.drops(ledger, &batch)?.values().map(|drop| drop.leaf_index).min())
    }

    /// The notes and chunks of a manifest's file, in the order of their offsets.
    pub fn pieces_of(&self, ledger: LedgerId, manifest: &SentBatch) -> Result<Vec<SentBatch>, StoreError> {
        let end = manifest.base_offset;
        let Some(file) = manifest.send.file(end) else { return Ok(Vec::new()) };
        let mut pieces = Vec::new();
        for page in self.sent_pages(ledger, file..end) {
            pieces.extend(
                page?.into_iter().filter(|batch| {
                    batch.sender == manifest.sender && batch.send.file(batch.base_offset) == Some(file)
                }),
            );
        }
        Ok(pieces)
    }
}
