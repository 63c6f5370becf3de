//! This module runs groups: it gives each group a task and timers, and persists the group in the organisation's own
//! ledger.
//!
//! One of the organisation's nodes coordinates all its groups ([`appointment`]). Requests complete out of order,
//! because joins and syncs wait for other members. Writes are persisted one at a time and in order, while the group
//! keeps running ([`task`]). A task ends when its group has no members, timers or requests. The ledger keeps the group,
//! so another node can take over if this one fails.

mod appointment;
mod expiry;
mod shares;
mod task;

use waybill_node::branch_points::BranchPoints;
use waybill_node::coordination::CoordinatorState;
use waybill_node::names::{NamedTopic, events_topic};
use waybill_tasks::Tasks;

use super::commits::Commits;
use super::lowering::LateCommits;
use crate::access::Authorised;
use bytes::Bytes;
use dashmap::DashMap;
use kafka_protocol::messages::GroupId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use task::{GroupTask, ShareRequest};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;
use waybill_consensus::Clock;
use waybill_consensus::node::Node;
use waybill_groups::consumer::{self, ConsumerHeartbeat, HeartbeatReply};
use waybill_groups::group::{
    CONSUMER, Commit, Description, GroupMetadata, Heartbeat, Join, JoinRefusal, Joined, Leave, Left, Limits,
    MetadataError, SyncRequest, Synced, Token,
};
use waybill_groups::settings::Timing;
use waybill_groups::share::{Members, SHARE};
use waybill_groups::subscriptions::Catalog;
use waybill_ledger::organisation::{self, Answer, Command, Configured, GROUP_NAME_BYTES_MAX, NoteTopics, Organisation};
use waybill_protocol::error::{GroupError, Refusal};
use waybill_protocol::wire::request::consumer_assignment;
use waybill_types::{Codec, NodeId, OrgId};

/// Requests that wait for one group's task.
const QUEUE_MAX: usize = 4096;
/// Groups in memory at a time.
const GROUPS_MAX: usize = 100_000;
/// How long a write to the organisation's ledger may take.
const ORGANISATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for groups to load after a start or a change of coordinator. After that the client gets a
/// retriable error.
const LOADING_TIMEOUT: Duration = Duration::from_secs(2);
/// Kafka's name for the state of a group without members.
const EMPTY: &str = "Empty";

/// The coordinator of this organisation's groups. It serves them only while this node is appointed.
pub struct Coordinator {
    node: Node,
    clock: Clock,
    limits: Limits,
    state: watch::Receiver<CoordinatorState>,
    /// When `state` last changed.
    changed_at: Arc<Mutex<Instant>>,
    groups: Arc<GroupTaskQueues>,
    commits: Arc<Commits>,
    /// Notified when a share group has saved dead letters.
    pub(crate) dead_letters: Arc<Notify>,
    /// Recognises the commits that were prepared on a branch.
    pub(super) late_commits: LateCommits,
    tasks: Tasks,
}

/// The request queue of each running group task, keyed by the group's name.
type GroupTaskQueues = DashMap<String, mpsc::Sender<Request>>;

/// A group as ListGroups shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The group's id.
    pub name: String,
    /// Kafka's name for its state.
    pub state: &'static str,
    /// Empty if there has never been a member.
    pub protocol_type: String,
    /// Which protocol it speaks: "classic", "consumer" or "share".
    pub kind: &'static str,
}

/// A member of a group's last completed generation.
#[derive(Clone, Debug)]
pub struct SavedMember {
    /// The member's `group.instance.id` or, if it has none, its member id.
    pub name: String,
    /// The client id in the member's requests.
    pub client_id: String,
    /// The address from which the member has connected.
    pub client_host: String,
    /// The partitions of each topic that are assigned to the member. It is empty unless the member is a consumer.
    pub assigned: Vec<(String, Vec<i32>)>,
}

/// Deletes committed offsets of deleted topics, as Kafka does, until the node stops.
///
/// A topic counts as deleted only if we saw it and it then disappeared, because a node that has just started does not
/// know all topics.
pub async fn run_topic_cleanup(node: Node) {
    let mut changes = node.system_changed();
    let mut known = node.global().system();
    while changes.changed().await.is_ok() {
        let now = node.global().system();
        let gone = now.topics_differing_from(&known).map(|topic| topic.id).filter(|id| now.topic(*id).is_none());
        for deleted in gone.filter(|id| *id != events_topic::ID).collect::<Vec<_>>() {
            let command = Command::ForgetTopic(deleted).to_bytes();
            if let Err(error) = node.write_organisation(command, ORGANISATION_TIMEOUT).await {
                // Leftover offsets only waste space: topic ids are never reused, so no request finds them.
                tracing::warn!(topic = %deleted, %error, "failed to delete the offsets of a deleted topic");
            }
        }
        known = now;
    }
}

/// A request without its token; the task gives it one.
enum Request {
    ConsumerHeartbeat(Box<ConsumerHeartbeat>, Box<dyn Catalog>, oneshot::Sender<Result<HeartbeatReply, Refusal>>),
    /// A classic group replies with `None`.
    DescribeConsumers(oneshot::Sender<Option<consumer::State>>),
    Share(ShareRequest),
    Join(Join, Box<dyn Catalog>, oneshot::Sender<Result<Joined, JoinRefusal>>),
    Sync(SyncRequest, oneshot::Sender<Result<Synced, GroupError>>),
    Heartbeat(Heartbeat, oneshot::Sender<Result<(), GroupError>>),
    Leave(Leave, oneshot::Sender<Result<Vec<Left>, GroupError>>),
    Commit(Commit, oneshot::Sender<Result<(), GroupError>>),
    /// Rebalances the group if its members lack some partitions of a topic, given by its name and its number of
    /// partitions. The answer is `false` if the group is already rebalancing, because its assignments are then unknown.
    Cover(String, usize, oneshot::Sender<bool>),
    Describe(oneshot::Sender<Description>),
    Delete(oneshot::Sender<Deleted>),
    /// Deletes the group if it has been unused for long enough.
    Expire(oneshot::Sender<Deleted>),
}

/// Whether the group existed. Deletion fails if it has members, or if the ledger cannot be written.
type Deleted = Result<Result<bool, GroupError>, Refusal>;

/// A placeholder until the task assigns the request a token.
pub const NO_TOKEN: Token = Token(0);

/// This node, as a candidate for coordinating its organisation's groups.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    /// This node's id.
    pub node: NodeId,
    /// Whether the node has a listener for clients. A node without one does not choose itself as the coordinator.
    pub is_reachable: bool,
}

impl Coordinator {
    /// Starts the coordinator, which serves groups whenever this node is appointed and none of `points` is pending.
    pub fn start(
        node: Node,
        me: Candidate,
        limits: Limits,
        commits: Arc<Commits>,
        points: &BranchPoints,
        tasks: Tasks,
    ) -> Self {
        let (taken, state) = watch::channel(CoordinatorState::Loading);
        let changed_at = Arc::new(Mutex::new(Instant::now()));
        tasks.essential("appointment", appointment::run(node.clone(), me, taken, changed_at.clone(), points.watch()));
        Coordinator {
            clock: node.clock(),
            node,
            limits,
            state,
            changed_at,
            groups: Arc::default(),
            dead_letters: Arc::default(),
            late_commits: LateCommits::default(),
            commits,
            tasks,
        }
    }

    /// Where groups and what they have committed are stored.
    pub fn ledger(&self) -> &Organisation {
        self.node.organisation()
    }

    /// The organisation whose groups these are.
    pub fn org(&self) -> &OrgId {
        self.node.org()
    }

    /// The time by the node's clock, as Kafka has it.
    pub fn now_ms(&self) -> i64 {
        self.clock.now_ms() as i64
    }

    /// For how long after a restore a group without offsets starts at the backup's end.
    pub(super) fn restore_window_ms(&self) -> u64 {
        self.limits.restore_window_ms
    }

    /// Watches which node is the coordinator.
    pub fn state(&self) -> watch::Receiver<CoordinatorState> {
        self.state.clone()
    }

    /// When the coordinator was lost. `None` while one is known.
    pub fn missing_since(&self) -> Option<Instant> {
        let is_missing = *self.state.borrow() == CoordinatorState::Unknown;
        is_missing.then(|| *self.changed_at.lock())
    }

    /// The epoch in which we coordinate. Waits until the groups are loaded. Before that, an old group would look new
    /// and have no offsets.
    async fn epoch(&self) -> Result<u64, Refusal> {
        let mut state = self.state.clone();
        let settled = state.wait_for(|state| *state != CoordinatorState::Loading);
        match tokio::time::timeout(LOADING_TIMEOUT, settled).await {
            Ok(Ok(state)) => match *state {
                CoordinatorState::Active(epoch) => Ok(epoch),
                CoordinatorState::Unknown => Err(Refusal::CoordinatorUnavailable),
                CoordinatorState::Elsewhere(_) | CoordinatorState::Loading => Err(Refusal::NotCoordinator),
            },
            Ok(Err(_)) => Err(Refusal::NotCoordinator),
            Err(_) => {
                tracing::warn!("the stored groups are still loading");
                Err(Refusal::CoordinatorLoading)
            }
        }
    }

    /// Waits until we are the coordinator and the groups are loaded.
    pub async fn loaded(&self) -> Result<(), Refusal> {
        self.epoch().await.map(drop)
    }

    /// Writes a command to the organisation's ledger as the coordinator.
    pub async fn write(&self, command: &Command) -> Result<Answer, Refusal> {
        let epoch = self.epoch().await?;
        match task::write(&self.node, epoch, command).await {
            Ok(Answer::Refused(organisation::Refusal::NotCoordinator)) => Err(Refusal::NotCoordinator),
            Ok(answer) => Ok(answer),
            Err(error) => {
                tracing::error!(%error, "the organisation's ledger does not answer");
                Err(Refusal::CoordinatorUnavailable)
            }
        }
    }

    /// Stores any news about a group's topics. If that fails, the group's next join or commit brings the same note
    /// again.
    pub async fn note(&self, note: NoteTopics) {
        let is_new = self.ledger().group_topics(&note.group).is_changed_by(&note);
        if is_new && self.node.global().system().rules().know_acceptance() {
            let answer = self.write(&Command::NoteTopics(note)).await;
            if !matches!(answer, Ok(Answer::GroupSaved(_))) {
                tracing::warn!(?answer, "the names of a group's topics were not stored");
            }
        }
    }

    /// Rebalances a group whose members lack some of a topic's partitions. Returns `false` if the group is already
    /// rebalancing, because its assignments are then unknown.
    pub async fn cover(&self, group: &Authorised<GroupId>, named: &NamedTopic) -> Result<bool, Refusal> {
        self.ask(group, |answer| Request::Cover(named.name.clone(), named.topic.partitions.len(), answer)).await
    }

    /// ConsumerGroupHeartbeat.
    pub async fn beat(
        &self,
        group: &Authorised<GroupId>,
        beat: ConsumerHeartbeat,
        catalog: Box<dyn Catalog>,
    ) -> Result<HeartbeatReply, Refusal> {
        self.ask(group, |answer| Request::ConsumerHeartbeat(Box::new(beat), catalog, answer)).await?
    }

    /// A group of the consumer protocol; none if there is no such group, or it is a classic one.
    pub async fn describe_consumers(&self, group: &Authorised<GroupId>) -> Result<Option<consumer::State>, Refusal> {
        if self.is_unknown(group).await? { Ok(None) } else { self.ask(group, Request::DescribeConsumers).await }
    }

    /// A group's session time-out and heartbeat interval under the consumer protocol.
    pub fn timing(&self, group: &str) -> Timing {
        Timing::of(&self.ledger().settings(&Configured::Group(group.to_owned())), &self.limits)
    }

    /// JoinGroup: the answer may wait for the other members.
    pub async fn join(
        &self,
        group: &Authorised<GroupId>,
        join: Join,
        catalog: Box<dyn Catalog>,
    ) -> Result<Result<Joined, JoinRefusal>, Refusal> {
        self.ask(group, |answer| Request::Join(join, catalog, answer)).await
    }

    /// SyncGroup: the answer waits for the leader's assignment.
    pub async fn sync(
        &self,
        group: &Authorised<GroupId>,
        sync: SyncRequest,
    ) -> Result<Result<Synced, GroupError>, Refusal> {
        self.ask(group, |answer| Request::Sync(sync, answer)).await
    }

    /// Heartbeat.
    pub async fn heartbeat(
        &self,
        group: &Authorised<GroupId>,
        heartbeat: Heartbeat,
    ) -> Result<Result<(), GroupError>, Refusal> {
        self.ask(group, |answer| Request::Heartbeat(heartbeat, answer)).await
    }

    /// LeaveGroup.
    pub async fn leave(
        &self,
        group: &Authorised<GroupId>,
        leave: Leave,
    ) -> Result<Result<Vec<Left>, GroupError>, Refusal> {
        self.ask(group, |answer| Request::Leave(leave, answer)).await
    }

    /// Whether a member may commit offsets now.
    pub async fn may_commit(
        &self,
        group: &Authorised<GroupId>,
        commit: Commit,
    ) -> Result<Result<(), GroupError>, Refusal> {
        self.ask(group, |answer| Request::Commit(commit, answer)).await
    }

    /// The group as DescribeGroups shows it, or `None` if it is unknown or a share group.
    pub async fn describe(&self, group: &Authorised<GroupId>) -> Result<Option<Description>, Refusal> {
        if self.is_unknown(group).await? || self.is_share_group(group) {
            Ok(None)
        } else {
            self.describe_named(group).await
        }
    }

    async fn describe_named(&self, group: &str) -> Result<Option<Description>, Refusal> {
        let description = self.ask(group, Request::Describe).await?;
        let known = description.state != EMPTY || self.is_stored(group);
        Ok(known.then_some(description))
    }

    /// Every group: those with members, those that were saved, and those that only have committed offsets. Empty if
    /// another node coordinates. As in Kafka, clients ask every broker.
    pub async fn list(&self) -> Result<Vec<Listed>, Refusal> {
        match self.loaded().await {
            Err(Refusal::NotCoordinator) => return Ok(Vec::new()),
            loaded => loaded?,
        }
        let running = self.groups.iter().map(|entry| entry.key().clone());
        let names: BTreeSet<String> = self.node.organisation().groups().into_iter().chain(running).collect();
        let mut listed = Vec::with_capacity(names.len());
        for name in names {
            let group = match self.sleeping(&name) {
                Some(protocol_type) => Some((EMPTY, protocol_type)),
                None => {
                    let described = self.describe_named(&name).await.ok().flatten();
                    described.map(|description| (description.state, description.protocol_type))
                }
            };
            let saved = self.ledger().group(&name).and_then(|saved| consumer::State::from_saved(&saved));
            let kind = if self.is_share_group(&name) { SHARE } else { saved.map_or("classic", |_| "consumer") };
            listed.extend(group.map(|(state, protocol_type)| Listed { name, state, protocol_type, kind }));
        }
        Ok(listed)
    }

    /// The members as of the last rebalance. Every node has them, not only the coordinator.
    pub fn saved_members(&self, name: &str) -> Vec<SavedMember> {
        let saved = self.ledger().group(name);
        if let Some(members) = saved.as_ref().and_then(Members::from_saved) {
            return shares::saved_members(&members);
        }
        let saved = saved.and_then(|saved| as_classic(&saved).ok()).unwrap_or_default();
        let are_consumers = saved.protocol_type.as_deref() == Some(CONSUMER);
        let members = saved.members.into_iter().map(|member| {
            let assignment = consumer_assignment(&member.assignment).filter(|_| are_consumers).unwrap_or_default();
            let assigned = assignment.assigned_partitions.into_iter().map(|it| (it.topic.to_string(), it.partitions));
            SavedMember {
                name: member.instance_id.unwrap_or(member.member_id),
                client_id: member.client_id,
                client_host: member.client_host,
                assigned: assigned.collect(),
            }
        });
        members.collect()
    }

    /// The protocol type of a group without members and without a task, which can be listed without starting one. A
    /// group that was saved with members needs its task, so that stale sessions expire.
    fn sleeping(&self, name: &str) -> Option<String> {
        if self.groups.contains_key(name) {
            return None;
        }
        let Some(saved) = self.node.organisation().group(name) else { return Some(String::new()) };
        if let Some(members) = Members::from_saved(&saved) {
            return members.is_empty().then(|| SHARE.into());
        }
        let saved = as_classic(&saved).ok().filter(|saved| saved.members.is_empty())?;
        Some(saved.protocol_type.unwrap_or_default())
    }

    /// Whether no such group exists. Requests about it can then be answered without a task or a ledger write.
    async fn is_unknown(&self, name: &str) -> Result<bool, Refusal> {
        self.loaded().await?;
        check_name(name)?;
        let is_in_a_transaction = || self.ledger().txns(|txns| !txns.unstable(name).is_empty());
        Ok(!(self.groups.contains_key(name) || self.is_stored(name) || is_in_a_transaction()))
    }

    fn is_stored(&self, name: &str) -> bool {
        let organisation = self.node.organisation();
        organisation.group(name).is_some() || !organisation.committed_all(name).is_empty()
    }

    /// Deletes a group without members, and its offsets. False if there was none.
    pub async fn delete(&self, group: &Authorised<GroupId>) -> Deleted {
        if self.is_unknown(group).await? {
            return Ok(Ok(false));
        }
        self.ask(group, Request::Delete).await?
    }

    async fn ask<T>(&self, group: &str, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T, Refusal> {
        let epoch = self.epoch().await?;
        let (answer, answered) = oneshot::channel();
        let mut request = request(answer);
        loop {
            let task = self.task(group, epoch)?;
            match task.send(request).await {
                Ok(()) => break,
                // The group's task has ended. Remove it, so that the next attempt starts a new one.
                Err(returned) => {
                    request = returned.0;
                    self.groups.remove_if(group, |_, task| task.is_closed());
                }
            }
        }
        answered.await.map_err(|_| Refusal::NotCoordinator)
    }

    fn task(&self, name: &str, epoch: u64) -> Result<mpsc::Sender<Request>, Refusal> {
        check_name(name)?;
        if let Some(task) = self.groups.get(name) {
            return Ok(task.clone());
        }
        if self.groups.len() >= GROUPS_MAX {
            return Err(Refusal::CoordinatorUnavailable);
        }
        let task = self.groups.entry(name.to_string()).or_insert_with(|| self.start_group(name, epoch));
        Ok(task.clone())
    }

    fn start_group(&self, name: &str, epoch: u64) -> mpsc::Sender<Request> {
        let (task, requests) = mpsc::channel(QUEUE_MAX);
        self.tasks.job("group", GroupTask::new(self, name, epoch).run(requests));
        task
    }
}

fn check_name(name: &str) -> Result<(), Refusal> {
    if (1..=GROUP_NAME_BYTES_MAX).contains(&name.len()) { Ok(()) } else { Err(Refusal::InvalidGroupId) }
}

/// Reads a saved consumer group of either protocol.
pub(super) fn as_classic(saved: &Bytes) -> Result<GroupMetadata, MetadataError> {
    consumer::State::from_saved(saved).map_or_else(|| GroupMetadata::decode(saved), |state| Ok(state.as_classic()))
}
