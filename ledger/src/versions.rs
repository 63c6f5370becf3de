//! Works out the versions of a batch's payload.
//!
//! The first version is the original, and later ones come from the sender's [`Rewrite`]s. The state machine records a
//! rewrite without knowing every batch, so what a rewrite says about a batch is only a *claim*. A claim is valid if it
//! comes from the batch's sender, matches the batch's offsets, and names the payload that was current until then.

use crate::batch_entry::BatchEntry;
use crate::keys;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_storage::archive::{Archive, ReadError};
use waybill_storage::table::TableError;
use waybill_types::entry::{Rewrite, Rewritten, SendEntry};
use waybill_types::{Codec, Commitment, Height, LedgerId, NodeId, Offset, OrgId, codec_struct};

pub use crate::batch_entry::Version;

/// A recorded [`Rewrite`].
#[derive(Clone, Debug)]
pub(crate) struct RecordedRewrite {
    pub height: Height,
    pub leaf_index: u64,
    pub org: OrgId,
    /// The node that submitted it: its connector has the payloads.
    pub node: NodeId,
    pub rewrite: Rewrite,
}

/// What one rewrite says of one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub leaf_index: u64,
    org: OrgId,
    node: NodeId,
    erased_through: Height,
    pub batch: Rewritten,
}
codec_struct!(Claim { leaf_index, org, node, erased_through, batch });

impl RecordedRewrite {
    pub fn claims(&self) -> impl Iterator<Item = Claim> {
        self.rewrite.batches.iter().map(|batch| Claim {
            leaf_index: self.leaf_index,
            org: self.org.clone(),
            node: self.node,
            erased_through: self.rewrite.erased_through,
            batch: batch.clone(),
        })
    }

    /// The first offsets of its batches.
    pub fn offsets(&self) -> Vec<Offset> {
        self.rewrite.batches.iter().map(|batch| batch.first).collect()
    }
}

/// Claims about the batches of one ledger, by first offset and leaf.
#[derive(Debug, Default)]
pub(crate) struct Claims(BTreeMap<(Offset, u64), Claim>);

impl Claims {
    /// Whether the archive has any claims for a ledger.
    pub fn exist(archive: &Archive, ledger: LedgerId) -> Result<bool, TableError> {
        Ok(archive.scan(&keys::rewritten_prefix(ledger)).next_back().transpose()?.is_some())
    }

    /// The archived claims about batches that start at these offsets, among the first `tree_size` leaves. The partition
    /// and the global ledger share these rows, and either may be ahead.
    pub fn stored(
        archive: &Archive,
        ledger: LedgerId,
        offsets: &RangeInclusive<Offset>,
        tree_size: u64,
    ) -> Result<Self, ReadError> {
        let mut claims = Claims::default();
        for row in archive
            .range(keys::rewritten(ledger, *offsets.start(), 0)..=keys::rewritten(ledger, *offsets.end(), u64::MAX))
        {
            let claim = Claim::from_bytes(&Bytes::copy_from_slice(&row?.1))
                .map_err(|_| ReadError::Corrupt("a rewritten batch"))?;
            if claim.leaf_index < tree_size {
                claims.add(claim);
            }
        }
        Ok(claims)
    }

    pub fn add(&mut self, claim: Claim) {
        self.0.insert((claim.batch.first, claim.leaf_index), claim);
    }

    /// The valid claims for a batch, in order.
    pub fn of_batch<'c>(
        &'c self,
        offsets: RangeInclusive<Offset>,
        sender: &'c OrgId,
        sent: Commitment,
    ) -> impl Iterator<Item = &'c Claim> {
        let (first, last) = offsets.into_inner();
        let mut current = sent;
        self.0.range((first, 0)..=(first, u64::MAX)).map(|(_, claim)| claim).filter(move |claim| {
            let counts = claim.org == *sender && claim.batch.last == last && claim.batch.before == current;
            if counts {
                current = claim.batch.after;
            }
            counts
        })
    }

    /// Every payload that a batch has had, oldest first.
    pub fn payloads<'c>(
        &'c self,
        offsets: RangeInclusive<Offset>,
        sender: &'c OrgId,
        sent: Commitment,
    ) -> impl Iterator<Item = Commitment> {
        [sent].into_iter().chain(self.of_batch(offsets, sender, sent).map(|claim| claim.batch.after))
    }

    /// Updates an entry from its original payload to its current one.
    pub fn apply(&self, entry: Arc<BatchEntry>) -> Arc<BatchEntry> {
        let offsets = entry.base_offset..=entry.last_offset();
        let claims: Vec<_> = self.of_batch(offsets, &entry.sender, entry.send.commitment).collect();
        let Some(Claim { node, batch, .. }) = claims.last() else { return entry };
        let send =
            SendEntry { connector: *node, commitment: batch.after, size_bytes: batch.size_bytes, ..entry.send.clone() };
        let later = claims.iter().map(|Claim { batch, erased_through, .. }| Version {
            commitment: batch.after,
            size_bytes: batch.size_bytes,
            erased_through: *erased_through,
        });
        let versions = Some([entry.version()].into_iter().chain(later).collect());
        Arc::new(BatchEntry { send, versions, ..(*entry).clone() })
    }
}
