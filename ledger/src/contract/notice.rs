//! Notices from a topic's WebAssembly contract. They are not in the leaves, which only hold outcomes: every replica
//! derives the same notices during execution.

use waybill_sandbox::Event;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{Commitment, Height, Offset, OrgId, codec_struct};

/// One decision or event of a contract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The block.
    pub height: Height,
    /// Its time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The organisation whose transaction caused it.
    pub org: OrgId,
    /// What happened.
    pub kind: NoticeKind,
}
codec_struct!(Notice { height, time_ms, org, kind });

/// The kinds of notices. `first` and `last` are a batch's offsets. Reasons are untrusted text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are the same throughout")]
pub enum NoticeKind {
    /// A batch was not appended.
    Denied { commitment: Commitment, reason: String },
    /// A batch waits for a decision, until a time in milliseconds since 1970.
    Held { first: Offset, last: Offset, reason: String, deadline_ms: u64 },
    /// A held batch can be read now.
    Released { first: Offset, last: Offset, reason: String },
    /// A held batch will never be read.
    Rejected { first: Offset, last: Offset, reason: String },
    /// The contract emitted an event.
    Emitted(Event),
    /// A user was not allowed to release or reject a held batch.
    DecisionDenied { first: Offset, reason: String },
    /// A hook has trapped, or has exceeded a limit.
    Failed { reason: String },
}

impl Notice {
    /// The first offset of the batch that it rejects.
    pub(crate) fn rejected(&self) -> Option<Offset> {
        if let NoticeKind::Rejected { first, .. } = self.kind { Some(first) } else { None }
    }
}

impl Codec for NoticeKind {
    fn encode(&self, out: &mut Vec<u8>) {
        match self.clone() {
            Self::Denied { commitment, reason } => (1u8, (commitment, reason)).encode(out),
            Self::Held { first, last, reason, deadline_ms } => {
                (2u8, ((first, last), (reason, deadline_ms))).encode(out)
            }
            Self::Released { first, last, reason } => (3u8, ((first, last), reason)).encode(out),
            Self::Rejected { first, last, reason } => (4u8, ((first, last), reason)).encode(out),
            Self::Emitted(event) => (5u8, event).encode(out),
            Self::DecisionDenied { first, reason } => (6u8, (first, reason)).encode(out),
            Self::Failed { reason } => (7u8, reason).encode(out),
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            1 => Codec::decode(input).map(|(commitment, reason)| Self::Denied { commitment, reason }),
            2 => Codec::decode(input).map(|((first, last), (reason, deadline_ms))| Self::Held {
                first,
                last,
                reason,
                deadline_ms,
            }),
            3 => Codec::decode(input).map(|((first, last), reason)| Self::Released { first, last, reason }),
            4 => Codec::decode(input).map(|((first, last), reason)| Self::Rejected { first, last, reason }),
            5 => Codec::decode(input).map(Self::Emitted),
            6 => Codec::decode(input).map(|(first, reason)| Self::DecisionDenied { first, reason }),
            7 => Codec::decode(input).map(|reason| Self::Failed { reason }),
            tag => Err(DecodeError::UnknownTag(tag)),
        }
    }
}
