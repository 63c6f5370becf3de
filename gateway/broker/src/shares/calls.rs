//! This module defines a gateway's requests to the groups' coordinator, and forwards them when another node
//! coordinates.
//!
//! A link answers only a few calls at a time. Further calls would hold up the link's votes, and the Raft messages that
//! acknowledgements wait for. So requests are bundled into at most [`CALLS_MAX`] concurrent calls, and no request waits
//! for records to arrive.

use super::Shares;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::timeout;
use waybill_consensus::node::Node;
use waybill_groups::share::{Acknowledgement, Acquired, Budget, Holder, LockError, Unserved};
use waybill_links::Service;
use waybill_node::coordination::CoordinatorState;
use waybill_tasks::Tasks;
use waybill_types::{Codec, LedgerId, Offset, codec_enum, codec_struct};

const CALLS_MAX: usize = 4;
/// The most requests in one call.
const TOGETHER_MAX: usize = 64;
/// How long the coordinator has to answer a request. The caller waits longer than this, so that it never starts a new
/// call while the coordinator is still working on one that it has given up.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// One request of one member. Its gateway has authorised it.
#[derive(Clone)]
pub(super) struct Call {
    pub group: String,
    pub holder: Holder,
    pub step: Step,
}
codec_struct!(Call { group, holder, step });

#[derive(Clone)]
pub(super) enum Step {
    Acquire(Demand),
    Acknowledge(Vec<(LedgerId, Vec<Acknowledgement>)>),
    Report(Vec<(LedgerId, Unserved)>),
    Release,
}
codec_enum!(Step { 1 => Acquire(it), 2 => Acknowledge(it), 3 => Report(it), 4 => Release });

pub(super) enum Reply {
    Acquired(Acquisition),
    Acknowledged(Vec<Option<LockError>>),
    Done,
    NoGroup,
    /// The coordinator did not answer. The requested change may still have been made.
    Unavailable,
}
codec_enum!(Reply { 1 => Acquired(it), 2 => Acknowledged(it), 3 => Done, 4 => NoGroup, 5 => Unavailable });

/// What one fetch wants.
#[derive(Clone, Debug)]
pub struct Demand {
    /// The partitions, in the order in which they may use the budget.
    pub partitions: Vec<Wanted>,
    /// The limit for all the partitions together.
    pub budget: Budget,
    /// Nothing is acquired unless about this much is available.
    pub bytes_min: u64,
    /// Whether the ends are last stable offsets, and aborted batches count as gaps.
    pub reads_committed: bool,
}
codec_struct!(Demand { partitions, budget, bytes_min, reads_committed });

/// A partition, and the offsets that the gateway could serve of it.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// The partition's ledger.
    pub ledger: LedgerId,
    /// The number of partitions in its topic.
    pub partition_count: u32,
    /// The log start.
    pub start: Offset,
    /// The offset at which the partition ends for the group.
    pub end: Offset,
    /// Whether the group has subscribed before the topic was there, and so begins at its start.
    pub is_early: bool,
}
codec_struct!(Wanted { ledger, partition_count, start, end, is_early });

/// The answer to a [`Demand`].
#[derive(Clone, Debug, Default)]
pub struct Acquisition {
    /// The acquired records, for each partition of the demand.
    pub partitions: Vec<Vec<Acquired>>,
    /// Whether the coordinator's node is behind the gateway's node in any of the partitions.
    pub is_behind: bool,
}
codec_struct!(Acquisition { partitions, is_behind });

type Queued = (Call, oneshot::Sender<Reply>);

/// Takes requests to the coordinator.
pub(super) struct Forwarder(mpsc::Sender<Queued>);

impl Forwarder {
    pub fn start(node: Node, coordinator: watch::Receiver<CoordinatorState>, tasks: &Tasks) -> Self {
        let (queue, queued) = mpsc::channel(CALLS_MAX * TOGETHER_MAX);
        let state = (node, coordinator, Arc::new(Mutex::new(queued)));
        tasks.restarting("share-calls", state, |(node, coordinator, queued)| async move {
            join_all((0..CALLS_MAX).map(|_| forward(&node, &coordinator, &queued))).await;
        });
        Forwarder(queue)
    }

    pub async fn call(&self, call: Call) -> Reply {
        let (to, reply) = oneshot::channel();
        // If the node has stopped, the reply's sender is dropped.
        let _ = self.0.send((call, to)).await;
        reply.await.unwrap_or(Reply::Unavailable)
    }
}

async fn forward(node: &Node, coordinator: &watch::Receiver<CoordinatorState>, queued: &Mutex<mpsc::Receiver<Queued>>) {
    let mut together = Vec::new();
    while queued.lock().await.recv_many(&mut together, TOGETHER_MAX).await > 0 {
        let (calls, waiting): (Vec<_>, Vec<_>) = together.drain(..).unzip();
        let mut coordinator = coordinator.clone();
        let state @ CoordinatorState::Elsewhere(other) = *coordinator.borrow() else { continue };
        let answer = tokio::select! {
            answer = node.call(other, Service::ShareGroups, calls.to_bytes(), CALL_TIMEOUT) => answer,
            _ = coordinator.wait_for(|now| *now != state) => continue,
        };
        let replies = answer.ok().and_then(|answer| Vec::<Reply>::from_bytes(&answer).ok());
        for (to, reply) in waiting.into_iter().zip(replies.unwrap_or_default()) {
            // The client may have gone.
            let _ = to.send(reply);
        }
    }
}

pub(super) fn answer_siblings(shares: &Arc<Shares>) {
    let weak = Arc::downgrade(shares);
    shares.ledgers.consensus.services().register(Service::ShareGroups, move |_, request| {
        let shares = weak.upgrade();
        async move {
            let shares = &*shares?;
            let answer =
                |call| async { timeout(ANSWER_WITHIN, shares.answer(call)).await.unwrap_or(Reply::Unavailable) };
            Some(join_all(Vec::<Call>::from_bytes(&request).ok()?.into_iter().map(answer)).await.to_bytes())
        }
    });
}
