//! Keeps marks of where the log ended at earlier times.
//!
//! From the marks, any replica can tell which batches retention has made due for deletion. Normally the owner's nodes
//! delete expired batches. If they have not done so after an hour, any node may, and the state machine must be able to
//! check that without knowing every batch. Marks are few and coarse: they may let others delete later than the owner
//! could, but never earlier.

use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::entry::Retention;
use waybill_types::{Offset, codec_struct};

/// How long only the owner may delete. Timestamps can be ahead of the ledger's time by this much, so the delay also
/// keeps others from deleting a record before it has expired.
const LEFT_TO_OWNER_MS: u64 = super::TIMESTAMP_AFTER_MAX_MS;
/// How many marks span the retention period, and likewise the retention size.
const MARKS_PER_RETENTION: u64 = 64;
/// Above this number, every second mark is dropped.
const MARKS_MAX: usize = 512;

/// All batches before `offset` were appended by `time_ms`. Their total size since the first mark is `bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    offset: Offset,
    time_ms: u64,
    bytes: u64,
}
codec_struct!(Mark { offset, time_ms, bytes });

/// The marks of one partition, in ascending order. Empty while it has no retention limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The marks that no longer move. Shared with snapshots.
    fixed: Arc<Vec<Mark>>,
    /// The log's end. It moves with each batch.
    end: Option<Mark>,
}

impl Marks {
    /// Whether there are no marks.
    pub(super) fn is_empty(&self) -> bool {
        self.end.is_none()
    }

    /// Starts marking at the current end of the log.
    pub(super) fn begin(&mut self, offset: Offset, time_ms: u64) {
        self.end.get_or_insert(Mark { offset, time_ms, bytes: 0 });
    }

    /// Moves the end of the log to `offset`, after `bytes` more bytes.
    pub(super) fn append(&mut self, retention: Retention, offset: Offset, time_ms: u64, bytes: u64) {
        let Some(end) = self.end else { return };
        let is_apart = |last: &Mark| {
            let apart = |whole: Option<u64>, passed: u64| {
                whole.is_some_and(|whole| passed >= (whole / MARKS_PER_RETENTION).max(1))
            };
            apart(retention.time_ms, end.time_ms - last.time_ms) || apart(retention.bytes, end.bytes - last.bytes)
        };
        if self.fixed.last().is_none_or(is_apart) {
            let fixed = Arc::make_mut(&mut self.fixed);
            fixed.push(end);
            if fixed.len() > MARKS_MAX {
                let mut place = 0;
                fixed.retain(|_| {
                    place += 1;
                    place % 2 == 1
                });
            }
        }
        self.end = Some(Mark { offset, time_ms, bytes: end.bytes + bytes });
    }

    /// Drops the marks before the new log start `offset`.
    pub(super) fn cut(&mut self, offset: Offset) {
        if self.fixed.first().is_some_and(|first| first.offset < offset) {
            Arc::make_mut(&mut self.fixed).retain(|mark| mark.offset >= offset);
        }
    }

    /// Lowers the time of every mark to at most `time_ms`, when a takeover sets the ledger's time back.
    pub(super) fn set_time_back(&mut self, time_ms: u64) {
        for mark in Arc::make_mut(&mut self.fixed).iter_mut().chain(&mut self.end) {
            mark.time_ms = mark.time_ms.min(time_ms);
        }
    }

    /// The offset up to which any node may delete now.
    pub fn due(&self, retention: Retention, now_ms: u64) -> Option<Offset> {
        let marks = || self.fixed.iter().chain(&self.end);
        let is_past = |time_ms: u64, kept_ms: u64| {
            time_ms
                .checked_add(kept_ms)
                .and_then(|end| end.checked_add(LEFT_TO_OWNER_MS))
                .is_some_and(|end| end <= now_ms)
        };
        let by_time = retention.time_ms.and_then(|kept_ms| {
            marks().take_while(|mark| is_past(mark.time_ms, kept_ms)).last().map(|mark| mark.offset)
        });
        let by_bytes = retention.bytes.and_then(|kept| {
            let then = marks().take_while(|mark| is_past(mark.time_ms, 0)).last()?;
            marks().take_while(|mark| then.bytes.saturating_sub(mark.bytes) >= kept).last().map(|mark| mark.offset)
        });
        by_time.max(by_bytes)
    }
}

impl Codec for Marks {
    fn encode(&self, out: &mut Vec<u8>) {
        let marks = self.fixed.len() + usize::from(self.end.is_some());
        (marks as u32).encode(out);
        self.fixed.iter().chain(&self.end).for_each(|mark| mark.encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut marks: Vec<Mark> = Codec::decode(input)?;
        let ascend = |before: &Mark, after: &Mark| {
            before.offset <= after.offset && before.time_ms <= after.time_ms && before.bytes <= after.bytes
        };
        if !marks.is_sorted_by(ascend) {
            return Err(DecodeError::Invalid("retention marks are not in ascending order"));
        }
        let end = marks.pop();
        Ok(Marks { fixed: Arc::new(marks), end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;
    const HOUR_MS: u64 = 60 * MINUTE_MS;

    /// A batch of 10 offsets and 100 bytes every minute.
    fn marks(retention: Retention, minutes: i64) -> Marks {
        let mut marks = Marks::default();
        marks.begin(0, 0);
        (1..=minutes).for_each(|minute| marks.append(retention, minute * 10, minute as u64 * MINUTE_MS, 100));
        marks
    }

    #[test]
    fn what_is_due_by_time_is_due_an_hour_after_its_time_and_never_before() {
        let retention = Retention { time_ms: Some(2 * HOUR_MS), bytes: None };
        let marks = marks(retention, 600);
        assert_eq!(marks.due(retention, 3 * HOUR_MS - 1), None);
        for minute in 180..=900 {
            let due = marks.due(retention, minute * MINUTE_MS).unwrap() as u64;
            let exact = (minute - 180).min(600) * 10;
            assert!(due <= exact && due + 40 >= exact, "at minute {minute}: {due}, of {exact}");
        }
        assert!(marks.fixed.len() <= 600 / 2, "{}", marks.fixed.len());
        assert_eq!(marks.due(retention, u64::MAX), Some(6000), "all of it, when nothing more comes");
    }

    #[test]
    fn what_is_due_by_bytes_leaves_at_least_as_many() {
        let retention = Retention { time_ms: None, bytes: Some(6400) };
        let marks = marks(retention, 600);
        assert_eq!(marks.due(retention, HOUR_MS + 63 * MINUTE_MS), None);
        assert_eq!(marks.due(retention, HOUR_MS + 64 * MINUTE_MS), Some(0));
        assert_eq!(marks.due(retention, HOUR_MS + 600 * MINUTE_MS), Some(6000 - 640));
        let both = Retention { time_ms: Some(HOUR_MS), ..retention };
        assert_eq!(marks.due(both, 3 * HOUR_MS + 600 * MINUTE_MS), Some(6000), "whichever is further");
    }

    #[test]
    fn marks_are_bounded_and_go_with_what_is_deleted() {
        let retention = Retention { time_ms: Some(1), bytes: Some(1) };
        let mut marks = marks(retention, 5000);
        assert!(marks.fixed.len() <= MARKS_MAX);
        assert!(marks.due(retention, 5000 * MINUTE_MS).unwrap() > 48_000);
        marks.cut(49_000);
        assert!(marks.fixed.iter().all(|mark| mark.offset >= 49_000) && !marks.fixed.is_empty());
        assert_eq!(Marks::from_bytes(&marks.to_bytes()), Ok(marks));
    }
}
