//! Defines what a receiver signs for the batches that it has verified and stored.
//!
//! These entries are the receiver's side of the evidence of a delivery, from which receipts are built.

use crate::codec::{Codec, DecodeError, Reader};
use crate::digest::{Commitment, Digest};
use crate::ids::{Offset, OrgId};
use crate::{codec_struct, merkle};
use alloc::vec::Vec;

/// The origin's connector verified the payloads of offsets `first..=last`. One `Receive` covers batches of a single
/// sending organisation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receive {
    /// The first offset received.
    pub first: Offset,
    /// The last offset received.
    pub last: Offset,
    /// A hash of the receiver and the salts of the range. Only a receiver that was served the payloads can compute it.
    pub salts: Digest,
    /// The Merkle root of the received batches, which identifies their payloads. `None` before rules 0.4, when a
    /// receiver signs only for the offsets.
    pub batches: Option<BatchesRoot>,
}

impl Receive {
    const OFFSETS_TAG: u8 = 3;
    const BATCHES_TAG: u8 = 44;

    /// Encodes this together with its tag as a [`LedgerEntry`](crate::LedgerEntry). The fields before `batches` have no
    /// spare value for a flag, because any value may already be on a ledger, so only the tag can say that `batches`
    /// follows.
    pub(crate) fn encode_tagged(&self, out: &mut Vec<u8>) {
        out.push(if self.batches.is_some() { Self::BATCHES_TAG } else { Self::OFFSETS_TAG });
        (self.first, self.last).encode(out);
        self.salts.encode(out);
        self.batches.iter().for_each(|batches| batches.encode(out));
    }

    pub(crate) fn decode_tagged(tag: u8, input: &mut Reader) -> Result<Self, DecodeError> {
        if tag != Self::OFFSETS_TAG && tag != Self::BATCHES_TAG {
            return Err(DecodeError::UnknownTag(tag));
        }
        let ((first, last), salts) = Codec::decode(input)?;
        let batches = (tag == Self::BATCHES_TAG).then(|| Codec::decode(input)).transpose()?;
        Ok(Receive { first, last, salts, batches })
    }
}

/// A receiver signs again for one batch, which its sender has rewritten after an erasure. It has compared the new
/// payload with the one that it had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiveAgain {
    /// The batch's first offset.
    pub first: Offset,
    /// The offset of the batch's last record.
    pub last: Offset,
    /// A hash of the receiver and the new payload's salt, computed as in a [`Receive`].
    pub salts: Digest,
    /// The root that identifies the new payload. It covers exactly one batch.
    pub batches: BatchesRoot,
}
codec_struct!(ReceiveAgain { first, last, salts, batches });

/// The Merkle root of consecutive [`ReceivedBatch`]es.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchesRoot {
    /// How often each of the batches had been rewritten. With this number, anyone who has the ledger can rebuild every
    /// leaf under the root.
    pub revision: u32,
    /// The number of batches.
    pub count: u32,
    /// The root of their tree.
    pub root: Digest,
}
codec_struct!(BatchesRoot { revision, count, root });

impl BatchesRoot {
    /// The most batches under one root. The limit keeps a batch's path to at most eight hashes.
    pub const COUNT_MAX: usize = 256;

    /// The root of these batches, which are in the order of their offsets.
    pub fn new<'a>(revision: u32, batches: impl IntoIterator<Item = &'a ReceivedBatch>) -> Self {
        let leaves: Vec<_> = batches.into_iter().map(ReceivedBatch::hash).collect();
        BatchesRoot { revision, count: leaves.len() as u32, root: merkle::root(&leaves) }
    }
}

/// One payload, as its receiver signs for it. The sender and offsets are included, so that the replicas that sequence
/// the ledger cannot credit the same bytes to another sender or other offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedBatch {
    /// Who sent it.
    pub sender: OrgId,
    /// The batch's first offset.
    pub first: Offset,
    /// The offset of the batch's last record.
    pub last: Offset,
    /// The commitment that the payload matched.
    pub commitment: Commitment,
}
codec_struct!(ReceivedBatch { sender, first, last, commitment });

impl ReceivedBatch {
    /// Returns the batch's leaf hash in the tree under a `BatchesRoot`.
    pub fn hash(&self) -> Digest {
        merkle::leaf_hash(&self.to_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LedgerEntry, Rules, hex};
    use alloc::string::ToString;

    #[test]
    fn golden_receives() {
        let first = 1;
        let last = 2;
        let salts = Digest([3; 32]);
        let batches = BatchesRoot { revision: 4, count: 5, root: Digest([6; 32]) };
        let start = ["0000000000000001", "0000000000000002", &"03".repeat(32)].concat();
        let end = ["00000004", "00000005", &"06".repeat(32)].concat();
        let of_offsets = Receive { first, last, salts, batches: None };
        let of_batches = Receive { batches: Some(batches), ..of_offsets.clone() };
        for (entry, expected, rules) in [
            (LedgerEntry::Receive(of_offsets), ["03", &start, ""], Rules::FIRST),
            (LedgerEntry::Receive(of_batches), ["2c", &start, &end], Rules::FOURTH),
            (
                LedgerEntry::ReceiveAgain(ReceiveAgain { first, last, salts, batches }),
                ["2d", &start, &end],
                Rules::FOURTH,
            ),
        ] {
            assert_eq!(hex::encode(&entry.to_bytes()), expected.concat());
            assert_eq!(Rules::of(&entry), rules);
            assert_eq!(Codec::from_bytes(&entry.to_bytes()), Ok(entry));
        }
        assert_eq!(LedgerEntry::from_bytes(&[47][..].into()), Err(DecodeError::UnknownTag(47)));
    }

    #[test]
    fn golden_root() {
        let batch = |first, last| ReceivedBatch {
            sender: OrgId::new("acme").unwrap(),
            first,
            last,
            commitment: Commitment(Digest([7; 32])),
        };
        let root = BatchesRoot::new(0, &[batch(0, 4), batch(5, 5)]);
        assert_eq!(root.count, 2);
        assert_eq!(root.root.to_string(), "afb3b17acc3a60d54b08e1ef734b079e3677ee9c281117d1399c306a24e1d7cf");
    }
}
