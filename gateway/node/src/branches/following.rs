//! Decides when a running node leaves a branch, and restarts the node to rewind its ledgers.

use super::branch::repeated;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use waybill_ledger::global::CheckedListing;
use waybill_ledger::state_machine::SystemState;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use waybill_consensus::node::{Diverged, Node, REWINDS_FILE, Rewinds, SmallFile};
use waybill_links::Service;
use waybill_tasks::{Tasks, blocking};
use waybill_types::{Codec, LedgerEntry, LedgerId};

use super::{Branch, Branches, Failure};
use crate::health::{Kind, Notices, Problem};
use crate::log_limiter::LogLimiter;
use waybill_types::plural::count;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How often in a day the node leaves branches without an operator. Leaving restarts the node, so a partner must not be
/// able to cause it at will.
const UNASKED_PER_DAY_MAX: usize = 4;
const HALTED_WITHIN: Duration = Duration::from_secs(10);
const DAY_MS: u64 = 24 * 3_600_000;

/// Follows the takeovers that have left out blocks of this node.
pub struct Follower {
    branches: Branches,
    rewinds: SmallFile,
    notices: Notices,
    keeps_erased: bool,
    /// The branches that the node has not left yet. `None` once the node is about to restart.
    pending: Mutex<Option<BTreeMap<LedgerId, Pending>>>,
}

struct Pending {
    diverged: Diverged,
    /// The branch of the ledger that was taken over, followed by the partitions that depend on it. For an extract,
    /// there are only those partitions.
    branches: Vec<Branch>,
}

impl Pending {
    async fn read(node: &Node, diverged: Diverged) -> Result<Self, Failure> {
        let node = node.clone();
        blocking(move || {
            let Diverged { takeover, shared, extract } = &diverged;
            if let Some(extract) = extract {
                return Ok(Pending { branches: unknown_to(&node, extract.state())?, diverged });
            }
            let replica = node.replica(takeover.last.ledger).ok_or("the topic was deleted")?;
            let branch = Branch::of_takeover(&node, &replica.reader, *shared, takeover.certified)?;
            Ok(Pending { branches: with_dependants(&node, branch)?, diverged })
        })
        .await
    }

    /// Our own changes that a takeover has left out of our extract of the system ledger.
    fn own_changes(&self) -> impl Iterator<Item = &LedgerEntry> {
        self.diverged.extract.iter().flat_map(|extract| extract.own_left_out())
    }

    fn describe(&self) -> impl Iterator<Item = String> {
        let own = Some(self.own_changes().count()).filter(|count| *count > 0);
        let own = own.map(|own| format!("the system ledger: {} of ours", count(own, "change")));
        own.into_iter().chain(self.branches.iter().map(Branch::to_string))
    }

    /// Halts the affected partitions. Partitions that depend on a branch of the system ledger have accepted writes
    /// until now.
    async fn halt(&self, node: &Node) -> Result<(), Failure> {
        let partitions =
            self.branches.iter().map(|branch| branch.reader.ledger()).filter(|ledger| *ledger != LedgerId::SYSTEM);
        for replica in partitions.filter_map(|ledger| node.replica(ledger)) {
            replica.stop_on_branch();
            let mut progress = replica.progress().clone();
            // A replica that has ended takes no writes either.
            let _ = timeout(HALTED_WITHIN, progress.wait_for(|progress| progress.halted))
                .await
                .map_err(|_| "a partition has not stopped yet")?;
        }
        Ok(())
    }
}

/// Whether the next start in this data directory will rewind any ledger.
pub fn will_rewind(data_dir: &Path) -> bool {
    SmallFile::new(data_dir.join(REWINDS_FILE)).load::<Rewinds>().is_some_and(|rewinds| !rewinds.is_empty())
}

/// Returns a branch, followed by the branches that depend on it.
///
/// Each partition that was registered in a branch of the system ledger is returned too, as a branch from its first
/// block. The exception is our own partitions that were private before, which are published again.
pub fn with_dependants(node: &Node, branch: Branch) -> Result<Vec<Branch>, Failure> {
    let ledger = branch.reader.ledger();
    let shared = branch.shared;
    let mut branches = vec![branch];
    if ledger == LedgerId::SYSTEM {
        branches.extend(unknown_to(node, &node.global().system_at(shared)?)?);
    }
    Ok(branches)
}

/// Returns our partitions that the given state of the system ledger does not know, each as a branch from its first
/// block.
fn unknown_to(node: &Node, system: &Arc<SystemState>) -> Result<Vec<Branch>, Failure> {
    let system = system.with_home(&node.organisation().home());
    let mut replicas = node.replicas();
    replicas.retain(|replica| replica.ledger != LedgerId::SYSTEM && system.membership(replica.ledger).is_none());
    Ok(replicas.iter().map(|replica| Branch::after(node, &replica.reader, 0)).collect::<Result<_, _>>()?)
}

impl Follower {
    /// Starts the follower's task, and the service through which other followers show us their branches.
    pub fn start(
        branches: Branches,
        data_dir: &Path,
        notices: Notices,
        keeps_erased: bool,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let rewinds = SmallFile::new(data_dir.join(REWINDS_FILE));
        let follower =
            Arc::new(Follower { branches, rewinds, notices, keeps_erased, pending: Mutex::new(Some(BTreeMap::new())) });
        let hearing = follower.clone();
        follower.node().services().register(Service::Branch, move |from, request| {
            let follower = hearing.clone();
            async move {
                let heard = follower.branches.hear(Codec::from_bytes(&request).ok()?).await;
                heard
                    .inspect_err(|error| tracing::debug!(%from, %error, "blocks are not taken"))
                    .ok()
                    .map(|()| true.to_bytes())
            }
        });
        tasks.restarting("branches", follower.clone(), Follower::run);
        follower
    }

    /// Leaves all branches at an operator's command. Returns the directory of their files, or `None` if there was no
    /// branch.
    pub async fn leave_all(&self) -> Result<Option<&Path>, Failure> {
        Ok(self.leave(|_| true).await?.then(|| self.branches.dir()))
    }

    fn node(&self) -> &Node {
        &self.branches.ledgers.consensus
    }

    async fn run(self: Arc<Self>) {
        let failures = LogLimiter::default();
        loop {
            waybill_tasks::tick(LOOK_EVERY).await;
            let rounds = [
                self.branches.submit_repeated().await,
                self.branches.destroy_exported().await,
                if self.keeps_erased { Ok(()) } else { self.branches.carry_out_erasures().await },
                self.look().await,
                self.branches.tell_successors().await,
            ];
            for error in rounds.into_iter().filter_map(Result::err) {
                if let Some(count) = failures.due((), Instant::now()) {
                    tracing::warn!(%error, count, "a branch that a takeover has left out cannot be dealt with yet");
                }
            }
        }
    }

    async fn look(&self) -> Result<(), Failure> {
        let node = self.node();
        let mut guard = self.pending.lock().await;
        let Some(pending) = guard.as_mut() else { return Ok(()) };
        let exists = |ledger| ledger == LedgerId::SYSTEM || node.replica(ledger).is_some();
        pending.retain(|ledger, _| exists(*ledger));
        let known = pending.len();
        for diverged in node.diverged() {
            let ledger = diverged.takeover.last.ledger;
            let successor = diverged.takeover.successor.node;
            if !pending.contains_key(&ledger) && exists(ledger) {
                let found = Pending::read(node, diverged).await?;
                if found.diverged.extract.is_none() {
                    self.branches.note_restrictions(successor, found.branches[0].clone()).await?;
                }
                pending.insert(ledger, found);
            }
        }
        let all: Vec<_> = pending.values().flat_map(Pending::describe).collect();
        self.notices.set(Kind::LeftOut, (!all.is_empty()).then(|| Problem::left_out(all)));
        // Wait until a pass finds no new branch, so that one restart covers all partitions of a successor.
        let is_complete = pending.len() == known;
        drop(guard);

        let now_ms = node.clock().now_ms();
        let lately = self.branches.state.lock().await.left_ms.iter().filter(|at_ms| now_ms < **at_ms + DAY_MS).count();
        if is_complete && lately < UNASKED_PER_DAY_MAX {
            // Rewinding a ledger that is cut also drops the receipts that we have kept from before the cut.
            let is_free =
                |branch: &Branch| branch.own_entries == 0 && node.global().cut_at(branch.reader.ledger()).height == 0;
            self.leave(|pending| pending.own_changes().next().is_none() && pending.branches.iter().all(is_free))
                .await?;
        }
        Ok(())
    }

    /// Replaces our extract of the system ledger, and notes which of our changes are to be submitted again.
    async fn follow_extract(&self, extract: Arc<CheckedListing>) -> Result<(), Failure> {
        let again = extract.own_left_out().filter_map(|entry| repeated(self.node(), entry.clone(), 0));
        let again: Vec<_> = again.map(|entry| (LedgerId::SYSTEM, entry)).collect();
        self.branches.change(|state| state.repeated.extend(again)).await?;
        let global = self.node().global().clone();
        Ok(blocking(move || global.adopt(&extract)).await?)
    }

    /// Leaves the branches that `is_chosen` selects, and restarts the node. Returns false if it selects none.
    async fn leave(&self, is_chosen: impl Fn(&Pending) -> bool) -> Result<bool, Failure> {
        let mut guard = self.pending.lock().await;
        let mut branches = Vec::new();
        let mut rewinds = Rewinds::new();
        let mut extract = None;
        for pending in guard.iter_mut().flat_map(BTreeMap::values_mut).filter(|pending| is_chosen(pending)) {
            pending.halt(self.node()).await?;
            *pending = Pending::read(self.node(), pending.diverged.clone()).await?;
            if !is_chosen(pending) {
                continue;
            }
            extract = extract.or(pending.diverged.extract.clone());
            branches.extend(pending.branches.iter().cloned());
            rewinds.extend(
                pending
                    .branches
                    .iter()
                    .map(|it| (it.reader.ledger(), it.shared.min(pending.diverged.takeover.certified))),
            );
        }
        if branches.is_empty() && extract.is_none() {
            return Ok(false);
        }
        self.branches.keep(&branches).await?;
        self.branches.release_payloads(&branches).await?;
        let now_ms = self.node().clock().now_ms();
        self.branches
            .change(|state| {
                state.left_ms.retain(|at_ms| now_ms < at_ms + DAY_MS);
                state.left_ms.push(now_ms);
            })
            .await?;
        self.rewinds.store(&rewinds).await?;
        if let Some(extract) = extract {
            self.follow_extract(extract).await?;
        }
        *guard = None;
        let destroyed = self.branches.destroy_exported().await;
        branches.iter().for_each(
            |branch| tracing::warn!(%branch, dir = %self.branches.dir().display(), "a branch is kept in files"),
        );
        self.node().restart("it follows a takeover that has left out some of its blocks");
        destroyed.map(|()| true)
    }
}
