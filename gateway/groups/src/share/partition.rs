//! This module tracks a share group's records in one partition: which are outstanding, and who has locked them.
//!
//! Only outstanding records take up memory, and only locked ones count against `share.partition.max.record.locks`. A
//! gap of any size therefore costs nothing, and unlike in Kafka a slow record does not hold up those after it.

use crate::settings::ShareSettings;
use std::collections::BTreeMap;
use std::ops::{AddAssign, Range};
use std::sync::Arc;
use thiserror::Error;
use waybill_ledger::organisation::{DeadLetter, Outstanding, SharePosition};
use waybill_types::{NodeId, Offset, codec_enum, codec_struct};

/// The most outstanding records of one partition. That leaves room for a whole batch beyond the highest limit on locks.
pub(super) const PARTITION_RECORDS_MAX: u64 = 20_000;

/// A share session: a member at one gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The member's id.
    pub member_id: Arc<String>,
    /// The gateway at which the records were acquired. The member may acknowledge them through any gateway.
    pub node: NodeId,
}
codec_struct!(Holder { member_id, node });

/// What a member says of consecutive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The first offset.
    pub start: Offset,
    /// The offset after the last.
    pub end: Offset,
    /// What has become of each.
    pub outcome: Outcome,
}
codec_struct!(Acknowledgement { start, end, outcome });

/// Kafka's acknowledge types, with their codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
#[repr(u8)]
pub enum Outcome {
    /// The offset has no record.
    Gap = 0,
    /// It is processed.
    Accept = 1,
    /// It is to be delivered again.
    Release = 2,
    /// It cannot be processed, and is not delivered again.
    Reject = 3,
    /// The member needs more time (KIP-1222).
    Renew = 4,
}
codec_enum!(Outcome as u8);

/// Why acknowledgements are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, strum::FromRepr)]
#[repr(u8)]
pub enum LockError {
    /// The member has no lock on one of the records.
    #[error("the member has no lock on one of these records: it has expired, or the coordinator has changed")]
    NotAcquired = 1,
    /// The group's settings forbid renewals.
    #[error("the group has share.renew.acknowledge.enable=false")]
    NoRenewals = 2,
}
codec_enum!(LockError as u8);

/// The offsets that a gateway could not serve when it read the batches of acquired records. Each range is given as its
/// first offset and the offset after its last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unserved {
    /// Offsets without a record, in order. They may lie outside of what was acquired.
    pub gaps: Vec<(Offset, Offset)>,
    /// Records that it cannot deliver now. That does not count as a delivery.
    pub unsent: Vec<(Offset, Offset)>,
}
codec_struct!(Unserved { gaps, unsent });

/// Counts of records whose delivery has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    /// The number of records whose lock has expired.
    pub expired: u64,
    /// The number of records that have reached `share.delivery.count.limit`, and are not delivered again.
    pub exhausted: u64,
}

impl AddAssign for Failures {
    fn add_assign(&mut self, other: Self) {
        self.expired += other.expired;
        self.exhausted += other.exhausted;
    }
}

#[derive(Debug)]
pub(super) struct SharePartition {
    /// No record from here on has been delivered.
    pub(super) next: Offset,
    /// The outstanding records, by their first offset.
    pub(super) runs: BTreeMap<Offset, Run>,
    /// Whether the position has changed since it was last saved. Acquiring records does not set this, because the
    /// ledger counts a delivery only once it has failed.
    pub(super) is_unsaved: bool,
    pub(super) failures: Failures,
}

/// Consecutive records in the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) end: Offset,
    /// The number of deliveries that have failed, not counting the current one.
    pub(super) deliveries: u16,
    pub(super) state: RunState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RunState {
    Available,
    Acquired(Lock),
    /// It waits to be written to the dead-letter topic.
    Dead(DeadLetter),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) holder: Holder,
    pub(super) expires_ms: u64,
    /// Whether this delivery is the last that the group's settings allow.
    pub(super) is_last: bool,
    /// Whether the group had a dead-letter topic when the lock was taken.
    pub(super) has_dead_letters: bool,
}

impl Run {
    pub(super) fn lock(&self) -> Option<&Lock> {
        if let RunState::Acquired(lock) = &self.state { Some(lock) } else { None }
    }

    pub(super) fn dead_letter(&self) -> Option<DeadLetter> {
        if let RunState::Dead(cause) = self.state { Some(cause) } else { None }
    }
}

impl SharePartition {
    pub(super) fn at(position: SharePosition) -> Self {
        let runs = position.outstanding.into_iter().map(|Outstanding { first, count, deliveries, dead_letter }| {
            (
                first,
                Run {
                    end: first + Offset::from(count),
                    deliveries,
                    state: dead_letter.map_or(RunState::Available, RunState::Dead),
                },
            )
        });
        SharePartition { next: position.next, runs: runs.collect(), is_unsaved: false, failures: Failures::default() }
    }

    pub(super) fn position(&self) -> SharePosition {
        let mut outstanding = Vec::<Outstanding>::new();
        for (&first, run) in &self.runs {
            let count = first.abs_diff(run.end) as u16;
            let deliveries = run.deliveries;
            let dead_letter = run.dead_letter();
            let continues = |last: &Outstanding| {
                (last.first + Offset::from(last.count), last.deliveries, last.dead_letter)
                    == (first, deliveries, dead_letter)
            };
            match outstanding.last_mut() {
                Some(last) if continues(last) => last.count += count,
                _ => outstanding.push(Outstanding { first, count, deliveries, dead_letter }),
            }
        }
        SharePosition { next: self.next, outstanding }
    }

    pub(super) fn outstanding(&self) -> u64 {
        self.runs.iter().map(|(first, run)| first.abs_diff(run.end)).sum()
    }

    pub(super) fn next_expiry(&self) -> Option<u64> {
        self.runs.values().filter_map(|run| Some(run.lock()?.expires_ms)).min()
    }

    pub(super) fn acknowledge(
        &mut self,
        now_ms: u64,
        member_id: &str,
        acknowledgements: &[Acknowledgement],
        settings: &ShareSettings,
    ) -> Result<(), LockError> {
        // As in Kafka, offsets before the group's start offset need no lock, since retention may have removed their
        // records.
        let start = self.runs.keys().next().copied().unwrap_or(self.next);
        for acknowledgement in acknowledgements {
            if acknowledgement.outcome == Outcome::Renew && !settings.may_renew {
                return Err(LockError::NoRenewals);
            }
            if !self.is_locked_by(member_id, acknowledgement.start.max(start)..acknowledgement.end) {
                return Err(LockError::NotAcquired);
            }
        }
        for Acknowledgement { start, end, outcome } in acknowledgements {
            for (first, mut run) in self.take(*start..*end) {
                match outcome {
                    Outcome::Reject if settings.has_dead_letters => {
                        self.put_back(first, &run, RunState::Dead(DeadLetter::Rejected))
                    }
                    Outcome::Gap | Outcome::Accept | Outcome::Reject => self.is_unsaved = true,
                    Outcome::Release => self.fail(first, run),
                    Outcome::Renew => {
                        if let RunState::Acquired(lock) = &mut run.state {
                            lock.expires_ms = now_ms + settings.lock_duration_ms;
                        }
                        self.runs.insert(first, run);
                    }
                }
            }
        }
        Ok(())
    }

    /// Makes unsent records available again without counting a delivery, and marks gaps as done. `room` is how many
    /// more outstanding records the group may have.
    pub(super) fn report(&mut self, holder: &Holder, unserved: &Unserved, room: u64) {
        let is_ours = |run: &Run| run.lock().is_some_and(|lock| lock.holder == *holder);
        for (start, end) in &unserved.unsent {
            for (first, run) in self.take(*start..*end) {
                self.runs.insert(first, if is_ours(&run) { Run { state: RunState::Available, ..run } } else { run });
            }
        }
        let mut room = room.min(PARTITION_RECORDS_MAX.saturating_sub(self.outstanding()));
        for &(start, end) in &unserved.gaps {
            // Record the gaps in the rest of a batch now, although those offsets were not acquired. Otherwise each gap
            // could cost another read of the batch.
            if start > self.next {
                let Some(left) = room.checked_sub(start.abs_diff(self.next)) else { break };
                room = left;
                self.runs.insert(self.next, Run { end: start, deliveries: 0, state: RunState::Available });
            }
            self.next = self.next.max(end);
            self.is_unsaved = true;
            let mut taken = self.take(start..end);
            // Keep other members' locks. They may have received these records before the records were removed, and will
            // acknowledge them.
            taken.retain(|(_, run)| run.state != RunState::Available && !is_ours(run));
            self.runs.extend(taken);
        }
    }

    pub(super) fn remove_dead_letters(&mut self, offsets: Range<Offset>) {
        let mut taken = self.take(offsets);
        taken.retain(|(_, run)| run.dead_letter().is_none());
        self.runs.extend(taken);
        self.is_unsaved = true;
    }

    pub(super) fn release(&mut self, holder: &Holder) {
        self.fail_where(|lock| lock.holder == *holder);
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.failures.expired += self.fail_where(|lock| lock.expires_ms <= now_ms);
    }

    /// Removes the outstanding records among these offsets, and returns them.
    pub(super) fn take(&mut self, offsets: Range<Offset>) -> Vec<(Offset, Run)> {
        if offsets.is_empty() {
            return Vec::new();
        }
        for at in [offsets.start, offsets.end] {
            if let Some((_, run)) = self.runs.range_mut(..at).next_back().filter(|(_, run)| run.end > at) {
                let rest = run.clone();
                run.end = at;
                self.runs.insert(at, rest);
            }
        }
        self.runs.extract_if(offsets, |_, _| true).collect()
    }

    fn is_locked_by(&self, member_id: &str, offsets: Range<Offset>) -> bool {
        let mut at = offsets.start;
        while at < offsets.end {
            let run = self.runs.range(..=at).next_back().map(|(_, run)| run).filter(|run| run.end > at);
            match run {
                Some(Run { end, state: RunState::Acquired(lock), .. }) if *lock.holder.member_id == member_id => {
                    at = *end
                }
                _ => return false,
            }
        }
        true
    }

    /// Fails the deliveries whose locks match, and returns the number of their records.
    fn fail_where(&mut self, fails: impl Fn(&Lock) -> bool) -> u64 {
        let failed = Vec::from_iter(self.runs.extract_if(.., |_, run| run.lock().is_some_and(&fails)));
        let count = failed.iter().map(|(first, run)| first.abs_diff(run.end)).sum();
        failed.into_iter().for_each(|(first, run)| self.fail(first, run));
        count
    }

    /// Handles a failed delivery of records that have been taken out of `runs`. They become available again, unless
    /// this was their last delivery.
    fn fail(&mut self, first: Offset, run: Run) {
        let Some(last) = run.lock().filter(|lock| lock.is_last) else {
            return self.put_back(first, &run, RunState::Available);
        };
        self.is_unsaved = true;
        self.failures.exhausted += first.abs_diff(run.end);
        if last.has_dead_letters {
            self.put_back(first, &run, RunState::Dead(DeadLetter::Exhausted));
        }
    }

    /// Returns records to `runs` in a new state, and counts the delivery that has just ended.
    fn put_back(&mut self, first: Offset, run: &Run, state: RunState) {
        self.is_unsaved = true;
        self.runs.insert(first, Run { end: run.end, deliveries: run.deliveries.saturating_add(1), state });
    }
}
