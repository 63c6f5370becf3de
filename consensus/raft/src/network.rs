//! Sends this member's Raft requests to the other members of its group.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, SnapshotMismatch};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{EntryPayload, SnapshotSegmentId};
use waybill_tasks::{BoxFuture, Job, Tasks};
use waybill_types::codec::DecodeError;

use super::message::{ChunkAnswer, Request, Response};
use super::options::Options;
use super::types::{Entry, Generation, GroupId, LogId, TypeConfig, Vote};
use super::wire::Wire;

/// The delay before retrying a member that could not be reached.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(500);

/// Carries a group's request to a node and returns its answer. The receiver identifies the sender by the link, not by
/// the request.
pub trait Transport: Clone + Send + Sync + 'static {
    /// Asks node `to`; its [`Group::handle`](super::Group::handle) answers.
    fn call(
        &self,
        to: u64,
        group: GroupId,
        request: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, Unreachable>> + Send;
}

/// A node gave no answer.
#[derive(Clone, Debug, thiserror::Error)]
#[error("node {to} cannot be reached: {why}")]
pub struct Unreachable {
    /// The node that did not answer.
    pub to: u64,
    /// The cause, as far as it is known.
    pub why: String,
}

type Called<'a> = BoxFuture<'a, Result<Bytes, Unreachable>>;

/// [`Transport`] as an object, so that a group has no type parameter.
trait AnyTransport: Send + Sync {
    fn call(&self, to: u64, group: GroupId, request: Bytes, timeout: Duration) -> Called<'_>;
}

impl<T: Transport> AnyTransport for T {
    fn call(&self, to: u64, group: GroupId, request: Bytes, timeout: Duration) -> Called<'_> {
        Box::pin(Transport::call(self, to, group, request, timeout))
    }
}

/// Why a request to a member failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum AskError {
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    #[error("node {0} did not answer in time")]
    Late(u64),
    #[error("the answer of node {0} is malformed: {1}")]
    Malformed(u64, DecodeError),
    #[error("node {0} sent the wrong kind of response")]
    Mismatched(u64),
    #[error("node {0} refuses: {1}")]
    Refused(u64, String),
}

/// The other members of a group.
#[derive(Clone)]
pub(super) struct Members {
    transport: Arc<dyn AnyTransport>,
    group: GroupId,
}

impl Members {
    pub fn new(transport: impl Transport, group: GroupId) -> Self {
        Self { transport: Arc::new(transport), group }
    }

    pub async fn ask(&self, to: u64, request: &Request, timeout: Duration) -> Result<Response, AskError> {
        let call = self.transport.call(to, self.group, request.to_wire(), timeout);
        let answer = tokio::time::timeout(timeout, call).await.map_err(|_| AskError::Late(to))??;
        match Response::from_wire(&answer).map_err(|error| AskError::Malformed(to, error))? {
            Response::Refused(why) => Err(AskError::Refused(to, why)),
            response => Ok(response),
        }
    }
}

/// Makes a [`Link`] to each member, as openraft asks for it.
pub(super) struct Links {
    members: Members,
    append_timeout: Duration,
    tasks: Tasks,
}

impl Links {
    pub fn new(members: Members, options: &Options, tasks: Tasks) -> Self {
        Self { members, append_timeout: options.append_timeout, tasks }
    }
}

impl RaftNetworkFactory<TypeConfig> for Links {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _node: &Generation) -> Link {
        let members = self.members.clone();
        let append_timeout = self.append_timeout;
        Link { members, to: target, append_timeout, tasks: self.tasks.clone(), sending: None, is_held_up: false }
    }
}

/// openraft's connection to one member.
pub(super) struct Link {
    members: Members,
    to: u64,
    append_timeout: Duration,
    tasks: Tasks,
    sending: Option<Sending>,
    /// Set if the member does not know a generation yet, and accepts no entries from that point on.
    is_held_up: bool,
}

/// An append that is in flight.
///
/// openraft cancels an append that takes longer than `answer_timeout`, and resends the same entries. On a slow link
/// that would repeat forever and saturate it. So an append with entries keeps running when openraft cancels it, and the
/// next one that starts at the same entry waits for its answer.
struct Sending {
    vote: Vote,
    prev_log_id: Option<LogId>,
    last_log_id: LogId,
    answer: Job<Result<Response, AskError>>,
}

impl Sending {
    fn covers(&self, rpc: &AppendEntriesRequest<TypeConfig>, last: LogId) -> bool {
        self.vote == rpc.vote && self.prev_log_id == rpc.prev_log_id && self.last_log_id <= last
    }
}

type Failed<E = openraft::error::Infallible> = RPCError<u64, Generation, RaftError<u64, E>>;

impl Link {
    /// Reports every failure to openraft as an unreachable member. That makes it back off, whereas it retries other
    /// errors at once.
    fn failed<E: std::error::Error>(error: &AskError) -> Failed<E> {
        RPCError::Unreachable(openraft::error::Unreachable::new(error))
    }

    fn mismatched<E: std::error::Error>(&self) -> Failed<E> {
        Self::failed(&AskError::Mismatched(self.to))
    }

    fn send(&self, rpc: AppendEntriesRequest<TypeConfig>, last_log_id: LogId) -> Sending {
        let vote = rpc.vote;
        let prev_log_id = rpc.prev_log_id;
        let members = self.members.clone();
        let to = self.to;
        let timeout = self.append_timeout;
        let answer =
            self.tasks.job("raft-append", async move { members.ask(to, &Request::Append(rpc), timeout).await });
        Sending { vote, prev_log_id, last_log_id, answer }
    }

    /// Sends the entries up to `last`, or waits for those already in flight. The second value is the last entry that
    /// the answer covers.
    async fn append(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        last: LogId,
    ) -> (Result<Response, AskError>, LogId) {
        let sending = match self.sending.take() {
            Some(sending) if sending.covers(&rpc, last) => sending,
            _ => {
                let is_membership = |entry: &Entry| matches!(entry.payload, EntryPayload::Membership(_));
                if let Some(at) = rpc.entries.iter().position(is_membership).filter(|_| self.is_held_up) {
                    // The entries after it would be resent over and over.
                    rpc.entries.truncate(at + 1);
                }
                let last = rpc.entries.last().map_or(last, |entry| entry.log_id);
                self.send(rpc, last)
            }
        };
        let upto = sending.last_log_id;
        let to = self.to;
        // If this future is dropped while waiting, `sending` stays for the next call.
        let answer = (&mut self.sending.insert(sending).answer).await;
        self.sending = None;
        (answer.unwrap_or(Err(AskError::Late(to))), upto)
    }
}

impl RaftNetwork<TypeConfig> for Link {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed> {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else {
            let answer = self.members.ask(self.to, &Request::Append(rpc), option.hard_ttl()).await;
            return match answer.map_err(|error| Self::failed(&error))? {
                Response::Append(answer) => Ok(answer),
                _ => Err(self.mismatched()),
            };
        };
        let may_end_at: Vec<_> =
            rpc.prev_log_id.into_iter().chain(rpc.entries.iter().map(|entry| entry.log_id)).collect();
        let (answer, upto) = self.append(rpc, last).await;
        let answer = answer.map_err(|error| Self::failed(&error))?;
        self.is_held_up = matches!(answer, Response::Append(AppendEntriesResponse::PartialSuccess(_)));
        match answer {
            Response::Append(AppendEntriesResponse::Success) if upto < last => {
                Ok(AppendEntriesResponse::PartialSuccess(Some(upto)))
            }
            // Validate this, because openraft trusts it.
            Response::Append(AppendEntriesResponse::PartialSuccess(end))
                if end.is_none_or(|end| end > upto || !may_end_at.contains(&end)) =>
            {
                Err(self.mismatched())
            }
            Response::Append(answer) => Ok(answer),
            _ => Err(self.mismatched()),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<InstallSnapshotError>> {
        let segment = |offset| SnapshotSegmentId { id: rpc.meta.snapshot_id.clone(), offset };
        let mismatch = SnapshotMismatch { expect: segment(0), got: segment(rpc.offset) };
        let answer = self.members.ask(self.to, &Request::SnapshotChunk(rpc), option.hard_ttl()).await;
        match answer.map_err(|error| Self::failed(&error))? {
            Response::SnapshotChunk(ChunkAnswer::Taken(vote)) => Ok(InstallSnapshotResponse { vote }),
            Response::SnapshotChunk(ChunkAnswer::Mismatch) => {
                Err(RPCError::RemoteError(RemoteError::new(self.to, RaftError::APIError(mismatch.into()))))
            }
            _ => Err(self.mismatched()),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, option: RPCOption) -> Result<VoteResponse<u64>, Failed> {
        let answer = self.members.ask(self.to, &Request::Vote(rpc), option.hard_ttl()).await;
        match answer.map_err(|error| Self::failed(&error))? {
            Response::Vote(answer) => Ok(answer),
            _ => Err(self.mismatched()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}
