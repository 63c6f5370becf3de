//! Notices report the decisions and events of a topic's WebAssembly contract.
//!
//! They are not stored in the leaves, which hold only outcomes. Instead, every replica derives the same notices during
//! execution.

use waybill_sandbox::Event;
use waybill_types::{Commitment, Height, Offset, OrgId, codec_enum, codec_struct};

/// One decision or event of a contract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The height of the block whose execution produced the notice.
    pub height: Height,
    /// The time of that block, in milliseconds since 1970.
    pub time_ms: u64,
    /// The organisation whose ledger entry caused the notice.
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
    Quarantined { first: Offset, last: Offset, reason: String, deadline_ms: u64 },
    /// A quarantined batch can be read now.
    Released { first: Offset, last: Offset, reason: String },
    /// A quarantined batch will never be read.
    Rejected { first: Offset, last: Offset, reason: String },
    /// The contract emitted an event.
    Emitted(Event),
    /// A user was not allowed to release or reject a quarantined batch.
    DecisionDenied { first: Offset, reason: String },
    /// A hook has trapped, or has exceeded a limit.
    Failed { reason: String },
}
codec_enum!(NoticeKind {
    1 => Denied { commitment, reason },
    2 => Quarantined { first, last, reason, deadline_ms },
    3 => Released { first, last, reason },
    4 => Rejected { first, last, reason },
    5 => Emitted(event),
    6 => DecisionDenied { first, reason },
    7 => Failed { reason },
});

impl Notice {
    /// Returns the first offset of the rejected batch, if this notice reports a rejection.
    pub(crate) fn rejected(&self) -> Option<Offset> {
        if let NoticeKind::Rejected { first, .. } = self.kind { Some(first) } else { None }
    }
}
