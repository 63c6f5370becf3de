//! Measures the load of this node and its peers, so that work can avoid slow nodes.
//!
//! A node measures only if its organisation has several nodes, and only from rules 0.2 on. Without measurements, no
//! node counts as slow. Measurements only choose among nodes that are all allowed to do the work: they never decide
//! what is sequenced or who may read.

mod report;
mod samples;

pub use report::{Report, Usage, Waits};

use parking_lot::Mutex;
use samples::Samples;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use waybill_types::{LedgerId, NodeId};

/// The number of consecutive unanswered probes after which a node counts as away.
const MISSED_MAX: u32 = 3;
/// The most partitions in a report.
const USED_MAX: usize = 4096;
/// How many reports list a partition after its last use. Peers poll for the newest report, so they can miss some.
const REPORTS_PER_USE: u8 = 10;
/// Differences below this are not worth acting on.
const MARGIN_MS: f64 = 25.0;

/// A node must have been slow for this long before leaders and primaries leave it. A move costs clients more than a
/// short fault does.
pub const LASTING: Duration = Duration::from_secs(15);

/// Whether a latency is so far above another that neither noise nor the cost of a change makes up for it.
pub fn is_clearly_worse(latency_ms: f64, other_ms: f64) -> bool {
    latency_ms > 1.5 * other_ms + MARGIN_MS
}

/// One node's measurements.
#[derive(Debug, Default)]
pub struct Load {
    is_measuring: AtomicBool,
    state: Mutex<State>,
    /// Recent usage, and how many more reports will list it. Has its own lock, because every request takes it.
    used: Mutex<HashMap<LedgerId, (Usage, u8)>>,
}

#[derive(Debug, Default)]
struct State {
    processor: Samples<12>,
    disk: Samples<12>,
    peers: BTreeMap<NodeId, Peer>,
    /// The newest report of this node and of each other node of our organisation.
    reports: BTreeMap<NodeId, Arc<Report>>,
}

#[derive(Debug, Default)]
struct Peer {
    round_trips: Samples<6>,
    /// How long work waits at the peer, according to its last answer.
    wait_us: u32,
    missed: u32,
}

impl Load {
    /// Whether this node measures.
    pub fn is_measuring(&self) -> bool {
        self.is_measuring.load(Ordering::Relaxed)
    }

    /// Notes that a client has used a partition here. If a produced batch is being acknowledged, `produced_at` is when
    /// it arrived.
    pub fn note_use(&self, ledger: LedgerId, produced_at: Option<Instant>) {
        if !self.is_measuring() {
            return;
        }
        let mut used = self.used.lock();
        if used.len() < USED_MAX || used.contains_key(&ledger) {
            let (usage, reports_left) = used.entry(ledger).or_insert((Usage::new(ledger), 0));
            *reports_left = REPORTS_PER_USE;
            usage.batches += u32::from(produced_at.is_some());
            usage.latency_sum_us += u64::from(produced_at.map_or(0, |at| microseconds(at.elapsed())));
        }
    }

    /// The newest report of each of our organisation's nodes that answers, this one included.
    pub fn reports(&self) -> BTreeMap<NodeId, Arc<Report>> {
        self.state.lock().reports.clone()
    }

    /// How long a node takes to react, seen from here: the round trip plus the time that work waits there. The result
    /// is infinite for a node that is away, and `None` if it is not known.
    pub fn latency_ms(&self, node: NodeId) -> Option<f64> {
        let state = self.state.lock();
        match state.peers.get(&node) {
            Some(peer) if peer.is_away() => Some(f64::INFINITY),
            Some(peer) => Some(milliseconds(peer.round_trips.typical()?.saturating_add(peer.wait_us))),
            // This is our own node. It counts as no nearer than the nearest peer, because if all peers are far away,
            // this node is the remote one.
            None => {
                let wait_us = state.reports.get(&node)?.waits.total_us();
                let nearest_us = state.round_trips().map(|(_, round_trip_us)| round_trip_us).min()?;
                Some(milliseconds(nearest_us.saturating_add(wait_us)))
            }
        }
    }

    /// The quickest of some nodes, if it is clearly quicker than `node`.
    pub fn better_than(&self, node: NodeId, others: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
        let latency_ms = self.is_measuring().then(|| self.latency_ms(node))??;
        let known = others.into_iter().filter_map(|other| Some((other, self.latency_ms(other)?)));
        let (best, best_ms) = known.min_by(|left, right| left.1.total_cmp(&right.1))?;
        is_clearly_worse(latency_ms, best_ms).then_some(best)
    }

    /// Moves the nodes that are clearly slower than the quickest to the end, and otherwise keeps their order.
    pub fn slow_last(&self, nodes: &mut [NodeId]) {
        if self.is_measuring() {
            let all = nodes.to_vec();
            nodes.sort_by_cached_key(|node| self.better_than(*node, all.iter().copied()).is_some());
        }
    }

    /// Whether a node has stopped answering.
    pub fn is_away(&self, node: NodeId) -> bool {
        self.state.lock().peers.get(&node).is_some_and(Peer::is_away)
    }

    /// Whether work waits clearly longer here than at a peer.
    pub(crate) fn is_busier_than(&self, node: NodeId) -> bool {
        let state = self.state.lock();
        let peer = state.peers.get(&node).filter(|peer| peer.missed == 0 && peer.round_trips.typical().is_some());
        let waits = state.waits().zip(peer);
        waits.is_some_and(|(own, peer)| is_clearly_worse(milliseconds(own.total_us()), milliseconds(peer.wait_us)))
    }

    /// Whether the median round trip to `nodes` is clearly longer from `me` than from `other`. Only our organisation's
    /// nodes report their round trips.
    pub(crate) fn is_farther_than(&self, me: NodeId, other: NodeId, nodes: &[NodeId]) -> bool {
        let state = self.state.lock();
        let median_ms = |from: NodeId| {
            let known = &state.reports.get(&from)?.round_trips_us;
            let others = nodes.iter().filter(|node| **node != from);
            let mut round_trips_us: Vec<_> = others.map(|node| known.get(node).copied().unwrap_or(u32::MAX)).collect();
            round_trips_us.sort_unstable();
            round_trips_us.get(round_trips_us.len().checked_sub(1)? / 2).copied().map(milliseconds)
        };
        median_ms(me).zip(median_ms(other)).is_some_and(|(own_ms, other_ms)| is_clearly_worse(own_ms, other_ms))
    }

    /// Whether this node has any wait or round trip by which it could be clearly worse than another.
    pub(crate) fn may_be_slow(&self) -> bool {
        let state = self.state.lock();
        let mut times_us = state.round_trips().map(|(_, time_us)| time_us).chain(state.waits().map(Waits::total_us));
        times_us.any(|time_us| is_clearly_worse(milliseconds(time_us), 0.0))
    }

    /// How long work waits on this node. `None` just after the start, while there are too few samples.
    pub(crate) fn waits(&self) -> Option<Waits> {
        self.state.lock().waits()
    }

    /// Records how long a probe of this node has waited for a processor, and in the journal's queue.
    pub(crate) fn on_own_probe(&self, processor: Duration, disk: Duration) {
        let mut state = self.state.lock();
        state.processor.add(microseconds(processor));
        state.disk.add(microseconds(disk));
    }

    /// Records a peer's answer to a probe. Only nodes of our organisation include a report.
    pub(crate) fn on_answer(&self, node: NodeId, round_trip: Duration, wait_us: u32, report: Option<Report>) {
        let mut state = self.state.lock();
        let peer = state.peers.entry(node).or_default();
        if peer.is_away() {
            *peer = Peer::default();
        }
        peer.round_trips.add(microseconds(round_trip));
        peer.wait_us = wait_us;
        peer.missed = 0;
        state.reports.extend(report.map(|report| (node, Arc::new(report))));
    }

    /// A peer has not answered a probe within this time.
    pub(crate) fn on_no_answer(&self, node: NodeId, waited: Duration) {
        let mut state = self.state.lock();
        let peer = state.peers.entry(node).or_default();
        peer.round_trips.add(microseconds(waited));
        peer.missed = peer.missed.saturating_add(1);
        if peer.is_away() {
            state.reports.remove(&node);
        }
    }

    /// Forgets the nodes that are not `kept`.
    pub(crate) fn retain(&self, kept: impl Fn(NodeId) -> bool) {
        let mut state = self.state.lock();
        state.peers.retain(|node, _| kept(*node));
        state.reports.retain(|node, _| kept(*node));
    }

    /// Starts or stops measuring.
    pub(crate) fn set_measuring(&self, is_measuring: bool) {
        if self.is_measuring.swap(is_measuring, Ordering::Relaxed) && !is_measuring {
            self.retain(|_| false);
        }
    }

    /// Makes our next report, with the batches since the last one.
    pub(crate) fn report(&self, me: NodeId, primary_of: impl Fn(LedgerId) -> Option<NodeId>) {
        let mut used = Vec::new();
        self.used.lock().retain(|ledger, (usage, reports_left)| {
            used.push(std::mem::replace(usage, Usage::new(*ledger)));
            *reports_left -= 1;
            *reports_left > 0
        });
        used.iter_mut().for_each(|usage| usage.primary = primary_of(usage.ledger));
        let mut state = self.state.lock();
        let Some(waits) = state.waits() else { return };
        let number = state.reports.get(&me).map_or(0, |last| last.number.wrapping_add(1));
        let report = Report { number, waits, round_trips_us: state.round_trips().collect(), used };
        state.reports.insert(me, Arc::new(report));
    }
}

impl State {
    fn waits(&self) -> Option<Waits> {
        Some(Waits { processor_us: self.processor.typical()?, disk_us: self.disk.typical()? })
    }

    fn round_trips(&self) -> impl Iterator<Item = (NodeId, u32)> {
        let there = self.peers.iter().filter(|(_, peer)| !peer.is_away());
        there.filter_map(|(node, peer)| Some((*node, peer.round_trips.typical()?)))
    }
}

impl Peer {
    fn is_away(&self) -> bool {
        self.missed >= MISSED_MAX
    }
}

fn microseconds(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

/// Converts the microseconds of a [`Report`].
pub fn milliseconds(time_us: u32) -> f64 {
    f64::from(time_us) / 1000.0
}

#[cfg(test)]
mod tests;
