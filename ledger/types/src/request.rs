//! Defines a receiver's signed pull request, and how a [`Retrieve`] carries it.
//!
//! The sender puts the request on the ledger as evidence that the receiver asked for the batches.

use crate::codec::{Codec, DecodeError, Reader};
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::ids::{LedgerId, NetworkId, NodeId, Offset, OrgId};
use crate::keys::{PublicKey, Signature};
use alloc::{boxed::Box, vec::Vec};

/// A receiver's request to a sender's connector for a range of batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequest {
    /// The network that the ledger belongs to.
    pub network: NetworkId,
    /// The ledger whose batches are asked for.
    pub ledger: LedgerId,
    /// The requesting organisation.
    pub receiver: OrgId,
    /// The receiver's node that signs.
    pub signer: NodeId,
    /// The node whose connector is asked.
    pub connector: NodeId,
    /// The first offset asked for, now or by the requests just before this one.
    pub first: Offset,
    /// The last offset asked for. Release 0.1 names the first offset of the last batch. `Offset::MAX` in an open pull.
    pub last: Offset,
    /// The receiver's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// Random, so that two requests differ.
    pub nonce: [u8; 16],
}
codec_struct!(PullRequest { network, ledger, receiver, signer, connector, first, last, time_ms, nonce });

/// A pull request with its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedPullRequest {
    /// What is signed.
    pub request: PullRequest,
    /// By the signer's node key, over `"waybill-pull-request-v1\0" | encoded request`.
    pub signature: Signature,
}
codec_struct!(SignedPullRequest { request, signature });

impl PullRequest {
    /// An open pull covers only batches that are sequenced at most this many milliseconds after the request's time.
    /// Otherwise one signature would let a sender claim every later delivery.
    pub const OPEN_FOR_MS: u64 = 10_000;

    /// Whether this is an open pull, which also asks for offsets that do not exist yet.
    pub fn is_open(&self) -> bool {
        self.last == Offset::MAX
    }

    /// Whether this request covers a batch that was sequenced at `ordered_ms`. Only an open pull has a time limit.
    pub fn covers_time(&self, ordered_ms: u64) -> bool {
        !self.is_open() || ordered_ms <= self.time_ms.saturating_add(Self::OPEN_FOR_MS)
    }

    /// The bytes that are signed.
    pub fn preimage(&self) -> Vec<u8> {
        let mut preimage = b"waybill-pull-request-v1\0".to_vec();
        self.encode(&mut preimage);
        preimage
    }

    /// Signs the request.
    pub fn sign(self, sign: impl FnOnce(&[u8]) -> Signature) -> SignedPullRequest {
        SignedPullRequest { signature: sign(&self.preimage()), request: self }
    }
}

impl SignedPullRequest {
    /// The digest of request and signature, for [`Request::Digest`].
    pub fn digest(&self) -> Digest {
        Hasher::digest(b"waybill-signed-pull-v1", &self.to_bytes())
    }

    /// Whether this key made the signature.
    #[must_use]
    pub fn verifies(&self, key: &PublicKey) -> bool {
        key.verifies(&self.request.preimage(), &self.signature)
    }
}

/// The form in which a [`Retrieve`] includes the receiver's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Under rules 0.1: its digest. The sender keeps the request itself.
    Digest(Digest),
    /// From rules 0.2 on: the request, which the state machine verifies.
    Signed(Box<CompactRequest>),
}

/// A [`SignedPullRequest`] without the fields that the context implies: network, ledger, receiver and connector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactRequest {
    /// The receiver's node that signed.
    pub signer: NodeId,
    /// The first offset asked for.
    pub first: Offset,
    /// The last offset asked for.
    pub last: Offset,
    /// The receiver's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// The request's nonce.
    pub nonce: [u8; 16],
    /// The signature over the full request.
    pub signature: Signature,
}
codec_struct!(CompactRequest { signer, first, last, time_ms, nonce, signature });

/// The sender's connector served its organisation's batches among `first..=last` to `receiver`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retrieve {
    /// The organisation that requested them.
    pub receiver: OrgId,
    /// The first offset served.
    pub first: Offset,
    /// The last offset served.
    pub last: Offset,
    /// The receiver's signed request.
    pub request: Request,
}

impl Retrieve {
    /// Set in the length of the receiver's name if the request is signed. No name is that long, so release 0.1 refuses
    /// to decode it.
    const SIGNED: u32 = 0x8000_0000;

    /// Reports that `first..=last` were served on this request.
    pub fn requested(first: Offset, last: Offset, signed: &SignedPullRequest) -> Self {
        let SignedPullRequest { request, signature } = signed;
        let compact = CompactRequest {
            signer: request.signer,
            first: request.first,
            last: request.last,
            time_ms: request.time_ms,
            nonce: request.nonce,
            signature: *signature,
        };
        Retrieve { receiver: request.receiver.clone(), first, last, request: Request::Signed(Box::new(compact)) }
    }

    /// The whole request, not yet verified; none if only its digest is here. `connector` is the origin of the envelope.
    pub fn signed_request(&self, network: NetworkId, ledger: LedgerId, connector: NodeId) -> Option<SignedPullRequest> {
        let Request::Signed(compact) = &self.request else { return None };
        let CompactRequest { signer, first, last, time_ms, nonce, signature } = **compact;
        let receiver = self.receiver.clone();
        let request = PullRequest { network, ledger, receiver, signer, connector, first, last, time_ms, nonce };
        Some(SignedPullRequest { request, signature })
    }
}

impl Codec for Retrieve {
    fn encode(&self, out: &mut Vec<u8>) {
        let name = self.receiver.as_str().as_bytes();
        let mark = if matches!(self.request, Request::Signed(_)) { Self::SIGNED } else { 0 };
        (name.len() as u32 | mark).encode(out);
        out.extend_from_slice(name);
        (self.first, self.last).encode(out);
        match &self.request {
            Request::Digest(digest) => digest.encode(out),
            Request::Signed(compact) => compact.encode(out),
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let length = u32::decode(input)?;
        let name = input.take((length & !Self::SIGNED) as usize)?;
        let receiver = OrgId::new(core::str::from_utf8(&name).map_err(|_| DecodeError::Invalid("text is not UTF-8"))?)?;
        let (first, last) = Codec::decode(input)?;
        let request = match length & Self::SIGNED {
            0 => Request::Digest(Codec::decode(input)?),
            _ => Request::Signed(Codec::decode(input)?),
        };
        Ok(Retrieve { receiver, first, last, request })
    }
}
