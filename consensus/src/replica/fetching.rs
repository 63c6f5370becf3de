//! Fetches blocks and snapshots from other nodes, and decides when to ask again and which node to ask first.
//!
//! A learner asks when a replica announces blocks that it has not pushed. It does not poll, so that an idle ledger
//! costs nothing.

use super::pushes::{EarlyPushes, Push};
use super::wake::{Wake, Waker};
use crate::replica::catch_up::{self, Fetched, Wanted};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::partition::{Head, Reader};
use waybill_ledger::scrutiny::Scrutiny;
use waybill_links::Peers;
use waybill_storage::journal::Journal;
use waybill_tasks::{BoxFuture, Tasks, contain};
use waybill_types::{Certificate, Height, Membership, NodeId};

/// How long a node without a vote waits after nobody had any blocks.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The longest pause before blocks that could not be verified are fetched again. The pause grows because forged blocks
/// will never verify.
const UNVERIFIED_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Runs one fetch at a time. (A ledger that catches up while the replica votes ahead of it has another one, see
/// `Ahead`.)
pub(super) struct Fetching {
    peers: Peers,
    journal: Arc<Journal>,
    reader: Reader,
    waker: Waker,
    tasks: Tasks,
    is_underway: bool,
    retry_at: Option<Instant>,
    /// The highest block that a replica has announced to this learner.
    announced: Height,
    /// The replica that announced it.
    announced_by: Option<NodeId>,
    /// When we last found that nobody had the announced blocks.
    misled_at: Option<Instant>,
    /// How long to wait the next time that fetched blocks cannot be verified.
    unverified_pause: Duration,
    early: EarlyPushes,
}

/// A snapshot, or the blocks to ask for if nobody had a useful one.
pub(super) struct FetchedSnapshot {
    pub(super) found: Option<(Head, Certificate)>,
    pub(super) target: Height,
    pub(super) candidates: Vec<NodeId>,
}

impl Fetching {
    pub(super) fn new(peers: Peers, journal: Arc<Journal>, reader: Reader, waker: Waker, tasks: Tasks) -> Self {
        Fetching {
            peers,
            journal,
            reader,
            waker,
            tasks,
            is_underway: false,
            retry_at: None,
            announced: 0,
            announced_by: None,
            misled_at: None,
            unverified_pause: RETRY_INTERVAL,
            early: EarlyPushes::default(),
        }
    }

    pub(super) fn is_underway(&self) -> bool {
        self.is_underway
    }

    /// Starts a fetch. Returns false if one is under way.
    pub(super) fn begin(&mut self) -> bool {
        !std::mem::replace(&mut self.is_underway, true)
    }

    pub(super) fn end(&mut self) {
        self.is_underway = false;
    }

    /// Fetches certified blocks, and wakes the task with them.
    pub(super) fn fetch_blocks(&self, wanted: Wanted, wake_with: fn(Option<Fetched>) -> Wake) {
        let peers = self.peers.clone();
        let journal = self.journal.clone();
        let reader = self.reader.clone();
        self.start(Box::pin(async move { catch_up::fetch(&peers, &journal, &reader, wanted).await }), wake_with);
    }

    /// Fetches the certificate of an epoch's last block, given the epoch's replicas and the block's height.
    pub(super) fn fetch_end(
        &self,
        membership: Arc<Membership>,
        last: Height,
        candidates: Vec<NodeId>,
        scrutiny: Scrutiny,
    ) {
        let peers = self.peers.clone();
        let journal = self.journal.clone();
        let reader = self.reader.clone();
        let fetch = async move {
            catch_up::fetch_end(&peers, &journal, &reader, &scrutiny, membership, last, candidates).await
        };
        self.start(Box::pin(fetch), Wake::Fetched);
    }

    /// Fetches a snapshot of more than `least` blocks, certified by these replicas at their checkpoint interval.
    pub(super) fn fetch_snapshot(
        &self,
        membership: Arc<Membership>,
        checkpoint_interval: u64,
        least: Height,
        target: Height,
        candidates: Vec<NodeId>,
    ) {
        let peers = self.peers.clone();
        let reader = self.reader.clone();
        let asked = candidates.clone();
        let fetch = async move {
            catch_up::fetch_snapshot(&peers, &reader, membership, checkpoint_interval, asked, least).await
        };
        let wake_with = move |found| Wake::FetchedSnapshot(Box::new(FetchedSnapshot { found, target, candidates }));
        self.start(Box::pin(fetch), wake_with);
    }

    /// Runs a fetch as a job. A fetch that panics counts as having found nothing, and is repeated, because a peer's
    /// answer must not be able to halt the replica.
    fn start<T: Send + 'static>(
        &self,
        fetch: BoxFuture<'static, Option<T>>,
        wake_with: impl FnOnce(Option<T>) -> Wake + Send + 'static,
    ) {
        let waker = self.waker.clone();
        self.tasks.job("fetch", async move { waker.wake(wake_with(contain("fetch", fetch).await.ok().flatten())) });
    }

    /// Wakes the task as if no peer had any blocks, because the next ones are in our own journal. Wakes that are
    /// already queued run first.
    pub(super) fn go_on_without_blocks(&mut self) {
        self.is_underway = true;
        self.waker.wake(Wake::Fetched(None));
    }

    /// Like `go_on_without_blocks`, for a ledger that catches up while the replica votes ahead of it.
    pub(super) fn go_on_behind_without_blocks(&self) {
        self.waker.wake(Wake::FetchedBehind(None));
    }

    /// When to ask for blocks again.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn set_retry(&mut self, at: Option<Instant>) {
        self.retry_at = at;
    }

    /// Schedules another fetch, after no peer had any blocks.
    pub(super) fn retry_later(&mut self) {
        self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
    }

    /// Schedules a retry if a fetch has ended with [`Fetched::Unverified`]. A new node may learn the missing key a
    /// moment later, and on an idle ledger nobody would announce those blocks again.
    pub(super) fn on_verdict(&mut self, is_unverified: bool) {
        if is_unverified {
            self.retry_by(Instant::now() + self.unverified_pause);
            self.unverified_pause = UNVERIFIED_PAUSE_MAX.min(self.unverified_pause * 2);
        } else {
            self.unverified_pause = RETRY_INTERVAL;
        }
    }

    /// Asks again at this time at the latest.
    pub(super) fn retry_by(&mut self, at: Instant) {
        self.retry_at = Some(self.retry_at.map_or(at, |before| before.min(at)));
    }

    /// Whether a replica has announced blocks that this learner lacks.
    pub(super) fn lags(&self, executed: Height) -> bool {
        self.announced > executed
    }

    /// Handles a certificate that a replica announces to this learner. Returns whether to ask for blocks now.
    pub(super) fn on_announced(
        &mut self,
        by: NodeId,
        certificate: &Certificate,
        executed: Height,
        members: &Membership,
    ) -> bool {
        let height = certificate.checkpoint.height;
        // A certificate of a later epoch cannot be verified until our ledger knows that epoch's replicas.
        if height <= self.announced.max(executed)
            || certificate.verify_by(members, waybill_ledger::signatures::verify).is_err()
        {
            return false;
        }
        self.announced = height;
        self.announced_by = Some(by);
        let misled_at = self.misled_at.filter(|at| at.elapsed() < RETRY_INTERVAL);
        if let Some(at) = misled_at {
            self.retry_by(at + RETRY_INTERVAL);
        }
        misled_at.is_none()
    }

    /// Notes that this learner has executed pushed blocks up to this height.
    pub(super) fn on_pushed(&mut self, executed: Height) {
        self.announced = self.announced.max(executed);
    }

    /// Keeps a push that may continue the fetch that is under way.
    pub(super) fn keep_early(&mut self, push: Push) {
        self.early.keep(push);
    }

    pub(super) fn take_early(&mut self) -> impl Iterator<Item = Push> + use<> {
        self.early.take()
    }

    /// Handles the end of a learner's fetch: it has copied blocks up to `executed` or, without `progress`, no peer had
    /// any. Returns whether to ask for more now.
    pub(super) fn on_copied(&mut self, progress: bool, executed: Height) -> bool {
        if !progress {
            self.announced_by = None;
        }
        let lags = self.lags(executed);
        if progress && (lags || self.announced == 0) {
            return true;
        }
        self.announced = executed;
        if lags {
            // The announcement may be dishonest: ask once more, later.
            self.misled_at = Some(Instant::now());
            self.retry_by(Instant::now() + RETRY_INTERVAL);
        }
        false
    }

    /// Sorts the node that announced the blocks first.
    pub(super) fn likeliest_first(&self, mut candidates: Vec<NodeId>) -> Vec<NodeId> {
        candidates.sort_by_key(|node| Some(*node) != self.announced_by);
        candidates
    }
}
