//! This module caches valid signatures, so that a process verifies each one only once.
//!
//! A node meets the same signature several times: as a vote, in a certificate that it feeds to the global ledger, and
//! again from Raft. Validity depends only on the key, the message and the signature, so the whole process can share one
//! cache.

use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use waybill_types::digest::Hasher;
use waybill_types::request::SignedPullRequest;
use waybill_types::{Digest, PublicKey, Signature};

/// The number of slots in the cache. They take 1 MiB, which covers the last few seconds of a node that does nothing but
/// verify.
const PLACES: usize = 1 << 15;

/// The digests of the key, message and signature of recent valid signatures. Each digest maps to one slot, and replaces
/// whatever was there.
static VALID: Mutex<[Digest; PLACES]> = Mutex::new([Digest::ZERO; PLACES]);

/// Like [`PublicKey::verifies`].
pub fn verify(key: &PublicKey, message: &[u8], signature: &Signature) -> bool {
    let (place, name) = name(key, message, signature);
    if VALID.lock()[place] == name {
        return true;
    }
    let is_valid = key.verifies(message, signature);
    if is_valid {
        VALID.lock()[place] = name;
    }
    is_valid
}

/// Like [`SignedPullRequest::verifies`].
pub fn verify_request(signed: &SignedPullRequest, key: &PublicKey) -> bool {
    verify(key, &signed.request.preimage(), &signed.signature)
}

/// Signs a message, and adds the signature to the cache. Signing happens in this module so that no caller can put a
/// signature into the cache that was neither made nor verified here.
pub fn sign(pair: &Ed25519KeyPair, message: &[u8]) -> Signature {
    metrics::counter!("waybill_signatures_total").increment(1);
    let mut key = PublicKey([0; 32]);
    key.0.copy_from_slice(pair.public_key().as_ref());
    let mut signature = Signature([0; 64]);
    signature.0.copy_from_slice(pair.sign(message).as_ref());

    let (place, name) = name(&key, message, &signature);
    VALID.lock()[place] = name;
    signature
}

fn name(key: &PublicKey, message: &[u8], signature: &Signature) -> (usize, Digest) {
    let mut hasher = Hasher::new(b"waybill-valid-signature-v1");
    [&key.0[..], &signature.0, message].into_iter().for_each(|part| hasher.update(part));
    let name = hasher.finish();
    (usize::from(u16::from_le_bytes([name.0[0], name.0[1]])) % PLACES, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn signed(seed: u8, message: &[u8]) -> (PublicKey, Signature) {
        let pair = pair(seed);
        let key = PublicKey(pair.public_key().as_ref().try_into().unwrap());
        (key, Signature(pair.sign(message).as_ref().try_into().unwrap()))
    }

    #[test]
    fn a_remembered_signature_is_valid_only_with_its_key_and_message() {
        let (key, signature) = signed(1, b"sent");
        let (other_key, other_signature) = signed(2, b"sent");
        assert_eq!(sign(&pair(2), b"sent"), other_signature);
        for _ in 0..2 {
            assert!(verify(&key, b"sent", &signature));
            assert!(!verify(&key, b"received", &signature));
            assert!(!verify(&other_key, b"sent", &signature));
            assert!(!verify(&key, b"sent", &other_signature));
        }
    }
}
