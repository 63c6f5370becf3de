//! Signs our votes and verifies others'. Verified signatures are cached.

use crate::config::Config;
use crate::io::Signatures;
use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;
use waybill_types::digest::Hasher;
use waybill_types::{Certificate, Digest, Envelope, PublicKey, Signature};

pub use waybill_types::vote::{Kind, Scope, preimage};

/// Signs and verifies for one replica, and remembers what it has verified.
#[derive(Debug)]
pub(crate) struct Keys<S> {
    signatures: S,
    scope: Scope,
    members: Vec<PublicKey>,
    /// See [`Config::signs_votes`].
    signs_votes: bool,
    verified: Verified,
}

impl<S: Signatures> Keys<S> {
    pub(crate) fn new(signatures: S, config: &Config) -> Self {
        Keys {
            signatures,
            scope: config.vote_scope(),
            members: config.membership.members.iter().map(|member| member.key).collect(),
            signs_votes: config.signs_votes(),
            verified: Verified::new(config.limits.verified_signatures),
        }
    }

    pub(crate) fn sign(&self, kind: Kind, view: View, sequence: Sequence, digest: &Digest) -> Signature {
        if self.is_unsigned(kind) {
            return Signature([0; 64]);
        }
        self.signatures.sign(&preimage(kind, self.scope, view, sequence, digest))
    }

    fn is_unsigned(&self, kind: Kind) -> bool {
        !self.signs_votes && matches!(kind, Kind::PrePrepare | Kind::Prepare)
    }

    pub(crate) fn sign_text(&self, text: &str) -> Signature {
        self.signatures.sign(text.as_bytes())
    }

    /// Whether replica `index` made this vote.
    pub(crate) fn verifies(
        &mut self,
        index: ReplicaIndex,
        kind: Kind,
        view: View,
        sequence: Sequence,
        digest: &Digest,
        signature: &Signature,
    ) -> bool {
        if self.is_unsigned(kind) {
            return usize::from(index) < self.members.len();
        }
        let bytes = preimage(kind, self.scope, view, sequence, digest);
        self.verifies_bytes(index, &bytes, signature)
    }

    /// Whether replica `index` signed these bytes.
    pub(crate) fn verifies_bytes(&mut self, index: ReplicaIndex, bytes: &[u8], signature: &Signature) -> bool {
        let Some(key) = self.members.get(usize::from(index)).copied() else { return false };
        self.verified.check(&self.signatures, &key, bytes, signature)
    }

    /// Whether `key`, the origin's, made the envelope's signature.
    pub(crate) fn verifies_envelope(&mut self, key: &PublicKey, envelope: &Envelope) -> bool {
        self.verified.check(&self.signatures, key, &envelope.header.preimage(), &envelope.signature)
    }

    /// How many signatures are remembered as valid.
    #[cfg(feature = "simulator")]
    pub(crate) fn remembered(&self) -> usize {
        self.verified.young.len() + self.verified.old.len()
    }

    /// Caches the signature of an envelope that our own node has just signed.
    pub(crate) fn trust_envelope(&mut self, key: &PublicKey, envelope: &Envelope) {
        self.verified.insert(Verified::name(key, &envelope.header.preimage(), &envelope.signature));
    }

    /// Whether a quorum of distinct members of this epoch signed the certificate's checkpoint.
    pub(crate) fn verifies_certificate(&mut self, certificate: &Certificate, quorum: usize) -> bool {
        let text = certificate.checkpoint.text();
        certificate.signatures.len() >= quorum
            && certificate.signatures.is_sorted_by(|left, right| left.0 < right.0)
            && certificate
                .signatures
                .iter()
                .all(|(index, signature)| self.verifies_bytes(*index, text.as_bytes(), signature))
    }
}

/// A cache of verified signatures in two generations. When the young one is full, the old one is dropped.
#[derive(Debug)]
struct Verified {
    young: BTreeSet<Digest>,
    old: BTreeSet<Digest>,
    limit: usize,
}

impl Verified {
    fn new(limit: usize) -> Self {
        Verified { young: BTreeSet::new(), old: BTreeSet::new(), limit: limit / 2 }
    }

    fn name(key: &PublicKey, bytes: &[u8], signature: &Signature) -> Digest {
        let mut hasher = Hasher::new(b"waybill-verified-v1");
        hasher.update(&key.0);
        hasher.update(&signature.0);
        hasher.update(bytes);
        hasher.finish()
    }

    fn check(&mut self, with: &impl Signatures, key: &PublicKey, bytes: &[u8], signature: &Signature) -> bool {
        let name = Self::name(key, bytes, signature);
        if self.young.contains(&name) || self.old.contains(&name) {
            return true;
        }
        let valid = with.verify(key, bytes, signature);
        if valid {
            self.insert(name);
        }
        valid
    }

    fn insert(&mut self, name: Digest) {
        if self.young.len() >= self.limit {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(name);
    }
}
