//! Determines whether this node is fit to serve clients, and what is wrong around it.
//!
//! A *fault* is this node's own, and makes `/readyz` answer 503. A *warning* is about other nodes, one partition or one
//! task. A warning must not change the status, because all nodes would see it at once, and a load balancer would drop
//! them all.
//!
//! | module | holds |
//! |---|---|
//! | `problem` | what can be wrong, in words |
//! | `peers` | the other nodes, and this node's clock against theirs |
//! | `last_seen` | when each partner was last connected |
//! | `catch_up` | when clients are let in, and whether the node has fetched what it missed |
//! | [`disk`] | free space |
//! | `in_sync` | which replicas of a partition keep up: Kafka's ISR |
//! | `quorums` | which partitions cannot be written, and which nodes they wait for |
//! | `progress` | the ledgers and consumers that are stuck |
//! | `endings` | when the alerts about halted replicas and differing clocks are over |
//! | `safety` | what the loss of one disk would cost |

mod catch_up;
pub mod disk;
mod endings;
mod in_sync;
mod last_seen;
mod peers;
mod problem;
mod progress;
mod quorums;
mod safety;

pub use catch_up::Startup;
pub use in_sync::InSync;
pub use last_seen::LastSeen;
pub use peers::{Peer, clock_offset_ms, peers};
pub use problem::{Health, Kind, Notices, Problem, some_of};
pub use progress::ConsumerWait;
pub use quorums::{Awaited, Quorums, Stall, Unwritable, WaitError};
pub use safety::{cost_of_a_lost_disk, risk_to_system_ledger};
pub use waybill_consensus::node::{CLOCK_OFFSET_MS_MAX, Waiter};

use crate::backup::{Reopening, RestoreCatchUp, describe};
use crate::ledgers::Ledgers;
use crate::reconcile::{Reconciler, Status};
use catch_up::Stage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use waybill_consensus::node::Selection;
use waybill_types::LedgerId;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A problem is logged when it has lasted this long. Every start and stop of a network brings shorter ones.
const LOG_AFTER: Duration = Duration::from_secs(3);
/// How often the log repeats a problem that lasts.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// Watches one node. Clones share their state.
#[derive(Clone)]
pub struct Monitor {
    /// Tracks the partitions that cannot sequence anything now.
    pub quorums: Arc<Quorums>,
    /// Whether writing the audit log fails. The audit log sets it.
    pub audit_log_fails: Arc<AtomicBool>,
    /// The warnings that other tasks have found.
    pub notices: Notices,
    ledgers: Ledgers,
    reconciler: Option<Arc<Reconciler>>,
    restore_catch_up: RestoreCatchUp,
    stage: watch::Sender<Stage>,
    lagging: in_sync::Lagging,
    halted: Arc<parking_lot::Mutex<Selection>>,
}

impl Monitor {
    /// The node counts as starting until [`run`](Self::run) is called.
    pub fn new(
        ledgers: Ledgers,
        reconciler: Option<Arc<Reconciler>>,
        restore_catch_up: RestoreCatchUp,
        startup: Startup,
    ) -> Self {
        let halted = Selection::new(&ledgers.consensus, |_, replica| replica.progress().borrow().halted);
        let stage = startup.0;
        let lagging = Default::default();
        let quorums = Arc::new(Quorums::new(ledgers.consensus.clone()));
        Monitor {
            quorums,
            audit_log_fails: Arc::default(),
            notices: Notices::default(),
            ledgers,
            reconciler,
            restore_catch_up,
            stage,
            lagging,
            halted: Arc::new(halted.into()),
        }
    }

    /// Everything that is wrong now. Reads only memory.
    pub fn check(&self) -> Health {
        let node = &self.ledgers.consensus;
        let peers = peers(node);
        let stage = *self.stage.borrow();
        let offset_ms = clock_offset_ms(&peers);
        let is_off = |offset_ms: i64| offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX;
        let halted = self.halted.lock().replicas();
        let halted_partitions = halted.iter().filter(|replica| replica.ledger != LedgerId::SYSTEM).count();
        let away: Vec<_> = peers.iter().filter(|peer| peer.counts && !peer.connected).collect();
        // Compare each clock with the median, so that a node with a wrong clock does not blame all others.
        let against_median = |peer: &Peer| Some((peer.clone(), peer.clock_offset_ms?.saturating_add(offset_ms)));
        let others = peers.iter().filter(|peer| !peer.is_self);
        let wrong_clocks: Vec<_> =
            others.filter_map(against_median).filter(|(_, offset_ms)| is_off(*offset_ms)).collect();
        let Status { copying, shortfall, failing, adopting, refusing } =
            self.reconciler.as_ref().map(|it| it.status()).unwrap_or_default();
        let faults = [
            peers.iter().all(|peer| !peer.is_self).then(Problem::left),
            self.is_refused(&peers).then(Problem::refused),
            is_off(offset_ms).then(|| Problem::clock(offset_ms)),
            (halted.len() > halted_partitions).then(Problem::system_halted),
            (stage == Stage::Starting).then(Problem::starting),
            (stage == Stage::CatchingUp).then(Problem::behind),
            copying.filter(|_| stage == Stage::Current).map(Problem::copying),
        ];
        let failed = node.tasks().failed();
        let unwritable = self.quorums.unwritable();
        let withheld = self.restore_catch_up.withheld(node);
        let reopening = Reopening::find(node, &self.restore_catch_up);
        let system = self.ledgers.system();
        let is_removed = system.roster().are_we_removed();
        let exists = |ledger: LedgerId| ledger == LedgerId::SYSTEM || system.topic(ledger.topic).is_some();
        let stalled = node.waits().stalled(|ledger| exists(ledger) && !system.is_frozen(ledger.topic));
        let stalled =
            Vec::from_iter(stalled.iter().map(|(ledger, reason)| format!("{}: {reason}", describe(&system, *ledger))));
        let warnings = [
            is_removed.then(|| Problem::removed(node.org())),
            (!away.is_empty()).then(|| Problem::peers_away(&away)),
            (!system.roster().are_we_alone() && self.lacks_quorum(&peers)).then(Problem::no_quorum),
            (!node.reaches_organisation_majority()).then(Problem::no_majority),
            (!unwritable.is_empty()).then(|| Problem::unwritable(&unwritable, node.org())),
            (!wrong_clocks.is_empty()).then(|| Problem::peer_clocks(&wrong_clocks)),
            (halted_partitions > 0).then(|| Problem::partitions_halted(halted_partitions)),
            (!failed.is_empty()).then(|| Problem::tasks_failed(&failed)),
            refusing.map(Problem::too_few_copies),
            // An organisation's nodes often share a bucket or a database.
            (!failing.is_empty()).then(|| Problem::stores_failing(&failing)),
            adopting.as_deref().map(Problem::adopting),
            (shortfall.awaited + shortfall.at_partners > 0).then(|| Problem::payloads_missing(shortfall)),
            (shortfall.lost > 0).then(|| Problem::payloads_lost(shortfall.lost)),
            (!reopening.is_empty() && !system.awaits_rejoining(LedgerId::SYSTEM.topic))
                .then(|| Problem::restored(&withheld, &reopening)),
            self.audit_log_fails.load(Ordering::Relaxed).then(Problem::audit_log_failing),
            (!stalled.is_empty()).then(|| Problem::stalled(stalled)),
            node.time().doubt().map(|doubt| Problem::time_doubted(doubt, self.ledgers.now_ms())),
        ];
        Health {
            faults: faults.into_iter().flatten().collect(),
            warnings: warnings.into_iter().flatten().chain(self.notices.all()).collect(),
        }
    }

    /// Whether most of the core refuses our links. That is all that a node sees if it was removed while it was down or
    /// slow.
    fn is_refused(&self, peers: &[Peer]) -> bool {
        let refuses_us = |peer: &&Peer| self.ledgers.consensus.links().refuses_us(peer.node);
        let counting = peers.iter().filter(|peer| peer.counts);
        let refusing: BTreeSet<_> = counting.clone().filter(refuses_us).map(|peer| &peer.org).collect();
        let is_member = self.ledgers.consensus.is_member();
        let all: BTreeSet<_> =
            counting.map(|peer| &peer.org).filter(|org| !is_member || **org != self.ledgers.org).collect();
        2 * refusing.len() > all.len()
    }

    /// Whether too few replicas of the system ledger are connected.
    fn lacks_quorum(&self, peers: &[Peer]) -> bool {
        let replicas = self.ledgers.consensus.system_replicas();
        peers.iter().filter(|peer| peer.connected && replicas.index_of(peer.node).is_some()).count() < replicas.quorum()
    }

    /// Which replicas are in sync now.
    pub fn in_sync(&self) -> InSync {
        InSync::new(&self.quorums, &self.lagging)
    }

    /// Waits until the node can serve reads, with or without the others.
    pub async fn serves_reads(&self) {
        // The wait cannot fail, because we hold the channel's sender.
        let _ = self.stage.subscribe().wait_for(|stage| *stage != Stage::Starting).await;
    }

    /// Whether the node lacks nothing that it could get from others.
    pub fn is_current(&self) -> bool {
        *self.stage.borrow() == Stage::Current
    }

    /// Whether the node has a system ledger, and is in touch with the network.
    pub fn has_joined(&self) -> bool {
        catch_up::has_joined(&self.ledgers.consensus)
    }

    /// Waits until the node [has joined](Self::has_joined), and a little longer if it is about to become ready.
    pub async fn joined(&self) {
        catch_up::joined(&self.ledgers).await;
        let mut stage = self.stage.subscribe();
        let ready = async {
            let _ = stage.wait_for(|stage| *stage == Stage::Current).await;
            while self.reconciler.as_ref().is_some_and(|it| it.status().copying.is_some()) {
                tokio::time::sleep(CHECK_INTERVAL / 50).await;
            }
        };
        let _ = tokio::time::timeout(catch_up::CONTACT_TIME, ready).await;
    }

    /// Waits until the node has all that it can get of what the others have now.
    pub async fn catch_up(&self) {
        catch_up::catch_up(&self.ledgers.consensus, catch_up::CONTACT_TIME).await;
    }

    /// Keeps the state current, and logs problems, until the node stops.
    pub async fn run(self) {
        let _watches = [endings::watch_halts(&self), endings::watch_clocks(&self.ledgers.consensus)];
        tokio::select! {
            () = catch_up::run(&self.ledgers, &self.stage) => {}
            () = in_sync::run(&self.quorums, &self.lagging) => {}
            () = progress::run(&self.ledgers.consensus, &self.quorums, &self.notices) => {}
            () = self.log_problems() => {}
        }
    }

    async fn log_problems(&self) {
        // For each present problem: when to log it next, and whether it has been logged.
        let mut known = BTreeMap::<Kind, (Instant, bool)>::new();
        let node = self.ledgers.node;
        loop {
            waybill_tasks::tick(if known.is_empty() { LOG_AFTER } else { CHECK_INTERVAL }).await;
            let health = self.check();
            let now = Instant::now();
            let mut before = std::mem::take(&mut known);
            for problem in health.problems() {
                let (mut due, mut is_logged) = before.remove(&problem.kind).unwrap_or((now + LOG_AFTER, false));
                if due <= now {
                    tracing::warn!(%node, problem = <&str>::from(problem.kind), ready = health.is_ready(), "{problem}");
                    due = now + LOG_AGAIN_AFTER;
                    is_logged = true;
                }
                known.insert(problem.kind, (due, is_logged));
            }
            for (kind, _) in before.into_iter().filter(|(_, (_, is_logged))| *is_logged) {
                tracing::info!(%node, problem = <&str>::from(kind), ready = health.is_ready(), "the problem is resolved");
            }
        }
    }
}
