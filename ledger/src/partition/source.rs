//! This module makes a partition's own ledger a source of receipts, on the nodes that have a replica.

use super::{ReadError, Reader, SignedLeaf};
use crate::evidence::{Deliveries, LedgerSource, Level, SourceError};
use std::ops::RangeInclusive;
use waybill_types::entry::Receive;
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Certificate, Digest, Epoch, LedgerId, Offset, OrgId};

impl LedgerSource for Reader {
    fn ledger(&self) -> LedgerId {
        Reader::ledger(self)
    }

    fn signed_leaf(&self, index: u64) -> Result<Option<SignedLeaf>, SourceError> {
        Ok(Reader::signed_leaf(self, index)?)
    }

    fn inclusion(&self, index: u64, tree_size: u64) -> Result<Option<Vec<Digest>>, SourceError> {
        Ok(Reader::inclusion(self, index, tree_size)?)
    }

    fn certificate_covering(&self, index: u64) -> Result<Option<Certificate>, SourceError> {
        Ok(self.certificate_covering_leaf(index)?.map(|certificate| certificate.as_ref().clone()))
    }

    fn leaf_of_epoch(&self, epoch: Epoch) -> Result<Option<u64>, SourceError> {
        Ok(Reader::leaf_of_epoch(self, epoch)?)
    }
}

/// Omits refusals and the ends of transactions, which only the global ledger indexes.
impl Deliveries for Reader {
    fn deliveries(&self, offset: Offset) -> Result<Vec<(Level, OrgId, u64)>, SourceError> {
        let Some(entry) = self.entry_at(offset)?.filter(|entry| entry.base_offset <= offset && !entry.is_marker())
        else {
            return Ok(Vec::new());
        };
        let mut found = vec![(Level::Sent, entry.sender.clone(), entry.leaf_index)];
        for (org, index) in self.retrieves(offset)? {
            if self.said_by(index, &entry.sender)? {
                found.push((Level::Retrieved, org, index));
            }
        }
        found.extend(self.receives(offset)?.into_iter().map(|(org, index)| (Level::Received, org, index)));
        found.extend(self.commits(offset)?.into_iter().map(|(org, index)| (Level::Committed, org, index)));
        Ok(found)
    }

    fn batches(&self, offsets: RangeInclusive<Offset>, signed: BatchesRoot) -> Result<Vec<ReceivedBatch>, SourceError> {
        Ok(self.batches_at_revision(offsets, signed)?)
    }
}

impl Reader {
    /// Whether a `Receive` signs for the content of its offsets, as far as the rules demand that. `None` if the ledger
    /// is cut there.
    pub fn signs_for_content(&self, receive: &Receive) -> Result<Option<bool>, ReadError> {
        let Receive { first, last, batches, .. } = *receive;
        let has = |offset| Ok::<_, ReadError>(self.entry_at(offset)?.filter(|entry| entry.base_offset <= offset));
        let (Some(_), Some(newest), Some(config)) = (has(first)?, has(last)?, self.config()) else { return Ok(None) };
        let Some(signed) = batches else {
            // Use the rules under which the newest batch was sent, because any receiver that knows of the batch also
            // knows those rules.
            return Ok(Some(!self.terms().rules_at(newest.height, config.rules).receivers_sign_for_content()));
        };
        let all = self.batches_at_revision(first..=last, signed)?;
        let offsets = all.first().zip(all.last()).map(|(oldest, newest)| (oldest.first, newest.last));
        Ok(Some(offsets == Some((first, last)) && BatchesRoot::new(signed.revision, &all) == signed))
    }

    fn batches_at_revision(
        &self,
        offsets: RangeInclusive<Offset>,
        BatchesRoot { revision, count, .. }: BatchesRoot,
    ) -> Result<Vec<ReceivedBatch>, ReadError> {
        let entries = self.pages(offsets.clone()).page_size(BatchesRoot::COUNT_MAX.min(count as usize)).next_page()?;
        let batches = entries.iter().filter(|entry| offsets.contains(&entry.base_offset) && !entry.is_marker());
        Ok(batches.map_while(|entry| entry.received(revision as usize)).collect())
    }

    /// Whether a node of this organisation put the leaf on the ledger.
    fn said_by(&self, index: u64, org: &OrgId) -> Result<bool, SourceError> {
        let origin = self.leaf(index)?.and_then(|leaf| leaf.origin).map(|(header, _)| header.origin);
        Ok(origin.is_some_and(|origin| self.submitters().org_of(origin) == Some(org)))
    }
}
