//! Proves that an entry is on a ledger, and that its actor has signed it.
//!
//! A proof has two Merkle paths: one to the root of a certified checkpoint, and one to the root of the signed envelope.

use bytes::Bytes;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::merkle::{leaf_hash, verify_inclusion};
use waybill_types::{Certificate, Codec, Digest, Leaf, Member, Signature, codec_struct};

/// The reason for refusing a proof whose path does not lead to the certified root.
pub const NOT_IN_TREE: &str = "the entry is not in the checkpoint's tree";
/// The reason for refusing a proof whose branch does not lead to the signed envelope.
pub const NOT_IN_ENVELOPE: &str = "the entry is not in the envelope that the actor signed";
/// The reason for refusing a proof whose envelope has a wrong signature.
pub const BAD_SIGNATURE: &str = "the actor's signature does not verify";

/// A leaf with its origin's signature: what a receipt shows besides the path to the ledger's root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedLeaf {
    /// The leaf, which holds the ledger entry and its outcome.
    pub leaf: Leaf,
    /// The envelope's signature, and the path from the ledger entry to the envelope's root. `None` for the first
    /// block's configuration, which is unsigned: the cluster id commits to it.
    pub signed: Option<(Signature, Vec<Digest>)>,
}
codec_struct!(SignedLeaf { leaf, signed });

/// A leaf and its proofs. The checkpoint that they lead to is stored separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The encoded [`Leaf`].
    pub leaf: Bytes,
    /// The actor's signature over the envelope's header, which the leaf holds.
    pub signature: Signature,
    /// The Merkle path from the ledger entry to the envelope's root.
    pub branch: Vec<Digest>,
    /// The leaf's index in the ledger's tree.
    pub index: u64,
    /// The Merkle path from the leaf to the checkpoint's root.
    pub path: Vec<Digest>,
}

impl Proof {
    /// Verifies both paths and the signature, and returns the leaf and its signer.
    pub fn verify(&self, certificate: &Certificate, members: &[Member]) -> Result<(Leaf, Member), &'static str> {
        let checkpoint = &certificate.checkpoint;
        let hash = leaf_hash(&self.leaf);
        if !verify_inclusion(&hash, self.index, checkpoint.tree_size, &self.path, &checkpoint.tree_root) {
            return Err(NOT_IN_TREE);
        }
        let leaf = Leaf::from_bytes(&self.leaf).map_err(|_| "the entry does not decode as a ledger entry")?;
        let (header, place) = leaf.origin.as_ref().ok_or("the entry has no actor")?;
        if header.cluster != checkpoint.cluster {
            return Err("the actor signed for another ledger");
        }
        let entry = leaf_hash(&leaf.entry.to_bytes());
        let count = u64::from(header.count);
        if !verify_inclusion(&entry, u64::from(*place), count, &self.branch, &header.root) {
            return Err(NOT_IN_ENVELOPE);
        }
        let actor = signer(members, header, &self.signature)?.clone();
        Ok((leaf, actor))
    }
}

/// The node that signed an envelope. A node whose key was replaced appears in `members` once per key.
pub fn signer<'a>(
    members: &'a [Member],
    header: &EnvelopeHeader,
    signature: &Signature,
) -> Result<&'a Member, &'static str> {
    let preimage = header.preimage();
    let has_signed = |member: &&Member| member.node == header.origin && member.key.verifies(&preimage, signature);
    members.iter().find(has_signed).ok_or(BAD_SIGNATURE)
}
