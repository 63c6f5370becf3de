//! An envelope is a group of entries that one node, their *origin*, has signed.
//!
//! An Ed25519 verification costs every replica about 35 us, so a node signs only the Merkle root of the whole group (an
//! RFC 6962 tree over the encoded entries). A receipt carries that signature and one entry's path. This module also
//! defines the order in which an origin's envelopes execute.

use crate::codec::{Codec, DecodeError, Reader};
use crate::codec_struct;
use crate::digest::Digest;
use crate::entry::LedgerEntry;
use crate::ids::{ClusterId, NodeId};
use crate::keys::{PublicKey, Signature};
use crate::merkle;
use alloc::{collections::BTreeMap, vec::Vec};

/// What an origin signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnvelopeHeader {
    /// The cluster that must sequence the envelope. The envelope is not valid in any other cluster.
    pub cluster: ClusterId,
    /// The node that submits and signs it.
    pub origin: NodeId,
    /// Increases each time the origin starts, so that numbering can restart at 0.
    pub incarnation: u64,
    /// The envelope's sequence number within this incarnation: from 0, without gaps.
    pub number: u64,
    /// How many entries follow.
    pub count: u32,
    /// The Merkle root over the encoded entries.
    pub root: Digest,
}
codec_struct!(EnvelopeHeader { cluster, origin, incarnation, number, count, root });

impl EnvelopeHeader {
    /// The bytes that are signed.
    pub fn preimage(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        bytes.extend_from_slice(b"waybill-envelope-v1\0");
        self.encode(&mut bytes);
        bytes
    }
}

/// A signed group of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// What is signed.
    pub header: EnvelopeHeader,
    /// The origin's signature over [`EnvelopeHeader::preimage`].
    pub signature: Signature,
    /// The entries, at least one.
    pub entries: Vec<LedgerEntry>,
}

impl Codec for Envelope {
    fn encode(&self, out: &mut Vec<u8>) {
        self.header.encode(out);
        self.signature.encode(out);
        self.entries.encode(out);
    }
    /// Decodes an envelope and makes the checks that need no key: the count and the root must match the entries.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let envelope = Self::decode_agreed(input)?;
        if envelope.header.root != merkle::root(&leaf_hashes(&envelope.entries)) {
            return Err(DecodeError::Invalid("an envelope's root differs from its transactions"));
        }
        Ok(envelope)
    }
}

impl Envelope {
    /// Decodes an envelope without checking its root. Only for bodies whose roots were checked earlier.
    pub(crate) fn decode_agreed(input: &mut Reader) -> Result<Self, DecodeError> {
        let envelope = Envelope {
            header: Codec::decode(input)?,
            signature: Codec::decode(input)?,
            entries: Codec::decode(input)?,
        };
        if envelope.entries.is_empty() || envelope.header.count as usize != envelope.entries.len() {
            return Err(DecodeError::Invalid("an envelope's count differs from its transactions"));
        }
        Ok(envelope)
    }

    /// Groups and signs entries.
    pub fn new(
        cluster: ClusterId,
        origin: NodeId,
        incarnation: u64,
        number: u64,
        entries: Vec<LedgerEntry>,
        sign: impl FnOnce(&[u8]) -> Signature,
    ) -> Self {
        let root = merkle::root(&leaf_hashes(&entries));
        let header = EnvelopeHeader { cluster, origin, incarnation, number, count: entries.len() as u32, root };
        Envelope { signature: sign(&header.preimage()), header, entries }
    }

    /// Whether the origin's key made the signature. The root was checked when the envelope was decoded.
    #[must_use]
    pub fn verifies(&self, key: &PublicKey) -> bool {
        key.verifies(&self.header.preimage(), &self.signature)
    }

    /// The path from an entry to the signed root.
    pub fn path(&self, index: usize) -> Vec<Digest> {
        merkle::path(&leaf_hashes(&self.entries), index)
    }
}

/// The leaves of an envelope's tree.
fn leaf_hashes(entries: &[LedgerEntry]) -> Vec<Digest> {
    let mut buffer = Vec::with_capacity(256);
    entries.iter().map(|entry| merkle::leaf_hash_of(entry, &mut buffer)).collect()
}

/// The next expected envelope of each origin.
///
/// Each envelope executes once, in the order of its origin's numbers, and a new incarnation supersedes the previous
/// one. This is part of the state machine's state. The PBFT core keeps a copy to decide what it may propose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins {
    next: BTreeMap<NodeId, (u64, u64)>,
}
codec_struct!(Origins { next });

impl Origins {
    /// Whether an envelope is the next of its origin.
    #[must_use]
    pub fn expects(&self, header: &EnvelopeHeader) -> bool {
        let (incarnation, number) = self.next_of(header.origin);
        (header.incarnation == incarnation && header.number == number)
            || (header.incarnation > incarnation && header.number == 0)
    }

    /// Records that an envelope executes. Returns false and changes nothing if it is not the next of its origin.
    #[must_use]
    pub fn advance(&mut self, header: &EnvelopeHeader) -> bool {
        let expected = self.expects(header);
        if expected {
            self.next.insert(header.origin, (header.incarnation, header.number + 1));
        }
        expected
    }

    /// The origin's incarnation and next number; (0, 0) before its first envelope.
    pub fn next_of(&self, origin: NodeId) -> (u64, u64) {
        self.next.get(&origin).copied().unwrap_or((0, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(incarnation: u64, number: u64) -> EnvelopeHeader {
        EnvelopeHeader {
            cluster: ClusterId(Digest::ZERO),
            origin: NodeId(1),
            incarnation,
            number,
            count: 1,
            root: Digest::ZERO,
        }
    }

    #[test]
    fn an_envelope_executes_once_and_in_order() {
        let mut origins = Origins::default();
        assert!(!origins.advance(&header(5, 1)), "a gap");
        assert!(origins.advance(&header(5, 0)));
        assert!(!origins.advance(&header(5, 0)), "a repetition");
        assert!(origins.advance(&header(5, 1)));
        assert!(origins.advance(&header(6, 0)), "a new incarnation");
        assert!(!origins.advance(&header(5, 2)), "the old incarnation has ended");
        assert_eq!(Origins::from_bytes(&origins.to_bytes()), Ok(origins));
    }
}
