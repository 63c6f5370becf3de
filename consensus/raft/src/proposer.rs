//! Batches commands into log entries.
//!
//! openraft appends one entry at a time and waits for the disk. Commands that arrive while entries are in flight are
//! therefore collected here and proposed as one entry: the higher the load, the more each sync achieves. A member that
//! is not the leader forwards the entry to the leader in one request.
//!
//! Each caller learns the entry's index, and waits until its own member has applied it. A leader of release 0.1 or 0.2
//! does not report the index. Its read index is used instead, which costs one more request per entry, not per command.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::error::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use waybill_tasks::Tasks;

use super::election::{changed_within, has_majority_soon, leader_of, stopped};
use super::message::{MALFORMED, Request, Response};
use super::network::{AskError, Members};
use super::read_index::ReadIndex;
use super::types::{Commands, Metrics, Raft};

/// The longest command.
pub const COMMAND_BYTES_MAX: usize = 16 << 20;

/// How many entries can be in flight, so that one can wait for the disk while others wait for the network.
const ENTRIES_IN_FLIGHT: usize = 4;
/// The maximum number of commands per entry.
const ENTRY_COMMANDS_MAX: usize = 1024;
/// The size limit for the commands in one entry, unless a single one is larger.
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// The timeout for an entry forwarded to the leader. The leader may still commit it afterwards.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A command that waits for its answer.
pub(super) struct QueuedCommand {
    pub command: Bytes,
    /// Gets an index at or after the command's entry, and the machine's answer.
    pub answer: oneshot::Sender<(u64, Bytes)>,
    /// The command's share of the queue's byte budget.
    pub _room: OwnedSemaphorePermit,
}

/// Turns queued commands into entries.
pub(super) struct Proposer {
    id: u64,
    raft: Raft,
    members: Members,
    read_index: ReadIndex,
    /// A leader that is too old to report an entry's index, and its term. In a later term it may have been upgraded.
    old_leader: Mutex<Option<(u64, u64)>>,
}

impl Proposer {
    pub fn new(id: u64, raft: Raft, members: Members, read_index: ReadIndex) -> Self {
        Proposer { id, raft, members, read_index, old_leader: Mutex::default() }
    }

    /// Runs until all senders of `waiting` are gone. Deliveries are jobs of `tasks`.
    pub async fn run(self, mut waiting: mpsc::Receiver<QueuedCommand>, tasks: Tasks) {
        let this = Arc::new(self);
        let slots = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT));
        while let Some(first) = waiting.recv().await {
            let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
            let batch = gather(first, &mut waiting);
            let this = Arc::clone(&this);
            tasks.job("raft-write", async move {
                this.deliver(batch).await;
                drop(slot);
            });
        }
    }

    /// Retries until the commands are answered, or no caller is waiting any more.
    async fn deliver(&self, mut batch: Vec<QueuedCommand>) {
        loop {
            batch.retain(|waiting| !waiting.answer.is_closed());
            if batch.is_empty() {
                return;
            }
            let commands = Commands(batch.iter().map(|waiting| waiting.command.clone()).collect());
            let attempt = tokio::select! {
                attempt = self.attempt(commands) => attempt,
                () = all_closed(&mut batch) => return,
            };
            match attempt {
                Tried::Answered(index, answers) => return send_answers(batch, index, answers),
                Tried::Stopped => return,
                Tried::NotLeader => {}
            }
        }
    }

    async fn attempt(&self, commands: Commands) -> Tried {
        let mut metrics = self.raft.metrics();
        let leader = leader_of(&metrics.borrow_and_update());
        if stopped(&metrics).is_some() {
            return Tried::Stopped;
        }
        let tried = match leader {
            Some(leader) if leader == self.id => propose(&self.raft, commands).await,
            Some(leader) => self.forward(leader, commands).await,
            None => Tried::NotLeader,
        };
        if matches!(tried, Tried::NotLeader) {
            changed_within(&mut metrics, RETRY_PAUSE).await;
        }
        tried
    }

    async fn forward(&self, leader: u64, commands: Commands) -> Tried {
        let count = commands.0.len();
        match self.ask_to_write(leader, commands).await {
            Ok(Response::IndexedWrite(index, answers)) if answers.len() == count => Tried::Answered(index, answers),
            // The entry is committed, so it must not be proposed again. If this leader is lost now, the next leader is
            // asked for the read index.
            Ok(Response::Write(answers)) if answers.len() == count => match self.read_index.ask().await {
                Ok(index) => Tried::Answered(index.unwrap_or_default(), answers),
                Err(_) => Tried::Stopped,
            },
            Ok(_) => Tried::NotLeader,
            Err(error) => {
                tracing::debug!(leader, %error, "the leader did not accept a write");
                Tried::NotLeader
            }
        }
    }

    /// Sends the newest kind of request that the leader understands.
    async fn ask_to_write(&self, leader: u64, commands: Commands) -> Result<Response, AskError> {
        let leading = Some((leader, self.raft.metrics().borrow().current_term));
        if *self.old_leader.lock() != leading {
            match self.members.ask(leader, &Request::IndexedWrite(commands.clone()), FORWARD_TIMEOUT).await {
                Err(AskError::Refused(_, why)) if why.starts_with(MALFORMED) => *self.old_leader.lock() = leading,
                answered => return answered,
            }
        }
        self.members.ask(leader, &Request::Write(commands), FORWARD_TIMEOUT).await
    }
}

/// The result of proposing an entry.
pub(super) enum Tried {
    /// An index at or after the entry, and the answers.
    Answered(u64, Vec<Bytes>),
    NotLeader,
    Stopped,
}

/// Proposes an entry on this member, which must be the leader.
pub(super) async fn propose(raft: &Raft, commands: Commands) -> Tried {
    if !has_majority_soon(raft).await {
        return Tried::NotLeader;
    }
    let written = tokio::select! {
        written = raft.client_write(commands) => written,
        // A leader that has left the group never gets an answer for its last proposals.
        () = has_left(raft.metrics()) => return Tried::NotLeader,
    };
    match written {
        Ok(written) => Tried::Answered(written.log_id.index, written.data.0),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Tried::NotLeader,
        // Only a change of membership gets this answer.
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_))) => Tried::NotLeader,
        Err(RaftError::Fatal(_)) => Tried::Stopped,
    }
}

async fn has_left(mut metrics: watch::Receiver<Metrics>) {
    let has_left = |metrics: &Metrics| {
        let is_node = metrics.membership_config.membership().get_node(&metrics.id).is_some();
        metrics.state != ServerState::Leader && !is_node
    };
    if metrics.wait_for(has_left).await.is_err() {
        // If the member stops, its writes are answered anyway.
        std::future::pending().await
    }
}

/// Collects further queued commands, as many as fit in one entry.
fn gather(first: QueuedCommand, waiting: &mut mpsc::Receiver<QueuedCommand>) -> Vec<QueuedCommand> {
    let mut bytes = first.command.len();
    let mut batch = vec![first];
    // The command that crosses the limit is still included, since it cannot be put back in the queue.
    while batch.len() < ENTRY_COMMANDS_MAX && bytes < ENTRY_BYTES_MAX {
        let Ok(next) = waiting.try_recv() else { break };
        bytes += next.command.len();
        batch.push(next);
    }
    batch
}

async fn all_closed(batch: &mut [QueuedCommand]) {
    for waiting in batch {
        waiting.answer.closed().await;
    }
}

fn send_answers(batch: Vec<QueuedCommand>, index: u64, answers: Vec<Bytes>) {
    if batch.len() != answers.len() {
        tracing::error!(
            commands = batch.len(),
            answers = answers.len(),
            "an entry's answers do not match its commands"
        );
        return;
    }
    for (waiting, answer) in batch.into_iter().zip(answers) {
        let _caller_may_be_gone = waiting.answer.send((index, answer));
    }
}
