//! The proof that a receiver has signed for a batch's content: a path from the batch to the root in its `Receive`.

use super::path::{self, shared_path};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Commitment, Digest, LedgerEntry, Offset, codec_struct, merkle};

/// Some of the batches under the root that one leaf has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inclusion {
    /// The leaf's index in the ledger's tree.
    pub leaf_index: u64,
    /// In the order of their offsets.
    pub batches: Vec<Included>,
    /// From all of them to the root.
    pub path: Vec<Digest>,
}
codec_struct!(Inclusion { leaf_index, batches, path });

/// One batch of an [`Inclusion`]. The rest of its leaf is known from its `Send`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Included {
    /// Its index under the root.
    pub place: u32,
    /// Its first offset.
    pub first: Offset,
    /// The commitment that the receiver signed, if the batch had been rewritten by then.
    pub rewritten: Option<Commitment>,
}
codec_struct!(Included { place, first, rewritten });

/// The offsets that an entry signs for and the root of their batches, if it has one.
pub fn signed_batches(entry: &LedgerEntry) -> Option<(RangeInclusive<Offset>, BatchesRoot)> {
    match entry {
        LedgerEntry::Receive(receive) => Some((receive.first..=receive.last, receive.batches?)),
        LedgerEntry::ReceiveAgain(again) => Some((again.first..=again.last, again.batches)),
        _ => None,
    }
}

impl Inclusion {
    /// Proves those of `all` that `is_wanted` picks. `None` unless `signed` is the root of `all`.
    pub(crate) fn new(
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

    /// Checks that it proves exactly these batches, which are given as they were sent, by their first offsets. Returns the
    /// commitments that the receiver has signed.
    pub(crate) fn verify(
        &self,
        signed: BatchesRoot,
        sent: BTreeMap<Offset, ReceivedBatch>,
    ) -> Option<BTreeMap<Offset, Commitment>> {
        let batches = self.as_signed(signed, sent)?;
        let commitments = batches.iter().map(|(_, batch)| (batch.first, batch.commitment)).collect();
        (path::root(&leaves(&batches), signed.count.into(), &self.path) == Some(signed.root)).then_some(commitments)
    }

    /// Of an inclusion that has been [verified](Self::verify) with these batches, the part for those that `is_kept` picks by their
    /// first offsets.
    pub(crate) fn narrow(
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

    /// These batches in the form that the receiver has signed, with their places. `None` if it lists others.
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
