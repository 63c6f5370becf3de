//! This module encodes the request and response bodies of `POST /v2/open-pulls`.
//!
//! Both bodies last as long as the connection, and serve any number of ledgers.
//!
//! | body | sequence of | meaning |
//! |---|---|---|
//! | request | `length u16`, [`Order`] | opens, renews or withdraws the pull of a ledger |
//! | response | `ledger[20]`, `offset i64`, `length u32`, `batch`, `salt[32]` | a batch; no earlier batch will follow |
//! | response | `ledger[20]`, `offset i64`, `0 u32` | no batch before `offset` will follow; [`CLOSED`] ends the pull |

use super::SALT_BYTES;
use crate::model::{Incoming, Payload};
use crate::request::SignedPullRequest;
use bytes::{Buf, Bytes, BytesMut};
use waybill_types::{Codec, DecodeError, LedgerId, Offset, Salt, codec_enum, codec_struct};

/// The most ledgers with an open pull on one connection.
pub(crate) const LEDGERS_MAX: usize = 1024;
/// The size of the largest batch that an open pull carries. Larger batches are left to ordinary pulls, because they
/// would hold up all other ledgers and take several round trips anyway.
pub(crate) const BATCH_BYTES_MAX: u32 = 2 << 20;
/// The offset that says that nothing more will follow.
pub(crate) const CLOSED: Offset = Offset::MAX;

const ORDER_BYTES_MAX: usize = 512;
const HEAD_BYTES: usize = 32;

/// What a reader tells the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Open(Box<Opening>),
    Withdraw(LedgerId),
}
codec_enum!(Order { 1 => Open(it), 2 => Withdraw(it) });

/// An order to open a ledger's pull. If the pull is already open, only its signed request is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Opening {
    /// The offset at which to begin. The signed request may name an earlier offset, so that one report can cover the
    /// batches of several requests.
    pub from: Offset,
    pub signed: SignedPullRequest,
}
codec_struct!(Opening { from, signed });

impl Order {
    pub fn write(&self, out: &mut Vec<u8>) {
        let encoded = self.to_bytes();
        (encoded.len() as u16).encode(out);
        out.extend_from_slice(&encoded);
    }

    /// Takes the next whole order off the buffer, if there is one.
    pub fn cut(buffer: &mut BytesMut) -> Result<Option<Self>, DecodeError> {
        let Some(length) = buffer.first_chunk().map(|length| usize::from(u16::from_be_bytes(*length))) else {
            return Ok(None);
        };
        if length > ORDER_BYTES_MAX {
            return Err(DecodeError::Invalid("an order is too long"));
        }
        if buffer.len() < 2 + length {
            return Ok(None);
        }
        Order::from_bytes(&buffer.split_to(2 + length).freeze().slice(2..)).map(Some)
    }
}

/// What the sender tells the reader.
#[derive(Debug)]
pub(crate) struct Frame {
    pub ledger: LedgerId,
    pub offset: Offset,
    /// The batch at that offset with its size, if one came.
    pub batch: Option<(Payload, u32)>,
}

impl Frame {
    /// Encodes a frame's head. If `size_bytes` is 0, the head is the whole frame.
    pub fn head(ledger: LedgerId, offset: Offset, size_bytes: u32) -> Bytes {
        (ledger, (offset, size_bytes)).to_bytes()
    }

    /// Takes the next whole frame off the buffer, if there is one.
    pub fn cut(buffer: &mut BytesMut) -> Result<Option<Self>, DecodeError> {
        let Some(head) = buffer.get(..HEAD_BYTES).map(Bytes::copy_from_slice) else { return Ok(None) };
        let (ledger, (offset, size_bytes)): (_, (_, u32)) = Codec::from_bytes(&head)?;
        if size_bytes > BATCH_BYTES_MAX {
            return Err(DecodeError::Invalid("a batch is too large for an open pull"));
        }
        if size_bytes == 0 {
            buffer.advance(HEAD_BYTES);
            return Ok(Some(Frame { ledger, offset, batch: None }));
        }
        let frame_bytes = HEAD_BYTES + size_bytes as usize + SALT_BYTES;
        if buffer.len() < frame_bytes {
            return Ok(None);
        }
        let mut rest = buffer.split_to(frame_bytes).freeze().slice(HEAD_BYTES..);
        let mut incoming = Incoming::new(size_bytes);
        incoming.take_from(&mut rest);
        let payload = incoming.finish(Salt(Codec::from_bytes(&rest)?)).ok_or(DecodeError::Truncated)?;
        Ok(Some(Frame { ledger, offset, batch: Some((payload, size_bytes)) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::Commitment;

    #[test]
    fn frames_come_out_however_the_stream_is_cut_and_a_false_length_takes_no_memory() {
        let ledger = LedgerId::SYSTEM;
        let salt = Salt([7; 32]);
        let stream = [&Frame::head(ledger, 3, 5)[..], b"first", &salt.0, &Frame::head(ledger, CLOSED, 0)].concat();
        for piece_bytes in 1..=stream.len() {
            let mut buffer = BytesMut::new();
            let mut frames = Vec::new();
            for piece in stream.chunks(piece_bytes) {
                buffer.extend_from_slice(piece);
                frames.extend(std::iter::from_fn(|| Frame::cut(&mut buffer).unwrap()));
            }
            let [Frame { offset: 3, batch: Some((payload, 5)), .. }, Frame { offset: CLOSED, batch: None, .. }] =
                &frames[..]
            else {
                panic!("{frames:?}")
            };
            assert!(payload.makes(&Commitment::new(&[b"first"], &salt)) && buffer.is_empty());
        }
        assert!(Frame::cut(&mut Frame::head(ledger, 0, BATCH_BYTES_MAX + 1)[..].into()).is_err());
        assert!(Order::cut(&mut [0xff, 0xff][..].into()).is_err());
    }
}
