//! This crate provides the links between nodes, which carry votes and calls.
//!
//! They use TCP, TLS 1.3 with certificates on both sides, and length-delimited frames. Each node dials every other
//! node. It sends on the connections that it dialled, and reads from those that it accepted. All partitions share one
//! link, and everything queued for a peer goes out in a single write. If a queue exceeds its limit, the connection is
//! dropped rather than using more memory. After reconnecting, the replicas exchange their status to recover what was
//! lost.
//!
//! A node that its peer cannot dial uses its own connection for both directions: a *two-way* link. A proxy or a NAT may
//! lose such a connection without telling either end, so both send heartbeats on it, and close it after a silence.
//!
//! Links follow changes in the [`Directory`]: they open for nodes that join, move to new addresses, and close for nodes
//! that leave or change their key. When a link is refused, both ends log the reason.
//!
//! # Nodes of different releases
//! Organisations upgrade independently. A link's TLS handshake negotiates a version that both ends support
//! (`protocol`), and [`Peers::call`] never sends a call that the other node would not understand. Each time a link is
//! established, a node asks the peer which release it runs: [`Peers::about`].
//!
//! # What one peer can cost
//! | resource | limit |
//! |---|---|
//! | data queued for it or being written to it | [`Limits::queue_bytes`]; beyond that, its link is reset |
//! | its messages and calls queued here | [`Limits::inbound_bytes`] for all partitions; then its link is not read |
//! | a partly received frame | [`Limits::frame_bytes`], on its one link, allocated as the data arrives |
//! | answers in progress | [`Limits::calls_per_peer`], each smaller than a frame |
//! | delay of another peer's message during its flood | one of its messages (`replica::inbox` in `waybill-consensus`) |
//!
//! The [`Port`] bounds what unauthenticated connections cost.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `follow`, `dialler` | one outgoing link for each node in the directory; keeping one such link up |
//! | `outbound`, `inbound` | a link's bounded queue and its writer; accepting links, and reading their frames |
//! | `first_instance` | keeping a peer's link when a clone of that peer dials us |
//! | `room` | the bound on one peer's data that is queued in this node |
//! | `frame`, `protocol` | the frames that a link carries; its version, and the services that nodes can call |
//! | `about` | which release each peer runs |
//! | `unlinked` | peers without sockets, for tests |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

mod about;
mod dialler;
mod first_instance;
mod follow;
mod frame;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod inbound;
#[cfg(feature = "misbehave")]
mod misbehave;
mod outbound;
mod protocol;
mod room;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub mod unlinked;

pub use about::About;
pub use inbound::Received;
pub use outbound::Traffic;
pub use protocol::Disclosed;
pub use protocol::Service;
pub use room::QueuePermit;
pub use waybill_tasks::BoxFuture;

use bytes::Bytes;
use dashmap::DashMap;
use follow::Follower;
use frame::Frame;
use outbound::Outbound;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use waybill_identity::{Directory, Identity, IdentityError, Peer};
use waybill_tasks::Tasks;
use waybill_transport::{AlpnMatch, Port};
use waybill_types::{ClusterId, NodeId};

/// Receives messages and calls from other nodes.
pub trait Handler: Send + Sync + 'static {
    /// Handles a PBFT message from `from` for a cluster. Hold `room` for as long as the message is queued: it bounds
    /// how much one peer can have queued in this node.
    fn on_message(&self, from: NodeId, cluster: ClusterId, message: Bytes, room: QueuePermit);
    /// Answers a call, or returns `None` if this node cannot. Never called for [`Service::About`].
    fn on_call(&self, from: Peer, service: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>>;
    /// The link to `peer` has been established. Anything sent earlier may have been lost.
    fn on_connected(&self, peer: NodeId);
    /// Whether a peer that still answers [`Service::Restate`] keeps its link against a second instance of itself.
    /// Otherwise the newest link always wins.
    fn keeps_first_instances(&self) -> bool {
        false
    }
    /// `peer` has refused our link, and claims that another instance of this node has given it this `answer` to
    /// [`Service::Restate`]. The claim is not verified, and the peer is dialled again.
    fn on_turned_away(&self, _peer: NodeId, _answer: Bytes) {}
}

/// The limits of links.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The largest frame; a longer one closes the link.
    pub frame_bytes: usize,
    /// How much may be queued for one peer before its connection is dropped.
    pub queue_bytes: usize,
    /// How much from one peer may be queued in this node, across all partitions and calls. Beyond that, we stop reading
    /// its link.
    pub inbound_bytes: usize,
    /// How many calls of one peer are answered at a time.
    pub calls_per_peer: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { frame_bytes: 64 << 20, queue_bytes: 128 << 20, inbound_bytes: 64 << 20, calls_per_peer: 16 }
    }
}

/// Why a call got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The node is not in the directory, or is this node.
    #[error("there is no link to this node")]
    NoLink,
    /// The call timed out, or the link broke or is down.
    #[error("the node did not answer")]
    NoAnswer,
    /// The node has no answer, or its release does not support the service.
    #[error("the node cannot answer this")]
    Refused,
}

/// This node's links.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

type CallFilter = Box<dyn Fn(NodeId, Service, &Bytes) -> bool + Send + Sync>;

pub(crate) struct Shared {
    me: NodeId,
    /// Locked for writing only when nodes join or leave.
    outbound: RwLock<BTreeMap<NodeId, Arc<Outbound>>>,
    /// Pending calls: the node that was asked, and the waiting caller.
    calls: DashMap<u64, (NodeId, oneshot::Sender<Bytes>)>,
    next_call: AtomicU64,
    /// The peers that have dialled us since they were added to the directory.
    dialled: DashMap<NodeId, Arc<inbound::Dialled>>,
    about_changed: watch::Sender<()>,
    may_call: OnceLock<CallFilter>,
    tasks: Tasks,
}

impl Peers {
    /// Starts the links: keeps dialling every other node in the directory, and starts `port`.
    /// Their tasks become a group of `tasks`.
    pub fn start(
        identity: Arc<Identity>,
        directory: Arc<Directory>,
        port: impl Into<Port>,
        limits: Limits,
        handler: Arc<dyn Handler>,
        tasks: &Tasks,
    ) -> Result<Self, IdentityError> {
        // Fail early if our own certificate could never work.
        directory.server_config(&identity)?;
        let shared = Arc::new(Shared::new(identity.node, tasks.group()));
        let (changes, changed) = watch::channel(());
        directory.subscribe(Box::new(move || changes.send_replace(())));
        let acceptor = inbound::Acceptor { shared: shared.clone(), identity, directory, changed, limits, handler };
        let acceptor = Arc::new(acceptor);
        let port = port.into();
        let mut follower = Follower::new(acceptor.clone(), port.clone());
        follower.follow();
        shared.tasks.essential("link-directory", follower.run(acceptor.changed.clone()));
        shared.tasks.essential("link-acceptor", acceptor.run(port.arrivals(&[AlpnMatch::Otherwise])));
        port.start(&shared.tasks);
        Ok(Peers { shared })
    }

    /// Creates a set of peers that never has any link.
    pub fn none(me: NodeId, tasks: &Tasks) -> Self {
        Peers { shared: Arc::new(Shared::new(me, tasks.group())) }
    }

    /// Queues a PBFT message without blocking. If the link is down the message is dropped, and the peer learns what it
    /// missed after reconnecting.
    pub fn send(&self, to: NodeId, cluster: ClusterId, message: Bytes) {
        if let Some(link) = self.shared.outbound.read().get(&to) {
            link.queue(Frame::Message { cluster, message });
        }
    }

    /// Asks another node and waits for its answer.
    pub async fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let link = self.shared.link(to).ok_or(CallError::NoLink)?;
        let is_withheld = self.shared.may_call.get().is_some_and(|may_call| !may_call(to, service, &request));
        if is_withheld || link.protocol().is_some_and(|protocol| protocol < service.since()) {
            return Err(CallError::Refused);
        }
        let id = self.shared.next_call.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        // Stop waiting if the link breaks, so that the caller can retry without waiting for the timeout.
        let lost = link.end();
        let _registered = Registered { calls: &self.shared.calls, id };
        self.shared.calls.insert(id, (to, answer));
        link.queue(Frame::Call { id, service: service as u8, request });
        tokio::select! {
            answered = answered => match answered {
                Ok(bytes) if bytes.is_empty() => Err(CallError::Refused),
                answered => answered.map_err(|_| CallError::NoAnswer),
            },
            () = lost => Err(CallError::NoAnswer),
            () = tokio::time::sleep(timeout) => Err(CallError::NoAnswer),
        }
    }

    /// Installs a filter, so that a call that `may_call` rejects is refused without being sent. Only the first filter
    /// is installed.
    pub fn filter_calls(&self, may_call: impl Fn(NodeId, Service, &Bytes) -> bool + Send + Sync + 'static) {
        let _ = self.shared.may_call.set(Box::new(may_call));
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.shared.me
    }

    /// The peers whose outgoing link is up.
    pub fn connected(&self) -> Vec<NodeId> {
        let links = self.shared.outbound.read();
        links.iter().filter(|(_, link)| link.is_connected()).map(|(node, _)| *node).collect()
    }

    /// Whether the outgoing link to a peer is up.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.shared.link(node).is_some_and(|link| link.is_connected())
    }

    /// Whether a peer that we have dialled has proved its identity, and is still deciding whether to accept the link.
    pub fn is_deciding(&self, node: NodeId) -> bool {
        self.shared.link(node).is_some_and(|link| link.awaits_greeting())
    }

    /// The last reason why the link to a node is down, and what to do about it. `None` while it is up, and for a node
    /// to which this one does not link.
    pub fn why_down(&self, node: NodeId) -> Option<String> {
        self.shared.link(node)?.why_down()
    }

    /// Whether a peer refused our certificate when we last dialled it.
    pub fn refuses_us(&self, node: NodeId) -> bool {
        self.shared.link(node).is_some_and(|link| link.refuses_us())
    }

    /// The release that a node last reported. It stays known while the node is away. `None` if no link to the node has
    /// been up since our start, or if it has not answered yet.
    pub fn about(&self, node: NodeId) -> Option<About> {
        if node == self.me() { Some(About::this_program()) } else { self.shared.link(node)?.about() }
    }

    /// Signals when [`about`](Self::about) changes for any node in the directory.
    pub fn about_changed(&self) -> watch::Receiver<()> {
        self.shared.about_changed.subscribe()
    }

    /// Statistics of the outgoing link to a node.
    pub fn traffic(&self, to: NodeId) -> Option<Traffic> {
        self.shared.link(to).map(|link| link.traffic())
    }

    /// Statistics of the incoming links from a node, if it has ever dialled us.
    pub fn received(&self, from: NodeId) -> Option<Received> {
        self.shared.dialled.get(&from).map(|dialled| dialled.received())
    }

    /// Closes every link and the listener.
    pub async fn shutdown(&self) {
        self.shared.tasks.shutdown().await;
    }
}

impl Shared {
    fn new(me: NodeId, tasks: Tasks) -> Self {
        Shared {
            me,
            outbound: RwLock::default(),
            calls: DashMap::new(),
            next_call: AtomicU64::new(0),
            dialled: DashMap::new(),
            about_changed: watch::Sender::new(()),
            may_call: OnceLock::new(),
            tasks,
        }
    }

    fn link(&self, to: NodeId) -> Option<Arc<Outbound>> {
        self.outbound.read().get(&to).cloned()
    }
}

/// Removes a pending call when its caller stops waiting, for whatever reason.
struct Registered<'a> {
    calls: &'a DashMap<u64, (NodeId, oneshot::Sender<Bytes>)>,
    id: u64,
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.calls.remove(&self.id);
    }
}

/// The tasks of one link, which stop when this is dropped.
struct LinkTasks(Tasks);

impl Drop for LinkTasks {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The first byte that the accepting side sends, and on a one-way link the only one: it confirms that the link was
/// accepted. In TLS 1.3 the dialler finishes its handshake before the peer has checked its certificate.
const WELCOME: u8 = 1;
/// Sent in place of `WELCOME` on a two-way link from a node to which the accepting side does not link.
const UNEXPECTED: u8 = 2;
/// Sent in place of `WELCOME` if another instance of the dialling node has the link. Releases before 0.5 take it for an
/// unexpected greeting, and dial again.
const TAKEN: u8 = 3;

/// A node whose certificate needs renewing keeps retrying, so log its refusal only once per interval.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(60);
