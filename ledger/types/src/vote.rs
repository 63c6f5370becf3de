//! Defines what a replica signs when it votes, and the proof of conflicting votes.
//!
//! This is defined here rather than in the PBFT crate because ledgers verify votes too: an [`Equivocation`] is a ledger
//! entry.

use crate::digest::Digest;
use crate::ids::{ClusterId, Epoch, NetworkId};
use crate::keys::{PublicKey, Signature};
use crate::{Codec, codec_enum, codec_struct};
use alloc::vec::Vec;

/// The kinds of signed votes. Commits are not signed: their link authenticates them, and the checkpoint certificate is
/// what is shown to third parties. A checkpoint is signed as a note ([`Checkpoint::text`](crate::Checkpoint::text)).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr, strum::Display)]
#[repr(u8)]
#[strum(serialize_all = "kebab-case")]
pub enum Kind {
    /// The primary's proposal.
    PrePrepare = 1,
    /// A backup's agreement.
    Prepare = 2,
    /// A request for the next view.
    ViewChange = 3,
    /// The new primary's announcement of its view.
    NewView = 4,
}
codec_enum!(Kind as u8);

/// The group of replicas in which a vote counts. A vote's signature covers it, so the vote cannot be replayed in
/// another network, cluster or epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The network to which the cluster belongs.
    pub network: NetworkId,
    /// The cluster that sequences the ledger.
    pub cluster: ClusterId,
    /// The epoch of the cluster's membership.
    pub epoch: Epoch,
}

/// The bytes that a vote signs: `"WAYBILL-PBFT-v1\0" | kind | network | cluster | epoch | view | sequence | digest`.
/// View changes and new views use sequence 0, because their digest covers their whole content.
pub fn preimage(kind: Kind, scope: Scope, view: u64, sequence: u64, digest: &Digest) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(160);
    bytes.extend_from_slice(b"WAYBILL-PBFT-v1\0");
    kind.encode(&mut bytes);
    scope.network.encode(&mut bytes);
    scope.cluster.encode(&mut bytes);
    scope.epoch.encode(&mut bytes);
    view.encode(&mut bytes);
    sequence.encode(&mut bytes);
    digest.encode(&mut bytes);
    bytes
}

/// Two signatures by one replica over different digests for the same kind, view and sequence. A correct replica never
/// produces these. Anyone with the network and cluster ids and the member's key can verify the proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Equivocation {
    /// The epoch in which the replica voted.
    pub epoch: Epoch,
    /// The replica's index in that epoch's membership.
    pub replica: u8,
    /// The kind of both votes.
    pub kind: Kind,
    /// The PBFT view of both votes.
    pub view: u64,
    /// The sequence; 0 for votes about a view.
    pub sequence: u64,
    /// The vote with the lower digest.
    pub first: (Digest, Signature),
    /// The vote with the higher digest.
    pub second: (Digest, Signature),
}
codec_struct!(Equivocation { epoch, replica, kind, view, sequence, first, second });

impl Equivocation {
    /// Sorts the two votes by digest, so that a pair gives the same entry whichever vote was seen first.
    #[must_use]
    pub fn in_order(mut self) -> Self {
        if self.second.0 < self.first.0 {
            core::mem::swap(&mut self.first, &mut self.second);
        }
        self
    }

    /// Whether `key` signed both votes, and their digests differ and are in ascending order.
    #[must_use]
    pub fn verifies(&self, network: NetworkId, cluster: ClusterId, key: &PublicKey) -> bool {
        let signed = |(digest, signature): &(Digest, Signature)| {
            let scope = Scope { network, cluster, epoch: self.epoch };
            key.verifies(&preimage(self.kind, scope, self.view, self.sequence, digest), signature)
        };
        self.first.0 < self.second.0 && signed(&self.first) && signed(&self.second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::DecodeError;
    use crate::hex;
    use bytes::Bytes;
    use ring::signature::{Ed25519KeyPair, KeyPair};

    const SCOPE: Scope = Scope { network: NetworkId(Digest([1; 32])), cluster: ClusterId(Digest([2; 32])), epoch: 3 };

    fn key() -> (Ed25519KeyPair, PublicKey) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let key = PublicKey(pair.public_key().as_ref().try_into().unwrap());
        (pair, key)
    }

    fn signed(pair: &Ed25519KeyPair, digest: u8) -> (Digest, Signature) {
        let digest = Digest([digest; 32]);
        let signature = pair.sign(&preimage(Kind::Prepare, SCOPE, 4, 5, &digest));
        (digest, Signature(signature.as_ref().try_into().unwrap()))
    }

    fn equivocation(first: (Digest, Signature), second: (Digest, Signature)) -> Equivocation {
        Equivocation { epoch: 3, replica: 1, kind: Kind::Prepare, view: 4, sequence: 5, first, second }
    }

    #[test]
    fn golden_preimage() {
        let expected = [
            hex::encode(b"WAYBILL-PBFT-v1\0"),
            "02".into(),
            "01".repeat(32),
            "02".repeat(32),
            "00000003".into(),
            "0000000000000004".into(),
            "0000000000000005".into(),
            "dd".repeat(32),
        ];
        assert_eq!(hex::encode(&preimage(Kind::Prepare, SCOPE, 4, 5, &Digest([0xdd; 32]))), expected.concat());
    }

    #[test]
    fn golden_equivocation() {
        let vote = |byte| (Digest([byte; 32]), Signature([byte + 1; 64]));
        let equivocation = equivocation(vote(0xaa), vote(0xcc));
        let expected = [
            "00000003".into(),
            "01".into(),
            "02".into(),
            "0000000000000004".into(),
            "0000000000000005".into(),
            "aa".repeat(32),
            "ab".repeat(64),
            "cc".repeat(32),
            "cd".repeat(64),
        ];
        assert_eq!(hex::encode(&equivocation.to_bytes()), expected.concat());
        assert_eq!(Codec::from_bytes(&equivocation.to_bytes()), Ok(equivocation));
    }

    #[test]
    fn every_kind_has_its_number_and_no_other_number_is_one() {
        for number in 0..=255 {
            let kind = Kind::from_bytes(&Bytes::copy_from_slice(&[number]));
            match number {
                1..=4 => assert_eq!(kind.map(|kind| kind as u8), Ok(number)),
                _ => assert_eq!(kind, Err(DecodeError::UnknownTag(number))),
            }
        }
    }

    #[test]
    fn two_votes_for_one_place_prove_it_in_one_order_only() {
        let (pair, key) = key();
        let proof = equivocation(signed(&pair, 8), signed(&pair, 9));
        assert!(proof.verifies(SCOPE.network, SCOPE.cluster, &key));
        let swapped = equivocation(signed(&pair, 9), signed(&pair, 8));
        assert!(!swapped.verifies(SCOPE.network, SCOPE.cluster, &key));
        assert_eq!(swapped.in_order(), proof);
        assert_eq!(proof.clone().in_order(), proof);
    }

    #[test]
    fn whatever_differs_from_what_was_signed_proves_nothing() {
        let (pair, key) = key();
        let proof = equivocation(signed(&pair, 8), signed(&pair, 9));
        let others = [
            Equivocation { epoch: 4, ..proof.clone() },
            Equivocation { kind: Kind::PrePrepare, ..proof.clone() },
            Equivocation { view: 5, ..proof.clone() },
            Equivocation { sequence: 6, ..proof.clone() },
            Equivocation { first: (Digest([7; 32]), proof.first.1), ..proof.clone() },
            Equivocation { second: (Digest([10; 32]), proof.second.1), ..proof.clone() },
            Equivocation { second: proof.first, ..proof.clone() },
        ];
        assert!(others.iter().all(|other| !other.verifies(SCOPE.network, SCOPE.cluster, &key)));
        assert!(!proof.verifies(NetworkId(Digest([9; 32])), SCOPE.cluster, &key));
        assert!(!proof.verifies(SCOPE.network, ClusterId(Digest([9; 32])), &key));
        assert!(!proof.verifies(SCOPE.network, SCOPE.cluster, &PublicKey([9; 32])));
    }
}
