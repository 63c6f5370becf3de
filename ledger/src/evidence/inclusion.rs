//! Proves that a receiver has signed for a batch's content.
//!
//! A `Receive` entry holds only the Merkle root of the batches that it covers, so the proof is a path from the batch to
//! that root.

use super::path::{self, shared_path};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Commitment, Digest, LedgerEntry, Offset, codec_struct, merkle};

/// A proof that some batches are under the root that a receiver signed in one leaf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inclusion {
    /// The leaf's index in the ledger's tree.
    pub leaf_index: u64,
    /// The batches that are proved, in offset order.
    pub batches: Vec<Included>,
    /// The Merkle path that leads from all these batches to the signed root.
    pub path: Vec<Digest>,
}
codec_struct!(Inclusion { leaf_index, batches, path });

/// One batch of an [`Inclusion`]. The other values that its hash covers are known from its `Send`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Included {
    /// The batch's index among the batches under the signed root.
    pub place: u32,
    /// The offset of the batch's first record.
    pub first: Offset,
    /// The commitment that the receiver signed, if the batch had been rewritten by then.
    pub rewritten: Option<Commitment>,
}
codec_struct!(Included { place, first, rewritten });

/// Returns the offsets that a receiver's entry signs for, and the root of their batches. Returns `None` if the entry
/// has no such root.
pub fn signed_batches(entry: &LedgerEntry) -> Option<(RangeInclusive<Offset>, BatchesRoot)> {
    match entry {
        LedgerEntry::Receive(receive) => Some((receive.first..=receive.last, receive.batches?)),
        LedgerEntry::ReceiveAgain(again) => Some((again.first..=again.last, again.batches)),
        _ => None,
    }
}

impl Inclusion {
    /// Builds the proof for the batches in `all` that `is_wanted` picks. Returns `None` unless `signed` is the root of
    /// `all`.
    pub fn new(
        leaf_index: u64,
        signed: BatchesRoot,
        all: &[ReceivedBatch],
        is_wanted: impl Fn(&ReceivedBatch) -> bool,
    ) -> Option<Self> {
        let hashes: Vec<_> = all.iter().map(ReceivedBatch::hash).collect();
        if hashes.len() != signed.count as usize || merkle::root(&hashes) != signed.root {
            return None;
        }
        let included = |(place, batch): (u32, &ReceivedBatch)| Included {
            place,
            first: batch.first,
            rewritten: (signed.revision > 0).then_some(batch.commitment),
        };
        let batches: Vec<_> = (0..).zip(all).filter(|(_, batch)| is_wanted(batch)).map(included).collect();
        let places: Vec<_> = batches.iter().map(|batch| u64::from(batch.place)).collect();
        let subtree = |range: Range<u64>| merkle::root(&hashes[range.start as usize..range.end as usize]);
        let path = shared_path(&places, signed.count.into()).into_iter().map(subtree).collect();
        Some(Inclusion { leaf_index, batches, path })
    }

    /// Checks that this inclusion proves exactly the batches in `sent`, and returns the commitments that the receiver
    /// has signed. `sent` holds the batches as they were originally sent, keyed by first offset.
    pub fn verify(
        &self,
        signed: BatchesRoot,
        sent: BTreeMap<Offset, ReceivedBatch>,
    ) -> Option<BTreeMap<Offset, Commitment>> {
        let batches = self.as_signed(signed, sent)?;
        let commitments = batches.iter().map(|(_, batch)| (batch.first, batch.commitment)).collect();
        (path::root(&leaves(&batches), signed.count.into(), &self.path) == Some(signed.root)).then_some(commitments)
    }

    /// Reduces the proof to the batches whose first offsets `is_kept` picks. The inclusion must already have been
    /// [verified](Self::verify) with the same `sent`.
    pub fn narrow(
        &self,
        signed: BatchesRoot,
        sent: BTreeMap<Offset, ReceivedBatch>,
        is_kept: impl Fn(Offset) -> bool,
    ) -> Option<Self> {
        let batches: Vec<_> = self.batches.iter().filter(|batch| is_kept(batch.first)).cloned().collect();
        let places: Vec<_> = batches.iter().map(|batch| u64::from(batch.place)).collect();
        let path = path::narrow(&leaves(&self.as_signed(signed, sent)?), signed.count.into(), &self.path, &places)?;
        Some(Inclusion { leaf_index: self.leaf_index, batches, path })
    }

    /// Returns the batches of `sent` in the form that the receiver has signed, each with its index under the root.
    /// Returns `None` if this inclusion lists different batches.
    fn as_signed(
        &self,
        signed: BatchesRoot,
        sent: BTreeMap<Offset, ReceivedBatch>,
    ) -> Option<Vec<(u32, ReceivedBatch)>> {
        if self.batches.len() != sent.len() {
            return None;
        }
        let as_signed = |(included, sent): (&Included, ReceivedBatch)| {
            let is_listed = included.first == sent.first && included.rewritten.is_some() == (signed.revision > 0);
            let commitment = included.rewritten.unwrap_or(sent.commitment);
            is_listed.then_some((included.place, ReceivedBatch { commitment, ..sent }))
        };
        self.batches.iter().zip(sent.into_values()).map(as_signed).collect()
    }
}

fn leaves(batches: &[(u32, ReceivedBatch)]) -> Vec<(u64, Digest)> {
    batches.iter().map(|(place, batch)| (u64::from(*place), batch.hash())).collect()
}
