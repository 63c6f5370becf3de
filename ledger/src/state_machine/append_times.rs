//! Remembers when the last batches were sequenced, which decides whether an open pull covers them.
//!
//! The time of the `Retrieve` entry itself cannot be used for that check: while a partition has no quorum, an honest
//! report may be delayed for any length of time.

use std::collections::VecDeque;
use waybill_types::Offset;
use waybill_types::codec::{Codec, DecodeError, Reader};

/// The most seconds for which a time is kept. Only seconds in which something was appended count.
const SECONDS_MAX: usize = 64;

/// For each recent second that had an append: the log end after that second, and the time of its last append. Oldest
/// first.
#[derive(Clone, Debug, Default)]
pub(super) struct AppendTimes(VecDeque<(Offset, u64)>);

impl AppendTimes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that the log grew to `end` at `time_ms`.
    pub(super) fn append(&mut self, end: Offset, time_ms: u64) {
        if self.0.back().is_some_and(|(_, last_ms)| last_ms / 1000 == time_ms / 1000) {
            self.0.pop_back();
        } else if self.0.len() == SECONDS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((end, time_ms));
    }

    /// Lowers every recorded time to at most `time_ms`, when a takeover sets the ledger's time back.
    pub(super) fn set_time_back(&mut self, time_ms: u64) {
        self.0.iter_mut().for_each(|(_, appended_ms)| *appended_ms = time_ms.min(*appended_ms));
    }

    /// Returns a time by which `offset` had been sequenced. It is less than a second later than the true time, unless
    /// the offset's second has been forgotten.
    pub(super) fn ordered_by_ms(&self, offset: Offset) -> Option<u64> {
        self.0.iter().find(|(end, _)| offset < *end).map(|(_, time_ms)| *time_ms)
    }
}

impl Codec for AppendTimes {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.0.len() as u32).encode(out);
        self.0.iter().for_each(|second| second.encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let seconds: Vec<(Offset, u64)> = Codec::decode(input)?;
        if seconds.len() > SECONDS_MAX {
            return Err(DecodeError::Invalid("too many times of appends"));
        }
        Ok(AppendTimes(seconds.into()))
    }
}
