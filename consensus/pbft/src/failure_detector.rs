//! This module decides how long a node waits for each leader, based on all of the node's partitions.
//!
//! A single partition cannot tell a faulty leader from a busy machine, but the node can. If its own work is late, or
//! other leaders are just as slow, a view change would only add to the load. A leader's own speed does not affect its
//! timeout, so it cannot raise the timeout by slowing down gradually, or hide one starved partition behind many fast
//! ones.
//!
//! | the leader | timeout |
//! |---|---|
//! | has been silent for the base timeout plus our own delay | [`SILENT_MS`] |
//! | otherwise | the adaptive timeout, at most [`TIMEOUT_MS_MAX`] |
//!
//! The adaptive timeout is the base timeout plus our own delay, or four times the median time to execution under the
//! other leaders, whichever is longer.
//!
//! Unless the leader is silent, the timeout is also at least the base plus three round trips to a quorum of the
//! replicas.
//!
//! Timeouts only decide when a view ends, never what is executed.

use crate::{Input, Output, Replica, Signatures};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::ops::DerefMut;
use waybill_types::membership::quorum;
use waybill_types::{Membership, NodeId};

/// How often a node pings its peers and probes its own delay.
pub const PING_INTERVAL_MS: u64 = 250;
/// The timeout for a silent leader. Failed views double it as usual, so that a slow network still settles on a view.
pub const SILENT_MS: u64 = 100;
/// The longest timeout, before failed views double it.
pub const TIMEOUT_MS_MAX: u64 = 10_000;
/// How many times slower than the others a leader may be.
const SLOWER_MAX: u64 = 4;
/// How many queues a block passes through: submit, pre-prepare, prepare, sync and commit, plus a margin.
const HOPS: u64 = 8;
/// How many round trips a leader gets on top of the base timeout: two for a block, and one for a lost packet.
const ROUND_TRIPS: u64 = 3;
/// How many measurements of each kind are kept.
const SAMPLES_MAX: usize = 16;

/// A node's measurements of its own delay and of its peers. All times are in milliseconds on one clock.
#[derive(Debug)]
pub struct FailureDetector {
    base_ms: u64,
    /// How late the last probes were.
    delays: Samples,
    /// When the next probe should be back.
    probe_due: Option<u64>,
    /// When we last heard from each peer whose silence counts.
    heard: BTreeMap<NodeId, u64>,
    /// Times to execution, by leader.
    executions: BTreeMap<NodeId, Samples>,
    round_trips_ms: BTreeMap<NodeId, u64>,
}

impl FailureDetector {
    /// `base_ms` is the timeout on an idle machine.
    pub fn new(base_ms: u64) -> Self {
        FailureDetector {
            base_ms,
            delays: Samples::default(),
            probe_due: None,
            heard: BTreeMap::new(),
            executions: BTreeMap::new(),
            round_trips_ms: BTreeMap::new(),
        }
    }

    /// Records that a probe has passed through this node's CPU and disk queues. The next is due `pause_ms` later.
    pub fn on_probe(&mut self, now: u64, pause_ms: u64) {
        if let Some(due) = self.probe_due.replace(now + pause_ms) {
            self.delays.add(now, now.saturating_sub(due));
        }
    }

    /// Starts counting a peer's silence, because it sends pings or cannot be reached.
    pub fn expect(&mut self, peer: NodeId, now: u64) {
        self.heard.entry(peer).or_insert(now);
    }

    /// Stops counting a peer's silence, because it may run a release without pings.
    pub fn exempt(&mut self, peer: NodeId) {
        self.heard.remove(&peer);
    }

    /// Records that a message arrived from a peer.
    pub fn on_heard(&mut self, peer: NodeId, now: u64) {
        self.heard.entry(peer).and_modify(|at| *at = now);
    }

    /// Records the round trip to a peer.
    pub fn on_round_trip(&mut self, peer: NodeId, round_trip_ms: u64) {
        self.round_trips_ms.insert(peer, round_trip_ms);
    }

    /// The round trip to a peer, if it is measured.
    pub fn round_trip_ms(&self, peer: NodeId) -> Option<u64> {
        self.round_trips_ms.get(&peer).copied()
    }

    /// The longest round trip to any peer.
    pub fn longest_round_trip_ms(&self) -> u64 {
        self.round_trips_ms.values().copied().max().unwrap_or(0)
    }

    /// The round trip within which this node reaches a quorum of some replicas, which may include itself. The faulty
    /// ones cannot raise it by pretending to be far, since a quorum does not need them.
    pub fn quorum_round_trip_ms(&self, replicas: &Membership) -> u64 {
        let to = |node| self.round_trip_ms(node).unwrap_or(0);
        let mut round_trips_ms: Vec<u64> = replicas.members.iter().map(|member| to(member.node)).collect();
        round_trips_ms.sort_unstable();
        round_trips_ms.get(quorum(replicas.size()).saturating_sub(1)).copied().unwrap_or(0)
    }

    /// Returns the lower bound that network distance puts on a leader's timeout, or 0 if the leader is silent.
    pub(crate) fn distant_timeout_ms(&self, leader: NodeId, replicas: &Membership, now: u64) -> u64 {
        let is_heard = !self.is_silent(leader, now);
        if is_heard { self.base_ms + ROUND_TRIPS * self.quorum_round_trip_ms(replicas) } else { 0 }
    }

    /// Records how long we waited for a block of this leader to execute.
    pub(crate) fn on_executed(&mut self, leader: NodeId, waited_ms: u64, now: u64) {
        self.executions.entry(leader).or_default().add(now, waited_ms);
    }

    /// Whether a peer has stopped, as far as this node can tell.
    pub fn is_silent(&self, peer: NodeId, now: u64) -> bool {
        self.heard.get(&peer).is_some_and(|at| now >= at + self.base_ms + self.own_delay_ms(now))
    }

    /// The view timeout for the partitions that `leader` leads.
    pub(crate) fn timeout_ms(&self, leader: NodeId, now: u64) -> u64 {
        if self.is_silent(leader, now) {
            return SILENT_MS;
        }
        // One value per leader, so a faulty one counts once however many blocks it makes.
        let others = self.executions.iter().filter(|(other, _)| **other != leader);
        let usual_ms = median(others.filter_map(|(_, samples)| median(samples.recent(now)))).unwrap_or(0);
        let timeout_ms = (self.base_ms + HOPS * self.own_delay_ms(now)).max(SLOWER_MAX * usual_ms);
        timeout_ms.min(TIMEOUT_MS_MAX).max(self.base_ms)
    }

    /// How long work has recently waited in this node. An overdue probe counts, so a stall shows up immediately.
    pub fn own_delay_ms(&self, now: u64) -> u64 {
        let overdue = self.probe_due.map_or(0, |due| now.saturating_sub(due));
        // A delay decays over `HOPS` times its length, since it can hold up that many hops.
        let faded = self.delays.0.iter().map(|(at, delay)| delay.saturating_sub(now.saturating_sub(*at) / HOPS));
        faded.fold(overdue, u64::max).min(TIMEOUT_MS_MAX)
    }
}

impl<S: Signatures> Replica<S> {
    /// [`Replica::handle`] with adaptive timeouts. `failure_detector` may take a lock: it is rarely called, and its
    /// guard is not held while the input is handled.
    pub fn handle_adaptively<P: DerefMut<Target = FailureDetector>>(
        &mut self,
        failure_detector: impl Fn() -> P,
        now_ms: u64,
        input: Input,
        out: &mut Vec<Output>,
    ) {
        // Update the timeout before a timer starts, and before one expires.
        if self.next_timeout().is_none_or(|at| at <= now_ms) {
            self.fit_timeout(&failure_detector(), now_ms);
        }
        let view = self.view;
        let delivered = self.delivered.sequence;
        let waited_ms = self.waited_ms(now_ms);
        self.handle(now_ms, input, out);
        if self.view != view {
            self.fit_timeout(&failure_detector(), now_ms);
        } else if let Some(waited_ms) = waited_ms.filter(|_| self.delivered.sequence > delivered) {
            failure_detector().on_executed(self.leader(), waited_ms, now_ms);
        }
    }

    /// Applies the node's current timeout for our leader. Call this when a peer has fallen silent.
    pub fn fit_timeout(&mut self, failure_detector: &FailureDetector, now_ms: u64) {
        let least_ms = failure_detector.distant_timeout_ms(self.leader(), &self.config.membership, now_ms);
        self.set_view_timeout(failure_detector.timeout_ms(self.leader(), now_ms).max(least_ms));
    }

    fn leader(&self) -> NodeId {
        self.config.membership.members[usize::from(self.primary())].node
    }
}

/// The last measurements, each with its time.
#[derive(Debug, Default)]
struct Samples(VecDeque<(u64, u64)>);

impl Samples {
    fn add(&mut self, now: u64, value: u64) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, value));
    }

    fn recent(&self, now: u64) -> impl Iterator<Item = u64> {
        self.0.iter().filter(move |(at, _)| now < at + TIMEOUT_MS_MAX).map(|(_, value)| *value)
    }
}

/// The median, or the lower of the two middle values.
fn median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<u64> = values.collect();
    let middle = values.len().checked_sub(1)? / 2;
    Some(*values.select_nth_unstable(middle).1)
}
