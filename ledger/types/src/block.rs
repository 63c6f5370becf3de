//! Defines the [`Body`] that PBFT sequences, and the [`Block`] that executing it produces.
//!
//! PBFT votes on the digest of the body. The header, outcomes and offsets are derived later, when the bodies are
//! executed in order. A null request in a view change is therefore just an empty block, and many bodies can be in
//! flight at once.

use crate::codec::{Reader, decode_items};
use crate::digest::{Digest, Hasher};
use crate::entry::{Config, LedgerEntry};
use crate::envelope::{Envelope, EnvelopeHeader};
use crate::ids::{Height, Offset};
use crate::{Codec, DecodeError, codec_struct};
use crate::{codec_enum, merkle};
use alloc::vec::Vec;
use bytes::Bytes;

pub use crate::header::Header;

/// What the primary proposes for one sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Body {
    /// The primary's clock, in milliseconds since 1970. The block's time is the later of this and the previous block's
    /// time.
    pub proposed_time_ms: u64,
    /// Requests a checkpoint after this block, in addition to the one at every K-th block.
    pub checkpoint: bool,
    /// The ledger's configuration. Present in the first block only.
    pub config: Option<Config>,
    /// The envelopes, in execution order.
    pub envelopes: Vec<Envelope>,
}
codec_struct!(Body { proposed_time_ms, checkpoint, config, envelopes });

impl Body {
    /// Decodes a body whose digest a quorum has agreed on, without checking the envelopes' Merkle roots.
    ///
    /// The correct replicas in that quorum have already checked them, and doing so again would hash every entry a
    /// second time. Use [`Codec::from_bytes`] for any other body.
    pub fn from_agreed(encoded: &Bytes) -> Result<Self, DecodeError> {
        let mut input = Reader::new(encoded.clone());
        let proposed_time_ms = Codec::decode(&mut input)?;
        let checkpoint = Codec::decode(&mut input)?;
        let config = Codec::decode(&mut input)?;
        let count = u32::decode(&mut input)?;
        let envelopes = decode_items(&mut input, count, Envelope::decode_agreed)?;
        let body = Body { proposed_time_ms, checkpoint, config, envelopes };
        input.finish()?;
        Ok(body)
    }

    /// Whether the body contains a vote that may end the epoch, or change whose envelopes count. Nothing may be
    /// proposed after such a body until it has executed. The answer depends only on the entries, not on their outcomes,
    /// so it is known before execution.
    pub fn closes(&self) -> bool {
        let mut entries = self.envelopes.iter().flat_map(|envelope| &envelope.entries);
        entries.any(|entry| matches!(entry, LedgerEntry::Reconfigure(_) | LedgerEntry::Admit(_)))
    }

    /// Whether a checkpoint follows this block regardless of its height: its flag is set, or it may be the last of its
    /// epoch.
    pub fn asks_checkpoint(&self) -> bool {
        self.checkpoint || self.closes()
    }

    /// The digest that PBFT votes on, over the body's bytes as they were received.
    pub fn digest(encoded: &[u8]) -> Digest {
        Hasher::digest(b"waybill-body-v1", encoded)
    }
}

/// A block as nodes exchange it: the header, the body as it was voted on, and the outcome of each entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The header that was derived by executing the body.
    pub header: Header,
    /// The encoded [`Body`].
    pub body: Bytes,
    /// One outcome per executed entry, in order (the configuration of the first block included).
    pub outcomes: Vec<Outcome>,
}
codec_struct!(Block { header, body, outcomes });

/// The result of executing an entry. Rejections are recorded too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A batch or a marker was assigned an offset.
    Appended {
        /// The offset of the batch's first record.
        base_offset: Offset,
    },
    /// An idempotent producer resent a batch that was already appended.
    Duplicate {
        /// The offset that the batch's first record was assigned the first time.
        base_offset: Offset,
    },
    /// Any other entry was accepted.
    Recorded,
    /// The state machine refused it.
    Rejected(Rejection),
    /// A quorum has agreed on the next membership: the epoch ends with this block.
    Reconfigured,
}
codec_enum!(Outcome {
    1 => Appended { base_offset },
    2 => Duplicate { base_offset },
    3 => Recorded,
    4 => Rejected(rejection),
    5 => Reconfigured,
});

/// Why a state machine refused an entry. The numbers are stored on ledgers and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u16)]
pub enum Rejection {
    /// The origin's organisation may not do this here.
    NotAuthorised = 1,
    /// An idempotent producer left a gap (Kafka: OUT_OF_ORDER_SEQUENCE_NUMBER).
    OutOfOrderSequence = 2,
    /// An idempotent producer was fenced by a newer epoch (Kafka: INVALID_PRODUCER_EPOCH).
    ProducerFenced = 3,
    /// The sequence is older than what is remembered (Kafka: DUPLICATE_SEQUENCE_NUMBER).
    DuplicateSequence = 4,
    /// The batch exceeds the topic's `max.message.bytes`.
    TooLarge = 5,
    /// The entry is not valid on this ledger or in its current state.
    Invalid = 6,
    /// A topic of this name exists.
    TopicExists = 7,
    /// No such topic.
    UnknownTopic = 8,
    /// The configuration's version is not exactly one higher than the current one.
    StaleVersion = 9,
    /// An offset range that this ledger has not reached.
    OffsetOutOfRange = 10,
    /// The batch's timestamps are too far ahead of the ledger's time (Kafka: INVALID_TIMESTAMP).
    InvalidTimestamp = 11,
    /// The ledger has already recorded this.
    AlreadyRecorded = 12,
    /// The Kafka transaction has already ended, or its producer has a different one open.
    TxnNotOpen = 13,
    /// The state machine aborted the Kafka transaction because it was open for too long.
    TxnExpired = 14,
    /// The Kafka transaction is still open.
    TxnOpen = 15,
    /// The organisation has reached its limit of open Kafka transactions on this partition.
    TooManyTxns = 16,
    /// The topic's contract denied the entry, or faulted (Kafka: POLICY_VIOLATION).
    ContractDenied = 17,
    /// The topic's contract is not loaded yet, or the batch was prepared for another one. It can be sent again.
    ContractChanged = 18,
    /// No such batch or partner is held, or the ruling is too early or too late for the deadline.
    NotHeld = 19,
    /// A `Retrieve` lacks a request, signed by the receiver, that covers its offsets.
    NotRequested = 20,
    /// A claim of non-delivery matches no demand, or the deadline has not passed.
    NotOverdue = 21,
    /// The organisation has already confirmed receiving some of these offsets.
    AlreadyReceived = 22,
    /// The batch is not sealed as the topic requires.
    NotSealed = 23,
    /// The topic's owner has placed a hold on the origin's organisation. It can be sent again after the release.
    PartnerHeld = 24,
    /// The upload has ended, or is another organisation's.
    UploadNotOpen = 25,
    /// The organisation has reached its limit of open uploads on this partition.
    TooManyUploads = 26,
    /// The name may have changed since the block that the [guard](crate::files::Guard) names.
    NameChanged = 27,
    /// A member has reached one of its [limits](crate::limits).
    OverLimit = 28,
    /// The network hides its members, and two of them would become parties of a topic that does not allow that.
    BringsMembersTogether = 29,
}

impl Codec for Rejection {
    fn encode(&self, out: &mut Vec<u8>) {
        (*self as u16).encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Self::from_repr(u16::decode(input)?).ok_or(DecodeError::Invalid("unknown rejection"))
    }
}

/// A leaf of the ledger's Merkle tree: an entry and its outcome. A receipt proves the inclusion of leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    /// The height of the block that contains the entry.
    pub height: Height,
    /// The block's executed time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The envelope's header and the entry's index in it. `None` for the first block's configuration.
    pub origin: Option<(EnvelopeHeader, u32)>,
    /// The ledger entry, as its origin submitted it.
    pub entry: LedgerEntry,
    /// The result of executing the entry.
    pub outcome: Outcome,
}
codec_struct!(Leaf { height, time_ms, origin, entry, outcome });

impl Leaf {
    /// The leaf's hash in the tree.
    pub fn hash(&self) -> Digest {
        merkle::leaf_hash(&self.to_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn an_agreed_body_is_the_same_and_only_its_roots_are_not_looked_at() {
        use crate::entry::{Commit, LedgerEntry};
        use crate::keys::Signature;
        use crate::{ClusterId, NodeId};
        let commit = |offset| LedgerEntry::Commit(Commit { group: Digest::ZERO, offset });
        let envelope = |number| {
            let entries = (0..3).map(commit).collect();
            Envelope::new(ClusterId(Digest::ZERO), NodeId(1), 0, number, entries, |_| Signature([7; 64]))
        };
        let body =
            Body { proposed_time_ms: 5, checkpoint: true, config: None, envelopes: (0..3).map(envelope).collect() };
        let bytes = body.to_bytes();
        assert_eq!(Body::from_agreed(&bytes), Ok(body.clone()));
        for length in 0..bytes.len() {
            let cut = bytes.slice(..length);
            assert_eq!(Body::from_agreed(&cut), Err(DecodeError::Truncated));
        }
        let longer = Bytes::from([&bytes[..], &[0]].concat());
        assert_eq!(Body::from_agreed(&longer), Err(DecodeError::TrailingBytes));
        let mut other = body.clone();
        other.envelopes[1].header.root = Digest::ZERO;
        assert_eq!(Body::from_agreed(&other.to_bytes()), Ok(other.clone()));
        assert!(Body::from_bytes(&other.to_bytes()).is_err());
        other.envelopes[1].header.count = 4;
        assert!(Body::from_agreed(&other.to_bytes()).is_err());
    }

    #[test]
    fn rejections_keep_their_numbers() {
        for number in 1..=29 {
            assert_eq!(Rejection::from_repr(number).map(|rejection| rejection as u16), Some(number));
        }
        assert_eq!(Rejection::from_repr(0), None);
        assert_eq!(Rejection::from_repr(30), None);
    }

    #[test]
    fn golden_outcomes() {
        let golden: [(Outcome, &[u8]); 5] = [
            (Outcome::Appended { base_offset: 0x0102 }, &[1, 0, 0, 0, 0, 0, 0, 1, 2]),
            (Outcome::Duplicate { base_offset: 3 }, &[2, 0, 0, 0, 0, 0, 0, 0, 3]),
            (Outcome::Recorded, &[3]),
            (Outcome::Rejected(Rejection::AlreadyRecorded), &[4, 0, 12]),
            (Outcome::Reconfigured, &[5]),
        ];
        for (outcome, bytes) in golden {
            assert_eq!(outcome.to_bytes(), bytes, "{outcome:?}");
            assert_eq!(Outcome::from_bytes(&Bytes::from_static(bytes)), Ok(outcome));
        }
    }

    #[test]
    fn a_reconfiguration_anywhere_closes_a_body_and_asks_for_a_checkpoint() {
        use crate::entry::Commit;
        use crate::keys::Signature;
        use crate::{ClusterId, Membership, NodeId};
        let commit = || LedgerEntry::Commit(Commit { group: Digest::ZERO, offset: 0 });
        let reconfigure = || LedgerEntry::Reconfigure(Membership { epoch: 2, members: Vec::new() }.into());
        let envelope = |number, entries| {
            Envelope::new(ClusterId(Digest::ZERO), NodeId(1), 0, number, entries, |_| Signature([7; 64]))
        };
        let mut body = Body { envelopes: (0..2).map(|at| envelope(at, vec![commit()])).collect(), ..Body::default() };
        assert!(!body.closes() && !body.asks_checkpoint());
        body.checkpoint = true;
        assert!(!body.closes() && body.asks_checkpoint());
        body.checkpoint = false;
        body.envelopes.push(envelope(2, vec![commit(), reconfigure()]));
        assert!(body.closes() && body.asks_checkpoint());
    }
}
