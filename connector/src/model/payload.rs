//! This module separates unverified payloads from verified ones by their types.
//!
//! [`Payload`] carries the commitment computed from its bytes as they arrived. [`Payload::verify`] compares that with
//! the ledger's commitment, and is the only way to get a [`Verified`] from bytes that this node has not stored itself.

use bytes::{Bytes, BytesMut};
use std::sync::Arc;
use waybill_tasks::spawn_blocking;
use waybill_types::content::Opening;
use waybill_types::digest::Committer;
use waybill_types::{Commitment, Salt};

/// From this size on, hashing takes longer than handing the work to another thread.
pub(crate) const HASH_ELSEWHERE_BYTES: usize = 128 << 10;

/// Bytes that claim to be a batch. Only their computed commitment is known.
#[derive(Clone, Debug)]
pub struct Payload(Verified);

/// The bytes do not match the ledger's commitment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the payload's commitment is {made}, but the ledger has {expected}")]
pub struct Mismatch {
    /// The commitment on the ledger.
    pub expected: Commitment,
    /// The commitment computed from the bytes.
    pub made: Commitment,
}

impl Payload {
    /// Hashes a whole payload: small ones inline, large ones on a blocking thread.
    pub async fn hash(parts: Vec<Bytes>, salt: Salt) -> Self {
        let size_bytes: usize = parts.iter().map(Bytes::len).sum();
        if size_bytes < HASH_ELSEWHERE_BYTES {
            return Self::hash_here(parts, salt);
        }
        let copy = parts.clone();
        match spawn_blocking("hashing", move || Self::hash_here(parts, salt)).await {
            Ok(payload) => payload,
            // The runtime is shutting down and takes no more work, so hash inline.
            Err(_) => Self::hash_here(copy, salt),
        }
    }

    pub(crate) fn hash_here(parts: Vec<Bytes>, salt: Salt) -> Self {
        let slices: Vec<&[u8]> = parts.iter().map(AsRef::as_ref).collect();
        let commitment = Commitment::new(&slices, &salt);
        Payload(Verified { parts: parts.into(), salt, commitment, plaintext: None, is_hashed: true, is_compact: false })
    }

    /// Checks the bytes against the ledger's commitment.
    pub fn verify(self, expected: &Commitment) -> Result<Verified, Mismatch> {
        let made = self.0.commitment;
        if made == *expected { Ok(self.0) } else { Err(Mismatch { expected: *expected, made }) }
    }

    /// Whether the bytes match this commitment.
    pub(crate) fn makes(&self, commitment: &Commitment) -> bool {
        self.0.commitment == *commitment
    }

    /// Accepts the computed commitment without comparing. For the outbox, which creates the commitment.
    pub(crate) fn into_own(self) -> Verified {
        self.0
    }
}

/// The canonical batch that a commitment on the ledger stands for, with its salt.
#[derive(Clone, derive_more::Debug)]
#[debug("Verified({commitment:?}, {} bytes)", self.size_bytes())]
pub struct Verified {
    parts: Arc<[Bytes]>,
    salt: Salt,
    commitment: Commitment,
    /// The decrypted batch and its data key. They are kept apart from `parts`, so that plaintext is never stored or
    /// served.
    plaintext: Option<Arc<(Bytes, [u8; 32])>>,
    is_hashed: bool,
    /// Whether its buffer is known to hold nothing else.
    is_compact: bool,
}

impl Verified {
    /// A payload that was verified before it was stored, from a store that [vouches](crate::store::Store::vouches) for
    /// it.
    pub(crate) fn vouched(batch: Bytes, salt: Salt, commitment: Commitment) -> Self {
        Verified { parts: Arc::new([batch]), salt, commitment, plaintext: None, is_hashed: false, is_compact: false }
    }

    /// Whether the bytes were hashed. It is false if the store has only [vouched](Self::vouched) for them.
    pub(crate) fn is_hashed(&self) -> bool {
        self.is_hashed
    }

    /// Whether the bytes match their commitment. A payload that was only vouched for is hashed now.
    pub(crate) async fn is_intact(&self) -> bool {
        self.is_hashed || Payload::hash(self.parts.to_vec(), self.salt).await.makes(&self.commitment)
    }

    /// Returns the decrypted batch, if the batch is sealed. The other accessors then describe the ciphertext.
    pub fn plaintext(&self) -> Option<&Bytes> {
        self.plaintext.as_deref().map(|(plaintext, _)| plaintext)
    }

    /// Returns the batch with its salt and key, from which anybody can check the commitment. A receipt with content
    /// includes this.
    pub fn opening(&self) -> Opening {
        let (batch, key) = self.plaintext.as_deref().cloned().unzip();
        Opening { salt: self.salt, key, batch: batch.unwrap_or_else(|| self.to_bytes()) }
    }

    pub(crate) fn with_plaintext(self, plaintext: Bytes, key: [u8; 32]) -> Self {
        Verified { plaintext: Some(Arc::new((plaintext, key))), ..self }
    }

    /// The canonical batch in consecutive pieces, as received or read. Suited to vectored writes.
    pub fn parts(&self) -> &[Bytes] {
        &self.parts
    }

    /// The canonical batch as one buffer. Copies if it is in several pieces.
    pub fn to_bytes(&self) -> Bytes {
        match self.parts.as_ref() {
            [whole] => whole.clone(),
            parts => {
                let mut whole = BytesMut::with_capacity(self.size_bytes());
                parts.iter().for_each(|part| whole.extend_from_slice(part));
                whole.freeze()
            }
        }
    }

    /// The bytes after the first `skip`, without copying, so that a reader can put its own header in front.
    pub fn after(&self, skip: usize) -> impl Iterator<Item = Bytes> + '_ {
        let mut left = skip;
        self.parts.iter().filter_map(move |part| {
            let cut = left.min(part.len());
            left -= cut;
            (cut < part.len()).then(|| part.slice(cut..))
        })
    }

    /// The canonical batch's size in bytes.
    pub fn size_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    /// The commitment on the ledger.
    pub fn commitment(&self) -> Commitment {
        self.commitment
    }

    /// Returns the commitment's salt. Knowing the salt proves delivery, so it is sent only to receivers, and only after
    /// the last byte.
    pub fn salt(&self) -> Salt {
        self.salt
    }

    /// Copies the payload into its own allocation, so that a small payload does not keep a large network buffer alive.
    pub(crate) fn compact(self) -> Self {
        let own = match self.parts.as_ref() {
            _ if self.is_compact => return self,
            [whole] => Bytes::copy_from_slice(whole),
            _ => self.to_bytes(),
        };
        Verified { parts: Arc::new([own]), is_compact: true, ..self }
    }
}

/// A payload being received. It is hashed incrementally, into a buffer of exactly the size that the ledger states.
#[derive(Debug)]
pub(crate) struct Incoming {
    size_bytes: usize,
    bytes: BytesMut,
    committer: Committer,
}

impl Incoming {
    pub fn new(size_bytes: u32) -> Self {
        let size_bytes = size_bytes as usize;
        let committer = Committer::new(size_bytes as u64);
        Incoming { size_bytes, bytes: BytesMut::with_capacity(size_bytes), committer }
    }

    /// The expected size.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Bytes received so far.
    pub fn received_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// How many bytes are still to come.
    pub fn missing_bytes(&self) -> usize {
        self.size_bytes - self.bytes.len()
    }

    /// Takes what belongs to the batch off the front of `chunk`.
    pub fn take_from(&mut self, chunk: &mut Bytes) {
        let piece = chunk.split_to(chunk.len().min(self.missing_bytes()));
        self.committer.update(&piece);
        self.bytes.extend_from_slice(&piece);
    }

    /// The payload, once nothing is missing.
    pub fn finish(self, salt: Salt) -> Option<Payload> {
        let complete = self.missing_bytes() == 0;
        let commitment = self.committer.finish(&salt);
        let parts = Arc::new([self.bytes.freeze()]);
        complete.then_some(Payload(Verified {
            parts,
            salt,
            commitment,
            plaintext: None,
            is_hashed: true,
            is_compact: true,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: Salt = Salt([7; 32]);

    fn parts(pieces: &[&'static str]) -> Vec<Bytes> {
        pieces.iter().map(|piece| Bytes::from_static(piece.as_bytes())).collect()
    }

    #[test]
    fn only_the_committed_bytes_verify() {
        let expected = Commitment::new(&[b"hello world"], &SALT);
        let verified = Payload::hash_here(parts(&["hello ", "world"]), SALT).verify(&expected).unwrap();
        assert_eq!(verified.to_bytes(), "hello world");
        assert_eq!(verified.clone().compact().parts().len(), 1);
        assert_eq!(verified.after(4).collect::<Vec<_>>(), parts(&["o ", "world"]));
        assert_eq!(verified.after(6).collect::<Vec<_>>(), parts(&["world"]));
        assert_eq!(verified.after(11).count(), 0);
        for (pieces, salt) in [(parts(&["hello", "world"]), SALT), (parts(&["hello world"]), Salt([8; 32]))] {
            let mismatch = Payload::hash_here(pieces, salt).verify(&expected).unwrap_err();
            assert_eq!(mismatch.expected, expected);
            assert_ne!(mismatch.made, expected);
        }
    }

    #[tokio::test]
    async fn hashing_here_and_elsewhere_is_the_same() {
        for size in [0, 1, HASH_ELSEWHERE_BYTES - 1, HASH_ELSEWHERE_BYTES, HASH_ELSEWHERE_BYTES + 1] {
            let bytes = Bytes::from(vec![3; size]);
            let payload = Payload::hash(vec![bytes.clone()], SALT).await;
            assert!(payload.verify(&Commitment::new(&[&bytes], &SALT)).is_ok(), "{size} bytes");
        }
    }

    #[test]
    fn an_arriving_payload_takes_its_own_bytes_and_no_more() {
        let mut incoming = Incoming::new(5);
        let mut chunk = Bytes::from_static(b"hel");
        incoming.take_from(&mut chunk);
        assert_eq!((incoming.received_bytes(), incoming.missing_bytes(), chunk.len()), (3, 2, 0));
        let mut chunk = Bytes::from_static(b"lo salt");
        incoming.take_from(&mut chunk);
        assert_eq!(chunk, " salt");
        let payload = incoming.finish(SALT).unwrap();
        assert!(payload.verify(&Commitment::new(&[b"hello"], &SALT)).is_ok());
        assert!(Incoming::new(5).finish(SALT).is_none(), "nothing has arrived");
    }
}
