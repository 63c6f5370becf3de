//! This module defines the content of a batch, as a receipt discloses it.
//!
//! Connectors produce an [`Opening`], and Kafka's decoder a [`Record`]. Both types are here so that those crates need
//! not depend on the receipts.

use crate::codec::Reader;
use crate::digest::Hasher;
use crate::{Codec, Commitment, DecodeError, Offset, Salt};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// A batch with everything else that is needed to recompute its commitment.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Opening({} bytes)", batch.len())]
pub struct Opening {
    /// The commitment's salt.
    pub salt: Salt,
    /// The data key, if the batch is sealed. It opens no other batch.
    pub key: Option<[u8; 32]>,
    /// The canonical batch, in plain text.
    pub batch: Bytes,
}

impl Opening {
    /// Computes the batch's commitment. A sealed batch is encrypted again first, because its commitment is to the
    /// ciphertext.
    pub fn commitment(&self) -> Commitment {
        let Some(key) = &self.key else { return Commitment::new(&[&self.batch], &self.salt) };
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has 32 bytes"));
        let mut sealed = self.batch.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::empty(), &mut sealed).expect("GCM takes 64 GiB");
        Commitment::new(&[&Hasher::digest(b"waybill-data-key-v1", key).0, &sealed, tag.as_ref()], &self.salt)
    }
}

/// The spaces before the batch's last byte are stored as a count, because that is where a manifest has its padding.
impl Codec for Opening {
    fn encode(&self, out: &mut Vec<u8>) {
        let (last, start) = self.batch.split_last().unwrap_or((&0, &[]));
        let spaces = start.iter().rev().take(u16::MAX.into()).take_while(|byte| **byte == b' ').count();
        (self.salt, self.key).encode(out);
        self.batch.slice(..start.len() - spaces).encode(out);
        (spaces as u16, *last).encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (salt, key) = Codec::decode(input)?;
        let start = Bytes::decode(input)?;
        let (spaces, last) = <(u16, u8)>::decode(input)?;
        if start.ends_with(b" ") && spaces < u16::MAX {
            return Err(DecodeError::Invalid("spaces at the end of a batch must be counted"));
        }
        Ok(Opening { salt, key, batch: [&start[..], &vec![b' '; spaces.into()], &[last]].concat().into() })
    }
}

/// A record, as its producer wrote it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The record's offset in its partition, or within the batch as a `ReadBatch` function returns it.
    pub offset: Offset,
    /// The record's timestamp, in milliseconds since 1970, by the producer's clock.
    pub timestamp_ms: i64,
    /// The record's key, or `None` if it is null.
    pub key: Option<Bytes>,
    /// The record's value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers' names and values.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}
