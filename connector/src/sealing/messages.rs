//! This module defines the requests for data keys, and their answers.
//!
//! All keys in an answer are wrapped together, so an answer costs one key agreement however many batches it covers.

use super::cipher::DataKey;
use bytes::Bytes;
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use waybill_types::sealing::SealingKey;
use waybill_types::{Codec, Commitment, Offset, codec_enum, codec_struct};

/// Keys in one request.
pub(crate) const KEYS_MAX: usize = 1024;
/// Large enough for any message with that many keys.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 + 64 * KEYS_MAX;

const INFO: &[u8] = b"waybill-data-keys-v1";
const ENCAPSULATED_BYTES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyRequest {
    /// Must equal the key that the caller has published. A mismatch shows that one side's ledger is behind.
    pub recipient: SealingKey,
    /// The first offset of each batch, and which of its payloads is meant.
    pub payloads: Vec<(Offset, Commitment)>,
}
codec_struct!(KeyRequest { recipient, payloads });

/// The answer for one payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyReply {
    Key(DataKey),
    NoKey(NoKey),
}
codec_enum!(KeyReply { 1 => Key(it), 2 => NoKey(it) });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoKey {
    /// The node is behind, has not seen the receipt, or is still fetching the key.
    NotYet,
    /// The caller may not have the batch from this node, or it is deleted.
    Refused,
    /// The batch was rewritten, and the key was removed with the earlier payload. A node of the same organisation also
    /// gets this reply for a deleted batch.
    Replaced,
    Lost,
}
codec_enum!(NoKey { 1 => NotYet, 2 => Refused, 3 => Replaced, 4 => Lost });

impl KeyRequest {
    /// Builds the response, `encapsulated key[32] | ciphertext`, with the request as associated data. `None` for a
    /// low-order key.
    pub fn wrap(&self, replies: Vec<KeyReply>) -> Option<Bytes> {
        let public = <X25519 as Kem>::PublicKey::from_bytes(&self.recipient.x25519).ok()?;
        let seal = hpke::single_shot_seal::<ChaCha20Poly1305, HkdfSha256, X25519>;
        let (encapsulated, wrapped) =
            seal(&OpModeS::Base, &public, INFO, &replies.to_bytes(), &self.to_bytes()).ok()?;
        Some([&encapsulated.to_bytes()[..], &wrapped[..]].concat().into())
    }
}

/// A node's key pair.
#[derive(derive_more::Debug)]
#[debug("{public:?}")]
pub(crate) struct Recipient {
    private: <X25519 as Kem>::PrivateKey,
    pub public: SealingKey,
}

impl Recipient {
    pub fn derive(seed: &[u8]) -> Self {
        let (private, public) = X25519::derive_keypair(seed);
        let mut x25519 = [0; 32];
        public.write_exact(&mut x25519);
        Recipient { private, public: SealingKey { x25519 } }
    }

    /// One reply per payload, or `None` if this is not a valid response to the request.
    pub fn open(&self, request: &KeyRequest, answer: &[u8]) -> Option<Vec<KeyReply>> {
        let (encapsulated, wrapped) = answer.split_at_checked(ENCAPSULATED_BYTES)?;
        let encapsulated = <X25519 as Kem>::EncappedKey::from_bytes(encapsulated).ok()?;
        let open = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519>;
        let replies = open(&OpModeR::Base, &self.private, &encapsulated, INFO, wrapped, &request.to_bytes()).ok()?;
        Vec::<KeyReply>::from_bytes(&replies.into()).ok().filter(|replies| replies.len() == request.payloads.len())
    }
}

/// A request, and an answer with every kind of reply.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn example(recipient: SealingKey) -> (KeyRequest, Vec<KeyReply>) {
    let mut replies = [NoKey::NotYet, NoKey::Refused, NoKey::Replaced, NoKey::Lost].map(KeyReply::NoKey).to_vec();
    replies.push(KeyReply::Key(DataKey { bytes: [7; 32] }));
    (KeyRequest { recipient, payloads: vec![(3, Commitment(waybill_types::Digest::ZERO)); replies.len()] }, replies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_opens_only_for_its_recipient_and_its_request() {
        let [recipient, other] = [[1; 32], [2; 32]].map(|seed| Recipient::derive(&seed));
        let (mut request, replies) = example(recipient.public);
        let answer = request.wrap(replies.clone()).unwrap();
        assert_eq!(recipient.open(&request, &answer), Some(replies));
        assert_eq!(other.open(&request, &answer), None);
        assert_eq!(recipient.open(&request, &answer[..31]), None);
        assert_eq!(recipient.open(&request, &request.wrap(Vec::new()).unwrap()), None);
        request.payloads[0].0 += 1;
        assert_eq!(recipient.open(&request, &answer), None);
        request.recipient.x25519 = [0; 32];
        assert_eq!(request.wrap(Vec::new()), None);
    }

    #[test]
    fn a_changed_message_is_refused_or_has_one_encoding() {
        let encoded = example(SealingKey { x25519: [9; 32] }).to_bytes();
        for (at, bit) in (0..encoded.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut changed = encoded.to_vec();
            changed[at] ^= 1 << bit;
            if let Ok(decoded) = <(KeyRequest, Vec<KeyReply>)>::from_bytes(&changed.clone().into()) {
                assert_eq!(decoded.to_bytes(), changed);
            }
        }
    }
}
