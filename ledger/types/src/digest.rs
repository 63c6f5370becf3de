//! Provides SHA-256 with domain tags, and the salted commitment to a payload.
//!
//! The tag keeps a digest that was made for one purpose from being mistaken for a digest of another kind.

use crate::codec_struct;
use crate::hex::Hex;
use ring::digest::{Context, SHA256};

/// A SHA-256 digest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[display("{}", Hex(_0))]
#[debug("{}", Hex(&_0[..6]))]
pub struct Digest(pub [u8; 32]);
codec_struct!(Digest(_));

impl Digest {
    /// The `previous` hash of a ledger's first block.
    pub const ZERO: Digest = Digest([0; 32]);
}

/// An incremental SHA-256 hasher.
#[derive(Clone, derive_more::Debug)]
#[debug("Hasher")]
pub struct Hasher(Context);

impl Hasher {
    /// Starts with a domain tag. A zero byte terminates it, so that no tag is a prefix of another.
    pub fn new(tag: &[u8]) -> Self {
        let mut hasher = Self::untagged();
        hasher.update(tag);
        hasher.update(&[0]);
        hasher
    }

    /// Starts without a tag. Use this only where a standard fixes the preimage (RFC 6962).
    pub fn untagged() -> Self {
        Hasher(Context::new(&SHA256))
    }

    /// Adds bytes to the input.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest.
    pub fn finish(self) -> Digest {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.0.finish().as_ref());
        Digest(bytes)
    }

    /// Hashes `bytes` under a domain tag.
    pub fn digest(tag: &[u8], bytes: &[u8]) -> Digest {
        let mut hasher = Hasher::new(tag);
        hasher.update(bytes);
        hasher.finish()
    }
}

/// 32 random bytes that travel with a payload and never appear on a ledger. Without the salt, a commitment cannot be
/// used to test guesses of the payload.
#[derive(Clone, Copy, PartialEq, Eq, derive_more::Debug)]
#[debug("Salt(..)")]
pub struct Salt(pub [u8; 32]);
codec_struct!(Salt(_));

/// What the ledger knows of a payload: `SHA-256("waybill-batch-v1\0" | length as u64 | canonical batch | salt)`.
///
/// The salt comes after the batch, so a receiver can hash the batch as it arrives and be given the salt last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[debug("{_0:?}")]
pub struct Commitment(pub Digest);
codec_struct!(Commitment(_));

impl Commitment {
    /// Commits to the canonical batch formed by concatenating `parts`.
    pub fn new(parts: &[&[u8]], salt: &Salt) -> Self {
        let length = parts.iter().map(|part| part.len() as u64).sum();
        let mut committer = Committer::new(length);
        for part in parts {
            committer.update(part);
        }
        committer.finish(salt)
    }
}

/// Computes a [`Commitment`] incrementally.
#[derive(Clone, Debug)]
pub struct Committer(Hasher);

impl Committer {
    /// Starts the commitment to a batch of `length` bytes.
    pub fn new(length: u64) -> Self {
        let mut hasher = Hasher::new(b"waybill-batch-v1");
        hasher.update(&length.to_be_bytes());
        Committer(hasher)
    }

    /// Adds the next bytes of the batch.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Adds the salt and returns the commitment.
    pub fn finish(mut self, salt: &Salt) -> Commitment {
        self.0.update(&salt.0);
        Commitment(self.0.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn golden_commitment() {
        let commitment = Commitment::new(&[b"hello ", b"world"], &Salt([7; 32]));
        assert_eq!(commitment, Commitment::new(&[b"hello world"], &Salt([7; 32])));
        assert_eq!(commitment.to_string(), "6ba42e403b5135c4b106cdec13a1bc71c59308ad4d305e834a3cf9316d6e87a9");
    }
}
