//! Runs one partition's replica.
//!
//! A replica is a task that owns the PBFT core and the ledger, and a handle through which the rest of the node uses it.
//!
//! ```text
//!  submissions --\                                   /--> journal (records, in order; one sync for all partitions)
//!  messages -------> task: core.handle -> outputs ---+--> peers (messages)
//!  persisted ----/                                   \--> partition.apply -> waiters, progress, flush to the archive
//! ```
//! The task never blocks on the disk or the network: results arrive through its channels.
//!
//! A panic in the task, or in the replay before it, halts this replica like any other fault. It must not end the
//! process: every replica executes the same blocks, so one bad block would bring down the nodes of all organisations,
//! again at each start.
//!
//! # Layout
//! The task owns one struct per role and routes events between them. The fields of a role are private to its module.
//!
//! | module | role | owns |
//! |---|---|---|
//! | `voting` | votes on the next blocks | the PBFT core of the current epoch, its configuration and inputs |
//! | `recorder` | writes to the journal | our stream, its bodies' positions, and the unexecuted ones (`decided`) |
//! | `execution` | executes decided blocks | the ledger, and its flushes to the archive |
//! | `ahead` | executes decided blocks while the ledger is far behind | a state that started from a peer's snapshot |
//! | `submitting` | puts our node's entries into envelopes | their pacing, signing key and callers (`waiters`) |
//! | `relaying` | on a learner, sends these envelopes to replicas | the envelopes that are not executed yet |
//! | `fetching` | asks other nodes for blocks and snapshots | the running fetch, when to retry, and whom to ask first |
//! | `announcing` | sends certificates to the anchor, learners and stragglers | the channel to the anchor |
//! | `deferring` | says up to which batch upkeep is due | the batches whose evidence is deferred |
//! | `accusations` | submits proofs against dishonest replicas | which replicas were accused |
//! | `overhead` | bounds accepted entries that append nothing | each origin's credit |
//! | `participants` | knows the ledger's nodes | past, present and future replicas, and learners |
//!
//! | module | purpose |
//! |---|---|
//! | `task` | the loop, and the routes between roles |
//! | `start` | recovers a replica from the journal and the archive |
//! | `catch_up` | the calls for blocks, cuts and snapshots: asking, verifying and answering |
//! | `pushes` | certified blocks that learners get without asking |
//! | `inbox`, `wake` | how other nodes and background work reach the task |
//! | `turns` | how the partitions of a node take turns to submit |
//! | `pacer` | whether batches come so steadily that upkeep is deferred, and until when |
//! | `busy_partitions` | whether so many partitions are busy that upkeep should wait |
//! | `refill` | the batches that producers are expected to send after an acknowledgement |
//! | `records` | the format of the journal's records, and how they are read back |
//! | `term`, `events` | what a core needs for an epoch, and what it reports |

mod accusations;
mod ahead;
mod announcing;
mod busy_partitions;
pub(crate) mod catch_up;
mod checks;
mod decided;
mod deferring;
mod events;
mod execution;
mod fetching;
mod inbox;
mod overhead;
mod pacer;
mod participants;
mod pushes;
mod recorder;
mod records;
mod refill;
mod relaying;
mod start;
mod submitting;
mod task;
mod term;
mod turns;
mod voting;
mod waiters;
mod wake;

pub use busy_partitions::BusyPartitions;
pub use deferring::{Deferral, Upkeep};
pub use pacer::DEFERRED_MAX;
pub(crate) use pacer::Pacer;
pub use participants::Members;
pub(crate) use participants::Placement;
#[cfg(test)]
pub(crate) use records::fetched_record;
pub(crate) use records::void_record;
pub use records::{Recovered, stream_of};
pub use refill::Refill;
pub use start::StartError;
pub(crate) use start::{ReplicaParts, start};
pub(crate) use turns::Turns;

use inbox::Inbox;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tracing::Span;
use waybill_ledger::partition::Reader;
use waybill_pbft::{View, primary_of};
use waybill_types::{ClusterId, Codec, Height, LedgerEntry, LedgerId, Membership, NodeId, OrgId, Outcome};

/// Why a replica has to stop permanently.
#[derive(Debug)]
struct Halt(String);

/// A submitted entry, and the channel for its outcome.
#[derive(Debug)]
pub(crate) struct Submission {
    pub(crate) entry: LedgerEntry,
    pub(crate) outcome: oneshot::Sender<Executed>,
    /// Set if the entry is evidence, so that a flush of deferred evidence waits for its outcome.
    deferral: Option<Deferral>,
}

impl Submission {
    pub(crate) fn new(entry: LedgerEntry) -> (Self, oneshot::Receiver<Executed>) {
        let (outcome, executed) = oneshot::channel();
        (Submission { entry, outcome, deferral: None }, executed)
    }
}

/// The result of a submitted entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Executed {
    /// The state machine's decision.
    pub outcome: Outcome,
    /// The block's time, in milliseconds since 1970.
    pub time_ms: u64,
}

/// The size of an entry if its kind can be large. The other kinds are small and frequent, so they are not
/// measured.
fn bytes_if_large(entry: &LedgerEntry) -> usize {
    match entry {
        LedgerEntry::Config(_)
        | LedgerEntry::System(_)
        | LedgerEntry::Reconfigure(_)
        | LedgerEntry::Admit(_)
        | LedgerEntry::Rewrite(_)
        | LedgerEntry::DropFiles(_)
        | LedgerEntry::LoadContract(_)
        | LedgerEntry::Decide(_) => entry.to_bytes().len(),
        _ => 0,
    }
}

/// A replica's progress and role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last executed block.
    pub executed: Height,
    /// The last block under a certificate.
    pub stable: Height,
    /// The next offset.
    pub high_watermark: i64,
    /// The view we vote in.
    pub view: View,
    /// Whether we are a replica of the current epoch.
    pub member: bool,
    /// Whether we follow the certified blocks without voting. Our submissions then go through the replicas.
    pub learner: bool,
    /// Whether we are the view's primary.
    pub primary: bool,
    /// Whether other nodes are known to be ahead of us.
    pub behind: bool,
    /// Whether the replica has stopped permanently, because a block cannot be executed, its result differs from the
    /// certified one, or the task has panicked.
    pub halted: bool,
    /// Whether it has halted because its ledger has, or would get, two histories.
    pub forked: bool,
    /// On a learner, the incarnation and number of our oldest envelope that is not sequenced yet.
    pub relayed: Option<(u64, u64)>,
}

impl Progress {
    /// Whether we keep the ledger, as a replica or as a learner.
    pub fn takes_part(&self) -> bool {
        self.member || self.learner
    }
}

/// Why a submission has no outcome. After `Abandoned` or `TimedOut`, the ledger may still execute the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The queue is full. The caller may retry.
    #[error("too many ledger entries are waiting for this partition's cluster")]
    Busy,
    /// This node has left the ledger, or has not joined it yet.
    #[error("this node is neither a replica of the partition now nor a learner")]
    NotAMember,
    /// The replica has stopped.
    #[error("this partition's replica has stopped")]
    Stopped,
    /// The entry does not fit in a block.
    #[error("the ledger entry is too large: {0} bytes, and at most {ENTRY_BYTES_MAX} can be sequenced")]
    TooLarge(usize),
    /// The replica accepted the entry, but then stopped, left the ledger or gave the entry up.
    #[error("this partition's replica has stopped waiting for the ledger entry")]
    Abandoned,
    /// The replica accepted the entry, but had not executed it by the deadline.
    #[error("the partition's cluster did not answer in time")]
    TimedOut,
}

/// The largest entry that can be submitted. It fits in an envelope along with others, and that envelope fits in a
/// block.
pub(crate) const ENTRY_BYTES_MAX: usize = 512 << 10;

/// A running replica, as the rest of the node sees it.
#[derive(Clone, Debug)]
pub struct ReplicaHandle(Arc<Replica>);

impl std::ops::Deref for ReplicaHandle {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.0
    }
}

/// What the handles of a replica share.
#[derive(Debug)]
pub struct Replica {
    /// The id of the ledger that this replica keeps.
    pub ledger: LedgerId,
    /// The PBFT cluster that sequences the ledger.
    pub cluster: ClusterId,
    /// The current and former replicas, and the learners.
    pub members: watch::Receiver<Members>,
    /// Read access to the ledger.
    pub reader: Reader,
    /// The batches that producers are expected to send next.
    pub refill: Refill,
    /// Says which of the ledger's upkeep is due, and which is deferred.
    pub upkeep: Upkeep,
    /// The busy partitions of this node.
    pub busy_partitions: Arc<BusyPartitions>,
    /// The last block of which the journal had a certificate when the replica started.
    certified_at_start: Height,
    /// See [`oldest_unanswered`](Self::oldest_unanswered). It is not part of the progress, whose watchers it would
    /// wake.
    oldest_unanswered: Arc<AtomicU64>,
    /// Whether this node must sign nothing for the ledger, because the network has not admitted it.
    pub(crate) is_frozen: AtomicBool,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) submissions: mpsc::Sender<Submission>,
    pub(crate) progress: watch::Receiver<Progress>,
    span: Span,
}

impl ReplicaHandle {
    /// The span that names the node, the topic and the partition in the log. Work on this partition enters it.
    pub fn span(&self) -> Span {
        self.span.clone()
    }

    /// The replicas of the epoch in force.
    pub fn membership(&self) -> Arc<Membership> {
        waybill_tasks::preemption_point();
        self.members.borrow().current.clone()
    }

    /// The primary of the view in which we vote. `None` if we do not vote, because learners do not know the view.
    pub fn primary(&self) -> Option<NodeId> {
        let Progress { member, view, .. } = *self.progress.borrow();
        let members = self.membership();
        let index = member.then(|| primary_of(self.ledger, members.size(), view))?;
        members.members.get(usize::from(index)).map(|primary| primary.node)
    }

    /// Tells the replica to fetch the blocks that it lacks up to this height, which the global ledger has reached.
    pub fn catch_up_to(&self, height: Height) {
        self.inbox.anchored(height);
    }

    /// The blocks that this node once had, or knew to be certified, and now lacks.
    pub fn lost_blocks(&self) -> Option<RangeInclusive<Height>> {
        Some(self.reader.executed_height() + 1..=self.certified_at_start).filter(|heights| !heights.is_empty())
    }

    /// Halts the replica, because a takeover has left out some of its blocks. They can still be read.
    pub fn stop_on_branch(&self) {
        self.inbox
            .forked("the partition was taken over without blocks that this node has: see `waybill recover`".into());
    }

    /// Whether this replica has halted and `org` alone sequenced its ledger, so that any node of `org` may be the
    /// successor. A halted replica does not learn of new nodes.
    pub(crate) fn may_be_taken_over_by(&self, org: &OrgId) -> bool {
        self.progress.borrow().halted && self.reader.membership().is_only_of(org)
    }

    /// A number for our oldest envelope that is not executed yet.
    pub fn oldest_unanswered(&self) -> Option<u64> {
        self.oldest_unanswered.load(Ordering::Relaxed).checked_sub(1)
    }

    /// Whether a node is or was one of the ledger's replicas, or learns from them.
    pub fn concerns(&self, node: NodeId) -> bool {
        self.members.borrow().concern(node)
    }

    /// Whether a node may fetch blocks from this height to the end of its epoch. It may if it currently keeps the
    /// ledger, or if it sequenced that height and needs to see how its epoch ended. A former replica is not entitled to
    /// later blocks.
    pub(crate) fn may_copy(&self, node: NodeId, from: Height) -> bool {
        self.keeps_it(node) || self.reader.membership_at(from).index_of(node).is_some()
    }

    /// Whether a node is a current replica or a learner.
    pub(crate) fn keeps_it(&self, node: NodeId) -> bool {
        let members = self.members.borrow();
        members.current.index_of(node).is_some() || members.learn(node)
    }

    /// Submits an entry. Entries are sequenced in the order of submission. The receiver gets the outcome once the entry
    /// is executed here, which on a learner is once it is certified. The receiver only fails if the replica stops or
    /// leaves.
    pub fn submit(&self, entry: LedgerEntry) -> Result<oneshot::Receiver<Executed>, SubmitError> {
        let Progress { member, learner, halted, .. } = *self.progress.borrow();
        if !member && !learner && !halted || self.is_frozen.load(Ordering::Relaxed) {
            return Err(SubmitError::NotAMember);
        }
        #[cfg(feature = "misbehave")]
        if crate::misbehave::withholds(&entry) {
            return Err(SubmitError::Stopped);
        }
        let bytes = bytes_if_large(&entry);
        if bytes > ENTRY_BYTES_MAX {
            return Err(SubmitError::TooLarge(bytes));
        }
        let is_evidence = matches!(
            entry,
            LedgerEntry::Retrieve(_) | LedgerEntry::Receive(_) | LedgerEntry::Commit(_) | LedgerEntry::RecordRoots(_)
        );
        let (submission, executed) = Submission::new(entry);
        match self
            .submissions
            .try_send(Submission { deferral: is_evidence.then(|| self.upkeep.submitted()), ..submission })
        {
            Ok(()) => Ok(executed),
            Err(mpsc::error::TrySendError::Full(_)) => Err(SubmitError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(SubmitError::Stopped),
        }
    }

    /// Submits once, and waits for the outcome until the deadline.
    pub async fn order(&self, entry: LedgerEntry, deadline: Instant) -> Result<Outcome, SubmitError> {
        let executed = executed_by(deadline, self.submit(entry)?).await?;
        Ok(executed.outcome)
    }

    /// Watches the replica's progress. It signals for each block executed from now on.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        waybill_tasks::preemption_point();
        let mut progress = self.progress.clone();
        // Otherwise the first wait would return at once for an earlier change.
        progress.mark_unchanged();
        progress
    }
}

/// Waits until the deadline for the outcome of an entry, on the receiver that [`ReplicaHandle::submit`] has returned.
pub async fn executed_by(deadline: Instant, executed: oneshot::Receiver<Executed>) -> Result<Executed, SubmitError> {
    let answer = timeout_at(deadline, executed).await.map_err(|_| SubmitError::TimedOut)?;
    answer.map_err(|_| SubmitError::Abandoned)
}
