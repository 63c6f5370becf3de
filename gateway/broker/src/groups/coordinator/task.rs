//! This module is the task of one group. It handles the group's requests and timers, and writes the group's changes to
//! the organisation's ledger in order.

mod consumers;
mod shares;

pub(super) use shares::{Answered, IfMissing, ShareRequest};

use super::expiry::{self, Fate};
use super::{Coordinator, CoordinatorState, Deleted, GroupTaskQueues, ORGANISATION_TIMEOUT, Request};
use crate::groups::commits::Commits;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use waybill_consensus::Clock;
use waybill_consensus::node::Node;
use waybill_groups::consumer::{self, ConsumerGroup};
use waybill_groups::group::{
    Commit, Group, GroupMetadata, Heartbeat, Input, Join, JoinRefusal, Joined, Leave, Left, Limits, Output,
    SyncRequest, Synced, Ticket, Token,
};
use waybill_groups::share::{Members, ShareGroup};
use waybill_ledger::organisation::{Answer, AsCoordinator, Command, SaveGroup};
use waybill_protocol::error::{GroupError, Refusal};
use waybill_types::{Codec, LedgerId, Offset};

/// How long a task without members lingers. A task takes kilobytes, and one request can name many groups.
const VACANT_LINGER: Duration = Duration::from_millis(10);
/// How long a task sleeps if it has members or pending writes, but no timer.
const UNTIMED_SLEEP: Duration = Duration::from_secs(60);

/// What happens when a write has been done, or has failed.
enum AfterGroupWrite {
    /// Notify the group, unless it has been deleted and recreated since.
    Persisted {
        incarnation: u64,
        ticket: Ticket,
    },
    /// Send the replies to members of a consumer-protocol group.
    Replies(Vec<Reply>),
    /// Send the replies to members of a share group, which has now finished with every record before `starts`.
    Shares {
        replies: Vec<Reply>,
        starts: Vec<(LedgerId, Offset)>,
    },
    Nothing,
    /// Notify the caller that deletes the group.
    Deleted(oneshot::Sender<Deleted>),
}

/// Sends a reply if the group was saved. Otherwise tells the client to look up its coordinator.
type Reply = Box<dyn FnOnce(bool) + Send>;

fn reply<T: Send + 'static>(to: oneshot::Sender<T>, answer: T) -> Reply {
    Box::new(move |is_saved| drop(is_saved.then(|| to.send(answer))))
}

type Writing = Pin<Box<dyn Future<Output = (AfterGroupWrite, Option<Answer>)> + Send>>;

pub(super) struct GroupTask {
    name: String,
    /// The coordinator epoch in which the group was loaded. The task ends with that epoch.
    epoch: u64,
    coordinator_state: watch::Receiver<CoordinatorState>,
    /// The classic group. It is empty while `consumers` is set.
    group: Group,
    /// The group while it speaks the consumer protocol.
    consumers: Option<ConsumerGroup>,
    /// The group if it is a share group. It then never becomes one of the other kinds.
    sharing: Option<ShareGroup>,
    /// Replies that wait until the group is saved.
    replies: Vec<Reply>,
    has_failed_to_save: bool,
    /// The classic group's last generation that members may have seen.
    completed: GroupMetadata,
    node: Node,
    evidence: Arc<Commits>,
    dead_letters: Arc<Notify>,
    clock: Clock,
    limits: Limits,
    /// The task map, so that we can remove ourselves. Weak, because it holds our own sender.
    tasks: Weak<GroupTaskQueues>,
    /// How often the group has been deleted and recreated in this task.
    incarnation: u64,
    next_token: u64,
    joins: HashMap<Token, oneshot::Sender<Result<Joined, JoinRefusal>>>,
    syncs: HashMap<Token, oneshot::Sender<Result<Synced, GroupError>>>,
    heartbeats: HashMap<Token, oneshot::Sender<Result<(), GroupError>>>,
    leaves: HashMap<Token, oneshot::Sender<Result<Vec<Left>, GroupError>>>,
    commits: HashMap<Token, oneshot::Sender<Result<(), GroupError>>>,
    /// What is to be written after `writing`.
    writes: VecDeque<(AfterGroupWrite, Command)>,
    /// At most one write, since concurrent ones could be reordered.
    writing: FuturesUnordered<Writing>,
}

impl GroupTask {
    /// Loads a group from the organisation's ledger, to be coordinated in this epoch.
    pub(super) fn new(coordinator: &Coordinator, name: &str, epoch: u64) -> Self {
        let limits = coordinator.limits;
        let now_ms = coordinator.clock.now_ms();
        let saved = coordinator.ledger().group(name);
        let consumers = saved.as_ref().and_then(consumer::State::from_saved);
        let sharing = saved.as_ref().and_then(Members::from_saved).map(|members| {
            let ledger = coordinator.ledger();
            ShareGroup::restore(
                limits,
                now_ms,
                members,
                ledger.positions(name),
                ledger.share_version(name).unwrap_or(0),
            )
        });
        let completed = saved
            .filter(|_| consumers.is_none() && sharing.is_none())
            .map(|saved| GroupMetadata::decode(&saved))
            .transpose();
        let completed = completed.inspect_err(
            |error| tracing::error!(group = name, %error, "the group's saved form cannot be read: it starts over"),
        );
        let completed = completed.ok().flatten().unwrap_or_default();
        GroupTask {
            name: name.to_string(),
            epoch,
            coordinator_state: coordinator.state.clone(),
            group: Group::restore(limits, now_ms, completed.clone()),
            consumers: consumers.map(|state| ConsumerGroup::restore(limits, now_ms, state)),
            sharing,
            replies: Vec::new(),
            has_failed_to_save: false,
            completed,
            node: coordinator.node.clone(),
            evidence: coordinator.commits.clone(),
            dead_letters: coordinator.dead_letters.clone(),
            clock: coordinator.clock,
            limits,
            tasks: Arc::downgrade(&coordinator.groups),
            incarnation: 0,
            next_token: 1,
            joins: HashMap::new(),
            syncs: HashMap::new(),
            heartbeats: HashMap::new(),
            leaves: HashMap::new(),
            commits: HashMap::new(),
            writes: VecDeque::new(),
            writing: FuturesUnordered::new(),
        }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut coordinator_state = self.coordinator_state.clone();
        let held = CoordinatorState::Active(self.epoch);
        loop {
            if self.has_consumers() {
                self.downgrade_if_possible();
            }
            if self.sharing.is_some() {
                self.save_shares()
            } else {
                self.save_consumers()
            }
            let timeout = match (&self.sharing, &self.consumers) {
                (Some(group), _) => group.next_timeout(),
                (_, Some(group)) => group.next_timeout(),
                _ => self.group.next_timeout(),
            };
            let idle = timeout.is_none() && self.writing.is_empty() && self.is_vacant();
            let pause = if idle { VACANT_LINGER } else { UNTIMED_SLEEP };
            let wake = timeout.map_or(tokio::time::Instant::now() + pause, |at| self.clock.instant(at));
            tokio::select! {
                request = requests.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return,
                },
                // Another node may have the group by now, so tell waiting clients to look up the coordinator.
                _ = coordinator_state.wait_for(|state| *state != held) => {
                    requests.close();
                    if let Some(tasks) = self.tasks.upgrade() {
                        tasks.remove_if(&self.name, |_, task| task.is_closed());
                    }
                    return self.handle(Input::Unload);
                }
                Some((then, answer)) = self.writing.next(), if !self.writing.is_empty() => {
                    self.on_written(then, answer);
                }
                () = tokio::time::sleep_until(wake) => {
                    if !idle {
                        self.consumers.iter_mut().for_each(|group| group.handle_timeout(self.clock.now_ms()));
                        self.sharing.iter_mut().for_each(|group| group.handle_timeout(self.clock.now_ms()));
                        let outputs = self.group.handle_timeout(self.clock.now_ms());
                        self.perform(outputs);
                    } else if self.try_deregister(&requests) {
                        return;
                    }
                }
            }
        }
    }

    /// Removes the task from the map, under the entry's lock. Fails if a caller already holds our sender.
    fn try_deregister(&self, requests: &mpsc::Receiver<Request>) -> bool {
        let Some(tasks) = self.tasks.upgrade() else { return true };
        let unused = |_: &String, task: &mpsc::Sender<Request>| task.strong_count() == 1 && requests.is_empty();
        tasks.remove_if(&self.name, unused).is_some()
    }

    fn on_request(&mut self, request: Request) {
        let Some(request) = self.refuse_consumers(request).and_then(|it| self.serve_consumers(it)) else { return };
        let token = Token(self.next_token);
        self.next_token += 1;
        match request {
            Request::ConsumerHeartbeat(beat, catalog, answer) => self.upgrade(beat, catalog, answer),
            Request::DescribeConsumers(answer) => drop(answer.send(None)),
            Request::Share(request) => self.on_share_request(request),
            Request::Join(join, _, answer) => {
                self.joins.insert(token, answer);
                self.handle(Input::Join(Join { token, ..join }));
            }
            Request::Sync(sync, answer) => {
                self.syncs.insert(token, answer);
                self.handle(Input::Sync(SyncRequest { token, ..sync }));
            }
            Request::Heartbeat(heartbeat, answer) => {
                self.heartbeats.insert(token, answer);
                self.handle(Input::Heartbeat(Heartbeat { token, ..heartbeat }));
            }
            Request::Leave(leave, answer) => {
                self.leaves.insert(token, answer);
                self.handle(Input::Leave(Leave { token, ..leave }));
            }
            Request::Commit(commit, answer) => {
                self.commits.insert(token, answer);
                self.handle(Input::Commit(Commit { token, ..commit }));
            }
            Request::Cover(topic, partitions, answer) => {
                let outputs = self.group.cover(self.clock.now_ms(), &topic, partitions);
                // The client may have gone.
                let _ = answer.send(outputs.is_some());
                self.perform(outputs.unwrap_or_default());
            }
            // The client may have gone.
            Request::Describe(answer) => drop(answer.send(self.group.describe())),
            Request::Delete(answer) => self.delete(answer),
            Request::Expire(answer) => self.expire(answer),
        }
    }

    fn is_vacant(&self) -> bool {
        self.group.is_vacant() && !self.has_members_of_new_protocols()
    }

    fn has_members_of_new_protocols(&self) -> bool {
        self.has_consumers() || self.sharing.as_ref().is_some_and(|group| !group.members().is_empty())
    }

    /// Replaces the group by a classic one.
    fn reset_to_classic(&mut self, metadata: GroupMetadata) {
        self.group = Group::downgraded(self.limits, self.clock.now_ms(), metadata.clone());
        self.consumers = None;
        self.completed = metadata;
        self.incarnation += 1;
    }

    /// Deletes the group. A new group of the same name may be created at once, because its generations are written
    /// after the deletion.
    fn delete(&mut self, answer: oneshot::Sender<Deleted>) {
        match if self.has_members_of_new_protocols() { Err(GroupError::NotEmpty) } else { self.group.delete() } {
            Ok(()) => {
                self.sharing = None;
                self.reset_to_classic(GroupMetadata::default());
                self.write(AfterGroupWrite::Deleted(answer), Command::DeleteGroup(self.name.clone()));
            }
            // The client may have gone.
            Err(error) => drop(answer.send(Ok(Err(error)))),
        }
    }

    fn expire(&mut self, answer: oneshot::Sender<Deleted>) {
        let is_quiet = self.is_vacant() && self.writing.is_empty();
        let organisation = self.node.organisation();
        match expiry::fate(organisation, &self.name, self.clock.now_ms(), self.limits.offsets_retention_ms) {
            Fate::Expires if is_quiet => return self.delete(answer),
            Fate::Begins if is_quiet => {
                let saved = organisation.group(&self.name).and_then(|saved| GroupMetadata::decode(&saved).ok());
                let dated = GroupMetadata { saved_ms: Some(self.clock.now_ms()), ..saved.unwrap_or_default() };
                self.save(AfterGroupWrite::Nothing, dated.encode());
            }
            _ => {}
        }
        // The coordinator may have stopped.
        let _ = answer.send(Ok(Ok(false)));
    }

    fn handle(&mut self, input: Input) {
        let outputs = self.group.handle(self.clock.now_ms(), input);
        self.perform(outputs);
    }

    fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            // The client may have gone.
            match output {
                Output::Join { token, reply } => answer(&mut self.joins, token, reply),
                Output::Sync { token, reply } => answer(&mut self.syncs, token, reply),
                Output::Heartbeat { token, reply } => answer(&mut self.heartbeats, token, reply),
                Output::Leave { token, reply } => answer(&mut self.leaves, token, reply),
                Output::Commit { token, reply } => answer(&mut self.commits, token, reply),
                Output::Persist { ticket, metadata } => self.persist(ticket, metadata),
            }
        }
    }

    fn persist(&mut self, ticket: Ticket, mut metadata: GroupMetadata) {
        let is_dated = self.node.global().system().rules().groups_expire();
        metadata.saved_ms = is_dated.then(|| self.clock.now_ms());
        self.save(AfterGroupWrite::Persisted { incarnation: self.incarnation, ticket }, metadata.encode());
        self.completed = metadata;
    }

    fn save(&mut self, then: AfterGroupWrite, metadata: Bytes) {
        self.write(then, Command::SaveGroup(SaveGroup { group: self.name.clone(), metadata }));
    }

    fn write(&mut self, then: AfterGroupWrite, command: Command) {
        self.writes.push_back((then, command));
        self.write_next();
    }

    fn write_next(&mut self) {
        if !self.writing.is_empty() {
            return;
        }
        let Some((then, command)) = self.writes.pop_front() else { return };
        let node = self.node.clone();
        let name = self.name.clone();
        let epoch = self.epoch;
        self.writing.push(Box::pin(async move { (then, save(&node, epoch, &name, &command).await) }));
    }

    fn send(&mut self, replies: Vec<Reply>, is_saved: bool) {
        self.has_failed_to_save = !is_saved;
        replies.into_iter().for_each(|reply| reply(is_saved));
    }

    fn on_written(&mut self, then: AfterGroupWrite, answer: Option<Answer>) {
        self.write_next();
        match then {
            AfterGroupWrite::Persisted { incarnation, ticket } if incarnation == self.incarnation => {
                self.handle(Input::Persisted { ticket, stored: answer.is_some() });
            }
            AfterGroupWrite::Persisted { .. } | AfterGroupWrite::Nothing => {}
            AfterGroupWrite::Replies(replies) => self.send(replies, answer.is_some()),
            AfterGroupWrite::Shares { replies, starts } => {
                self.on_shares_saved(&starts, answer.is_some());
                self.send(replies, answer.is_some());
            }
            AfterGroupWrite::Deleted(waiting) => {
                let deleted = match answer {
                    Some(Answer::GroupDeleted(existed)) => Ok(Ok(existed)),
                    _ => Err(Refusal::CoordinatorUnavailable),
                };
                // The client may have gone.
                let _ = waiting.send(deleted);
            }
        }
    }
}

/// Writes a command to the organisation's ledger, unless a coordinator of a later epoch has taken over.
pub(super) async fn write(node: &Node, epoch: u64, command: &Command) -> Result<Answer, String> {
    let command = Command::AsCoordinator(AsCoordinator { epoch, command: command.to_bytes() });
    let answer = node.write_organisation(command.to_bytes(), ORGANISATION_TIMEOUT).await;
    Answer::from_bytes(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

/// Like `write`, for a group. `None` if the ledger does not respond or refuses.
async fn save(node: &Node, epoch: u64, group: &str, command: &Command) -> Option<Answer> {
    match write(node, epoch, command).await {
        Ok(Answer::Refused(refusal)) => {
            tracing::error!(group, ?refusal, "the organisation's ledger refuses the group");
            None
        }
        Ok(answer) => Some(answer),
        Err(error) => {
            tracing::error!(group, %error, "the group cannot be saved");
            None
        }
    }
}

fn answer<T>(waiting: &mut HashMap<Token, oneshot::Sender<T>>, token: Token, reply: T) {
    if let Some(waiting) = waiting.remove(&token) {
        // The client may have gone.
        let _ = waiting.send(reply);
    }
}
