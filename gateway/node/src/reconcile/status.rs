//! Reports the state of a node's payloads to operators.
//!
//! It says whether a new node has its payloads yet, which payloads are missing, and which stores fail.

use super::Reconciler;
use super::lane::{Lane, OpenReason};
use crate::policy::settings::min_insync;
use crate::wanted::Origin;
use crate::{newcomers, newest, siblings};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::time::{sleep, timeout};
use waybill_connector::Lack;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_storage::files::{self, Readers};
use waybill_storage::journal::Journal;
use waybill_types::access::PartnerOperation;
use waybill_types::{Height, LedgerId, Membership, Offset};

/// The file in the data directory that marks a node which has never had all of its organisation's payloads.
const NEW_FILE: &str = "new";
const LOOK_EVERY: Duration = Duration::from_millis(100);
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new node waits for its vote. An organisation that has lost its majority cannot give it one, and the node
/// should still serve.
const VOTE_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_secs(5);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a node's payloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Set until a new node has its organisation's payloads.
    pub copying: Option<Copying>,
    /// The missing batches, summed over all partitions.
    pub shortfall: Shortfall,
    /// The stores that fail, each with its error.
    pub failing: Vec<(&'static str, String)>,
    /// What the [adoption](super::adoption) of dismissed nodes' payloads waits for, while it is not complete.
    pub adopting: Option<String>,
    /// Where too few of our nodes are up for `acks=all`.
    pub refusing: Option<Refusing>,
}

/// The topics on which `acks=all` is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusing {
    /// All topics, because no majority of our nodes that store payloads is up.
    Everywhere,
    /// This many topics, whose `min.insync.replicas` asks for more than a majority.
    Topics(usize),
}

/// How far a new node has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copying {
    /// Batches that it has got since its start.
    pub batches: u64,
    /// How many offsets it has yet to go through. `None` until it has the ledgers.
    pub offsets_left: Option<u64>,
}

/// How many of its organisation's sent and received batches a node lacks, by who may still have them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortfall {
    /// Another of our nodes may have them, and does not answer, or our own store fails.
    pub awaited: u64,
    /// None of our nodes has them. A partner may, and has not supplied them.
    pub at_partners: u64,
    /// Nobody has them.
    pub lost: u64,
}

#[derive(Default)]
pub(super) struct Known {
    copying: Option<Copying>,
    shortfalls: BTreeMap<(LedgerId, Origin), Shortfall>,
    failing: Vec<(&'static str, String)>,
}

/// Notes that a node is new if it has no journal yet. To be called before that is created.
pub fn mark_if_new(dir: &Path) -> io::Result<()> {
    if !matches!(Journal::first_segment_in(&crate::data_dir::journal(dir)), Ok(Some(_))) {
        fs::create_dir_all(dir)?;
        files::replace(
            &dir.join(NEW_FILE),
            b"This node is not ready until it has its organisation's payloads.\n",
            Readers::All,
        )?;
    }
    Ok(())
}

impl Known {
    pub fn of(dir: &Path) -> Self {
        Known { copying: dir.join(NEW_FILE).exists().then(Copying::default), ..Known::default() }
    }
}

impl Shortfall {
    /// Counts the missing batches in a lane. A single failure does not count as a loss, since the attempt may have
    /// raced with a rewrite.
    pub(super) fn of(lane: &Lane) -> Self {
        let mut shortfall = Shortfall::default();
        for run in lane.runs() {
            match run.open {
                OpenReason::Lacking(Lack::Lost) if run.attempts > 1 => shortfall.lost += run.batches,
                OpenReason::Lacking(Lack::AtPartners) => shortfall.at_partners += run.batches,
                OpenReason::Lacking(Lack::Unavailable) if run.attempts > 1 => shortfall.awaited += run.batches,
                _ => {}
            }
        }
        shortfall
    }
}

impl Reconciler {
    /// Returns the state of the node's payloads. It reads only memory.
    pub fn status(&self) -> Status {
        let refusing = self.refusing();
        let adopting = self.adoption.as_ref().and_then(|adoption| adoption.wait());
        let known = self.status.lock();
        let mut shortfall = Shortfall::default();
        for one in known.shortfalls.values() {
            shortfall.awaited += one.awaited;
            shortfall.at_partners += one.at_partners;
            shortfall.lost += one.lost;
        }
        Status { copying: known.copying, shortfall, failing: known.failing.clone(), adopting, refusing }
    }

    /// Whether a topic with these settings refuses `acks=all`, because too few of our nodes could store a copy.
    pub fn lacks_copies(&self, settings: &[(String, String)]) -> bool {
        !self.connector.reaches_all_takers() && self.connector.lacks_takers(min_insync(settings))
    }

    fn refusing(&self) -> Option<Refusing> {
        if self.connector.reaches_all_takers() {
            return None;
        }
        if self.connector.lacks_takers(1) {
            return Some(Refusing::Everywhere);
        }
        let system = self.node.global().system();
        let now_ms = self.node.clock().now_ms();
        let ours = system.topics().filter(|topic| topic.allows(self.node.org(), PartnerOperation::Write, now_ms));
        let minimums = ours.map(|topic| min_insync(&topic.policy.settings));
        let count = minimums.filter(|min| *min > 1 && self.connector.lacks_takers(*min)).count();
        (count > 0).then_some(Refusing::Topics(count))
    }

    pub(super) fn note_shortfall(&self, ledger: LedgerId, origin: Origin, shortfall: Shortfall) {
        let shortfalls = &mut self.status.lock().shortfalls;
        _ = if shortfall == Shortfall::default() {
            shortfalls.remove(&(ledger, origin))
        } else {
            shortfalls.insert((ledger, origin), shortfall)
        };
    }

    pub(super) fn note_copied(&self, batches: u64) {
        self.status.lock().copying.iter_mut().for_each(|copying| copying.batches += batches);
    }

    /// Waits while a new node copies payloads from our other nodes. Until that is done, the node would wrongly see
    /// partners' budgets as unused.
    pub(super) async fn await_siblings_copies(&self) {
        while self.status.lock().copying.is_some() && !siblings::connectors(&self.node).is_empty() {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Returns the log end and the last certified height of each ledger that may have batches of ours.
    ///
    /// Returns `None` until this node has all that the network had at the time of the call.
    async fn log_ends(&self) -> Option<Vec<(LedgerId, Offset, Height)>> {
        let node = &self.node;
        let global = self.node.global();
        newest::await_global(node, LEADER_TIMEOUT).await?;
        let system = global.system();
        system.roster().member(node.id())?;
        let ours = system.topics().filter(|topic| topic.parties().any(|org| org == node.org()));
        let mut ends = Vec::new();
        let following = node.following();
        for ledger in ours.flat_map(|topic| topic.ledgers()).filter(|it| !following.is_dormant(*it)).collect::<Vec<_>>()
        {
            let is_at_home = system.is_at_home(ledger.topic);
            let is_lost = |replicas: Arc<Membership>| system.roster().has_lost(&replicas);
            let is_orphan = !is_at_home && global.membership_of(ledger).is_some_and(is_lost);
            // Skip a ledger that has lost its replicas: its blocks come with the takeover, which must not wait for
            // itself. A removed owner makes no takeover, so its ledgers are not skipped.
            let has_owner = system.owner_of(ledger.topic).is_some_and(|owner| system.roster().part(owner).is_some());
            if is_orphan && (has_owner || !system.rules().know_stranded_ledgers()) {
                continue;
            }
            // Ask our other nodes: Raft brings nothing of a private topic, and only they may be left to supply a ledger
            // without replicas.
            let others = system.roster().nodes_of(node.org()).iter().map(|other| other.id);
            let asked =
                others.filter(|other| (is_at_home || is_orphan) && *other != node.id() && node.responds(*other));
            let told = join_all(asked.map(|other| node.height_at(other, ledger, LEADER_TIMEOUT))).await;
            let newest = if is_orphan { 0 } else { newest::height(node, ledger, LEADER_TIMEOUT).await };
            let height = told.into_iter().flatten().fold(newest, Ord::max);
            if height <= 1 {
                continue;
            }
            timeout(LEADER_TIMEOUT, node.replica(ledger)?.progress().wait_for(|it| it.executed >= height || it.halted))
                .await
                .ok()?
                .ok()?;
            let replica = node.replica(ledger)?;
            let certified = replica.progress().borrow().stable;
            ends.push((ledger, replica.reader.log_end_offset(), certified));
        }
        Some(ends)
    }

    /// How many offsets before `end` may have batches that another of our nodes can still give us.
    fn offsets_left(&self, ledger: LedgerId, end: Offset, certified: Height) -> u64 {
        if super::Source::of(&self.node, ledger).replica().is_none() {
            return 0;
        }
        let Some(partition) = self.partition(ledger) else { return end.unsigned_abs() };
        let global = self.node.global();
        // Our receipts are read from the global ledger.
        let received_end = match global.last_received(ledger, self.node.org()) {
            Ok(last) if global.whole_height(ledger) >= certified => last.map_or(0, |last| end.min(last + 1)),
            _ => return end.unsigned_abs(),
        };
        let received = {
            let copies = partition.copies.lock();
            awaited_before(received_end, Some(&copies.lane), copies.next)
        };
        let filling = partition.filling.lock();
        awaited_before(end, filling.lanes.get(self.node.org()), filling.next).max(received)
    }
}

/// How many offsets before `end` a lane has yet to see, or may still get from another of our nodes. `next` is where it
/// ends.
fn awaited_before(end: Offset, lane: Option<&Lane>, next: Offset) -> u64 {
    let is_awaited = |open, attempts| match open {
        OpenReason::Lacking(Lack::Lost) => attempts < 2,
        // The cleaner replaces the batch within seconds, if it can.
        OpenReason::Lacking(Lack::Outdated) => attempts < 5,
        open => matches!(open, OpenReason::Arriving | OpenReason::Lacking(Lack::Unavailable)),
    };
    let runs = lane.into_iter().flat_map(Lane::runs).filter(|run| is_awaited(run.open, run.attempts));
    let ranges =
        runs.map(|run| run.offsets.clone()).chain(lane.and_then(Lane::fresh)).chain(std::iter::once(next..end));
    ranges.map(|range| (range.end.min(end) - range.start).max(0).unsigned_abs()).sum()
}

/// Tells the organisation's other nodes, when they ask, whether [`await_payloads`] has returned.
pub(super) fn answer_siblings(reconciler: &Arc<Reconciler>) {
    let ours = reconciler.clone();
    newcomers::answer_siblings(&reconciler.node, move || ours.status.lock().copying.is_none());
}

/// Returns when a new node has all that its organisation had sent and received at its start, as far as that can be had
/// from its other nodes.
pub(super) async fn await_payloads(reconciler: Arc<Reconciler>) {
    if reconciler.status.lock().copying.is_none() {
        return;
    }
    await_copies(&reconciler).await;
    await_vote(&reconciler.node).await;
    // Only the organisation's ledger knows its private topics.
    let _ = reconciler.node.organisation_barrier(LEADER_TIMEOUT).await;
    let system = reconciler.node.global().system();
    if system.topics().any(|topic| topic.is_at_home()) {
        await_copies(&reconciler).await;
    }
    if let Err(error) = fs::remove_file(reconciler.dir.join(NEW_FILE)) {
        tracing::warn!(%error, dir = %reconciler.dir.display(), "the next start will treat this node as new again");
    }
    reconciler.status.lock().copying = None;
}

async fn await_copies(reconciler: &Reconciler) {
    let mut ends = None;
    loop {
        if ends.is_none() {
            ends = reconciler.log_ends().await;
        }
        let offsets_left = ends.as_ref().map(|ends| {
            ends.iter().map(|(ledger, end, certified)| reconciler.offsets_left(*ledger, *end, *certified)).sum()
        });
        if offsets_left == Some(0) {
            return;
        }
        reconciler.status.lock().copying.iter_mut().for_each(|copying| copying.offsets_left = offsets_left);
        sleep(LOOK_EVERY).await;
    }
}

/// Waits until a new node votes on the organisation ledger, and on the partitions that the organisation sequences
/// alone.
///
/// Once this node is ready, the operator may replace the next node, and those ledgers then need this node's vote.
async fn await_vote(node: &Node) {
    let has_vacancy = |replica: &ReplicaHandle| {
        let replicas = replica.membership();
        let left = node.roster().count_among(&replicas);
        replicas.is_only_of(node.org()) && (replicas.quorum()..replicas.size()).contains(&left)
    };
    let votes = || {
        let status = node.organisation_status().current();
        status.member && status.is_settled && !node.has_unstarted() && !node.replicas().iter().any(has_vacancy)
    };
    let waiting = async {
        while !votes() {
            sleep(LOOK_EVERY).await;
        }
    };
    if timeout(VOTE_TIMEOUT, waiting).await.is_err() {
        tracing::warn!(
            "this new node has no vote on its organisation's ledgers yet: replace no other node until it has"
        );
    }
}

/// Checks the stores periodically, and keeps the list of failing ones current. Never returns.
pub(super) async fn run_store_checks(reconciler: Arc<Reconciler>) {
    loop {
        let checks = reconciler.connector.stores().map(|(name, store)| async move {
            let checked = timeout(CHECK_TIMEOUT, store.check()).await;
            let error = checked
                .map_or(Some("it does not answer".to_owned()), |checked| checked.err().map(|error| error.to_string()));
            metrics::gauge!("waybill_connector_store_failing", "store" => name).set(u8::from(error.is_some()));
            Some((name, error?))
        });
        let failing = join_all(checks).await.into_iter().flatten().collect();
        reconciler.status.lock().failing = failing;
        waybill_tasks::tick(CHECK_EVERY).await;
    }
}
