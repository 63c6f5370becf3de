//! This module makes and verifies countersignatures.
//!
//! A countersignature is another organisation's statement that it had seen a checkpoint by some time, and that the
//! checkpoint extends everything that it has signed of that ledger before. It limits what an organisation that
//! sequences a ledger alone can get away with. The signature is C2SP's `tlog-cosignature` (Ed25519, v1), and the check
//! before signing is the one in `tlog-witness`.

mod memory;

pub use memory::SignedCheckpoints;

use crate::keyring::Keyring;
use std::fmt;
use waybill_types::digest::Hasher;
use waybill_types::merkle::{node_hash, verify_inclusion};
use waybill_types::{Certificate, Checkpoint, Digest, Member, Membership, NodeId, OrgId, Signature, codec_struct};

/// How far the clocks of an honest witness and of an honest organisation that sequences the ledger may differ.
pub const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// How many countersignatures a checkpoint can have.
pub const COUNTERSIGNATURES_MAX: usize = 8;

/// A witness's signature on a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Countersignature {
    /// The node that signed.
    pub node: NodeId,
    /// The organisation of the node that signed.
    pub org: OrgId,
    /// A short hash of that node's name and key.
    pub key_id: [u8; 4],
    /// The time of signing by the witness's own clock, in seconds since 1970.
    pub time_s: u64,
    /// The Ed25519 signature over the time and the checkpoint.
    pub signature: Signature,
}
codec_struct!(Countersignature { node, org, key_id, time_s, signature });

impl Countersignature {
    /// Signs a checkpoint as `witness`.
    pub fn new(checkpoint: &Checkpoint, witness: &Member, time_s: u64, sign: impl FnOnce(&[u8]) -> Signature) -> Self {
        let node = witness.node;
        let org = witness.org.clone();
        let signature = sign(&message(checkpoint, time_s));
        Countersignature { node, org, key_id: key_id(witness), time_s, signature }
    }

    /// Returns whether this is a valid signature on the checkpoint, made with a certified key of an organisation that
    /// is not among the replicas in `orderers`.
    pub fn verifies(&self, checkpoint: &Checkpoint, orderers: &Membership, keyring: &Keyring) -> bool {
        let has_signed = |member: &Member| {
            (&member.org, key_id(member)) == (&self.org, self.key_id)
                && crate::signatures::verify(&member.key, &message(checkpoint, self.time_s), &self.signature)
        };
        self.time_s.checked_mul(1000).is_some()
            && orderers.members.iter().all(|member| member.org != self.org)
            && keyring.keys_of(self.node).any(has_signed)
    }

    /// Returns the time of signing in milliseconds since 1970.
    pub fn time_ms(&self) -> u64 {
        self.time_s.saturating_mul(1000)
    }
}

impl fmt::Display for Countersignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (node {}) at {}", self.org, self.node, waybill_types::calendar::utc(self.time_ms()))
    }
}

fn message(checkpoint: &Checkpoint, time_s: u64) -> Vec<u8> {
    format!("cosignature/v1\ntime {time_s}\n{}", checkpoint.text()).into_bytes()
}

fn key_id(witness: &Member) -> [u8; 4] {
    let mut hasher = Hasher::untagged();
    hasher.update(waybill_types::checkpoint::note_name(witness).as_bytes());
    hasher.update(b"\n\x04");
    hasher.update(&witness.key.0);
    let digest = hasher.finish();
    std::array::from_fn(|index| digest.0[index])
}

/// A certificate with countersignatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Countersigned {
    /// The certificate of the organisation that sequences the ledger.
    pub certificate: Certificate,
    /// The countersignatures, at most one per organisation, sorted by the organisations' names.
    pub countersignatures: Vec<Countersignature>,
}
codec_struct!(Countersigned { certificate, countersignatures });

impl Countersigned {
    /// Adds a countersignature, unless its organisation has one or there is no room.
    pub fn add(&mut self, new: Countersignature) {
        if let Err(place) = self.countersignatures.binary_search_by(|known| known.org.cmp(&new.org))
            && self.countersignatures.len() < COUNTERSIGNATURES_MAX
        {
            self.countersignatures.insert(place, new);
        }
    }
}

impl From<Certificate> for Countersigned {
    fn from(certificate: Certificate) -> Self {
        Countersigned { certificate, countersignatures: Vec::new() }
    }
}

/// Proof that a tree begins with a smaller one: the smaller one's last leaf, and its path in the larger.
///
/// The left siblings on that path are the subtrees of the smaller tree, so one path gives both roots. It has the power
/// of RFC 6962's consistency proof, and needs no second kind of walk through the tiles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extension {
    /// The hash of the smaller tree's last leaf.
    pub leaf: Digest,
    /// That leaf's inclusion path in the larger tree.
    pub path: Vec<Digest>,
}
codec_struct!(Extension { leaf, path });

impl Extension {
    /// Whether the tree of `new` begins with the tree of this size and root.
    pub fn proves(&self, old_size: u64, old_root: Digest, new: &Checkpoint) -> bool {
        let Some(mut index) = old_size.checked_sub(1) else { return false };
        if !verify_inclusion(&self.leaf, index, new.tree_size, &self.path, &new.tree_root) {
            return false;
        }
        let mut last = new.tree_size - 1;
        let mut root = self.leaf;
        for sibling in &self.path {
            if index & 1 == 1 || index == last {
                root = node_hash(sibling, &root);
                // On the tree's right edge, levels without a sibling are skipped.
                let skipped = if index == 0 { 0 } else { index.trailing_zeros() };
                index >>= skipped;
                last >>= skipped;
            }
            index >>= 1;
            last >>= 1;
        }
        root == old_root
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::fuzzing::sample_certificate;
    use waybill_types::merkle::{leaf_hash, path, root};

    #[test]
    fn every_small_tree_extends_its_own_beginnings_and_no_other() {
        let leaves: Vec<Digest> = (0..20u8).map(|number| leaf_hash(&[number])).collect();
        for new in 1..=leaves.len() {
            let tree_size = new as u64;
            let tree_root = root(&leaves[..new]);
            let checkpoint = Checkpoint { tree_size, tree_root, ..sample_certificate().checkpoint };
            for old in 1..=new {
                let proof = Extension { leaf: leaves[old - 1], path: path(&leaves[..new], old - 1) };
                assert!(proof.proves(old as u64, root(&leaves[..old]), &checkpoint), "{old} of {new}");
                for changed in 0..old {
                    let mut other = leaves[..old].to_vec();
                    other[changed] = Digest::ZERO;
                    assert!(!proof.proves(old as u64, root(&other), &checkpoint), "{changed} of {old} of {new}");
                }
            }
        }
    }
}
