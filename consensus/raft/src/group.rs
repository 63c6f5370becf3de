//! This module is the interface through which the rest of the node uses its member of a Raft group.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest};
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use waybill_storage::fault::{Cause, Diagnose, Fault};
use waybill_tasks::{Tasks, spawn_blocking};

use super::changes::Changes;
use super::election::{
    Contact, Election, View, changed_within, has_majority_soon, leader_of, run_heartbeats, stopped, would_vote,
};
use super::guard::Guard;
use super::housekeeping::Housekeeping;
use super::incoming::Incoming;
use super::log::LogStore;
use super::machine::Machine;
use super::membership::{Generations, first_membership, last_generation};
use super::message::{ChunkAnswer, MALFORMED, Request, Response};
use super::network::{Links, Members, Transport};
use super::options::Options;
use super::outliving::Outliving;
use super::proposer::{COMMAND_BYTES_MAX, Proposer, QueuedCommand, Tried, propose};
use super::read_index::{BarrierError, ReadIndex};
use super::state_machine::StateMachine;
use super::types::{Commands, Entry, GroupId, LogId, Metrics, Raft, TypeConfig};
use super::wire::Wire;

/// How many entries forwarded by other members can be in flight at a time.
const FORWARDED_IN_FLIGHT: usize = 64;
/// How long openraft's core may take to say why its state machine has ended.
const REASON_WITHIN: Duration = Duration::from_secs(1);

/// Everything needed to start a member of a group.
pub struct Setup<T> {
    /// This member.
    pub id: u64,
    /// The id of the group to start a member of.
    pub group: GroupId,
    /// The *generations* of the group's members, oldest first. The group started with the first, and moves towards the
    /// last. The list is append-only. Members may learn of a new generation at different times, but it has the same
    /// index on all of them, and the log refers to it by that index.
    ///
    /// This member need not be in any generation yet. It then waits until the leader adds it. If the sender is dropped,
    /// the last generation stays in force.
    pub members: watch::Receiver<Arc<Vec<BTreeSet<u64>>>>,
    /// The member's log, recovered from the journal.
    pub log: LogStore,
    /// What the log is applied to.
    pub machine: Arc<dyn Machine>,
    /// The directory of its snapshots.
    pub snapshots: PathBuf,
    /// The transport to the other members.
    pub transport: T,
    /// Timeouts and limits.
    pub options: Options,
    /// The member's tasks become a group of these.
    pub tasks: Tasks,
}

/// Why a group does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Options contradict each other.
    #[error("the options of the Raft group are wrong: {0}")]
    Options(String),
    /// The snapshots cannot be opened, or the machine rejects the newest.
    #[error("the snapshots in {} cannot be used: {source}", dir.display())]
    Snapshots {
        /// The directory of the snapshots.
        dir: PathBuf,
        /// What went wrong.
        source: io::Error,
    },
    /// There is state, but no log. A member that has lost its log has forgotten its votes, and must not vote again.
    #[error("the Raft log is gone, though entries up to {applied} were applied: replace this member by a new one")]
    LogLost {
        /// The last entry that was applied.
        applied: u64,
    },
    /// The log starts after the last entry that the machine or its snapshots have.
    #[error("the state is gone: the Raft log begins after entry {purged}, the state ends at {applied:?}")]
    StateLost {
        /// The last entry that is no longer in the log.
        purged: u64,
        /// The last entry that was applied.
        applied: Option<u64>,
    },
    /// The log cannot be read or written, or the machine cannot apply it.
    #[error("the Raft group cannot start: {0}")]
    Failed(Fault),
}

impl Diagnose for StartError {
    fn diagnose(&self) -> Cause {
        match self {
            StartError::Options(_) => Cause::Unknown,
            StartError::Snapshots { source, .. } => source.diagnose(),
            StartError::LogLost { .. } | StartError::StateLost { .. } => Cause::JournalDamaged { from: None },
            StartError::Failed(fault) => fault.cause.clone(),
        }
    }
}

/// Why a write failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The command is too long.
    #[error("a command of {bytes} bytes is longer than {COMMAND_BYTES_MAX}")]
    TooLong {
        /// The length of the rejected command.
        bytes: usize,
    },
    /// There was no answer in time, or this member did not apply the command in time. It may have been committed, and
    /// may still be.
    #[error("the Raft group did not answer in time")]
    NoAnswer,
    /// This member has stopped.
    #[error("this member of the Raft group has stopped")]
    Stopped,
}

/// A member's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub id: u64,
    /// Whether it is currently a voter, according to its log.
    pub member: bool,
    /// Whether the last change of members is complete and applied here. Until then, the earlier members are needed too.
    pub is_settled: bool,
    /// The leader, as far as this member knows.
    pub leader: Option<u64>,
    /// The term of its vote.
    pub term: u64,
    /// Index of the last entry in its log.
    pub last_index: Option<u64>,
    /// Index of the last entry that was applied.
    pub applied_index: Option<u64>,
    /// Index of the last entry in its newest snapshot.
    pub snapshot_index: Option<u64>,
    /// Index of the last entry that is no longer in the log.
    pub purged_index: Option<u64>,
    /// Why it has stopped, if it has.
    pub stopped: Option<String>,
}

impl Status {
    fn of(watched: &watch::Receiver<Metrics>) -> Self {
        let stopped = stopped(watched);
        let metrics = watched.borrow();
        let index = |log_id: Option<LogId>| log_id.map(|log_id| log_id.index);
        Self {
            id: metrics.id,
            member: View::of(&metrics).votes(),
            is_settled: metrics.membership_config.membership().get_joint_config().len() == 1
                && *metrics.membership_config.log_id() <= metrics.last_applied,
            leader: leader_of(&metrics),
            term: metrics.current_term,
            last_index: metrics.last_log_index,
            applied_index: index(metrics.last_applied),
            snapshot_index: index(metrics.snapshot),
            purged_index: index(metrics.purged),
            stopped,
        }
    }

    /// Whether this member leads.
    pub fn leads(&self) -> bool {
        self.leader == Some(self.id)
    }
}

/// Watches a member's status.
#[derive(Clone)]
pub struct StatusWatch {
    metrics: watch::Receiver<Metrics>,
}

impl StatusWatch {
    /// The status now.
    pub fn current(&self) -> Status {
        Status::of(&self.metrics)
    }

    /// Waits for a change. Returns `None` once the member has stopped.
    pub async fn changed(&mut self) -> Option<Status> {
        self.metrics.changed().await.ok()?;
        self.metrics.mark_unchanged();
        Some(Status::of(&self.metrics))
    }

    /// Waits for a status that `wanted` accepts. Returns `None` if the member stops first.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&Status) -> bool) -> Option<Status> {
        let mut status = self.current();
        while !wanted(&status) {
            status = self.changed().await?;
        }
        Some(status)
    }
}

/// This node's member of a Raft group. Clones share the member, which stops when the last one is dropped.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

struct Inner {
    generations: Generations,
    raft: Raft,
    log: LogStore,
    read_index: ReadIndex,
    guard: Guard,
    /// Held while an append is checked and applied, so that the log cannot change in between.
    appending: Mutex<()>,
    incoming: Arc<Incoming>,
    contact: Arc<Contact>,
    progress: watch::Receiver<Option<u64>>,
    options: Options,
    queue: mpsc::Sender<QueuedCommand>,
    /// The remaining byte budget of `queue`.
    room: Arc<Semaphore>,
    forwarded: Semaphore,
    tasks: Tasks,
}

impl Group {
    /// Starts this member. A new log starts with the first generation; otherwise the log determines the members.
    pub async fn start<T: Transport>(setup: Setup<T>) -> Result<Group, StartError> {
        let Setup { id, group, members: generations, log, machine, snapshots: dir, transport, options, tasks } = setup;
        let tasks = tasks.group();
        let config = options.to_openraft().map_err(StartError::Options)?;
        let state = open_state(Arc::clone(&machine), dir).await?;
        check_together(&log, &state)?;
        let first = generations.borrow().first().cloned();
        let first = first.ok_or_else(|| StartError::Failed(Fault::unknown("it has no members")))?;
        seed(&log, &first).await?;
        log.resign(id);

        let snapshots = state.snapshots();
        let progress = state.progress();
        let members = Members::new(transport, group);
        let links = Links::new(members.clone(), &options, tasks.clone());
        let applying = state.first_failure();
        let raft = Raft::new(id, config, links, log.clone(), state).await;
        // openraft keeps only the text of an error, so the log and the machine note its cause.
        let cause = || log.first_failure().or(applying.get()).cloned().unwrap_or(Cause::Unknown);
        let raft = raft.map_err(|fatal| StartError::Failed(Fault::new(cause(), fatal)))?;

        let contact = Arc::new(Contact::new());
        let (queue, waiting) = mpsc::channel(options.waiting_commands_limit.max(1));
        let read_index = ReadIndex { raft: raft.clone(), members: members.clone(), timeout: options.election_min };
        let proposer = Proposer::new(id, raft.clone(), members.clone(), read_index.clone());
        let election = Election {
            id,
            raft: raft.clone(),
            log: log.clone(),
            members: members.clone(),
            contact: Arc::clone(&contact),
            options: options.clone(),
        };
        let housekeeping = Housekeeping {
            raft: raft.clone(),
            log: log.clone(),
            snapshots: Arc::clone(&snapshots),
            options: options.clone(),
        };
        let changes = Changes {
            raft: raft.clone(),
            log: log.clone(),
            members: members.clone(),
            generations: generations.clone(),
            options: options.clone(),
        };
        let outliving = Outliving {
            id,
            members,
            raft: raft.clone(),
            log: log.clone(),
            generations: generations.clone(),
            contact: Arc::clone(&contact),
            options: options.clone(),
        };
        tasks.restarting("raft-outliving", outliving, |outliving| then_idle(outliving.run()));
        tasks.essential("raft-proposer", then_idle(proposer.run(waiting, tasks.clone())));
        tasks.restarting("raft-election", election, |election| then_idle(election.run()));
        let beating = (raft.clone(), options.heartbeat);
        tasks.restarting("raft-heartbeats", beating, |(raft, heartbeat)| then_idle(run_heartbeats(raft, heartbeat)));
        tasks.restarting("raft-housekeeping", housekeeping, |housekeeping| then_idle(housekeeping.run()));
        tasks.restarting("raft-membership", changes, |changes| then_idle(changes.run()));
        tasks.graceful_job("raft-shutdown", stop_core(raft.clone(), tasks.clone(), options.name.clone()));
        let guard = Guard {
            raft: raft.clone(),
            log: log.clone(),
            generations: generations.clone(),
            contact: Arc::clone(&contact),
            lease: options.election_min,
        };
        let inner = Inner {
            guard,
            appending: Mutex::new(()),
            incoming: Arc::new(Incoming::new(raft.clone(), machine, snapshots, generations.clone(), tasks.clone())),
            generations,
            raft,
            log,
            read_index,
            contact,
            progress,
            queue,
            room: Arc::new(Semaphore::new(options.waiting_bytes_limit.max(COMMAND_BYTES_MAX))),
            forwarded: Semaphore::new(FORWARDED_IN_FLIGHT),
            options,
            tasks,
        };
        Ok(Group { inner: Arc::new(inner) })
    }

    /// Replicates a command, and returns the machine's answer once **this member** has applied it, so that a following
    /// read sees it. Can be called on any member.
    ///
    /// If the leader is lost and the command's fate is unknown, it is retried until `patience` runs out. So it is
    /// applied **at least once**, and machines must tolerate duplicates. If a caller waits for each answer, its
    /// commands are applied in order.
    pub async fn write(&self, command: Bytes, patience: Duration) -> Result<Bytes, WriteError> {
        let bytes = command.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(WriteError::TooLong { bytes });
        }
        let written = timeout(patience, async {
            let permits = u32::try_from(bytes).map_err(|_| WriteError::TooLong { bytes })?;
            let room = Arc::clone(&self.inner.room).acquire_many_owned(permits).await;
            let room = room.map_err(|_| WriteError::Stopped)?;
            let (answer, answered) = oneshot::channel();
            let waiting = QueuedCommand { command, answer, _room: room };
            self.inner.queue.send(waiting).await.map_err(|_| WriteError::Stopped)?;
            let (index, answer) = answered.await.map_err(|_| WriteError::Stopped)?;
            self.inner.applied(Some(index)).await.map_err(|_| WriteError::Stopped)?;
            Ok(answer)
        });
        written.await.unwrap_or(Err(WriteError::NoAnswer))
    }

    /// Waits until this member has applied everything that was committed before this call, so that a following read
    /// sees it. This is Raft's read index protocol.
    pub async fn barrier(&self, patience: Duration) -> Result<(), BarrierError> {
        let seen = timeout(patience, async { self.inner.applied(self.inner.read_index.ask().await?).await });
        seen.await.unwrap_or(Err(BarrierError::NoAnswer))
    }

    /// The index that a [`barrier`](Self::barrier) would wait for. `None` if no leader tells it in time.
    pub async fn committed_index(&self, patience: Duration) -> Option<u64> {
        timeout(patience, self.inner.read_index.ask()).await.ok()?.ok().map(Option::unwrap_or_default)
    }

    /// Answers a request. The caller must have authenticated `from` as a node of the network.
    pub async fn handle(&self, from: u64, request: Bytes) -> Bytes {
        let response = match Request::from_wire(&request) {
            Ok(request) if self.inner.guard.hears(from, &request) => self.inner.answer(from, request).await,
            Ok(_) => Response::Refused(format!("node {from} is not a member")),
            Err(error) => Response::Refused(format!("{MALFORMED}: {error}")),
        };
        if let Response::Refused(why) = &response {
            tracing::debug!(group = %self.inner.options.name, from, why, "refused a request");
        }
        response.to_wire()
    }

    /// The leader, as far as this member knows.
    pub fn leader(&self) -> Option<u64> {
        leader_of(&self.inner.raft.metrics().borrow())
    }

    /// The current voters, as far as this member knows.
    pub fn members(&self) -> BTreeSet<u64> {
        self.inner.raft.metrics().borrow().membership_config.voter_ids().collect()
    }

    /// This member's status.
    pub fn status(&self) -> Status {
        Status::of(&self.inner.raft.metrics())
    }

    /// Watches this member's status.
    pub fn watch(&self) -> StatusWatch {
        StatusWatch { metrics: self.inner.raft.metrics() }
    }

    /// The member's log, which says which part of the journal it still needs.
    pub fn log(&self) -> &LogStore {
        &self.inner.log
    }

    /// Waits until openraft's core or its state machine has ended, by a failure, a panic or a shutdown. Returns why.
    pub async fn stopped(&self) -> String {
        let mut status = self.watch();
        let mut progress = self.inner.progress.clone();
        // The core only notices a panic of the state machine's task when it has the next entry to apply.
        let machine_ended = async {
            while progress.changed().await.is_ok() {}
            sleep(REASON_WITHIN).await;
        };
        tokio::select! {
            _ = status.wait_for(|status| status.stopped.is_some()) => {}
            () = machine_ended => {}
        }
        self.status().stopped.unwrap_or_else(|| "its state machine has ended".to_owned())
    }

    /// Stops this member. Acknowledged writes are on disk, and pending ones fail with [`WriteError::Stopped`].
    pub async fn shutdown(&self) {
        self.inner.room.close();
        self.inner.tasks.shutdown().await;
    }
}

impl Inner {
    /// Waits until this member has applied the entry at `index`.
    async fn applied(&self, index: Option<u64>) -> Result<(), BarrierError> {
        let mut progress = self.progress.clone();
        progress.wait_for(|applied| *applied >= index).await.map(drop).map_err(|_| BarrierError::Stopped)
    }

    async fn answer(&self, from: u64, request: Request) -> Response {
        match request {
            Request::Append(append) => self.answer_append(from, append).await,
            Request::Vote(vote) => self.answer_vote(from, vote).await,
            Request::SnapshotChunk(chunk) => self.answer_chunk(from, chunk).await,
            Request::Write(commands) => self.answer_write(commands, |_, answers| Response::Write(answers)).await,
            Request::IndexedWrite(commands) => self.answer_write(commands, Response::IndexedWrite).await,
            Request::ReadIndex if !has_majority_soon(&self.raft).await => Response::NotLeader(None),
            Request::ReadIndex => match self.raft.get_read_log_id().await {
                Ok((read, _)) => Response::ReadIndex(read.map(|log_id| log_id.index)),
                Err(_) => Response::NotLeader(leader_of(&self.raft.metrics().borrow())),
            },
            Request::Poll(last_log_id) => {
                let metrics = self.raft.metrics();
                let lease = self.options.election_min;
                Response::Poll(would_vote(&metrics.borrow(), &self.contact, &self.log, last_log_id, lease))
            }
            Request::Heard(generation) => Response::Poll(generation <= last_generation(&self.generations.borrow())),
        }
    }

    async fn answer_append(&self, from: u64, append: AppendEntriesRequest<TypeConfig>) -> Response {
        if let Err(why) = self.guard.check_leader(from, &append.vote) {
            return Response::Refused(why.to_owned());
        }
        let vote = self.raft.metrics().borrow().vote;
        if append.vote < vote {
            return Response::Append(AppendEntriesResponse::HigherVote(vote));
        }
        // Record this first: what follows may take longer than the election timeout.
        self.contact.on_leader();
        if !append.entries.is_empty() && !self.wait_for_room().await {
            return Response::Refused("too many entries are waiting to be applied".to_owned());
        }
        match self.take_in(append).await {
            Ok(answer) => {
                if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                    self.contact.on_leader();
                }
                Response::Append(answer)
            }
            Err(why) => Response::Refused(why),
        }
    }

    /// Applies the acceptable prefix of an append.
    async fn take_in(
        &self,
        mut append: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<u64>, String> {
        let mut generations = self.generations.clone();
        generations.mark_unchanged();
        let one_at_a_time = self.appending.lock().await;
        let taken = self.guard.check_entries(&append).await?;
        let is_whole = taken == append.entries.len();
        append.entries.truncate(taken);
        let upto = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
        let answer = self.raft.append_entries(append).await.map_err(|error| error.to_string())?;
        drop(one_at_a_time);
        if is_whole || answer != AppendEntriesResponse::Success {
            return Ok(answer);
        }
        // The leader resends the rest at once, which is pointless until we learn of a new generation. So wait for one,
        // but answer before the leader considers us lost.
        changed_within(&mut generations, self.options.heartbeat / 2).await;
        Ok(AppendEntriesResponse::PartialSuccess(upto))
    }

    async fn answer_vote(&self, from: u64, vote: VoteRequest<u64>) -> Response {
        if vote.vote.leader_id.node_id != from || vote.vote.committed || self.guard.leaps(vote.vote.leader_id.term) {
            return Response::Refused("the vote request is not valid for this sender".to_owned());
        }
        match self.raft.vote(vote).await {
            Ok(answer) => {
                if answer.vote_granted {
                    self.contact.on_vote();
                }
                Response::Vote(answer)
            }
            Err(error) => Response::Refused(error.to_string()),
        }
    }

    async fn answer_chunk(&self, from: u64, chunk: InstallSnapshotRequest<TypeConfig>) -> Response {
        let leader = chunk.vote.leader_id;
        if let Err(why) = self.guard.check_leader(from, &chunk.vote) {
            return Response::Refused(why.to_owned());
        }
        match Arc::clone(&self.incoming).handle_chunk(chunk).await {
            Ok(answer) => {
                if let ChunkAnswer::Taken(vote) = &answer
                    && vote.leader_id == leader
                {
                    self.contact.on_leader();
                }
                Response::SnapshotChunk(answer)
            }
            Err(error) => {
                tracing::warn!(group = %self.options.name, from, %error, "refused a snapshot");
                Response::Refused(error.to_string())
            }
        }
    }

    async fn answer_write(&self, commands: Commands, respond: fn(u64, Vec<Bytes>) -> Response) -> Response {
        if commands.0.iter().any(|command| command.len() > COMMAND_BYTES_MAX) {
            return Response::Refused("a command is too long".to_owned());
        }
        let bytes = commands.0.iter().map(Bytes::len).sum::<usize>();
        let room = u32::try_from(bytes).ok().and_then(|bytes| self.room.try_acquire_many(bytes).ok());
        let (Some(_room), Ok(_slot)) = (room, self.forwarded.try_acquire()) else {
            return Response::Refused("too many writes are waiting".to_owned());
        };
        match propose(&self.raft, commands).await {
            Tried::Answered(index, answers) => respond(index, answers),
            Tried::NotLeader => Response::NotLeader(leader_of(&self.raft.metrics().borrow())),
            Tried::Stopped => Response::Refused("this member has stopped".to_owned()),
        }
    }

    /// Waits while too much is committed but not yet applied, because openraft would load all of it into memory.
    async fn wait_for_room(&self) -> bool {
        let mut progress = self.progress.clone();
        let waited = timeout(self.options.append_timeout / 2, async {
            loop {
                let applied = *progress.borrow_and_update();
                if self.log.backlog_bytes(applied) <= self.options.backlog_bytes_limit {
                    return true;
                }
                if progress.changed().await.is_err() {
                    return false;
                }
            }
        });
        waited.await.unwrap_or(false)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

/// Runs a role, and then idles. A role ends when openraft's core does, which is not a failure of the role:
/// [`Group::stopped`] reports it.
async fn then_idle(role: impl Future<Output = ()>) {
    role.await;
    std::future::pending().await
}

/// Shuts openraft's core down when the tasks stop. The core would otherwise keep itself alive.
async fn stop_core(raft: Raft, tasks: Tasks, group: String) {
    tasks.stopping().await;
    if let Err(error) = raft.shutdown().await {
        tracing::error!(%group, %error, "the Raft task did not shut down cleanly");
    }
}

async fn open_state(machine: Arc<dyn Machine>, dir: PathBuf) -> Result<StateMachine, StartError> {
    let failed = |dir| move |source| StartError::Snapshots { dir, source };
    let in_dir = dir.clone();
    let opened = spawn_blocking("raft-storage", move || StateMachine::open(machine, &in_dir)).await;
    opened.map_err(io::Error::other).and_then(|opened| opened).map_err(failed(dir))
}

/// Checks that log and state match. A member that has lost one cannot continue with only the other.
fn check_together(log: &LogStore, state: &StateMachine) -> Result<(), StartError> {
    let applied = *state.progress().borrow();
    if log.is_pristine() {
        return applied.map_or(Ok(()), |applied| Err(StartError::LogLost { applied }));
    }
    match log.purged_index() {
        Some(purged) if applied < Some(purged) => Err(StartError::StateLost { purged, applied }),
        _ => Ok(()),
    }
}

/// Writes the first entry of an empty log: the membership, identical on all members. openraft's `initialize` does the
/// same, but makes all members campaign at once, and fails on a member that has already voted.
async fn seed(log: &LogStore, voters: &BTreeSet<u64>) -> Result<(), StartError> {
    if !log.is_pristine() {
        return Ok(());
    }
    let first = Entry { log_id: LogId::default(), payload: EntryPayload::Membership(first_membership(voters)) };
    let (done, seeded) = oneshot::channel();
    let appended = log.append_entries(vec![first], move || {
        let _starter_may_be_gone = done.send(());
    });
    appended.await.map_err(|error| StartError::Failed(Fault::unknown(error)))?;
    seeded.await.map_err(|_| StartError::Failed(Fault::unknown("the journal is closed")))
}
