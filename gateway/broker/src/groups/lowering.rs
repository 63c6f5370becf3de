//! This module takes the organisation's cursors back to the [points](waybill_node::branch_points) at which this node
//! has left a branch: the offsets of consumer groups, the positions of share groups, and how far events are collected.
//!
//! The node appoints itself as the coordinator, and loads no group until it is done. The ledger then refuses whatever
//! the earlier coordinator still has under way, so the stored groups can be changed with the ordinary commands. That
//! needs no new rules, and works even if the earlier coordinator runs an older release.
//!
//! Where the other history uses the branch's offsets again, a running consumer would skip records from the position
//! that it has in memory. Members are therefore removed from their groups, which makes them ask for their offsets and
//! refuses their late commits. A consumer that assigns partitions itself notices the truncation by leader epochs
//! (KIP-320), and [`Coordinator::lower_late_commit`] covers what it commits before that.

use super::coordinator::{self, Coordinator};
use super::restored::offsets_of;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use waybill_groups::group::GroupMetadata;
use waybill_ledger::organisation::events::{Append, Cursor, EventCommand};
use waybill_ledger::organisation::{
    self, Answer, AsCoordinator, Command, CommitOffsets, CommittedOffset, DeleteOffsets, OffsetCommit, SaveGroup,
    SaveShareGroup, SharePosition,
};
use waybill_node::backup_ends::{self, BackupEnds};
use waybill_node::branch_points::{BranchPoint, BranchPoints, Lowered};
use waybill_node::names::Naming;
use waybill_protocol::error::Refusal;
use waybill_types::{Codec, LedgerId, Offset, TopicId};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// For how long after the lowering a commit can be one that was prepared on the branch.
const LATE_FOR_MS: u64 = 600_000;
/// The most groups and topics that [`LateCommits`] remembers. Further ones only have their commits lowered.
const INFORMED_MAX: usize = 100_000;

/// Lowers the organisation's cursors for one node.
pub(crate) struct Lowering<'a> {
    pub naming: &'a Naming,
    pub groups: &'a Coordinator,
    pub points: &'a BranchPoints,
    /// Whether clients reach this node, so that it can stay the coordinator.
    pub is_reachable: bool,
    /// The event log's size limit, which each of its commands repeats.
    pub event_bytes_max: u64,
}

/// Recognises commits that consumers outside a group's membership have prepared on a branch.
#[derive(Default)]
pub(super) struct LateCommits {
    /// The groups that have asked for their offsets in a topic since those were lowered, each with the time of asking.
    informed: Mutex<BTreeMap<(String, TopicId), u64>>,
}

impl Lowering<'_> {
    /// Deals with each point that is noted, until the node stops.
    pub async fn run(&self) {
        let mut noted = self.points.watch();
        while noted.wait_for(|noted| noted.has_pending()).await.is_ok() {
            let pending: Vec<_> = noted.borrow().pending().copied().collect();
            let Some((last, _)) = pending.last().copied() else { continue };
            let settled = match self.lower(pending.into_iter().map(|(_, point)| point).collect()).await {
                Ok(()) => self.points.settle(last).await.map_err(|error| error.to_string()),
                Err(refusal) => Err(format!("{refusal:?}")),
            };
            if let Err(reason) = settled {
                tracing::warn!(reason, "groups cannot go back to where a partition has branched yet");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn lower(&self, mut points: Vec<BranchPoint>) -> Result<(), Refusal> {
        let ledgers = &self.naming.ledgers;
        let organisation = ledgers.organisation();
        ledgers.organisation_loaded().await?;
        let is_ours = |node| ledgers.consensus.roster().member(node).is_some();
        let has_gateways = organisation.gateways().iter().any(|it| !it.listeners.is_empty() && is_ours(it.node));
        // The groups have read at the gateways, which leave their own branches.
        if !self.is_reachable && has_gateways || points.iter().all(|point| point.is_lowered(organisation)) {
            return Ok(());
        }
        let Answer::Appointed(epoch) = ledgers.write_organisation(Command::Appoint(ledgers.node)).await? else {
            return Err(Refusal::CoordinatorUnavailable);
        };
        points.retain(|point| !point.is_lowered(organisation));
        self.groups.late_commits.informed.lock().clear();
        for point in &points {
            for command in self.commands(point) {
                let command = Command::AsCoordinator(AsCoordinator { epoch, command: command.to_bytes() });
                match ledgers.write_organisation(command).await? {
                    Answer::Refused(organisation::Refusal::NotCoordinator) => return Err(Refusal::NotCoordinator),
                    // The collector of events has written its last round meanwhile.
                    Answer::Events(false) => return Err(Refusal::CoordinatorLoading),
                    Answer::Refused(refusal) => tracing::error!(ledger = %point.ledger, %refusal, "a cursor stays"),
                    _ => {}
                }
            }
            tracing::info!(ledger = %point.ledger, offset = point.offset, "groups go back to where the ledger has branched");
        }
        // Only the last point of each ledger is recorded, so that concurrent records cannot overtake each other.
        let newest: BTreeMap<_, _> = points.iter().map(|point| (point.ledger, point)).collect();
        let recorded = join_all(newest.values().map(|point| point.record_as_lowered(ledgers))).await;
        // Without room for the record, our other nodes lower the offsets again, which repeats records but skips none.
        recorded.into_iter().filter(|it| *it != Err(Refusal::LimitReached)).collect()
    }

    fn commands(&self, point: &BranchPoint) -> Vec<Command> {
        let organisation = self.naming.ledgers.organisation();
        let mut commands = Vec::from_iter(self.for_events(point));
        if let Some(mut record) = BackupEnds::load(organisation)
            && let Some(end) = record.ends.get_mut(&point.ledger).filter(|end| **end > point.offset)
        {
            *end = point.offset;
            commands.push(record.store());
        }
        let in_txns: BTreeSet<String> = organisation.txns(|txns| {
            let offsets = txns.active().flat_map(|(_, txn)| &txn.offsets);
            let beyond = offsets.filter(|(_, its)| its.get(&point.ledger).is_some_and(|it| it.offset > point.offset));
            beyond.map(|(group, _)| group.clone()).collect()
        });
        for group in organisation.groups().into_iter().chain(in_txns.clone()).collect::<BTreeSet<_>>() {
            match organisation.share_version(&group) {
                Some(version) => commands.extend(self.for_share_group(point, group, version)),
                None => commands.extend(self.for_consumer_group(point, in_txns.contains(&group), group)),
            }
        }
        commands
    }

    /// `is_in_txn` says that an open transaction is about to move the group beyond the point. Any command about the
    /// group's offset takes that offset out of the transaction.
    fn for_consumer_group(&self, point: &BranchPoint, is_in_txn: bool, group: String) -> Vec<Command> {
        let ledgers = &self.naming.ledgers;
        let LedgerId { topic, partition } = point.ledger;
        let removal = self.without_members(point, &group);
        let stored = ledgers.organisation().committed(&group, topic, partition);
        let at = |offset| CommittedOffset {
            offset,
            leader_epoch: -1,
            metadata: String::new(),
            time_ms: self.groups.now_ms(),
        };
        let lowered = match stored {
            Some(stored) if stored.offset > point.offset => {
                Some(CommittedOffset { offset: point.offset, leader_epoch: -1, ..stored })
            }
            Some(stored) => is_in_txn.then_some(stored),
            // The members lose the only position that the group has, and `latest` would then skip to the end.
            None if removal.is_some() && !backup_ends::are_in_force(ledgers.organisation()) => {
                Some(at(offsets_of(ledgers, point.ledger).map_or(0, |offsets| offsets.start.min(point.offset))))
            }
            None => None,
        };
        let offset = match lowered {
            Some(committed) => {
                let entries = vec![OffsetCommit { topic, partition, committed }];
                Some(Command::CommitOffsets(CommitOffsets { group, entries }))
            }
            None => {
                is_in_txn.then(|| Command::DeleteOffsets(DeleteOffsets { group, partitions: vec![(topic, partition)] }))
            }
        };
        // The members go last, since an attempt that is repeated finds the group by them.
        offset.into_iter().chain(removal).collect()
    }

    /// Returns the command that removes a group's members, if one of them may have a position that is used again.
    fn without_members(&self, point: &BranchPoint, group: &str) -> Option<Command> {
        let names = self.naming.names();
        let is_partition = |(name, indexes): &(String, Vec<i32>)| {
            indexes.contains(&(point.ledger.partition as i32))
                && names.find(name).is_ok_and(|named| named.topic.id == point.ledger.topic)
        };
        let members = self.groups.saved_members(group);
        if !point.reuses_offsets || !members.iter().flat_map(|member| &member.assigned).any(is_partition) {
            return None;
        }
        let saved = coordinator::as_classic(&self.groups.ledger().group(group)?).ok()?;
        let empty = GroupMetadata {
            generation: saved.generation.checked_add(1).unwrap_or(1),
            protocol_type: saved.protocol_type,
            saved_ms: Some(self.naming.ledgers.now_ms()),
            ..GroupMetadata::default()
        };
        Some(Command::SaveGroup(SaveGroup { group: group.to_owned(), metadata: empty.encode() }))
    }

    fn for_share_group(&self, point: &BranchPoint, group: String, version: u64) -> Option<Command> {
        let position =
            self.groups.ledger().positions(&group).remove(&point.ledger).filter(|it| it.next > point.offset)?;
        Some(Command::SaveShareGroup(SaveShareGroup {
            group,
            version: version + 1,
            time_ms: self.groups.now_ms(),
            positions: [(point.ledger, cut_at(position, point.offset))].into(),
            ..SaveShareGroup::default()
        }))
    }

    fn for_events(&self, point: &BranchPoint) -> Option<Command> {
        self.groups.ledger().events(|log| {
            let cursor = log.cursor(point.ledger).filter(|it| (it.height, it.taken) > (point.height, 0))?;
            Some(Command::Events(EventCommand::Append(Append {
                revision: log.revision(),
                cursors: [(point.ledger, Cursor { height: point.height, taken: 0, ..cursor })].into(),
                last_alert: log.last_alert(),
                retention_bytes: self.event_bytes_max,
                ..Append::default()
            })))
        })
    }
}

/// Forgets all that a share group knows of the offsets from `end` on. What it has accepted before stays accepted.
fn cut_at(mut position: SharePosition, end: Offset) -> SharePosition {
    position.outstanding.retain(|records| records.first < end);
    if let Some(last) = position.outstanding.last_mut() {
        last.count = last.count.min(u16::try_from(end - last.first).unwrap_or(u16::MAX));
    }
    SharePosition { next: end, ..position }
}

impl Coordinator {
    /// Notes that a client has learnt a group's offset in a partition, so that the group's next commits are meant.
    pub fn note_informed(&self, group: &str, ledger: LedgerId) {
        if recent_point(self, ledger).is_some() {
            let now_ms = self.now_ms().unsigned_abs();
            let mut informed = self.late_commits.informed.lock();
            if informed.len() >= INFORMED_MAX {
                informed.retain(|_, asked_ms| now_ms < *asked_ms + LATE_FOR_MS);
            }
            if informed.len() < INFORMED_MAX {
                informed.insert((group.to_owned(), ledger.topic), now_ms);
            }
        }
    }

    /// Lowers the offsets of a commit that may have been read on a branch. The commit must come from outside the
    /// group's membership: the members of that time have been removed.
    pub fn lower_late_commit(&self, group: &str, entries: &mut [OffsetCommit]) {
        for OffsetCommit { topic, partition, committed } in entries {
            let Some(point) = recent_point(self, LedgerId::new(*topic, *partition)) else { continue };
            let is_in_branch = (point.offset + 1..=point.end).contains(&committed.offset)
                && i64::from(committed.leader_epoch) <= i64::from(point.epoch);
            if is_in_branch && !self.late_commits.informed.lock().contains_key(&(group.to_owned(), *topic)) {
                tracing::warn!(group, ledger = %point.ledger, offset = committed.offset, "a commit from a branch is lowered");
                committed.offset = point.offset;
                committed.leader_epoch = -1;
            }
        }
    }
}

fn recent_point(groups: &Coordinator, ledger: LedgerId) -> Option<BranchPoint> {
    let Lowered { point, time_ms } = Lowered::last(groups.ledger(), ledger)?;
    (point.reuses_offsets && groups.now_ms().unsigned_abs().abs_diff(time_ms) < LATE_FOR_MS).then_some(point)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::organisation::Outstanding;

    #[test]
    fn a_share_group_keeps_what_is_outstanding_before_the_point_and_nothing_after_it() {
        let records = |first, count| Outstanding { first, count, deliveries: 1, dead_letter: None };
        let position = SharePosition { next: 30, outstanding: vec![records(2, 1), records(8, 5), records(20, 2)] };
        assert_eq!(cut_at(position, 10), SharePosition { next: 10, outstanding: vec![records(2, 1), records(8, 2)] });
    }
}
