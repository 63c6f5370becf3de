//! Decides when a running node leaves a branch, and restarts the node to rewind its ledgers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use waybill_consensus::node::{Diverged, Node, REWINDS_FILE, Rewinds, SmallFile, pending_rewinds};
use waybill_identity::Peer;
use waybill_links::Service;
use waybill_storage::fault::Fault;
use waybill_tasks::{Tasks, blocking};
use waybill_types::{Codec, LedgerId, NodeId};

use super::hearing::{self, Answer, OldReleases, Question};
use super::system::SystemBranch;
use super::{Branch, Branches, Failure};
use crate::backup::RestoreCatchUp;
use crate::health::{Kind, Notices, Problem};
use crate::log_limiter::LogLimiter;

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
    catch_up: RestoreCatchUp,
    /// The branches that the node has not left yet. `None` once the node is about to restart.
    pending: Mutex<Option<BTreeMap<LedgerId, Pending>>>,
    /// What leaving them costs, as of the last look. It is kept apart, because `pending` is locked for long.
    cost: parking_lot::Mutex<Option<BranchCost>>,
}

/// What a node loses by leaving its branches.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BranchCost {
    /// Whether the branches have no records, so that consumers lose nothing.
    pub has_no_records: bool,
    /// Our partitions that the system ledger has lost, and that cannot be published again before rules 0.5.
    pub unpublishable: Vec<String>,
}

struct Pending {
    diverged: Diverged,
    /// The branch of the ledger that was taken over, followed by the partitions that depend on it. For an extract,
    /// there are only those partitions.
    branches: Vec<Branch>,
    /// What else changes, if that ledger is the system ledger.
    system: Option<SystemBranch>,
}

impl Pending {
    async fn read(node: &Node, diverged: Diverged) -> Result<Self, Failure> {
        let node = node.clone();
        blocking(move || {
            let Diverged { takeover, shared, extract } = &diverged;
            let mut branches = Vec::new();
            if extract.is_none() {
                let replica = node.replica(takeover.last.ledger).ok_or("the topic was deleted")?;
                branches.push(Branch::of_takeover(&node, &replica.reader, *shared, takeover.certified)?);
            }
            let is_system = takeover.last.ledger == LedgerId::SYSTEM;
            let system = is_system.then(|| SystemBranch::read(&node, &diverged, &mut branches)).transpose()?;
            Ok(Pending { diverged, branches, system })
        })
        .await
    }

    /// Whether the node may leave it unasked, because our organisation has signed nothing in it.
    fn is_free(&self, node: &Node) -> bool {
        // Rewinding a ledger that is cut also drops the receipts that we have kept from before the cut.
        let is_free = |it: &Branch| it.own_entries == 0 && node.global().cut_at(it.reader.ledger()).height == 0;
        self.system.as_ref().is_none_or(|system| system.own_entries == 0) && self.branches.iter().all(is_free)
    }

    /// Whether the core has listed another extract since this was read. Owners may have published topics again.
    fn is_outdated(&self, diverged: &Diverged) -> bool {
        let size = |diverged: &Diverged| diverged.extract.as_ref().map(|extract| extract.tree_size());
        size(&self.diverged) != size(diverged)
    }

    fn describe(&self) -> Vec<String> {
        match &self.system {
            Some(system) => system.describe(&self.branches),
            None => self.branches.iter().map(Branch::to_string).collect(),
        }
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
pub fn will_rewind(data_dir: &Path) -> Result<bool, Fault> {
    Ok(!pending_rewinds(data_dir)?.is_empty())
}

impl Follower {
    /// Starts the follower's task, and the services through which nodes show each other their branches.
    pub fn start(
        branches: Branches,
        data_dir: &Path,
        notices: Notices,
        keeps_erased: bool,
        catch_up: RestoreCatchUp,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let rewinds = SmallFile::new(data_dir.join(REWINDS_FILE));
        let pending = Mutex::new(Some(BTreeMap::new()));
        let cost = parking_lot::Mutex::default();
        let follower = Arc::new(Follower { branches, rewinds, notices, keeps_erased, catch_up, pending, cost });
        let showing = follower.clone();
        follower.node().services().register(Service::LeftOut, move |from, request| showing.clone().show(from, request));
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

    /// What leaving all branches would cost, or `None` if there is no branch.
    pub fn cost(&self) -> Option<BranchCost> {
        self.cost.lock().clone()
    }

    /// Keeps branches of halted replicas that no other organisation has seen, and has the next start carry out the
    /// rewinds. The payloads of `released` are destroyed only after that, so a crash never costs a record.
    pub async fn set_aside(&self, kept: &[Branch], released: &[Branch], rewinds: &Rewinds) -> Result<(), Failure> {
        let _turn = self.pending.lock().await;
        self.branches.keep(kept).await?;
        self.rewinds.store(rewinds).await?;
        self.branches.release_payloads(released).await
    }

    fn node(&self) -> &Node {
        &self.branches.ledgers.consensus
    }

    async fn run(self: Arc<Self>) {
        let failures = LogLimiter::default();
        let mut old_releases = OldReleases::new();
        let mut shown = BTreeSet::new();
        loop {
            waybill_tasks::tick(LOOK_EVERY).await;
            let rounds = [
                self.branches.submit_repeated().await,
                self.branches.destroy_exported().await,
                if self.keeps_erased { Ok(()) } else { self.branches.carry_out_erasures().await },
                self.look().await,
                self.note_branches_of_former_topics(&mut shown).await,
                self.branches.tell_successors().await,
                self.branches.submit_repeated_receipts().await,
                self.branches.hear_partners(self.catch_up.is_confirmed(), &mut old_releases).await,
            ];
            for error in rounds.into_iter().filter_map(Result::err) {
                if let Some(count) = failures.due((), Instant::now()) {
                    tracing::warn!(%error, count, "a branch that a takeover has left out cannot be dealt with yet");
                }
            }
        }
    }

    /// Answers a successor's [question](hearing).
    async fn show(self: Arc<Self>, from: Peer, request: Bytes) -> Option<Bytes> {
        let question = Question::from_bytes(&request).ok()?;
        let node = self.node().clone();
        let pending = self.pending.lock().await.as_ref()?.get(&LedgerId::SYSTEM).map(|it| it.diverged.clone());
        let terms = node.global().terms_of(LedgerId::SYSTEM)?;
        let has_followed = terms.of(question.replicas.epoch).is_some_and(|it| *it.membership == question.replicas);
        let has_told = self.branches.state.lock().await.untold.iter().all(|(successor, _)| *successor != from.node);
        if !has_told || !has_followed && pending.is_none() {
            return Some(Answer::None.to_bytes());
        }
        let extract = pending.and_then(|diverged| diverged.extract);
        let leaves = blocking(move || hearing::answer(&node, &from.org, &question, extract.as_deref())).await;
        let leaves = leaves.inspect_err(|error| tracing::error!(%error, "a successor is not shown its lost entries"));
        Some(leaves.ok().to_bytes())
    }

    /// Notes for their successors the restrictions in the branches on which we stay as a former reader. Nobody else may
    /// know of those erasures. `shown` has the ledgers and successors for which that is done.
    async fn note_branches_of_former_topics(&self, shown: &mut BTreeSet<(LedgerId, NodeId)>) -> Result<(), Failure> {
        for Diverged { takeover, shared, .. } in self.node().left_behind() {
            let ledger = takeover.last.ledger;
            let successor = takeover.successor.node;
            let Some(replica) = self.node().replica(ledger).filter(|_| !shown.contains(&(ledger, successor))) else {
                continue;
            };
            let node = self.node().clone();
            let certified = takeover.certified;
            let branch = blocking(move || Branch::of_takeover(&node, &replica.reader, shared, certified)).await?;
            self.branches.note_restrictions(successor, branch).await?;
            shown.insert((ledger, successor));
        }
        Ok(())
    }

    async fn look(&self) -> Result<(), Failure> {
        let node = self.node();
        let mut guard = self.pending.lock().await;
        let Some(pending) = guard.as_mut() else { return Ok(()) };
        let exists = |ledger| ledger == LedgerId::SYSTEM || node.replica(ledger).is_some();
        let all = node.diverged();
        pending.retain(|ledger, _| exists(*ledger) && all.iter().any(|it| it.takeover.last.ledger == *ledger));
        let known = pending.len();
        for diverged in all {
            let ledger = diverged.takeover.last.ledger;
            let successor = diverged.takeover.successor.node;
            if pending.get(&ledger).is_none_or(|known| known.is_outdated(&diverged)) && exists(ledger) {
                let found = Pending::read(node, diverged).await?;
                if found.diverged.extract.is_none() {
                    self.branches.note_restrictions(successor, found.branches[0].clone()).await?;
                }
                pending.insert(ledger, found);
            }
        }
        let all: Vec<_> = pending.values().flat_map(Pending::describe).collect();
        let systems = pending.values().filter_map(|pending| pending.system.as_ref());
        *self.cost.lock() = (!pending.is_empty()).then(|| BranchCost {
            has_no_records: pending.values().flat_map(|it| &it.branches).all(|branch| branch.offsets.is_empty()),
            unpublishable: systems.flat_map(|system| system.unpublishable.clone()).collect(),
        });
        self.notices.set(Kind::LeftOut, (!all.is_empty()).then(|| Problem::left_out(all)));
        // Wait until a pass finds no new branch, so that one restart covers all partitions of a successor.
        let is_complete = pending.len() == known;
        drop(guard);

        let now_ms = node.clock().now_ms();
        let lately = self.branches.state.lock().await.left_ms.iter().filter(|at_ms| now_ms < **at_ms + DAY_MS).count();
        if is_complete && lately < UNASKED_PER_DAY_MAX {
            self.leave(|pending| pending.is_free(node)).await?;
        }
        Ok(())
    }

    /// Leaves the branches that `is_chosen` selects, and restarts the node. Returns false if it selects none.
    async fn leave(&self, is_chosen: impl Fn(&Pending) -> bool) -> Result<bool, Failure> {
        let mut guard = self.pending.lock().await;
        let mut branches = Vec::new();
        let mut rewinds = Rewinds::new();
        let mut system = None;
        for pending in guard.iter_mut().flat_map(BTreeMap::values_mut).filter(|pending| is_chosen(pending)) {
            pending.halt(self.node()).await?;
            *pending = Pending::read(self.node(), pending.diverged.clone()).await?;
            if !is_chosen(pending) {
                continue;
            }
            system = system.or(pending.system.clone());
            branches.extend(pending.branches.iter().cloned());
            rewinds.extend(
                pending
                    .branches
                    .iter()
                    .map(|it| (it.reader.ledger(), it.shared.min(pending.diverged.takeover.certified))),
            );
        }
        if branches.is_empty() && system.is_none() {
            return Ok(false);
        }
        if let Some(system) = &system {
            rewinds.extend(&system.rewinds);
            system.keep_decisions(&self.branches).await?;
            system.keep_groups(&self.branches.ledgers).await?;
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
        if let Some(system) = system {
            system.adopt_extract(self.node()).await?;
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
