//! This module stores the countersignatures that witnesses have given this node, for use in receipts.
//!
//! They are local to the node: neither commands nor snapshots carry them.

use super::keys::Key;
use super::stage::{Stage, stored};
use super::{GlobalLedger, LedgerView, StoreError};
use crate::fork::{History, LEFT_OUT};
use crate::witness::Countersigned;
use waybill_storage::hint::Hint;
use waybill_types::{Certificate, Header, Height, LedgerId};

/// How many stored records an export tries. Only a dishonest replica sends records that turn out to be useless.
const TRIED_MAX: usize = 16;

impl GlobalLedger {
    /// Up to `limit` of the stored records for these heights, unverified and in order.
    pub fn countersigned_within(
        &self,
        ledger: LedgerId,
        heights: std::ops::RangeInclusive<Height>,
        limit: usize,
    ) -> Result<Vec<Countersigned>, StoreError> {
        if heights.is_empty() {
            return Ok(Vec::new());
        }
        let [first, last] = [heights.start(), heights.end()].map(|height| Key::Countersigned(ledger, *height));
        stored(&self.archive, &first, &last).take(limit).map(|row| Ok(row?.1)).collect()
    }

    /// Stores countersignatures for receipts, and returns all the countersignatures that we have for their checkpoint.
    /// They are verified only when used.
    pub fn keep_countersigned(&self, new: Countersigned) -> Result<Countersigned, StoreError> {
        let _one_at_a_time = self.countersigning.lock();
        let checkpoint = &new.certificate.checkpoint;
        let key = Key::Countersigned(checkpoint.ledger, checkpoint.height);
        let mut stage = Stage::new(&self.archive);
        let known = stage.get::<Countersigned>(&key)?.filter(|known| known.certificate.checkpoint == *checkpoint);
        // Do not store a new checkpoint at or before the cut. No block is left that could disprove it, and it would
        // replace the record that our evidence needs.
        if checkpoint.height <= self.cut_at(checkpoint.ledger).height && known.is_none() {
            return Ok(new);
        }
        let mut all = known.unwrap_or_else(|| new.certificate.into());
        new.countersignatures.into_iter().for_each(|countersignature| all.add(countersignature));
        stage.put(&key, &all);
        stage.commit();
        Ok(all)
    }

    /// The time of the latest countersignature on a ledger's last countersigned checkpoint, in milliseconds since 1970.
    pub fn last_countersigned_ms(&self, ledger: LedgerId) -> Result<Option<u64>, StoreError> {
        let last = Stage::new(&self.archive).at_or_before::<Countersigned>(&Key::Countersigned(ledger, Height::MAX))?;
        Ok(last
            .into_iter()
            .flat_map(|(_, record)| record.countersignatures)
            .map(|it| it.time_s.saturating_mul(1000))
            .max())
    }

    /// Finds the first checkpoint, at or after a leaf's block, that has valid countersignatures and to which we can
    /// prove the leaf's inclusion. The checkpoint must be in the same epoch, since a later epoch may be sequenced by
    /// fewer organisations.
    pub(super) fn countersigned_from(
        &self,
        ledger: LedgerId,
        height: Height,
        leaf: u64,
    ) -> Result<Option<Countersigned>, StoreError> {
        let whole = self.whole_height(ledger);
        let Some(terms) = self.terms_of(ledger).filter(|_| height <= whole) else { return Ok(None) };
        let last = terms.end_of(height).map_or(whole, |end| end.min(whole));
        let leaves_end = self.view(ledger).gap_after(leaf)?.map_or(u64::MAX, |gap| gap.tree.size() - 1);
        let records = stored(&self.archive, &Key::Countersigned(ledger, height), &Key::Countersigned(ledger, last));
        for record in records.take(TRIED_MAX) {
            if let Some(valid) = self.valid_part(ledger, record?.1)?
                && (leaf + 1..=leaves_end).contains(&valid.certificate.checkpoint.tree_size)
            {
                return Ok(Some(valid));
            }
        }
        Ok(None)
    }

    /// Returns the record with only its valid countersignatures. Returns `None` if none are valid, or if its checkpoint
    /// does not match the history stored here.
    pub(super) fn valid_part(
        &self,
        ledger: LedgerId,
        record: Countersigned,
    ) -> Result<Option<Countersigned>, StoreError> {
        let Countersigned { certificate, mut countersignatures } = record;
        let Some((row, terms)) = self.known(ledger) else { return Ok(None) };
        let checkpoint = &certificate.checkpoint;
        let orderers = &terms.at(checkpoint.height).membership;
        let is_ours = match self.header(ledger, checkpoint.height)? {
            Some(header) => {
                (header.hash(), header.tree_size, header.tree_root)
                    == (checkpoint.head, checkpoint.tree_size, checkpoint.tree_root)
            }
            // The checkpoint's block has been cut off. Comparing the tree root is enough, because receipts rely only on
            // the tree.
            None => {
                (1..=row.cut.tree_size).contains(&checkpoint.tree_size)
                    && self.view(ledger).root_at(checkpoint.tree_size)? == Some(checkpoint.tree_root)
            }
        };
        if !is_ours
            || (checkpoint.cluster, checkpoint.network) != (row.tip.cluster, self.network)
            || certificate.verify_by(orderers, crate::signatures::verify).is_err()
        {
            return Ok(None);
        }
        countersignatures.retain(|each| each.verifies(checkpoint, orderers, &self.scrutiny.keyring()));
        Ok((!countersignatures.is_empty()).then_some(Countersigned { certificate, countersignatures }))
    }
}

impl History for LedgerView<'_> {
    fn header_at(&self, height: Height) -> Option<Header> {
        self.global.header(self.ledger, height).or_log(LEFT_OUT)?
    }

    fn certificate_from(&self, height: Height) -> Option<Certificate> {
        let found = Stage::new(&self.global.archive).at_or_after(&Key::Certificate(self.ledger, height));
        Some(found.or_log(LEFT_OUT)??.1)
    }

    fn newest_certificate(&self) -> Option<Certificate> {
        self.global.latest_certificate(self.ledger).or_log(LEFT_OUT)?
    }
}
