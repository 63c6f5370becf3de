//! Decides when a partition is compacted, and how far, from the settings of Kafka's log cleaner.
//!
//! Kafka leaves the active segment alone. Our partitions have no segments, so we leave alone the tail within
//! `segment.ms` and `segment.bytes`. Once the tail is old enough, it supersedes earlier records too. The last batch
//! always keeps its tombstones, because applications that restore a table wait for the last offset.

use crate::policy::settings::Compaction;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_types::entry::Retention;
use waybill_types::{Offset, codec_struct};

/// About how many passes are remembered within `delete.retention.ms`. A tombstone may stay longer by that fraction.
const PASSES_REMEMBERED: u64 = 8;
/// How many markers and aborted batches are passed in search of the last batch.
const LOOK_BACK_ENTRIES: usize = 64;

/// How far a partition is compacted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Compacted {
    /// The first dirty offset.
    end: Offset,
    /// See [`PassOutcome::redo_from`].
    redo_from: Option<Offset>,
    /// The ends of earlier passes with their times in milliseconds since 1970, ascending.
    passes: Vec<(Offset, u64)>,
    /// [`Pass::tombstones_before`] of the last pass.
    tombstones_before: Offset,
}
codec_struct!(Compacted { end, redo_from, passes, tombstones_before });

/// A pass that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pass {
    /// Keys in `from..end` supersede earlier records.
    pub from: Offset,
    pub end: Offset,
    /// Tombstones before this offset have outlived a pass by `delete.retention.ms`.
    pub tombstones_before: Offset,
}

/// What a pass has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PassOutcome {
    /// The offset that the pass reached. It is less than the planned end if there were too many keys.
    pub end: Offset,
    /// Where a later pass has to begin, if batches could not be read or tombstones had to stay.
    pub redo_from: Option<Offset>,
}

impl Compacted {
    /// The pass that is due now, if any. Work left over from the last pass counts only if `retries` is set. The batches
    /// from `archived_before` on stay as they are.
    pub fn due(
        &self,
        reader: &Reader,
        settings: &Compaction,
        retries: bool,
        now_ms: u64,
        archived_before: Offset,
    ) -> Result<Option<Pass>, ReadError> {
        let overdue_before = first_younger_than(reader, settings.max_lag_ms, now_ms)?;
        let end = cleanable_end(reader, settings, now_ms)?.min(archived_before);
        let dirty = self.end.max(reader.log_start_offset());
        let is_dirty = end > dirty && {
            let from_dirty = reader.bytes_sent_from(dirty)?;
            let dirty_bytes = from_dirty.saturating_sub(reader.bytes_sent_from(end)?);
            let clean_bytes = reader.log_bytes()?.saturating_sub(from_dirty);
            overdue_before > dirty || dirty_bytes as f64 > settings.dirty_ratio * (dirty_bytes + clean_bytes) as f64
        };
        let tombstones_before = self.compacted_by(now_ms.saturating_sub(settings.delete_retention_ms));
        let tombstones_before = tombstones_before.min(last_batch(reader)?);
        let is_due = is_dirty || tombstones_before > self.tombstones_before || retries && self.redo_from.is_some();
        let from = self.redo_from.unwrap_or(dirty);
        Ok(is_due.then_some(Pass { from, end: if is_dirty { end } else { dirty }, tombstones_before }))
    }

    /// Makes the next pass go over the whole log: this node has batches to compact that earlier passes did not see.
    pub fn begin_anew(&mut self) {
        self.redo_from = Some(0);
    }

    /// Records a finished pass.
    pub fn note(&mut self, pass: Pass, done: PassOutcome, delete_retention_ms: u64, now_ms: u64) {
        self.end = done.end;
        self.redo_from = done.redo_from;
        self.tombstones_before = pass.tombstones_before;
        self.passes.retain(|(end, _)| *end >= pass.tombstones_before);
        match self.passes[..] {
            [.., (end, _)] if end >= done.end => return,
            [.., (_, before_ms), (_, last_ms)]
                if last_ms.saturating_sub(before_ms) < delete_retention_ms / PASSES_REMEMBERED =>
            {
                self.passes.pop();
            }
            _ => {}
        }
        self.passes.push((done.end, now_ms));
    }

    /// How far the partition was compacted at a time.
    fn compacted_by(&self, time_ms: u64) -> Offset {
        self.passes.iter().rev().find(|(_, at_ms)| *at_ms <= time_ms).map_or(0, |(end, _)| *end)
    }
}

/// Where the newest part of the log begins, which compaction leaves alone.
pub(super) fn cleanable_end(reader: &Reader, settings: &Compaction, now_ms: u64) -> Result<Offset, ReadError> {
    let overdue_before = first_younger_than(reader, settings.max_lag_ms, now_ms)?;
    let end = reader.tail_start(settings.segment, now_ms)?.max(overdue_before).min(reader.last_stable_offset());
    Ok(if settings.min_lag_ms > 0 { end.min(first_younger_than(reader, settings.min_lag_ms, now_ms)?) } else { end })
}

fn first_younger_than(reader: &Reader, age_ms: u64, now_ms: u64) -> Result<Offset, ReadError> {
    reader.tail_start(Retention { time_ms: Some(age_ms), bytes: None }, now_ms)
}

/// The first offset of the last batch that every consumer gets.
fn last_batch(reader: &Reader) -> Result<Offset, ReadError> {
    let mut first = reader.last_stable_offset();
    for _ in 0..LOOK_BACK_ENTRIES {
        let before = if first > reader.log_start_offset() { reader.entry_at(first - 1)? } else { None };
        let Some(entry) = before else { break };
        first = entry.base_offset;
        if !entry.is_marker() && entry.is_committed() && entry.withheld.is_none() {
            break;
        }
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tombstones_go_after_their_time_and_few_passes_are_remembered() {
        const KEPT_MS: u64 = 80_000;
        let mut compacted = Compacted::default();
        for second in 1..=1003 {
            let now_ms = second as u64 * 1000;
            let end = second * 10;
            let tombstones_before = compacted.compacted_by(now_ms.saturating_sub(KEPT_MS));
            let exact = (second - 80).max(0) * 10;
            assert!((exact - 100..=exact).contains(&tombstones_before), "{tombstones_before} for {exact}");
            compacted.note(
                Pass { from: 0, end, tombstones_before },
                PassOutcome { end, redo_from: None },
                KEPT_MS,
                now_ms,
            );
            assert!(compacted.passes.len() <= PASSES_REMEMBERED as usize + 2, "{}", compacted.passes.len());
        }
        assert_eq!(compacted.compacted_by(u64::MAX), 10_030, "the last pass before a topic falls idle counts, too");
    }
}
