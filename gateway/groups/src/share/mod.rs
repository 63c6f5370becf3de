//! This module is the state machine of a share group (KIP-932).
//!
//! The group's members read the same partitions, and lock and acknowledge single records.
//!
//! ```text
//!             acquire                 accept, reject, or the last delivery fails
//! available ----------> acquired -------------------------------------------------> done
//!     ^                  |    ^
//!     +------------------+    +-- renew
//!   release, or the lock expires
//! ```
//!
//! If the group has a dead-letter topic, a record that is rejected or fails for the last time is done only once it is
//! written there.
//!
//! The shell [saves](ShareGroup::take_unsaved) a change before it confirms an acknowledgement. Locks are not saved: the
//! next coordinator finds their records available, as Kafka's next leader does.

mod acquiring;
mod members;
mod partition;

pub use acquiring::{Acquired, Batch, Budget, Log};
pub use members::{Member, Members, ShareHeartbeat};
pub use partition::{Acknowledgement, Failures, Holder, LockError, Outcome, Unserved};

use super::consumer::HeartbeatReply;
use super::group::Limits;
use super::settings::{OffsetReset, ShareSettings};
use super::subscriptions::Catalog;
use partition::SharePartition;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use waybill_ledger::organisation::{SaveShareGroup, SharePosition};
use waybill_protocol::error::GroupError;
use waybill_types::{LedgerId, Offset, TopicId};

/// Kafka's protocol type and group type of share groups.
pub const SHARE: &str = "share";
/// The maximum number of outstanding records in one group. That many fit into one command of the ledger even if no two
/// are adjacent.
const GROUP_RECORDS_MAX: u64 = 300_000;

/// One share group.
#[derive(Debug)]
pub struct ShareGroup {
    limits: Limits,
    members: Members,
    partitions: BTreeMap<LedgerId, SharePartition>,
    /// The total number of outstanding records in `partitions`.
    outstanding: u64,
    /// The partitions that have locks, sorted by the time at which their first lock expires.
    expiries: BTreeSet<(u64, LedgerId)>,
    /// The partitions whose first position is not stored yet. They deliver no records until it is. Otherwise, after a
    /// crash, `latest` could skip records that had been delivered and not acknowledged.
    starting: BTreeSet<LedgerId>,
    unsaved: Unsaved,
    /// The version number of the last save.
    version: u64,
    failures: Failures,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Unsaved {
    members: bool,
    partitions: BTreeSet<LedgerId>,
    everything: bool,
}

impl ShareGroup {
    /// A group that does not exist on the ledger.
    pub fn new(limits: Limits) -> Self {
        let mut group = Self::restore(limits, 0, Members::default(), BTreeMap::new(), 0);
        group.unsaved.everything = true;
        group
    }

    /// Restores a group from what was saved, and restarts its members' time-outs.
    pub fn restore(
        limits: Limits,
        now_ms: u64,
        mut members: Members,
        positions: BTreeMap<LedgerId, SharePosition>,
        version: u64,
    ) -> Self {
        members.restart_timeouts(now_ms);
        members.first_partitions.retain(|topic, _| positions.range(ledgers_of(*topic)).next().is_some());
        let partitions: BTreeMap<_, _> =
            positions.into_iter().map(|(ledger, position)| (ledger, SharePartition::at(position))).collect();
        let outstanding = partitions.values().map(SharePartition::outstanding).sum();
        ShareGroup {
            limits,
            members,
            partitions,
            outstanding,
            expiries: BTreeSet::new(),
            starting: BTreeSet::new(),
            unsaved: Unsaved::default(),
            version,
            failures: Failures::default(),
        }
    }

    /// Returns the group's members and their subscriptions.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Handles a ShareGroupHeartbeat request.
    pub fn beat(
        &mut self,
        now_ms: u64,
        beat: ShareHeartbeat,
        catalog: &dyn Catalog,
    ) -> Result<HeartbeatReply, GroupError> {
        self.members.beat(now_ms, beat, catalog, &self.limits, &mut self.unsaved.members)
    }

    /// Returns whether a partition was added to its topic after the group first fetched from that topic. The first call
    /// for a topic records `partition_count` for this purpose.
    ///
    /// The group must read such a partition from its start, since producers can write to it before any member is
    /// assigned to it.
    pub fn is_added(&mut self, ledger: LedgerId, partition_count: u32) -> bool {
        let first = self.members.first_partitions.entry(ledger.topic).or_insert_with(|| {
            self.unsaved.members = true;
            partition_count
        });
        ledger.partition >= *first
    }

    /// Chooses where the group begins in a partition, unless it has a position there. It begins no later than the
    /// offset that `latest` returns, if any.
    pub fn begin(
        &mut self,
        now_ms: u64,
        ledger: LedgerId,
        log: &mut dyn Log,
        offset_reset: OffsetReset,
        latest: impl FnOnce() -> Option<Offset>,
    ) {
        if self.partitions.contains_key(&ledger) {
            return;
        }
        let start = match offset_reset {
            OffsetReset::Earliest => Some(log.start()),
            OffsetReset::Latest => Some(log.end()),
            OffsetReset::ByDuration { ms } => log.offset_at(now_ms.saturating_sub(ms)),
        };
        if let Some(start) = start {
            self.start(ledger, latest().map_or(start, |latest| start.min(latest.max(log.start()))));
        }
    }

    /// Locks the next available records of a partition, as far as the budget goes.
    ///
    /// The first call for a partition only chooses where the group begins.
    pub fn acquire(
        &mut self,
        now_ms: u64,
        holder: &Holder,
        ledger: LedgerId,
        log: &mut dyn Log,
        budget: &mut Budget,
        settings: &ShareSettings,
    ) -> Vec<Acquired> {
        self.begin(now_ms, ledger, log, settings.offset_reset, || None);
        if self.starting.contains(&ledger) {
            return Vec::new();
        }
        let room = self.room();
        self.change(ledger, |it| it.acquire(now_ms, holder, log, budget, room, settings)).unwrap_or_default()
    }

    /// Subtracts the approximate size of a partition's new batches from `wanted`, and returns whether a fetch should
    /// stop waiting. That is so once `wanted` reaches zero, and also if the fetch is needed for another reason, such as
    /// a record that awaits redelivery.
    pub fn has_bytes(&self, ledger: LedgerId, log: &mut dyn Log, wanted: &mut u64) -> bool {
        self.partitions.get(&ledger).is_none_or(|partition| partition.has_bytes(log, wanted))
    }

    /// Applies all of a member's acknowledgements for one partition, or none. They must ascend, and not overlap.
    pub fn acknowledge(
        &mut self,
        now_ms: u64,
        member_id: &str,
        ledger: LedgerId,
        acknowledgements: &[Acknowledgement],
        settings: &ShareSettings,
    ) -> Result<(), LockError> {
        let applied = self.change(ledger, |it| it.acknowledge(now_ms, member_id, acknowledgements, settings));
        applied.unwrap_or(Err(LockError::NotAcquired))
    }

    /// Applies a gateway's report of the offsets that it acquired but could not serve.
    pub fn report(&mut self, holder: &Holder, ledger: LedgerId, unserved: &Unserved) {
        let room = self.room();
        self.change(ledger, |partition| partition.report(holder, unserved, room));
    }

    /// Records that the dead letters among these offsets have been written, so that the group is done with them.
    pub fn remove_dead_letters(&mut self, ledger: LedgerId, offsets: Range<Offset>) {
        self.change(ledger, |partition| partition.remove_dead_letters(offsets));
    }

    /// Releases all records of a share session that has ended.
    pub fn release(&mut self, holder: &Holder) {
        for (_, ledger) in self.expiries.clone() {
            self.change(ledger, |partition| partition.release(holder));
        }
    }

    /// Moves an empty group to these offsets. It forgets what it has delivered in those partitions.
    pub fn reset(&mut self, starts: &[(LedgerId, Offset)]) -> Result<(), GroupError> {
        self.check_empty()?;
        for (ledger, start) in starts {
            let position = SharePartition::at(SharePosition::at(*start));
            match self.change(*ledger, |partition| *partition = position) {
                Some(()) => _ = self.unsaved.partitions.insert(*ledger),
                None => self.start(*ledger, *start),
            }
        }
        Ok(())
    }

    /// Fails if the group has members.
    pub fn check_empty(&self) -> Result<(), GroupError> {
        if self.members.is_empty() { Ok(()) } else { Err(GroupError::NotEmpty) }
    }

    /// Deletes the positions in a topic. False if there were none.
    pub fn forget(&mut self, topic: TopicId) -> bool {
        self.unsaved.members |= self.members.first_partitions.remove(&topic).is_some();
        let ledgers = Vec::from_iter(self.partitions.range(ledgers_of(topic)).map(|(ledger, _)| *ledger));
        ledgers.iter().for_each(|ledger| self.remove(*ledger));
        self.unsaved.everything |= !ledgers.is_empty();
        !ledgers.is_empty()
    }

    /// When [`ShareGroup::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<u64> {
        self.members.next_timeout().into_iter().chain(self.expiries.first().map(|(at_ms, _)| *at_ms)).min()
    }

    /// Removes silent members, and releases the records whose locks have expired.
    pub fn handle_timeout(&mut self, now_ms: u64) {
        self.unsaved.members |= self.members.expire(now_ms);
        while let Some((_, ledger)) = self.expiries.first().copied().filter(|(at_ms, _)| *at_ms <= now_ms) {
            self.change(ledger, |partition| partition.expire(now_ms));
        }
    }

    /// The deliveries that have failed since the last call.
    pub fn take_failures(&mut self) -> Failures {
        std::mem::take(&mut self.failures)
    }

    /// Whether anything has changed since the last save.
    pub fn is_unsaved(&self) -> bool {
        self.unsaved != Unsaved::default()
    }

    /// Returns the changes since the last call, or the whole state if the last save has failed.
    /// [`ShareGroup::on_saved`] must be called when the save ends.
    pub fn take_unsaved(&mut self, group: &str, now_ms: u64, has_failed: bool) -> SaveShareGroup {
        let Unsaved { members, mut partitions, everything } = std::mem::take(&mut self.unsaved);
        let is_whole = everything || has_failed;
        if is_whole {
            partitions.extend(self.partitions.keys());
        }
        let position = |ledger| Some((ledger, self.partitions.get(&ledger)?.position()));
        self.version += 1;
        SaveShareGroup {
            group: group.to_owned(),
            version: self.version,
            time_ms: now_ms as i64,
            members: (members || is_whole).then(|| self.members.to_saved()),
            positions: partitions.into_iter().filter_map(position).collect(),
            is_whole,
        }
    }

    /// Handles the end of a save that included these partitions. If it has failed, the partitions that were new in it
    /// are dropped: the ledger may have no room for them, and would then refuse every later save.
    pub fn on_saved(&mut self, ledgers: impl Iterator<Item = LedgerId>, is_stored: bool) {
        for ledger in ledgers {
            if !self.unsaved.partitions.contains(&ledger) && self.starting.remove(&ledger) && !is_stored {
                self.remove(ledger);
            }
        }
    }

    fn start(&mut self, ledger: LedgerId, offset: Offset) {
        self.partitions.insert(ledger, SharePartition::at(SharePosition::at(offset)));
        self.starting.insert(ledger);
        self.unsaved.partitions.insert(ledger);
    }

    fn room(&self) -> u64 {
        GROUP_RECORDS_MAX.saturating_sub(self.outstanding)
    }

    /// Changes a partition. Every change goes through this function, which keeps the group's totals and indexes up to
    /// date.
    fn change<T>(&mut self, ledger: LedgerId, change: impl FnOnce(&mut SharePartition) -> T) -> Option<T> {
        let partition = self.partitions.get_mut(&ledger)?;
        self.outstanding -= partition.outstanding();
        if let Some(at_ms) = partition.next_expiry() {
            self.expiries.remove(&(at_ms, ledger));
        }
        let result = change(partition);
        self.outstanding += partition.outstanding();
        self.expiries.extend(partition.next_expiry().map(|at_ms| (at_ms, ledger)));
        if std::mem::take(&mut partition.is_unsaved) {
            self.unsaved.partitions.insert(ledger);
        }
        self.failures += std::mem::take(&mut partition.failures);
        Some(result)
    }

    fn remove(&mut self, ledger: LedgerId) {
        self.change(ledger, |partition| *partition = SharePartition::at(SharePosition::default()));
        self.partitions.remove(&ledger);
        self.starting.remove(&ledger);
    }
}

fn ledgers_of(topic: TopicId) -> RangeInclusive<LedgerId> {
    LedgerId::new(topic, 0)..=LedgerId::new(topic, u32::MAX)
}

#[cfg(test)]
mod tests;
