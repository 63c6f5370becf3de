//! Keeps the node's [`Patience`] up to date, by pinging its peers and probing its own delay.

use super::contacts::{Contact, Contacts};
use super::roster::Network;
use super::round_trips::RoundTrips;
use crate::clock::Clock;
use crate::load::Load;
use crate::node::ledgers::replicas::Replicas;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use waybill_links::Peers;
use waybill_pbft::failure_detector::{FailureDetector, PING_INTERVAL_MS};
use waybill_storage::journal::Journal;
use waybill_tasks::{Tasks, next_tick, tick};
use waybill_types::{ClusterId, Digest, NodeId};

/// The cluster id that marks a message as a ping. No such cluster exists. A ping begins with the sender's time, in
/// milliseconds since 1970, and [`RoundTrips`] defines the rest. Release 0.1 ignores pings, and sends none.
const PING: ClusterId = ClusterId(Digest::ZERO);
/// Marks a ping on a link that is not [watched](Network::watches). Silence after such a ping means nothing until the
/// contact expires.
const RARE_PING: ClusterId = ClusterId(Digest([1; 32]));
const INTERVAL: Duration = Duration::from_millis(PING_INTERVAL_MS);
/// The time between two rare pings. Two of them may be late before the contact expires.
const RARE_INTERVAL_MS: u64 = 3_000;
/// How many pings on a new link follow each other quickly, to measure the round trip.
const QUICK_PINGS: u32 = 3;
/// How often a node that watches nobody looks at its links.
const UNWATCHED_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node probes its delay once it has heard nothing but rare pings for this long.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Which peers respond, and how long replicas wait for them.
pub(crate) struct Liveness {
    clock: Clock,
    failure_detector: Arc<Mutex<FailureDetector>>,
    contacts: Contacts,
    round_trips: Mutex<RoundTrips>,
    /// When the last message other than a rare ping arrived.
    busy_at_ms: AtomicU64,
}

impl Liveness {
    pub(crate) fn new(view_timeout_ms: u64) -> Self {
        let failure_detector = Arc::new(Mutex::new(FailureDetector::new(view_timeout_ms)));
        let clock = Clock::start();
        let busy_at_ms = AtomicU64::new(clock.now_ms());
        Liveness { clock, failure_detector, contacts: Contacts::default(), round_trips: Mutex::default(), busy_at_ms }
    }

    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    pub(crate) fn failure_detector(&self) -> Arc<Mutex<FailureDetector>> {
        self.failure_detector.clone()
    }

    /// `None` if the peer has stopped pinging.
    pub(crate) fn contact(&self, peer: NodeId) -> Option<Contact> {
        self.contacts.contact(peer, self.clock.now_ms())
    }

    pub(crate) fn round_trip(&self, peer: NodeId) -> Option<Duration> {
        self.failure_detector.lock().round_trip_ms(peer).map(Duration::from_millis)
    }

    pub(crate) fn longest_round_trip(&self) -> Duration {
        Duration::from_millis(self.failure_detector.lock().longest_round_trip_ms())
    }

    pub(crate) fn start(
        self: &Arc<Self>,
        tasks: &Tasks,
        network: &Arc<Network>,
        replicas: &Arc<Replicas>,
        peers: &Peers,
        journal: &Arc<Journal>,
        load: &Arc<Load>,
    ) {
        let state = (self.clone(), network.clone(), replicas.clone(), peers.clone());
        tasks.restarting("pings", state, |(this, network, replicas, peers)| this.run_pings(network, replicas, peers));
        let state = (self.clone(), journal.clone(), load.clone());
        tasks.restarting("delay-probe", state, |(this, journal, load)| this.run_probes(journal, load));
    }

    pub(crate) fn on_connected(&self, peer: NodeId) {
        self.failure_detector.lock().exempt(peer);
        self.contacts.forget(peer);
    }

    /// Notes a message from a peer. Every message counts as a sign of life, so it does not matter if a ping queues
    /// behind other messages.
    pub(crate) fn on_heard(&self, peer: NodeId, cluster: ClusterId, message: &[u8]) {
        let now = self.clock.now_ms();
        let mut failure_detector = self.failure_detector.lock();
        if cluster == PING || cluster == RARE_PING {
            if let Some(sent_ms) = message.first_chunk() {
                self.contacts.on_ping(peer, u64::from_be_bytes(*sent_ms), now);
            }
            if let Some(round_trip_ms) = self.round_trips.lock().on_ping(peer, message, now) {
                failure_detector.on_round_trip(peer, round_trip_ms);
            }
            if cluster == PING { failure_detector.expect(peer, now) } else { failure_detector.exempt(peer) }
        }
        if cluster != RARE_PING {
            self.busy_at_ms.store(now, Ordering::Relaxed);
        }
        failure_detector.on_heard(peer, now);
    }

    async fn run_pings(self: Arc<Self>, network: Arc<Network>, replicas: Arc<Replicas>, peers: Peers) {
        let mut were_silent = BTreeSet::new();
        let mut interval = INTERVAL;
        // For each link that is not watched: how many pings it has had, and when the next is due.
        let mut rare = BTreeMap::<NodeId, (u32, u64)>::new();
        loop {
            tick(interval).await;
            let roster = network.roster();
            let mut others = network.linked();
            others.retain(|other| other.node != network.me());
            let now = self.clock.now_ms();
            let mut failure_detector = self.failure_detector.lock();
            // Hold the lock, so that a peer that was just exempted for its new link is not taken for a disconnected
            // one.
            let connected: BTreeSet<NodeId> = peers.connected().into_iter().collect();
            let nodes = others.iter().map(|other| other.node);
            nodes.clone().filter(|peer| !connected.contains(peer)).for_each(|peer| failure_detector.expect(peer, now));
            let silent: BTreeSet<_> = nodes.filter(|peer| failure_detector.is_silent(*peer, now)).collect();
            drop(failure_detector);
            rare.retain(|peer, _| connected.contains(peer));
            interval = UNWATCHED_INTERVAL;
            for other in &others {
                let ping = |cluster| {
                    let message = self.round_trips.lock().ping(other.node, now);
                    peers.send(other.node, cluster, message);
                };
                if network.watches(&roster, other) {
                    ping(PING);
                    interval = INTERVAL;
                } else if connected.contains(&other.node) {
                    let (count, due_ms) = rare.entry(other.node).or_default();
                    if *due_ms <= now {
                        ping(RARE_PING);
                        *count = count.saturating_add(1);
                        // Slightly early, so that jitter does not push it to the following tick.
                        *due_ms = if *count < QUICK_PINGS { now } else { now + RARE_INTERVAL_MS - PING_INTERVAL_MS };
                    }
                    if *count < QUICK_PINGS {
                        interval = INTERVAL;
                    }
                }
            }
            let fallen: Vec<NodeId> = silent.difference(&were_silent).copied().collect();
            if !fallen.is_empty() {
                replicas.for_each(|replica| {
                    if replica.membership().members.iter().any(|member| fallen.binary_search(&member.node).is_ok()) {
                        replica.inbox.peer_fell_silent();
                    }
                });
            }
            were_silent = silent;
        }
    }

    /// Measures this node's own delay. A probe takes the same path as a vote: through the journal's sync, and back into
    /// the task queue.
    async fn run_probes(self: Arc<Self>, journal: Arc<Journal>, load: Arc<Load>) {
        loop {
            let now = Instant::now();
            let now_ms = self.clock.now_ms();
            let quiet_for = Duration::from_millis(now_ms.saturating_sub(self.busy_at_ms.load(Ordering::Relaxed)));
            let due = if quiet_for < IDLE_PROBE_INTERVAL { now + INTERVAL } else { next_tick(IDLE_PROBE_INTERVAL) };
            self.failure_detector.lock().on_probe(now_ms, (due - now).as_millis() as u64);
            sleep_until(due).await;
            let woken = Instant::now();
            let (done, is_done) = oneshot::channel::<()>();
            if journal.sync(move || drop(done)).is_ok() {
                let _ = is_done.await;
            }
            load.on_own_probe(woken.saturating_duration_since(due), woken.elapsed());
        }
    }
}
