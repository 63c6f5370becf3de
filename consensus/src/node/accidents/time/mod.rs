//! Decides whether the node's clock can be trusted for actions that cannot be undone.
//!
//! The clock falls into doubt when it jumps, after a long stop, or when most of the core disagrees with it. The doubt
//! ends when others agree with the clock, when an operator confirms it, or after [`DOUBT_DAYS_MAX`]. While it lasts,
//! nothing is removed by age, and access expires by the latest time that may be true.

mod judge;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use waybill_storage::hint::Hint;
use waybill_types::OrgId;

use super::history::History;
use super::stop_signal::StopSignal;
use crate::node::network::pings::Liveness;
use crate::node::network::roster::Network;
use crate::node::storage::small_file::SmallFile;
use crate::{Clock, wall_ms};
pub use judge::{DOUBT_DAYS_MAX, Doubt};
use judge::{JUMP_MS, Judge, Seen};
use waybill_links::Peers;

/// The largest offset that a correct clock may have. Replicas refuse each other's blocks from a difference of 60 s on,
/// which two clocks reach if each is off by this much in opposite directions.
pub const CLOCK_OFFSET_MS_MAX: u64 = 30_000;
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long after a start the core has to contradict the clock, before anything is removed.
const FIRST_PINGS_WITHIN: Duration = Duration::from_secs(3);
/// How often the time is stored. After a crash, a stop can look longer than it was by up to this much.
const STORE_EVERY: Duration = Duration::from_secs(3600);

/// The node's time, for decisions that depend on its being right.
pub struct Time {
    clock: Clock,
    file: SmallFile,
    judge: Mutex<Judge>,
    is_certain: AtomicBool,
    /// How far the true time may be ahead of the clock.
    behind_ms: AtomicU64,
}

/// The task that keeps [`Time`] up to date, with the parts that it needs.
#[derive(Clone)]
pub(crate) struct Watch {
    pub time: Arc<Time>,
    pub network: Arc<Network>,
    pub liveness: Arc<Liveness>,
    pub peers: Peers,
    pub history: Arc<History>,
    pub stop_signal: StopSignal,
}

impl Time {
    /// Loads the stored time. A new node has nothing to lose, so it need not wait to compare the core's clocks.
    pub(crate) fn open(dir: &Path, clock: Clock, is_new: bool) -> Self {
        let file = SmallFile::new(dir.join("time"));
        let judge = match file.try_load().or_log("the node doubts its clock") {
            Some(record) => Judge::start(record, clock.now_ms()),
            None => Judge::without_record(clock.now_ms()),
        };
        let is_certain = AtomicBool::new(is_new && judge.doubt.is_none());
        let behind_ms = AtomicU64::new(judge.record.certain_ms.saturating_sub(clock.now_ms()));
        Time { clock, file, judge: Mutex::new(judge), is_certain, behind_ms }
    }

    /// The clock's time, unless that is in doubt.
    pub fn certain_ms(&self) -> Option<u64> {
        self.is_certain.load(Ordering::Relaxed).then(|| self.clock.now_ms())
    }

    /// The time by which to judge ages before anything is removed. It is 0 while the clock is in doubt, so nothing is
    /// old.
    pub fn removal_ms(&self) -> u64 {
        self.certain_ms().unwrap_or(0)
    }

    /// The latest time that may be true. The expiry of access is judged by this time.
    pub fn latest_ms(&self) -> u64 {
        self.clock.now_ms() + self.behind_ms.load(Ordering::Relaxed)
    }

    /// Why the clock is in doubt.
    pub fn doubt(&self) -> Option<Doubt> {
        self.judge.lock().doubt
    }

    /// Waits until the clock is either certain or in doubt, which takes a few seconds after a start.
    pub async fn first_look(&self) {
        while self.certain_ms().is_none() && self.doubt().is_none() {
            waybill_tasks::tick(LOOK_EVERY).await;
        }
    }

    /// Ends a doubt because an operator has confirmed the clock.
    pub async fn confirm(&self) {
        self.judge.lock().confirm(self.clock.now_ms());
        self.store().await;
    }

    pub(crate) async fn store(&self) {
        let record = self.judge.lock().record;
        if let Err(error) = self.file.store(&record).await {
            tracing::warn!(%error, "cannot note the time, so the next start may doubt the clock");
        }
    }

    fn look(&self, seen: Seen, wall_ms: u64) {
        let mut judge = self.judge.lock();
        judge.look(seen);
        let latest_ms = judge.doubt.map_or(0, |_| wall_ms.max(judge.record.certain_ms + judge.record.doubted_for_ms));
        self.behind_ms.store(latest_ms.saturating_sub(seen.now_ms), Ordering::Relaxed);
        self.is_certain.store(judge.doubt.is_none(), Ordering::Relaxed);
    }
}

impl Watch {
    pub async fn run(self) {
        let time = &self.time;
        let started = Instant::now();
        let mut stored: Option<(Instant, Option<Doubt>)> = None;
        // The machine's clock minus the node's, as of the last jump.
        let mut known_skew_ms = 0;
        loop {
            waybill_tasks::tick(LOOK_EVERY).await;
            let now_ms = time.clock.now_ms();
            let wall_ms = wall_ms();
            let skew_ms = wall_ms as i64 - now_ms as i64;
            let has_jumped = skew_ms.abs_diff(known_skew_ms) > JUMP_MS;
            let mut offsets = self.offsets(has_jumped || time.certain_ms().is_none());
            let core_disagrees = self.core_disagrees(&offsets);
            // Ignore our own nodes, because they probably take their time from the same source.
            offsets.remove(self.network.org());
            let others_agree = agree_with(0, &offsets);
            if !others_agree && started.elapsed() < FIRST_PINGS_WITHIN {
                continue;
            }
            if has_jumped {
                known_skew_ms = skew_ms;
                self.history.on_clock_jump();
            }
            if skew_ms.unsigned_abs() > JUMP_MS && agree_with(skew_ms, &offsets) {
                self.stop_signal.restart("the machine's clock was corrected, and a node reads it only when it starts");
            }
            time.look(Seen { now_ms, has_jumped, others_agree, core_disagrees }, wall_ms);
            if stored.is_none_or(|(at, doubt)| at.elapsed() >= STORE_EVERY || doubt != time.doubt()) {
                stored = Some((Instant::now(), time.doubt()));
                time.store().await;
            }
        }
    }

    /// The offset from our clock, for each organisation of the core that responds and for our own other nodes. Members
    /// count only for a node that is alone in the core, and only to end a doubt.
    fn offsets(&self, is_in_doubt: bool) -> BTreeMap<OrgId, i64> {
        let roster = self.network.roster();
        let own = self.network.org();
        let asked: Vec<_> = if is_in_doubt { roster.must_be_heard(own).collect() } else { roster.core().collect() };
        let offset = |org: &OrgId| {
            let connected = roster.nodes_of(org).iter().filter(|node| self.peers.is_connected(node.id));
            let offsets = connected.filter_map(|node| self.liveness.contact(node.id)?.clock_offset_ms);
            Some((org.clone(), offsets.min_by_key(|offset_ms| offset_ms.unsigned_abs())?))
        };
        asked.into_iter().chain([own]).filter_map(offset).collect()
    }

    fn core_disagrees(&self, offsets: &BTreeMap<OrgId, i64>) -> bool {
        let roster = self.network.roster();
        let is_off =
            |org: &&OrgId| offsets.get(*org).is_some_and(|offset_ms| offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX);
        2 * roster.core().filter(is_off).count() > roster.core().count()
    }
}

/// Whether most of these clocks are this far ahead of ours.
fn agree_with(offset_ms: i64, offsets: &BTreeMap<OrgId, i64>) -> bool {
    2 * offsets.values().filter(|theirs| theirs.abs_diff(offset_ms) <= CLOCK_OFFSET_MS_MAX).count() > offsets.len()
}
