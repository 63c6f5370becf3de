//! Defines a block's header, which links the block into its ledger's chain.

use crate::codec::Codec;
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::ids::{Height, LedgerId, Offset};

/// The part of a block that execution computes. Its hash is the chain head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The ledger that the block belongs to.
    pub ledger: LedgerId,
    /// The position in the chain, from 1. Also the PBFT sequence number.
    pub height: Height,
    /// The hash of the previous header, or zero in the first block.
    pub previous: Digest,
    /// The digest of the body.
    pub body: Digest,
    /// The block's time, in milliseconds since 1970. It decreases only by a step that a root has signed.
    pub time_ms: u64,
    /// The offset that the next batch will get.
    pub next_offset: Offset,
    /// How many leaves the ledger's Merkle tree has after this block.
    pub tree_size: u64,
    /// The root of that tree.
    pub tree_root: Digest,
}
codec_struct!(Header { ledger, height, previous, body, time_ms, next_offset, tree_size, tree_root });

impl Header {
    /// The chain head after this block.
    pub fn hash(&self) -> Digest {
        Hasher::digest(b"waybill-header-v1", &self.to_bytes())
    }
}
