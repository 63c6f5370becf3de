//! A sealed payload is `key hash[32] | AES-256-GCM of the canonical batch | tag[16]`.
//!
//! GCM does not commit to its key, so the payload includes the key's hash. A sender therefore cannot give two readers
//! different keys that open one payload to different contents.

use crate::model::{HASH_ELSEWHERE_BYTES, KeepError};
use crate::store::StoreError;
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use waybill_tasks::{Failed, spawn_blocking};
use waybill_types::digest::Hasher;
use waybill_types::sealing::SEAL_BYTES;
use waybill_types::{Digest, codec_struct};

const HASH_BYTES: usize = 32;

/// A key that encrypts exactly one message, which is why the nonce can be constant.
#[derive(Clone, Copy, PartialEq, Eq, derive_more::Debug)]
#[debug("DataKey(..)")]
pub(crate) struct DataKey {
    pub(crate) bytes: [u8; 32],
}
codec_struct!(DataKey { bytes });

impl DataKey {
    pub fn hash(&self) -> Digest {
        Hasher::digest(b"waybill-data-key-v1", &self.bytes)
    }

    /// Encrypts `buffer[from..]` and appends the tag.
    pub(crate) fn encrypt(&self, mut buffer: Vec<u8>, from: usize) -> Option<Bytes> {
        let (cipher, nonce) = self.cipher()?;
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::empty(), buffer.get_mut(from..)?).ok()?;
        buffer.extend_from_slice(tag.as_ref());
        Some(buffer.into())
    }

    /// The plaintext of `buffer[from..]`, if it is authentic.
    pub(crate) fn decrypt(&self, mut buffer: Vec<u8>, from: usize) -> Option<Bytes> {
        let (cipher, nonce) = self.cipher()?;
        let length = cipher.open_in_place(nonce, Aad::empty(), buffer.get_mut(from..)?).ok()?.len();
        Some(Bytes::from(buffer).slice(from..from + length))
    }

    fn cipher(&self) -> Option<(LessSafeKey, Nonce)> {
        let key = UnboundKey::new(&AES_256_GCM, &self.bytes).ok()?;
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN])))
    }
}

/// Seals a batch under a fresh key.
pub(crate) async fn seal(parts: Vec<Bytes>) -> Result<(DataKey, Bytes), KeepError> {
    let key = DataKey { bytes: random().ok_or(KeepError::NoRandomness)? };
    Ok((key, seal_under(key, parts).await?))
}

/// Seals a batch under the given key. If the key has been used before, the result must not leave this process unless it
/// equals the first ciphertext. Two different ciphertexts would reveal how their plaintexts differ, and GCM's
/// authentication key.
pub(crate) async fn seal_under(key: DataKey, parts: Vec<Bytes>) -> Result<Bytes, StoreError> {
    let size_bytes = parts.iter().map(Bytes::len).sum();
    let sealing = run(size_bytes, move || {
        let mut buffer = Vec::with_capacity(size_bytes + SEAL_BYTES as usize);
        buffer.extend_from_slice(&key.hash().0);
        parts.iter().for_each(|part| buffer.extend_from_slice(part));
        key.encrypt(buffer, HASH_BYTES)
    });
    let sealed = sealing.await.map_err(|error| StoreError::Unavailable(error.to_string()))?;
    sealed.ok_or(StoreError::TooLarge { size_bytes })
}

/// Decrypts a sealed payload. Returns `None` if it was not sealed under this key.
pub(crate) async fn open(key: DataKey, parts: Vec<Bytes>) -> Result<Option<Bytes>, Failed> {
    if key_hash(&parts) != Some(key.hash()) {
        return Ok(None);
    }
    run(parts.iter().map(Bytes::len).sum(), move || key.decrypt(parts.concat(), HASH_BYTES)).await
}

/// Returns the key hash at the start of a sealed payload, or `None` if the payload is too short.
pub(crate) fn key_hash(parts: &[Bytes]) -> Option<Digest> {
    let head: Vec<u8> = parts.iter().flatten().copied().take(HASH_BYTES).collect();
    head.try_into().ok().map(Digest)
}

pub(crate) fn random() -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).ok().map(|()| bytes)
}

/// Keeps large batches off the threads that serve requests.
async fn run<T: Send + 'static>(size_bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failed> {
    if size_bytes < HASH_ELSEWHERE_BYTES { Ok(work()) } else { spawn_blocking("sealing", work).await }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_unchanged_payload_opens_and_only_with_its_own_key() {
        let parts = vec![Bytes::from("header "), Bytes::from("records")];
        let (key, sealed) = seal(parts.clone()).await.unwrap();
        let (other, _) = seal(parts).await.unwrap();
        assert_eq!(sealed.len(), 14 + SEAL_BYTES as usize);
        assert_eq!(open(other, vec![sealed.clone()]).await.unwrap(), None);
        for at in 0..sealed.len() {
            assert_eq!(
                open(key, vec![sealed.slice(..at), sealed.slice(at..)]).await.unwrap().unwrap(),
                "header records"
            );
            assert_eq!(open(key, vec![sealed.slice(..at)]).await.unwrap(), None);
            let mut changed = sealed.to_vec();
            changed[at] ^= 1;
            assert_eq!(open(key, vec![changed.into()]).await.unwrap(), None);
        }
    }
}
