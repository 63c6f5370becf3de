//! This module decides where a consumer group without offsets begins, for a time after a restore.
//!
//! The group may be one that the restore has forgotten, so it must not begin at the end of the log. Nor can it simply
//! be told [the backup's end](waybill_node::backup_ends): with `auto.offset.reset=earliest` it would skip all before
//! that.
//!
//! ```text
//! a member asks for its offsets -> all members are removed -> it is told "no offset" -> a probe sees what it looks up
//!     -> the members join again -> the group gets offsets: the backup's end for `latest`, otherwise the log start
//! ```
//!
//! A consumer hears "no offset" only once it is no member any more. So it cannot commit the position that it chooses,
//! and the group protocols make it ask again, even if this node is killed meanwhile. Nothing can make a consumer that
//! assigns partitions itself ask again, so that is told the log start.

use super::coordinator::{Coordinator, SavedMember};
use super::probes::{Client, Probes, Step};
use crate::access::{Authorised, Session};
use kafka_protocol::messages::GroupId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;
use waybill_groups::group::Leave;
use waybill_ledger::organisation::{AclOperation, Command, CommitOffsets, CommittedOffset, OffsetCommit};
use waybill_node::backup::Alone;
use waybill_node::backup_ends::{self, BackupEnds};
use waybill_node::coordination::CoordinatorState;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::{NamedTopic, events_topic};
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, Offset, TopicId};

const LOOK_EVERY: Duration = Duration::from_secs(10);
/// How long the ledger may take to show a group without its members.
const REMOVED_WITHIN: Duration = Duration::from_secs(3);

/// A client's request for offsets of a group, during the time after a restore.
pub struct Asking<'a> {
    /// The client that asks.
    pub session: &'a Session,
    /// The node's ledgers.
    pub ledgers: &'a Ledgers,
    /// The coordinator, which must be this node.
    pub groups: &'a Coordinator,
    /// The probes at this node.
    pub probes: &'a Probes,
    /// The group, which is no share group.
    pub group: &'a GroupId,
}

/// Starts the time for which the backup's ends are in force when this node first coordinates, and ends it. Runs until
/// the node stops, and must not begin before the node serves reads. At a node that was restored `alone`, the time
/// starts only once it has rejoined.
pub async fn run(ledgers: &Ledgers, groups: &Coordinator, probes: &Probes, alone: &Alone) {
    let mut state = groups.state();
    while state.wait_for(|state| matches!(state, CoordinatorState::Active(_))).await.is_ok() {
        probes.forget_outdated();
        if let Some(record) = BackupEnds::load(ledgers.organisation()).filter(|_| !alone.is_under_way()) {
            let now_ms = ledgers.now_ms();
            // A time in the future comes from a clock that has since been corrected.
            let command = match record.serves_since_ms.filter(|since_ms| *since_ms <= ledgers.access_ms()) {
                None => Some(BackupEnds { serves_since_ms: Some(now_ms), ..record }.store()),
                Some(since_ms) if since_ms + groups.restore_window_ms() <= ledgers.removal_ms() => {
                    tracing::info!("groups without offsets no longer start at the end of the restored backup");
                    Some(BackupEnds::remove())
                }
                Some(_) => None,
            };
            if let Some(command) = command
                && let Err(refusal) = groups.write(&command).await
            {
                tracing::debug!(?refusal, "the time after the restore is recorded later");
            }
        }
        waybill_tasks::tick(LOOK_EVERY).await;
    }
}

impl Asking<'_> {
    /// Prepares the answer for partitions in which the group has no offset. The group may have offsets afterwards.
    ///
    /// Returns the offsets to answer with where it still has none. In the other partitions, the client is told that
    /// there is none. After an error it must ask again.
    pub async fn prepare(&self, mut lacking: Vec<(NamedTopic, i32)>) -> Result<BTreeMap<LedgerId, Offset>, Refusal> {
        let ledger_of = |(named, index): &(NamedTopic, i32)| LedgerId::new(named.topic.id, *index as u32);
        let members = self.groups.saved_members(self.group);
        let context = &self.session.context;
        let has_clients_id = |member: &&SavedMember| member.client_id == context.client_id.as_str();
        // A client outside a group that has members cannot commit for it, so it is a tool, and gets the plain truth.
        if lacking.is_empty() || !members.is_empty() && !members.iter().any(|member| has_clients_id(&member)) {
            return Ok(BTreeMap::new());
        }
        let client = Client::of(context);
        let mut probed = BTreeMap::new();
        match self.probes.step(self.group, &client, &lacking.iter().map(ledger_of).collect(), !members.is_empty()) {
            Step::Unprobed => {}
            Step::Watched => return Ok(BTreeMap::new()),
            Step::Wait => return Err(Refusal::CoordinatorLoading),
            Step::Result(begins_at_end) => {
                self.store_starts(&begins_at_end).await?;
                self.probes.end(self.group);
                lacking.retain(|it| !self.has_offset(ledger_of(it)));
                probed = begins_at_end;
            }
        }

        let mut log_starts = BTreeMap::new();
        let mut is_worth_probing = false;
        let gateways = self.ledgers.gateways(&context.listener);
        for partition @ (named, index) in &lacking {
            let ledger = ledger_of(partition);
            let Some(offsets) = offsets_of(self.ledgers, ledger) else {
                if self.ledgers.trades
                    && named.topic.allows(&self.ledgers.org, PartnerOperation::Read, self.ledgers.access_ms())
                {
                    return Err(Refusal::CoordinatorLoading);
                }
                continue;
            };
            log_starts.insert(ledger, offsets.start);
            let reads_it = |member: &SavedMember| {
                member.client_host == context.client_host()
                    && member.assigned.iter().any(|(name, indexes)| *name == named.name && indexes.contains(index))
            };
            // The client sends ListOffsets to the partition's leader, and a probe sees it only at this node. A topic
            // that was just probed lacks offsets only if the ledger has no room, which another probe would not change.
            is_worth_probing |= members.iter().filter(has_clients_id).any(reads_it)
                && !probed.contains_key(&ledger.topic)
                && backup_end(self.ledgers, ledger, &offsets) > offsets.start
                && self.ledgers.leader(ledger, &gateways) == self.ledgers.node;
        }
        let readable = is_worth_probing.then(|| self.session.group(self.group, AclOperation::Read));
        let Some(Ok(group)) = readable else { return Ok(log_starts) };
        if !self.probes.reserve(self.group, client, log_starts.into_keys().collect()) {
            return Err(Refusal::CoordinatorLoading);
        }
        self.remove_members(&group).await.inspect_err(|_| self.probes.end(self.group))?;
        self.probes.watch(self.group);
        Ok(BTreeMap::new())
    }

    /// Removes all members, and waits until that is durable.
    async fn remove_members(&self, group: &Authorised<GroupId>) -> Result<(), Refusal> {
        let members = self.groups.describe(group).await?.into_iter().flat_map(|description| description.members);
        let members = members.map(|member| (member.member_id, None)).collect();
        let left = self.groups.leave(group, Leave { token: super::coordinator::NO_TOKEN, members }).await?;
        left.map_err(|_| Refusal::CoordinatorLoading)?;
        let is_empty = || self.groups.saved_members(self.group).is_empty().then_some(());
        self.ledgers.wait_for(Instant::now() + REMOVED_WITHIN, is_empty).await.map_err(|_| Refusal::CoordinatorLoading)
    }

    /// Gives the group an offset in every partition of these topics. Tools then show its lag, and it keeps its start
    /// through rebalances and restarts.
    async fn store_starts(&self, begins_at_end: &BTreeMap<TopicId, bool>) -> Result<(), Refusal> {
        let mut entries = Vec::new();
        for (&topic, &is_at_end) in begins_at_end {
            let count = self.ledgers.system().topic(topic).map_or(1, |topic| topic.partitions.len() as u32);
            for ledger in (0..count).map(|index| LedgerId::new(topic, index)).filter(|it| !self.has_offset(*it)) {
                let Some(offsets) = offsets_of(self.ledgers, ledger) else { continue };
                let offset = if is_at_end { backup_end(self.ledgers, ledger, &offsets) } else { offsets.start };
                let time_ms = self.groups.now_ms();
                let committed = CommittedOffset { offset, leader_epoch: -1, metadata: String::new(), time_ms };
                entries.push(OffsetCommit { topic, partition: ledger.partition, committed });
            }
        }
        let group = self.group.to_string();
        let at_end: BTreeSet<_> =
            begins_at_end.iter().filter(|(_, is_at_end)| **is_at_end).map(|it| it.0.to_string()).collect();
        tracing::info!(
            group,
            ?at_end,
            "a group without offsets starts at the restored backup's end, or at the log start"
        );
        self.groups.write(&Command::CommitOffsets(CommitOffsets { group, entries })).await.map(drop)
    }

    fn has_offset(&self, ledger: LedgerId) -> bool {
        self.groups.ledger().committed(self.group, ledger.topic, ledger.partition).is_some_and(|it| it.offset >= 0)
    }
}

/// The backup's end in a partition, or the nearest of the offsets that the partition has now.
fn backup_end(ledgers: &Ledgers, ledger: LedgerId, offsets: &Range<Offset>) -> Offset {
    backup_ends::of_partition(ledgers.organisation(), ledger).unwrap_or(0).min(offsets.end).max(offsets.start)
}

/// The offsets that a partition or the event log has at this node. `None` if the node does not keep it yet.
pub(super) fn offsets_of(ledgers: &Ledgers, ledger: LedgerId) -> Option<Range<Offset>> {
    if ledger.topic == events_topic::ID {
        return Some(ledgers.organisation().events(|log| log.offsets()));
    }
    let replica = ledgers.consensus.replica(ledger).filter(|replica| replica.reader.config().is_some())?;
    Some(replica.reader.log_start_offset()..replica.reader.log_end_offset())
}
