//! Defines checkpoints and their certificates.
//!
//! A checkpoint is a signed note over a ledger's tree head, and a certificate is a checkpoint that a quorum has signed.
//! The note's text is a C2SP `tlog-checkpoint`: origin, tree size and root, followed by Waybill's extension lines. A
//! replica's PBFT checkpoint message carries its signature over exactly this text, so a receipt (C2SP `tlog-proof`) can
//! use PBFT's stable checkpoint unchanged.

use crate::codec::{Codec, DecodeError};
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::ids::{ClusterId, Epoch, Height, LedgerId, NetworkId};
use crate::keys::{PublicKey, Signature};
use crate::membership::{Member, Membership, quorum};
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use base64::{Engine, engine::general_purpose::STANDARD};

/// A ledger's state after a block, as replicas sign it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The network that the ledger belongs to.
    pub network: NetworkId,
    /// The ledger whose state is described.
    pub ledger: LedgerId,
    /// The cluster that sequenced the ledger.
    pub cluster: ClusterId,
    /// The epoch whose replicas sign.
    pub epoch: Epoch,
    /// The height of the last block that the checkpoint covers.
    pub height: Height,
    /// The hash of that block's header.
    pub head: Digest,
    /// The last block's executed time, in milliseconds since 1970.
    pub time_ms: u64,
    /// How many leaves the Merkle tree has.
    pub tree_size: u64,
    /// The tree's root.
    pub tree_root: Digest,
    /// The digest of the state machine's whole state.
    pub state_root: Digest,
}
codec_struct!(Checkpoint { network, ledger, cluster, epoch, height, head, time_ms, tree_size, tree_root, state_root });

impl Checkpoint {
    /// The note's text, which is what each replica signs.
    pub fn text(&self) -> String {
        format!(
            "waybill/{}/{}/{}/{}\n{}\n{}\nheight {}\nhead {}\ntime {}\nstate {}\n",
            self.network.0,
            self.ledger,
            self.cluster.0,
            self.epoch,
            self.tree_size,
            STANDARD.encode(self.tree_root.0),
            self.height,
            STANDARD.encode(self.head.0),
            self.time_ms,
            STANDARD.encode(self.state_root.0),
        )
    }
}

/// The name under which a member signs notes: `node-3.acme`.
pub fn note_name(member: &Member) -> String {
    format!("node-{}.{}", member.node, member.org)
}

/// One signature line of a C2SP signed note: `— name base64(key hash | signature)`.
pub fn signature_line(name: &str, key: &PublicKey, signature: &Signature) -> String {
    let mut blob = Vec::with_capacity(68);
    blob.extend_from_slice(&note_key_hash(name, key));
    blob.extend_from_slice(&signature.0);
    format!("\u{2014} {name} {}\n", STANDARD.encode(blob))
}

/// `SHA-256(name | "\n" | 0x01 | key)[..4]` (C2SP signed-note, Ed25519).
fn note_key_hash(name: &str, key: &PublicKey) -> [u8; 4] {
    let mut hasher = Hasher::untagged();
    hasher.update(name.as_bytes());
    hasher.update(b"\n\x01");
    hasher.update(&key.0);
    let digest = hasher.finish().0;
    [digest[0], digest[1], digest[2], digest[3]]
}

/// A checkpoint signed by a quorum. It is both PBFT's stable checkpoint and the proof shown to third parties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// What was signed.
    pub checkpoint: Checkpoint,
    /// Replica indices and their signatures over [`Checkpoint::text`], in ascending order of index.
    pub signatures: Vec<(u8, Signature)>,
}
codec_struct!(Certificate { checkpoint, signatures });

/// Why a certificate is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The checkpoint's epoch differs from the epoch of the given membership.
    #[error("the certificate belongs to a different epoch")]
    WrongEpoch,
    /// A signer is not a member, or the signatures are not in ascending order.
    #[error("replica {0} is not a member, or its signature is out of order")]
    UnknownSigner(u8),
    /// A signature does not verify.
    #[error("the signature of replica {0} does not verify")]
    BadSignature(u8),
    /// Too few signatures.
    #[error("the certificate has fewer signatures than a quorum")]
    NoQuorum,
    /// There are enough signatures, but from too few distinct organisations.
    #[error("the signatures come from too few distinct organisations")]
    TooFewOrganisations,
}

impl Certificate {
    /// Checks that a quorum of distinct replicas has signed, and that the signers also form a quorum of the
    /// membership's organisations. The two conditions differ only in networks that explicitly allow shared trust, where
    /// one organisation may run several replicas.
    pub fn verify(&self, membership: &Membership) -> Result<(), CertificateError> {
        self.verify_by(membership, PublicKey::verifies)
    }

    /// Works like `verify`, but checks each signature with the function `verifies`, which may for example use a cache.
    pub fn verify_by(
        &self,
        membership: &Membership,
        verifies: fn(&PublicKey, &[u8], &Signature) -> bool,
    ) -> Result<(), CertificateError> {
        if self.checkpoint.epoch != membership.epoch {
            return Err(CertificateError::WrongEpoch);
        }
        if self.signatures.len() < membership.quorum() {
            return Err(CertificateError::NoQuorum);
        }
        let text = self.checkpoint.text();
        let mut organisations = BTreeSet::new();
        let mut previous = None;
        for (index, signature) in &self.signatures {
            let member = membership.members.get(usize::from(*index)).filter(|_| previous < Some(*index));
            let member = member.ok_or(CertificateError::UnknownSigner(*index))?;
            if !verifies(&member.key, text.as_bytes(), signature) {
                return Err(CertificateError::BadSignature(*index));
            }
            organisations.insert(&member.org);
            previous = Some(*index);
        }
        if organisations.len() < quorum(membership.organisations()) {
            return Err(CertificateError::TooFewOrganisations);
        }
        Ok(())
    }

    /// The certificate as a C2SP signed note.
    pub fn note(&self, membership: &Membership) -> Result<String, DecodeError> {
        let mut note = self.checkpoint.text();
        note.push('\n');
        for (index, signature) in &self.signatures {
            let member = membership.members.get(usize::from(*index)).ok_or(DecodeError::Invalid("unknown signer"))?;
            note.push_str(&signature_line(&note_name(member), &member.key, signature));
        }
        Ok(note)
    }

    /// The digest that identifies this certificate.
    pub fn digest(&self) -> Digest {
        Hasher::digest(b"waybill-certificate-v1", &self.to_bytes())
    }
}
