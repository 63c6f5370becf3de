//! Senders and readers submit these entries when a delivery goes wrong.
//!
//! A sender can dispute a false `Receive`. A reader can demand batches and then claim that they were not served, and
//! the sender can answer that claim.

use crate::codec_struct;
use crate::digest::Digest;
use crate::ids::{Offset, OrgId};
use alloc::string::String;

/// A sender states that a [`Receive`](crate::entry::Receive) does not match its salts. It counts only for batches that
/// the origin's organisation has sent, and the `Receive` stays on the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dispute {
    /// The organisation that signed the disputed `Receive`.
    pub receiver: OrgId,
    /// The first offset of the disputed `Receive`.
    pub first: Offset,
    /// The last offset of the disputed `Receive`.
    pub last: Offset,
    /// The digest of the salts, as the disputed `Receive` states it.
    pub salts: Digest,
}
codec_struct!(Dispute { receiver, first, last, salts });

/// The origin's organisation is waiting for the batches in `first..=last` that it still lacks. The topic's delivery
/// deadline starts with the block that records this entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
}
codec_struct!(Demand { first, last });

/// The origin's organisation claims that it was not served `first..=last` in time. The claim says nothing about other
/// readers.
///
/// The state machine checks both times against the [`Demand`], so a receipt needs only this entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotServed {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// The time of the demand's block, in milliseconds since 1970.
    pub demanded_ms: u64,
    /// How many milliseconds the sender had from then on.
    pub deadline_ms: u64,
}
codec_struct!(NotServed { first, last, demanded_ms, deadline_ms });

impl NotServed {
    /// The ledger's time from which the claim is allowed.
    pub fn due_ms(&self) -> u64 {
        self.demanded_ms.saturating_add(self.deadline_ms)
    }

    /// Returns this claim limited to `first..=last`, or `None` if that range is not within the claim's offsets.
    pub fn narrowed(&self, first: Offset, last: Offset) -> Option<Self> {
        (self.first <= first && last <= self.last).then_some(NotServed { first, last, ..*self })
    }
}

/// A sender's reply to [`NotServed`]. It counts only for batches that the origin's organisation has sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Who made the claim.
    pub reader: OrgId,
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// What the sender has to say. It stays on the ledger.
    pub text: String,
}
codec_struct!(Answer { reader, first, last, text });

impl Answer {
    /// The longest text.
    pub const TEXT_BYTES_MAX: usize = 1000;
}
