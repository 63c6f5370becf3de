//! Batches commands into log entries.
//!
//! openraft appends one entry at a time and waits for the disk. So commands that arrive while entries are in flight are
//! collected here and proposed as one entry: the higher the load, the more each sync achieves. A member that is not the
//! leader forwards the entry to the leader in one request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::error::{ClientWriteError, RaftError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use super::election::{changed_within, leader_of, stopped};
use super::message::{Request, Response};
use super::network::Members;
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
pub(super) struct Waiting {
    pub command: Bytes,
    pub answer: oneshot::Sender<Bytes>,
    /// Its share of the queue's byte budget.
    pub _room: OwnedSemaphorePermit,
}

/// Turns queued commands into entries.
pub(super) struct Proposer {
    pub id: u64,
    pub raft: Raft,
    pub members: Members,
}

impl Proposer {
    /// Runs until all senders of `waiting` are gone.
    pub async fn drive(self, mut waiting: mpsc::Receiver<Waiting>) {
        let this = Arc::new(self);
        let slots = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT));
        // Dropped with this future, so that stopping the proposer also cancels its deliveries.
        let mut deliveries = JoinSet::new();
        while let Some(first) = waiting.recv().await {
            let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
            let batch = gather(first, &mut waiting);
            let this = Arc::clone(&this);
            deliveries.spawn(async move {
                this.deliver(batch).await;
                drop(slot);
            });
            while deliveries.try_join_next().is_some() {}
        }
        while deliveries.join_next().await.is_some() {}
    }

    /// Retries until the commands are answered, or no caller is waiting any more.
    async fn deliver(&self, mut batch: Vec<Waiting>) {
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
                Attempt::Answered(answers) => return send_answers(batch, answers),
                Attempt::Stopped => return,
                Attempt::Again => {}
            }
        }
    }

    async fn attempt(&self, commands: Commands) -> Attempt {
        let mut metrics = self.raft.metrics();
        let leader = leader_of(&metrics.borrow_and_update());
        if stopped(&metrics).is_some() {
            return Attempt::Stopped;
        }
        let tried = match leader {
            Some(leader) if leader == self.id => propose(&self.raft, commands).await,
            Some(leader) => self.forward(leader, commands).await,
            None => Tried::NotLeader,
        };
        match tried {
            Tried::Answered(answers) => Attempt::Answered(answers),
            Tried::Stopped => Attempt::Stopped,
            Tried::NotLeader => {
                changed_within(&mut metrics, RETRY_PAUSE).await;
                Attempt::Again
            }
        }
    }

    async fn forward(&self, leader: u64, commands: Commands) -> Tried {
        let count = commands.0.len();
        match self.members.ask(leader, &Request::Write(commands), FORWARD_TIMEOUT).await {
            Ok(Response::Write(answers)) if answers.len() == count => Tried::Answered(answers),
            Ok(_) => Tried::NotLeader,
            Err(error) => {
                tracing::debug!(leader, %error, "the leader did not accept a write");
                Tried::NotLeader
            }
        }
    }
}

enum Attempt {
    Answered(Vec<Bytes>),
    Again,
    Stopped,
}

/// The result of proposing an entry.
pub(super) enum Tried {
    Answered(Vec<Bytes>),
    NotLeader,
    Stopped,
}

/// Proposes an entry on this member, which must be the leader.
pub(super) async fn propose(raft: &Raft, commands: Commands) -> Tried {
    let written = tokio::select! {
        written = raft.client_write(commands) => written,
        // A leader that has left the group never gets an answer for its last proposals.
        () = has_left(raft.metrics()) => return Tried::NotLeader,
    };
    match written {
        Ok(written) => Tried::Answered(written.data.0),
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
fn gather(first: Waiting, waiting: &mut mpsc::Receiver<Waiting>) -> Vec<Waiting> {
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

async fn all_closed(batch: &mut [Waiting]) {
    for waiting in batch {
        waiting.answer.closed().await;
    }
}

fn send_answers(batch: Vec<Waiting>, answers: Vec<Bytes>) {
    if batch.len() != answers.len() {
        tracing::error!(
            commands = batch.len(),
            answers = answers.len(),
            "an entry's answers do not match its commands"
        );
        return;
    }
    for (waiting, answer) in batch.into_iter().zip(answers) {
        let _caller_may_be_gone = waiting.answer.send(answer);
    }
}
