//! Handles a partition that lacks its first blocks.
//!
//! Either the partition has skipped to another node's [`Cut`], or this node has cut the blocks off itself.

use super::cut::{Boundary, Cut, VerifiedCut};
use super::overlay::Overlay;
use super::rows::{AppliedRow, applied_tip};
use super::{Flush, Partition, ReadError, Reader, SnapshotError, deliveries, txns};
use crate::epochs::Terms;
use crate::keys::Key;
use crate::tiles::{MemoryTiles, TILE_WIDTH, blank_tiles};
use bytes::Bytes;
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_storage::table::TableError;
use waybill_types::{Codec, Height, LedgerId};

impl Reader {
    /// Checks a peer's cut of this ledger.
    pub fn verify_cut(&self, cut: &Bytes) -> Result<VerifiedCut, SnapshotError> {
        Cut::from_bytes(cut).map_err(|_| SnapshotError::Garbled)?.verify(self.ledger(), self.shared.ordered_by(), false)
    }

    /// The last cut that the partition [skipped to](Partition::skip_to).
    pub fn cut(&self) -> Result<Option<Cut>, ReadError> {
        stored_cut(&self.shared.archive, self.ledger())
    }

    /// The height of the last cut that the partition skipped to, or 0 if there is none.
    pub fn skipped_height(&self) -> Height {
        self.shared.overlay.read().skipped().height
    }
}

pub(super) fn stored_cut(archive: &Archive, ledger: LedgerId) -> Result<Option<Cut>, ReadError> {
    let row = archive.get(Key::Cut(ledger).encode())?;
    row.map(|row| Cut::from_bytes(&Bytes::copy_from_slice(&row)).map_err(|_| ReadError::Corrupt("a cut"))).transpose()
}

impl Partition {
    /// Continues from a cut, because no node has the blocks before it any more. Returns false if the cut is not ahead
    /// of this partition, or a flush is in progress. The cut's certificate must already be durable in the journal.
    pub fn skip_to(&mut self, VerifiedCut { cut, head }: VerifiedCut) -> Result<bool, TableError> {
        let Boundary { height, tree_size, .. } = cut.tip.boundary();
        if height < self.tip.height || height <= self.stable_height || self.is_flushing() {
            return Ok(false);
        }
        let mut overlay = Overlay::at(&head.tip, self.totals, Some(&head.state_machine), Some(head.tip.clone()));
        overlay.tiles = MemoryTiles::new(blank_tiles(tree_size));
        overlay.latest_certificate = Some(Arc::new(cut.certificate.clone()));
        let certificates = cut.ended().map(|end| &end.certificate).chain([&cut.certificate]);
        // Archive the batches executed here too: their payloads must still be found and removed.
        let flush = Flush {
            tiles: blank_tiles(tree_size).collect(),
            certificates: certificates.cloned().map(Arc::new).collect(),
            cut: Some(cut.to_bytes()),
            ..self.flush_of(Arc::new(AppliedRow {
                tip: head.tip.clone(),
                totals: self.totals,
                state_machine: head.state_machine.snapshot(),
            }))
        };
        let flushed = flush.write()?;
        self.terms = head.state_machine.terms().clone();
        *self.shared.terms.write() = self.terms.clone();
        *self.shared.overlay.write() = overlay;
        self.tip = head.tip;
        self.state_machine = Some(head.state_machine);
        self.stable_height = height;
        self.pending.clear();
        self.flushed(flushed);
        Ok(true)
    }
}

/// Removes a partition's own flushed rows before a cut. The partition may be running.
pub(crate) fn remove_before(
    archive: &Archive,
    ledger: LedgerId,
    cut: Boundary,
    terms: &Terms,
) -> Result<(), TableError> {
    let applied = archive.get(Key::Applied(ledger).encode())?;
    let Some(Ok((tip, _))) = applied.as_deref().and_then(applied_tip) else { return Ok(()) };
    let Boundary { height, next_offset, tree_size } = if tip.height < cut.height { tip.boundary() } else { cut };
    let remove = |first: Key, end: Key| archive.remove(first.encode()..end.encode());
    remove(Key::BlockOfLeaf(ledger, 0), Key::BlockOfLeaf(ledger, tree_size))?;
    remove(Key::Rewrite(ledger, 0), Key::Rewrite(ledger, tree_size))?;
    remove(Key::Notices(ledger, 0), Key::Notices(ledger, height + 1))?;
    remove(Key::Rejected(ledger, 0), Key::Rejected(ledger, next_offset))?;
    remove(Key::Drops(ledger, 0), Key::Drops(ledger, height + 1))?;
    remove(Key::Dropped(ledger, 0, 0), Key::Dropped(ledger, next_offset, 0))?;
    remove(Key::Tile(ledger, 0, 0), Key::Tile(ledger, 0, tree_size / TILE_WIDTH))?;
    // The certificate of an epoch's last block stays: it tells stragglers that the epoch is over.
    for term in terms.iter() {
        let end = terms.last_of(term.membership.epoch).map_or(height, |last| last.min(height));
        remove(Key::Certificate(ledger, term.base + 1), Key::Certificate(ledger, end))?;
    }
    let runs = Key::Entries(ledger, 0).encode()..=Key::Entries(ledger, next_offset).encode();
    if let Some((across, _)) = archive.range(runs.clone()).next_back().transpose()? {
        archive.remove(runs.start().clone()..across.to_vec())?;
    }
    txns::remove_before(archive, ledger, next_offset)?;
    deliveries::remove_before(archive, ledger, next_offset as u64)
}
