//! The countersignatures that this node has been given. They are local: no command carries them, and no snapshot.

use super::keys::Key;
use super::stage::{Stage, stored};
use super::{GlobalLedger, LedgerView, StoreError};
use crate::fork::{History, LEFT_OUT};
use crate::witness::Countersigned;
use waybill_storage::hint::Hint;
use waybill_types::{Certificate, Header, Height, LedgerId};

/// How many records an export tries. Only a dishonest orderer sends any that are of no use.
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

    /// Stores countersignatures for receipts, and returns all that their checkpoint has here. They are verified when used.
    pub fn keep_countersigned(&self, new: Countersigned) -> Result<Countersigned, StoreError> {
        let _one_at_a_time = self.countersigning.lock();
        let checkpoint = &new.certificate.checkpoint;
        let key = Key::Countersigned(checkpoint.ledger, checkpoint.height);
        let mut stage = Stage::new(&self.archive);
        let known = stage.get::<Countersigned>(&key)?.filter(|known| known.certificate.checkpoint == *checkpoint);
        // No block is left that could show it to be false, and it would replace the record that our evidence needs.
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

    /// The first checkpoint from a leaf's block on that has valid countersignatures, and to which there is a path from that leaf. It is of
    /// the same epoch, since a later one may be ordered by fewer organisations.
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

    /// A record with its valid countersignatures, if it has any, and its checkpoint is of the history that is here.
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
            // Its block is cut off. Receipts rest on the tree alone.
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
