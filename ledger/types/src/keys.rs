//! Defines the public keys and signatures that appear on ledgers.
//!
//! Signatures use Ed25519, and the keys for sealed topics use X25519.

use crate::codec_struct;
use crate::hex::Hex;
use ring::signature::{ED25519, UnparsedPublicKey};

/// An Ed25519 public key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug)]
#[debug("{}", Hex(&_0[..6]))]
pub struct PublicKey(pub [u8; 32]);
codec_struct!(PublicKey(_));

impl PublicKey {
    /// Whether `signature` over `message` was made with this key.
    #[must_use]
    pub fn verifies(&self, message: &[u8], signature: &Signature) -> bool {
        UnparsedPublicKey::new(&ED25519, &self.0).verify(message, &signature.0).is_ok()
    }
}

/// An Ed25519 signature.
#[derive(Clone, Copy, PartialEq, Eq, derive_more::Debug)]
#[debug("{}", Hex(&_0[..6]))]
pub struct Signature(pub [u8; 64]);
codec_struct!(Signature(_));

/// A node's public key for sealed topics. Senders use it to wrap the data keys that the node requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealingKey {
    /// For DHKEM(X25519, HKDF-SHA256) of RFC 9180.
    pub x25519: [u8; 32],
}
codec_struct!(SealingKey { x25519 });
