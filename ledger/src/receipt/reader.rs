//! A partition's own ledger as a source of receipts, on the nodes that have a replica.

use super::{Deliveries, LedgerSource, Level, SourceError};
use crate::partition::{Reader, SignedLeaf};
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
}

impl Reader {
    /// Whether a node of this organisation put the leaf on the ledger.
    fn said_by(&self, index: u64, org: &OrgId) -> Result<bool, SourceError> {
        let origin = self.leaf(index)?.and_then(|leaf| leaf.origin).map(|(header, _)| header.origin);
        Ok(origin.is_some_and(|origin| self.submitters().org_of(origin) == Some(org)))
    }
}
