//! One ledger of the global ledger, as receipts ask for it.

use super::deliveries::sent_at;
use super::hashes::StoredTiles;
use super::keys::Key;
use super::rows::Gap;
use super::stage::Stage;
use super::{GlobalLedger, StoreError};
use crate::partition::{Excerpt, Proved, SignedLeaf};
use crate::receipt::{Deliveries, LedgerSource, Level, SourceError, SystemSource};
use crate::tiles::inclusion_path;
use waybill_types::{Certificate, Digest, Epoch, Height, LedgerId, Offset, OrgId};

/// One ledger's certified blocks.
#[derive(Clone, Copy, Debug)]
pub struct LedgerView<'a> {
    global: &'a GlobalLedger,
    ledger: LedgerId,
}

impl<'a> LedgerView<'a> {
    pub(super) fn new(global: &'a GlobalLedger, ledger: LedgerId) -> Self {
        LedgerView { global, ledger }
    }

    fn is_cut_off(&self, index: u64) -> bool {
        index < self.global.cut_at(self.ledger).tree_size
    }

    /// The proof of a leaf before the cut that has ended an epoch.
    fn epoch_end(&self, index: u64) -> Result<Option<Proved>, StoreError> {
        let cut = if self.is_cut_off(index) { self.global.cut_of(self.ledger)? } else { None };
        Ok(cut.and_then(|cut| cut.epoch_ends.into_iter().find(|end| end.index == index)))
    }

    /// The first gap that ends behind a leaf.
    fn gap_after(&self, index: u64) -> Result<Option<Gap>, StoreError> {
        let next = Key::Gap(self.ledger, index.saturating_add(1));
        Ok(Stage::new(&self.global.archive).at_or_after(&next)?.map(|(_, gap)| gap))
    }

    /// The block that has a leaf, and the block's first leaf.
    fn block_of_leaf(&self, index: u64) -> Result<Option<(u64, Height)>, StoreError> {
        Stage::new(&self.global.archive).at_or_before(&Key::BlockOfLeaf(self.ledger, index))
    }
}

impl LedgerSource for LedgerView<'_> {
    fn ledger(&self) -> LedgerId {
        self.ledger
    }

    fn signed_leaf(&self, index: u64) -> Result<Option<SignedLeaf>, SourceError> {
        if let Some(end) = self.epoch_end(index)? {
            return Ok(Some(end.signed));
        }
        // The block first: an excerpt is written before its block is removed.
        if let Some((_, height)) = self.block_of_leaf(index)?
            && let Some(row) = self.global.block_row(self.ledger, height)?
        {
            return Ok(row.signed_leaf(index)?);
        }
        let excerpt = Stage::new(&self.global.archive).at_or_before::<Excerpt>(&Key::Excerpt(self.ledger, index))?;
        Ok(excerpt.and_then(|(_, excerpt)| excerpt.signed_leaf(index)))
    }

    fn inclusion(&self, index: u64, tree_size: u64) -> Result<Option<Vec<Digest>>, SourceError> {
        if self.global.head(self.ledger).is_none_or(|tip| tree_size > tip.tree.size()) {
            return Ok(None);
        }
        if let Some(end) = self.epoch_end(index)? {
            return Ok((end.certificate.checkpoint.tree_size == tree_size).then_some(end.path));
        }
        let stage = Stage::new(&self.global.archive);
        let base =
            stage.at_or_before::<Gap>(&Key::Gap(self.ledger, index))?.map(|(_, gap)| gap.tree).unwrap_or_default();
        Ok(inclusion_path(&StoredTiles { stage: &stage, ledger: self.ledger, base }, index, tree_size)?)
    }

    fn certificate_covering(&self, index: u64) -> Result<Option<Certificate>, SourceError> {
        if self.is_cut_off(index) {
            return Ok(match (self.epoch_end(index)?, self.gap_after(index)?) {
                (Some(end), _) => Some(end.certificate),
                (None, Some(gap)) => gap.before.filter(|before| before.checkpoint.tree_size > index),
                (None, None) => self.global.cut_of(self.ledger)?.map(|cut| cut.certificate),
            });
        }
        let Some((_, height)) = self.block_of_leaf(index)? else { return Ok(None) };
        let stage = Stage::new(&self.global.archive);
        let found = stage.at_or_after::<Certificate>(&Key::Certificate(self.ledger, height))?;
        // Where only headers are here, nothing leads from a leaf to the certificate's tree yet.
        let whole = self.global.whole_height(self.ledger);
        let found = found.filter(|(height, _)| *height <= whole).map(|(_, certificate)| certificate);
        Ok(found.filter(|certificate| certificate.checkpoint.tree_size > index))
    }

    fn leaf_of_epoch(&self, epoch: Epoch) -> Result<Option<u64>, SourceError> {
        Ok(self.global.epoch_of(self.ledger, epoch).map(|known| known.leaf_index))
    }
}

impl SystemSource for LedgerView<'_> {
    fn topic_created(&self, name: &str) -> Result<Option<u64>, SourceError> {
        Ok(self.global.topic(name).map(|topic| topic.leaf_index))
    }
}

impl Deliveries for LedgerView<'_> {
    fn deliveries(&self, offset: Offset) -> Result<Vec<(Level, OrgId, u64)>, SourceError> {
        let sent = sent_at(&Stage::new(&self.global.archive), self.ledger, offset)?;
        let Some(batch) = sent else { return Ok(Vec::new()) };
        let mut found = vec![(Level::Sent, batch.sender.clone(), batch.leaf_index)];
        found.extend(
            self.global
                .txn_end(self.ledger, &batch)?
                .into_iter()
                .map(|(level, index)| (level, batch.sender.clone(), index)),
        );
        let system = self.global.system();
        // One record's evidence is asked for, not the batch's.
        let mut record = batch;
        record.base_offset = offset;
        record.send.record_count = 1;
        for org in system.roster().organisations_ever() {
            for level in Level::ALL.into_iter().filter(|level| *level != Level::Sent && !level.is_of_txn()) {
                let covered = self.global.covered(self.ledger, &record, level, org, 1)?;
                found.extend(covered.first().map(|covered| (level, org.clone(), covered.leaf_index)));
            }
        }
        // One certificate has to prove all of it.
        if let Some(gap) = self.gap_after(record.leaf_index)? {
            found.retain(|(.., index)| *index < gap.tree.size());
        }
        Ok(found)
    }

    fn cut_before(&self) -> Offset {
        self.global.cut_at(self.ledger).next_offset
    }
}
