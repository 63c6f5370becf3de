//! This module presents one ledger within the global ledger as a source for receipts.

use super::hashes::StoredTiles;
use super::keys::Key;
use super::rows::Gap;
use super::stage::Stage;
use super::{GlobalLedger, StoreError};
use crate::evidence::path::shared_path;
use crate::evidence::{Deliveries, LedgerSource, Level, SourceError, SystemSource};
use crate::keyring::Keyring;
use crate::partition::{Excerpt, ProvedLeaf, SignedLeaf};
use crate::state_machine::SystemState;
use crate::tiles::{inclusion_path, subtree_root};
use crate::witness::Countersigned;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use waybill_types::card::SignedCard;
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Certificate, Digest, Epoch, Height, LedgerId, Offset, OrgId, Rules};

/// One ledger's certified blocks.
#[derive(Clone, Copy, Debug)]
pub struct LedgerView<'a> {
    pub(super) global: &'a GlobalLedger,
    pub(super) ledger: LedgerId,
}

impl<'a> LedgerView<'a> {
    pub(super) fn new(global: &'a GlobalLedger, ledger: LedgerId) -> Self {
        LedgerView { global, ledger }
    }

    /// The network as this node knows it.
    pub fn system(&self) -> Arc<SystemState> {
        self.global.system()
    }

    /// Applies `keep` to each envelope that contains one of these leaves, which must be ascending. Each block is read
    /// once. Returns `None` if a leaf is not stored here.
    pub fn map_excerpts<T>(
        &self,
        mut leaves: &[u64],
        keep: impl Fn(Excerpt) -> T,
    ) -> Result<Option<Vec<T>>, SourceError> {
        debug_assert!(leaves.is_sorted(), "the leaves are not ascending");
        let mut kept = Vec::new();
        while let Some(&index) = leaves.first() {
            for excerpt in self.excerpts_around(index)? {
                let indices = excerpt.indices();
                if leaves.first().is_some_and(|index| indices.contains(index)) {
                    leaves = &leaves[leaves.partition_point(|index| *index < indices.end)..];
                    kept.push(keep(excerpt));
                }
            }
            if leaves.first() == Some(&index) {
                return Ok(None);
            }
        }
        Ok(Some(kept))
    }

    /// One inclusion path for several ascending leaves. There must be no gap between them.
    pub fn shared_path(&self, leaves: &[u64], tree_size: u64) -> Result<Vec<Digest>, SourceError> {
        debug_assert!(leaves.is_sorted(), "the leaves are not ascending");
        debug_assert!(leaves.last().is_none_or(|last| *last < tree_size), "a leaf is beyond the tree");
        let stage = Stage::new(&self.global.archive);
        let tiles = self.tiles(&stage, leaves.first().copied().unwrap_or_default())?;
        let root = |subtree: Range<u64>| Ok(subtree_root(&tiles, subtree.start, subtree.end - subtree.start)?);
        shared_path(leaves, tree_size).into_iter().map(root).collect()
    }

    /// The envelopes of a leaf's block or, if that was cut, the nearest remaining excerpt.
    fn excerpts_around(&self, index: u64) -> Result<Vec<Excerpt>, SourceError> {
        // Try the block first: an excerpt is written before its block is removed.
        if let Some((_, height)) = self.block_of_leaf(index)?
            && let Some(row) = self.global.block_row(self.ledger, height)?
        {
            return Ok(row.parts()?.1);
        }
        let excerpt = Stage::new(&self.global.archive).at_or_before(&Key::Excerpt(self.ledger, index))?;
        Ok(excerpt.into_iter().map(|(_, excerpt)| excerpt).collect())
    }

    /// Returns the tree's hashes, starting from the last gap before a leaf.
    fn tiles<'s>(&self, stage: &'s Stage<'s>, index: u64) -> Result<StoredTiles<'s>, StoreError> {
        let gap = stage.at_or_before::<Gap>(&Key::Gap(self.ledger, index))?;
        Ok(StoredTiles { stage, ledger: self.ledger, base: gap.map(|(_, gap)| gap.tree).unwrap_or_default() })
    }

    /// Returns the root that the tree had at `tree_size` leaves, which must be at least one. Returns `None` if a cut
    /// has removed a hash that is needed.
    pub(super) fn root_at(&self, tree_size: u64) -> Result<Option<Digest>, StoreError> {
        let stage = Stage::new(&self.global.archive);
        match subtree_root(&self.tiles(&stage, tree_size - 1)?, 0, tree_size) {
            Err(StoreError::Corrupt { .. }) => Ok(None),
            root => root.map(Some),
        }
    }

    /// The block of a leaf that is here, whole or as an excerpt.
    fn height_of(&self, index: u64) -> Result<Option<Height>, StoreError> {
        if !self.is_cut_off(index) {
            return Ok(self.block_of_leaf(index)?.map(|(_, height)| height));
        }
        let kept = Stage::new(&self.global.archive).at_or_before::<Excerpt>(&Key::Excerpt(self.ledger, index))?;
        match kept.filter(|(_, excerpt)| excerpt.indices().contains(&index)) {
            Some((_, excerpt)) => Ok(Some(excerpt.height)),
            // The cut has not been sifted yet.
            None => Ok(self.block_of_leaf(index)?.map(|(_, height)| height)),
        }
    }

    fn is_cut_off(&self, index: u64) -> bool {
        index < self.global.cut_at(self.ledger).tree_size
    }

    /// Returns the stored proof of a leaf whose block is not here. Such proofs exist for the leaves of an extract, and
    /// for leaves before the cut that ended an epoch.
    fn kept_proof(&self, index: u64) -> Result<Option<ProvedLeaf>, StoreError> {
        if let Some(extract) = self.global.extract_in_use().filter(|_| self.ledger == LedgerId::SYSTEM) {
            return Ok(extract.proved(index).cloned());
        }
        let cut = if self.is_cut_off(index) { self.global.cut_of(self.ledger)? } else { None };
        Ok(cut.and_then(|cut| cut.epoch_ends.into_iter().find(|end| end.index == index)))
    }

    /// The first gap that ends after a leaf.
    pub(super) fn gap_after(&self, index: u64) -> Result<Option<Gap>, StoreError> {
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
        if let Some(kept) = self.kept_proof(index)? {
            return Ok(Some(kept.signed));
        }
        // Try the block first: an excerpt is written before its block is removed.
        if let Some((_, height)) = self.block_of_leaf(index)?
            && let Some(row) = self.global.block_row(self.ledger, height)?
        {
            return Ok(row.signed_leaf(index)?);
        }
        let excerpt = Stage::new(&self.global.archive).at_or_before::<Excerpt>(&Key::Excerpt(self.ledger, index))?;
        Ok(excerpt.and_then(|(_, excerpt)| excerpt.signed_leaf(index)))
    }

    fn inclusion(&self, index: u64, tree_size: u64) -> Result<Option<Vec<Digest>>, SourceError> {
        if let Some(kept) = self.kept_proof(index)? {
            return Ok((kept.certificate.checkpoint.tree_size == tree_size).then_some(kept.path));
        }
        if self.global.head(self.ledger).is_none_or(|tip| tree_size > tip.tree.size()) {
            return Ok(None);
        }
        let stage = Stage::new(&self.global.archive);
        Ok(inclusion_path(&self.tiles(&stage, index)?, index, tree_size)?)
    }

    fn certificate_covering(&self, index: u64) -> Result<Option<Certificate>, SourceError> {
        if let Some(kept) = self.kept_proof(index)? {
            return Ok(Some(kept.certificate));
        }
        if self.is_cut_off(index) {
            return Ok(match self.gap_after(index)? {
                Some(gap) => gap.before.filter(|before| before.checkpoint.tree_size > index),
                None => self.global.cut_of(self.ledger)?.map(|cut| cut.certificate),
            });
        }
        let Some((_, height)) = self.block_of_leaf(index)? else { return Ok(None) };
        let stage = Stage::new(&self.global.archive);
        let found = stage.at_or_after::<Certificate>(&Key::Certificate(self.ledger, height))?;
        // If we only have the headers up to a certificate, we cannot build a path to its root yet.
        let whole = self.global.whole_height(self.ledger);
        let found = found.filter(|(height, _)| *height <= whole).map(|(_, certificate)| certificate);
        Ok(found.filter(|certificate| certificate.checkpoint.tree_size > index))
    }

    fn best_covering(&self, index: u64) -> Result<Option<Countersigned>, SourceError> {
        if self.kept_proof(index)?.is_none()
            && let Some(height) = self.height_of(index)?
            && let Some(found) = self.global.countersigned_from(self.ledger, height, index)?
        {
            return Ok(Some(found));
        }
        Ok(self.certificate_covering(index)?.map(Countersigned::from))
    }

    fn leaf_of_epoch(&self, epoch: Epoch) -> Result<Option<u64>, SourceError> {
        Ok(self.global.epoch_of(self.ledger, epoch).map(|known| known.leaf_index))
    }
}

impl SystemSource for LedgerView<'_> {
    fn topic_created(&self, name: &str) -> Result<Option<u64>, SourceError> {
        Ok(self.global.topic(name).map(|topic| topic.leaf_index))
    }

    fn keyring(&self) -> Keyring {
        self.global.scrutiny.keyring().clone()
    }

    fn rules(&self) -> Rules {
        self.global.system().rules()
    }

    fn card_at(&self, org: &OrgId, time_ms: u64) -> Option<SignedCard> {
        self.global.system().card_at(org, time_ms).cloned()
    }
}

impl Deliveries for LedgerView<'_> {
    fn deliveries(&self, offset: Offset) -> Result<Vec<(Level, OrgId, u64)>, SourceError> {
        Ok(self.spans(offset..=offset, 1)?.pop().map(|span| span.evidence).unwrap_or_default())
    }

    fn batches(&self, offsets: RangeInclusive<Offset>, signed: BatchesRoot) -> Result<Vec<ReceivedBatch>, SourceError> {
        Ok(self.global.batches_at_revision(self.ledger, offsets, signed)?)
    }

    fn cut_before(&self) -> Offset {
        self.global.cut_at(self.ledger).next_offset
    }
}
