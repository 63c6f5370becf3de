//! Tracks which nodes of our organisation are running, and which of them serve clients.

use super::roster::Network;
use super::services::Services;
use crate::node::ledgers::replicas::Replicas;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use waybill_ledger::organisation::Organisation;
use waybill_links::{Peers, Service};
use waybill_types::NodeId;

/// How often we poll the organisation's other nodes.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How long an unresponsive node is assumed to be restarting. Kafka's `broker.session.timeout.ms` is 9 s.
const GONE_AFTER: Duration = Duration::from_secs(10);
/// The answer of a node that serves clients.
const SERVING: &[u8] = b"serving";
/// The answer of a node that is running but does not serve clients.
const THERE: &[u8] = b"there";
/// How long a node may take to answer.
const PATIENCE: Duration = Duration::from_millis(1500);
/// How many missed answers are tolerated. After one more, the node is considered away and its clients go elsewhere.
const MISSED_MAX: u32 = 1;

/// The status of our organisation's nodes, including this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Siblings {
    /// The nodes that answer polls.
    pub there: BTreeSet<NodeId>,
    /// The nodes to which Kafka clients can be sent.
    pub serving: BTreeSet<NodeId>,
    /// The nodes that have not answered for longer than a restart takes.
    pub gone: BTreeSet<NodeId>,
}

impl Siblings {
    fn alone(me: NodeId) -> Self {
        Siblings { there: BTreeSet::from([me]), serving: BTreeSet::from([me]), gone: BTreeSet::new() }
    }
}

pub(crate) struct Presence {
    network: Arc<Network>,
    replicas: Arc<Replicas>,
    organisation: Arc<Organisation>,
    /// Whether Kafka clients are accepted.
    open: AtomicBool,
    siblings: watch::Sender<Siblings>,
    /// When the set of nodes that serve clients last changed.
    serving_since: Mutex<Instant>,
}

impl Presence {
    pub(crate) fn new(network: Arc<Network>, replicas: Arc<Replicas>, organisation: Arc<Organisation>) -> Self {
        let siblings = watch::Sender::new(Siblings::alone(network.me()));
        let serving_since = Mutex::new(Instant::now());
        Presence { network, replicas, organisation, open: AtomicBool::new(false), siblings, serving_since }
    }

    /// Answers the polls of the others.
    pub(crate) fn register(self: &Arc<Self>, services: &Services) {
        let presence = self.clone();
        services.register(Service::Presence, move |_, _| {
            ready(Some(Bytes::from_static(if presence.serves_clients() { SERVING } else { THERE })))
        });
    }

    pub(crate) fn open(&self) {
        self.open.store(true, Ordering::Relaxed);
    }

    pub(crate) fn serves_clients(&self) -> bool {
        self.open.load(Ordering::Relaxed) && self.replicas.are_ready()
    }

    pub(crate) fn now(&self) -> watch::Ref<'_, Siblings> {
        self.siblings.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Siblings> {
        self.siblings.subscribe()
    }

    pub(crate) fn serving_for(&self) -> Duration {
        self.serving_since.lock().elapsed()
    }

    /// Polls our organisation's nodes to find out which are running and which serve clients. An open link alone shows
    /// neither.
    pub(crate) async fn run(self: Arc<Self>, peers: Peers) {
        let me = self.network.me();
        let mut last = BTreeMap::new();
        let mut heard_at = BTreeMap::new();
        let mut revision = self.organisation.assignments_revision();
        loop {
            let roster = self.network.roster();
            let others = roster.nodes_of(self.network.org()).iter().map(|node| node.id);
            let others: Vec<NodeId> = others.filter(|id| *id != me).collect();
            let asked = others.iter().map(|node| peers.call(*node, Service::Presence, Bytes::new(), PATIENCE));
            let answered = join_all(asked).await;
            let mut siblings = Siblings::alone(me);
            for (node, answer) in others.iter().zip(answered) {
                let heard_at = heard_at.entry(*node).or_insert_with(Instant::now);
                if answer.is_ok() {
                    *heard_at = Instant::now();
                } else if heard_at.elapsed() > GONE_AFTER {
                    siblings.gone.insert(*node);
                }
                let (missed, answer) = match (answer, last.remove(node)) {
                    (Ok(answer), _) => (0, answer),
                    // One late answer is no reason to send all clients elsewhere.
                    (Err(_), Some((missed, answer))) if missed < MISSED_MAX => (missed + 1, answer),
                    (Err(_), _) => continue,
                };
                siblings.there.insert(*node);
                siblings.serving.extend((answer == SERVING).then_some(*node));
                last.insert(*node, (missed, answer));
            }
            let revision_before = std::mem::replace(&mut revision, self.organisation.assignments_revision());
            self.siblings.send_if_modified(|known| {
                if known.serving != siblings.serving {
                    *self.serving_since.lock() = Instant::now();
                    let nodes: Vec<u32> = siblings.serving.iter().map(|node| node.0).collect();
                    tracing::info!(?nodes, "clients are sent to these nodes of our organisation");
                }
                let changed = *known != siblings || revision != revision_before;
                *known = siblings;
                changed
            });
            waybill_tasks::tick(if others.is_empty() { 2 * ASK_EVERY } else { ASK_EVERY }).await;
        }
    }
}
