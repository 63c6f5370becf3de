//! The countersignatures that this node has been given. They are local: no command carries them, and no snapshot.

use super::keys::Key;
use super::stage::{Stage, stored};
use super::{GlobalLedger, LedgerView, StoreError};
use crate::fork::History;
use crate::witness::Countersigned;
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
        let (key, mut stage) = (Key::Countersigned(checkpoint.ledger, checkpoint.height), Stage::new(&self.archive));
        let known = stage.get::<Countersigned>(&key)?.filter(|known| known.certificate.checkpoint == *checkpoint);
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

    /// The first checkpoint from a height on that has valid countersignatures, and whose blocks are here. It is of the same
    /// epoch, since a later one may be ordered by fewer organisations.
    pub(super) fn countersigned_from(
        &self,
        ledger: LedgerId,
        height: Height,
    ) -> Result<Option<Countersigned>, StoreError> {
        let whole = self.whole_height(ledger);
        let Some((row, terms)) = self.known(ledger).filter(|_| height <= whole) else { return Ok(None) };
        let last = terms.end_of(height).map_or(whole, |end| end.min(whole));
        let records = stored(&self.archive, &Key::Countersigned(ledger, height), &Key::Countersigned(ledger, last));
        for record in records.take(TRIED_MAX) {
            let (height, Countersigned { certificate, mut countersignatures }) = record?;
            let (checkpoint, orderers) = (&certificate.checkpoint, &terms.at(height).membership);
            let is_ours = |header: Header| {
                (header.hash(), header.tree_size, header.tree_root, row.tip.cluster, self.network)
                    == (
                        checkpoint.head,
                        checkpoint.tree_size,
                        checkpoint.tree_root,
                        checkpoint.cluster,
                        checkpoint.network,
                    )
            };
            if self.header(ledger, height)?.is_some_and(is_ours)
                && certificate.verify_by(orderers, crate::signatures::verify).is_ok()
            {
                countersignatures.retain(|each| each.verifies(checkpoint, orderers, &self.scrutiny.keyring()));
                if !countersignatures.is_empty() {
                    return Ok(Some(Countersigned { certificate, countersignatures }));
                }
            }
        }
        Ok(None)
    }
}

impl History for LedgerView<'_> {
    fn header_at(&self, height: Height) -> Option<Header> {
        self.global.header(self.ledger, height).ok()?
    }

    fn certificate_from(&self, height: Height) -> Option<Certificate> {
        let found = Stage::new(&self.global.archive).at_or_after(&Key::Certificate(self.ledger, height));
        Some(found.ok()??.1)
    }

    fn newest_certificate(&self) -> Option<Certificate> {
        self.global.latest_certificate(self.ledger).ok()?
    }
}
