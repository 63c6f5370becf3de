//! This module chooses and locks the records for one share fetch.
//!
//! The choice needs only the ledger's entries and no payloads, so members can read their payloads in parallel
//! afterwards.

use super::partition::{Holder, Lock, PARTITION_RECORDS_MAX, Run, RunState, SharePartition};
use crate::settings::ShareSettings;
use std::ops::Range;
use waybill_ledger::organisation::DeadLetter;
use waybill_types::{Offset, codec_struct};

/// The most batches that one call looks at, so that a long gap does not keep the group from its other requests.
const BATCHES_MAX: usize = 4096;

/// A partition, as far as the group may read it now.
pub trait Log {
    /// The first offset that is not deleted.
    fn start(&self) -> Offset;
    /// Where it ends under the group's isolation level.
    fn end(&self) -> Offset;
    /// The first batch that ends after this offset. `None` if that cannot be told now.
    fn batch_at(&mut self, offset: Offset) -> Option<Batch>;
    /// Where the records begin that are no older than this time. `None` if that cannot be told now.
    fn offset_at(&mut self, time_ms: u64) -> Option<Offset>;
}

/// What the ledger says of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The offsets that it takes.
    pub offsets: Range<Offset>,
    /// The batch's size in bytes, or `None` if it has no records for the group.
    pub bytes: Option<u64>,
}

/// How much one fetch may still acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The number of records that may still be acquired.
    pub records: u64,
    /// The bytes of batches that may still be acquired.
    pub bytes: u64,
    /// Whether `records` is enforced even within a batch, as in the mode `record_limit` (KIP-1206).
    pub is_exact: bool,
    /// Whether the fetch has nothing yet. Its first batch may exceed `bytes` (KIP-74).
    pub is_unused: bool,
}
codec_struct!(Budget { records, bytes, is_exact, is_unused });

/// Consecutive records that a member has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The first offset.
    pub start: Offset,
    /// The offset after the last.
    pub end: Offset,
    /// 1 for the first delivery.
    pub delivery_count: u16,
}
codec_struct!(Acquired { start, end, delivery_count });

impl SharePartition {
    /// Takes the lowest available offsets. `room` is how many more outstanding records the group may have.
    pub(super) fn acquire(
        &mut self,
        now_ms: u64,
        holder: &Holder,
        log: &mut dyn Log,
        budget: &mut Budget,
        room: u64,
        settings: &ShareSettings,
    ) -> Vec<Acquired> {
        self.skip(0..log.start());
        let locked =
            self.runs.iter().filter(|(_, run)| run.lock().is_some()).map(|(first, run)| first.abs_diff(run.end));
        let mut locks_left = settings.locks_max.saturating_sub(locked.sum());
        let mut room = room.min(PARTITION_RECORDS_MAX.saturating_sub(self.outstanding()));
        let mut acquired = Vec::<Acquired>::new();
        let mut at = 0;
        let mut paid_until = 0;
        for _ in 0..BATCHES_MAX {
            let Some((available, deliveries)) = self.available(at..log.end()) else { break };
            let Some(batch) = log.batch_at(available.start) else { break };
            let is_before_batch = available.start < batch.offsets.start;
            let end = available.end.min(if is_before_batch { batch.offsets.start } else { batch.offsets.end });
            let start = available.start;
            let length = available.start.abs_diff(end);
            at = end;
            let Some(bytes) = batch.bytes.filter(|_| !is_before_batch) else {
                self.skip(start..end);
                continue;
            };
            if u64::from(deliveries) >= settings.deliveries_max {
                // These records are already at the delivery limit, which must have been lowered since they last failed.
                self.failures.exhausted += length;
                self.skip(start..end);
                if settings.has_dead_letters {
                    self.runs.insert(start, Run { end, deliveries, state: RunState::Dead(DeadLetter::Exhausted) });
                }
                continue;
            }
            let bytes = if end <= paid_until { 0 } else { bytes };
            let wanted = budget.records.min(locks_left);
            let isolated = isolated_count(deliveries, length, settings);
            if wanted == 0 || bytes > budget.bytes && !budget.is_unused || isolated.is_some() && !budget.is_unused {
                break;
            }
            let mut count = isolated.unwrap_or(length).min(if budget.is_exact { wanted } else { u64::MAX });
            if start == self.next {
                count = count.min(room);
                room -= count;
            }
            if count == 0 {
                break;
            }
            let end = start + count as Offset;
            let delivery_count = deliveries + 1;
            let is_last = u64::from(delivery_count) >= settings.deliveries_max;
            let lock = Lock {
                holder: holder.clone(),
                expires_ms: now_ms + settings.lock_duration_ms,
                is_last,
                has_dead_letters: settings.has_dead_letters,
            };
            self.lock(start, Run { end, deliveries, state: RunState::Acquired(lock) });
            match acquired.last_mut() {
                Some(last) if (last.end, last.delivery_count) == (start, delivery_count) => last.end = end,
                _ => acquired.push(Acquired { start, end, delivery_count }),
            }
            at = end;
            paid_until = batch.offsets.end;
            locks_left = locks_left.saturating_sub(count);
            budget.records = if isolated.is_some() { 0 } else { budget.records.saturating_sub(count) };
            budget.bytes = budget.bytes.saturating_sub(bytes);
            budget.is_unused = false;
        }
        acquired
    }

    /// Subtracts the sizes of new batches from `wanted`, and returns whether they are enough. A single record that
    /// awaits redelivery is also enough.
    pub(super) fn has_bytes(&self, log: &mut dyn Log, wanted: &mut u64) -> bool {
        let mut at = self.next.max(log.start());
        for _ in 0..BATCHES_MAX {
            let Some(batch) = (at < log.end() && *wanted > 0).then(|| log.batch_at(at)).flatten() else {
                return *wanted == 0 || self.runs.values().any(|run| run.state == RunState::Available);
            };
            *wanted = wanted.saturating_sub(batch.bytes.unwrap_or(0));
            at = batch.offsets.end;
        }
        true
    }

    /// The first available offsets among these, and how many of their deliveries have failed.
    fn available(&self, offsets: Range<Offset>) -> Option<(Range<Offset>, u16)> {
        let released = self.runs.range(offsets.start..).find(|(_, run)| run.state == RunState::Available);
        let (start, end, deliveries) =
            released.map_or((self.next, offsets.end, 0), |(first, run)| (*first, run.end, run.deliveries));
        (start < offsets.end).then_some((start..end.min(offsets.end), deliveries))
    }

    /// Marks these offsets as done, except for dead letters that are still to be written. The range must begin no later
    /// than `next`.
    fn skip(&mut self, offsets: Range<Offset>) {
        self.is_unsaved |= offsets.end > self.next;
        self.next = self.next.max(offsets.end);
        let (dead, gone): (Vec<_>, Vec<_>) =
            self.take(offsets).into_iter().partition(|(_, run)| run.dead_letter().is_some());
        self.runs.extend(dead);
        self.is_unsaved |= !gone.is_empty();
    }

    fn lock(&mut self, start: Offset, run: Run) {
        self.take(start..run.end);
        self.next = self.next.max(run.end);
        match self.runs.range_mut(..start).next_back() {
            Some((_, before))
                if (before.end, before.deliveries, &before.state) == (start, run.deliveries, &run.state) =>
            {
                before.end = run.end;
            }
            _ => _ = self.runs.insert(start, run),
        }
    }
}

/// Returns how many of these records are delivered in a fetch of their own, or `None` unless they have failed often. As
/// in Kafka, each further attempt has half as many records and the last has one, so that a record which crashes its
/// reader takes no others with it.
fn isolated_count(deliveries: u16, length: u64, settings: &ShareSettings) -> Option<u64> {
    let deliveries = u64::from(deliveries);
    let beyond = deliveries.checked_sub(settings.deliveries_max.div_ceil(2).max(2))?;
    let is_last = deliveries + 1 == settings.deliveries_max;
    Some(if is_last { 1 } else { (length >> (beyond + 1).min(63)).max(1) })
}
