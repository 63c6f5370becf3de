//! Defines the identifiers that ledgers use.
//!
//! They name organisations, nodes, topics, ledgers, and the PBFT clusters that sequence the ledgers.

use crate::codec::{Codec, DecodeError, Reader};
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::hex::Hex;
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use core::fmt;

/// An organisation's name: 1 to 63 characters from `a-z`, `0-9` and `-`. It is used as a DNS label in certificates.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[debug("{self}")]
pub struct OrgId(Arc<str>);

impl OrgId {
    /// Accepts a well-formed name.
    pub fn new(name: &str) -> Result<Self, DecodeError> {
        let well_formed = (1..=63).contains(&name.len())
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
            && !name.starts_with('-')
            && !name.ends_with('-');
        if well_formed {
            Ok(OrgId(Arc::from(name)))
        } else {
            Err(DecodeError::Invalid(
                "an organisation's name must be 1 to 63 characters from a-z, 0-9 and '-', and cannot start or end \
                 with '-'",
            ))
        }
    }

    /// Returns the organisation's name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Codec for OrgId {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.0.len() as u32).encode(out);
        out.extend_from_slice(self.0.as_bytes());
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let name = Bytes::decode(input)?;
        OrgId::new(core::str::from_utf8(&name).map_err(|_| DecodeError::Invalid("text is not UTF-8"))?)
    }
}

/// A node: one process of one organisation. It is also the node's Kafka broker id, so it stays below 2^31.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct NodeId(pub u32);
codec_struct!(NodeId(_));

/// A topic's id, chosen at random when the topic is created (Kafka's topic id, KIP-516).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[display("{}", Hex(_0))]
#[debug("{self}")]
pub struct TopicId(pub [u8; 16]);
codec_struct!(TopicId(_));

/// One local ledger: a partition of a topic, or the system ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LedgerId {
    /// The topic, or [`LedgerId::SYSTEM`]'s reserved one.
    pub topic: TopicId,
    /// The partition's index in its topic, from 0.
    pub partition: u32,
}
codec_struct!(LedgerId { topic, partition });

impl LedgerId {
    /// The system ledger (`__system`): organisations, nodes, topics, permissions.
    pub const SYSTEM: LedgerId = LedgerId { topic: TopicId(*b"waybill-system\0\0"), partition: 0 };

    /// A partition of a topic.
    pub const fn new(topic: TopicId, partition: u32) -> Self {
        LedgerId { topic, partition }
    }
}

impl fmt::Display for LedgerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == LedgerId::SYSTEM { write!(f, "__system") } else { write!(f, "{}-{}", self.topic, self.partition) }
    }
}

/// Identifies a network by the digest of its genesis. Every signature in the network is bound to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NetworkId(pub Digest);
codec_struct!(NetworkId(_));

/// Identifies a PBFT cluster by its network, its ledger and the content of the ledger's first block. Replicas that were
/// given different first blocks form different clusters, and cannot count each other's votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub Digest);
codec_struct!(ClusterId(_));

impl ClusterId {
    /// Derives the id of the cluster that sequences `ledger` in `network` from the digest of the ledger's first body.
    pub fn new(network: NetworkId, ledger: LedgerId, first_body: Digest) -> Self {
        let mut preimage = Vec::new();
        network.encode(&mut preimage);
        ledger.encode(&mut preimage);
        first_body.encode(&mut preimage);
        ClusterId(Hasher::digest(b"waybill-cluster-v1", &preimage))
    }
}

/// Numbers the successive sets of replicas that sequence a ledger. It starts at 1, and rises by one with each
/// reconfiguration.
pub type Epoch = u32;
/// A block's position in its chain, from 1. It equals the block's PBFT sequence number.
pub type Height = u64;
/// A Kafka record offset.
pub type Offset = i64;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn an_organisation_is_a_dns_label() {
        for good in ["a", "acme", "hospital-b", "4711"] {
            assert_eq!(OrgId::new(good).unwrap().as_str(), good);
        }
        for bad in ["", "-a", "a-", "Acme", "a.b", "a b", &"x".repeat(64)] {
            assert!(OrgId::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_system_ledger_has_a_name() {
        assert_eq!(LedgerId::SYSTEM.to_string(), "__system");
        assert_eq!(LedgerId::new(TopicId([1; 16]), 3).to_string(), "01010101010101010101010101010101-3");
    }
}
