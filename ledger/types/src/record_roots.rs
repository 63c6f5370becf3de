//! Defines the entry by which a party signs for each record of a batch separately.
//!
//! A commitment can only be checked against a whole batch. With this entry, a receipt can prove some records and
//! disclose none of their neighbours.

use crate::codec_struct;
use crate::digest::Digest;
use crate::ids::Offset;
use alloc::vec::Vec;

/// The origin's organisation has sent or stored these batches, and has computed a Merkle root over the records of each.
///
/// Nobody can check without the whole batch that such a root belongs to the batch's commitment. A root therefore binds
/// only the organisation that has signed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRoots {
    /// The first offset of the first batch.
    pub first: Offset,
    /// The last offset of the last batch.
    pub last: Offset,
    /// How often the batches had been rewritten. An entry for a rewritten batch covers no other batch.
    pub revision: u32,
    /// One digest for each batch in the range that has a root. A digest covers the root together with the batch's
    /// sender, offsets and commitment, so its position in this list means nothing.
    pub digests: Vec<Digest>,
}
codec_struct!(RecordRoots { first, last, revision, digests });

impl RecordRoots {
    /// The most digests in one entry. A receipt for one record carries all of them.
    pub const DIGESTS_MAX: usize = 64;

    /// Whether the entry has as many digests as a ledger accepts. It may have none, for batches whose records cannot
    /// be read or are too many.
    pub fn is_within_limits(&self) -> bool {
        self.digests.len() <= if self.revision == 0 { Self::DIGESTS_MAX } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Codec, LedgerEntry, Rules, hex};
    use alloc::vec;

    #[test]
    fn golden_record_roots() {
        let roots = RecordRoots { first: 1, last: 2, revision: 3, digests: vec![Digest([4; 32])] };
        let entry = LedgerEntry::RecordRoots(roots);
        let expected = ["2e", "0000000000000001", "0000000000000002", "00000003", "00000001", &"04".repeat(32)];
        assert_eq!(hex::encode(&entry.to_bytes()), expected.concat());
        assert_eq!(Rules::of(&entry), Rules::FIFTH);
        assert_eq!(Codec::from_bytes(&entry.to_bytes()), Ok(entry));
    }
}
