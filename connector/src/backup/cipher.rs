//! This module encrypts backups to an organisation's root, of which a node has only the public key.
//!
//! A root is an Ed25519 key, which is mapped to the X25519 key with the same secret scalar (RFC 7748, section 4.1). An
//! existing root therefore needs no second key for backups, and can stay offline.
//!
//! A message is `encapsulated key[32] | a fresh key under HPKE[48] | the content under that key`.

use crate::sealing::cipher::{DataKey, random};
use bytes::Bytes;
use curve25519_dalek::edwards::CompressedEdwardsY;
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use ring::digest::{SHA512, digest};
use waybill_types::{Codec, PublicKey};

const INFO: &[u8] = b"waybill-backup-v1";
const ENCAPSULATED_BYTES: usize = 32;
const HEAD_BYTES: usize = ENCAPSULATED_BYTES + 48;

/// Encrypts to a root.
#[derive(Clone)]
pub struct RootLock(<X25519 as Kem>::PublicKey);

impl RootLock {
    /// Converts a root's public key. Returns `None` if the key is not a point on the curve.
    pub fn new(root: &PublicKey) -> Option<Self> {
        let point = CompressedEdwardsY(root.0).decompress()?.to_montgomery();
        <X25519 as Kem>::PublicKey::from_bytes(point.as_bytes()).ok().map(RootLock)
    }

    /// Encodes and encrypts. `None` if the random number generator fails, or the root's key is of low order.
    pub fn close(&self, content: &impl Codec) -> Option<Bytes> {
        let key = random()?;
        let seal = hpke::single_shot_seal::<ChaCha20Poly1305, HkdfSha256, X25519>;
        let (encapsulated, wrapped) = seal(&OpModeS::Base, &self.0, INFO, &key, &[]).ok()?;
        let mut message = [&encapsulated.to_bytes()[..], &wrapped[..]].concat();
        content.encode(&mut message);
        DataKey { bytes: key }.encrypt(message, HEAD_BYTES)
    }
}

/// Decrypts what was encrypted to a root.
pub struct RootOpener(<X25519 as Kem>::PrivateKey);

impl RootOpener {
    /// `seed` is the root's Ed25519 private key (RFC 8032, section 5.1.5).
    pub fn new(seed: &[u8; 32]) -> Option<Self> {
        <X25519 as Kem>::PrivateKey::from_bytes(&digest(&SHA512, seed).as_ref()[..32]).ok().map(RootOpener)
    }

    /// `None` if the message is damaged, for another root, or of another type.
    pub fn open<T: Codec>(&self, message: Bytes) -> Option<T> {
        let (encapsulated, wrapped) = message.get(..HEAD_BYTES)?.split_at(ENCAPSULATED_BYTES);
        let encapsulated = <X25519 as Kem>::EncappedKey::from_bytes(encapsulated).ok()?;
        let open = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519>;
        let key = open(&OpModeR::Base, &self.0, &encapsulated, INFO, wrapped, &[]).ok()?;
        T::from_bytes(&DataKey { bytes: key.try_into().ok()? }.decrypt(message.into(), HEAD_BYTES)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::signature::{Ed25519KeyPair, KeyPair};

    fn root(seed: u8) -> (RootLock, RootOpener) {
        let public = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap().public_key().as_ref().try_into();
        (RootLock::new(&PublicKey(public.unwrap())).unwrap(), RootOpener::new(&[seed; 32]).unwrap())
    }

    #[test]
    fn only_the_root_opens_a_message_and_only_an_unchanged_one() {
        for seed in 0..8 {
            let (lock, opener) = root(seed);
            let text = "hush-hush".to_owned();
            let message = lock.close(&text).unwrap();
            assert!(!message.windows(4).any(|bytes| bytes == b"hush"));
            assert_eq!(opener.open(message.clone()), Some(text));
            assert_eq!(root(seed + 1).1.open::<String>(message.clone()), None);
            for at in (usize::from(seed)..message.len()).step_by(8) {
                let mut changed = message.to_vec();
                changed[at] ^= 1;
                assert_eq!(opener.open::<String>(changed.into()), None, "byte {at}");
                assert_eq!(opener.open::<String>(message.slice(..at)), None, "{at} bytes");
            }
        }
    }
}
