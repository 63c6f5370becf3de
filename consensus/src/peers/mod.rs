//! Links between nodes: TCP, TLS 1.3 with certificates on both sides, length-delimited frames.
//!
//! Each node dials every other node and sends on the connection that it dialled; it reads from those that it accepted.
//! All partitions share the link; whatever is queued for a peer when the writer gets to it leaves in one write.
//! A queue that outgrows its limit costs the connection, not memory: after a reconnect the replicas exchange summaries.
//!
//! Links follow the [`Directory`] while it changes: to and from whoever joins, to new addresses, and no longer to or from who
//! has left or has another key. Who refuses a link says why in its log, and so does who is refused.
//!
//! # Nodes of different releases
//! Each organisation upgrades on a day of its own. The TLS handshake of a link agrees on what both of its ends understand
//! (`protocol`), and [`Peers::call`] sends no call that the other node would not. A node asks each peer which release it runs
//! whenever the link to it is new: [`Peers::about`].
//!
//! # What one peer can cost
//! | what | at most |
//! |---|---|
//! | waits for it, or is being written to it | [`Limits::queue_bytes`]; beyond it its link starts over |
//! | of its messages and calls waits in this node | [`Limits::inbound_bytes`], over all partitions; beyond it its link is not read |
//! | of a frame that is not whole yet | [`Limits::frame_bytes`], as far as it has come, on its one link |
//! | answers under way | [`Limits::calls_per_peer`], each below a frame |
//! | another peer's message waits behind its flood | for one of its messages (`replica::inbox`) |
//!
//! Whoever has not shown a certificate yet costs a handshake of five seconds, of 256; the oldest makes room.

mod about;
mod follow;
mod frame;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod inbound;
mod outbound;
mod protocol;
mod room;
#[cfg(test)]
pub(crate) mod unlinked;

pub use about::About;
pub use inbound::Received;
pub use outbound::Traffic;
pub use protocol::Service;
pub use room::QueuePermit;

use bytes::Bytes;
use dashmap::DashMap;
use follow::Follower;
use frame::Frame;
use outbound::Outbound;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use waybill_ledger::identity::{Directory, Identity, IdentityError, Peer};
use waybill_types::{ClusterId, NodeId};

/// What waits for frames from other nodes.
pub trait Handler: Send + Sync + 'static {
    /// Takes a PBFT message of `from` for a cluster. Its `room` is held as long as the message waits: it is what bounds how
    /// much of one peer's can wait in this node.
    fn on_message(&self, from: NodeId, cluster: ClusterId, message: Bytes, room: QueuePermit);
    /// Answers a call; none means that this node cannot. [`Service::About`] does not come here.
    fn on_call(&self, from: Peer, service: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>>;
    /// The link towards `peer` is new: what was sent before may be lost.
    fn on_connected(&self, peer: NodeId);
}

/// A boxed future, for traits that are used as objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The limits of links.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The largest frame; a longer one closes the link.
    pub frame_bytes: usize,
    /// How much may wait for one peer before its connection is given up.
    pub queue_bytes: usize,
    /// How much of one peer's may wait in this node, over all its partitions and calls; then its link is read no further.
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
    /// The node is not in the directory, or is ourselves.
    #[error("there is no link to this node")]
    NoLink,
    /// No answer came in time, the link broke, or it does not stand.
    #[error("the node did not answer")]
    NoAnswer,
    /// The node has nothing to answer with, or its release does not know the service.
    #[error("the node cannot answer this")]
    Refused,
}

/// This node's links.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    me: NodeId,
    /// Locked for writing only when nodes join or leave.
    outbound: RwLock<BTreeMap<NodeId, Arc<Outbound>>>,
    /// Who was asked, and who waits for the answer.
    calls: DashMap<u64, (NodeId, oneshot::Sender<Bytes>)>,
    next_call: AtomicU64,
    /// By peers that have dialled since they are in the directory.
    dialled: DashMap<NodeId, Arc<inbound::Dialled>>,
    about_changed: watch::Sender<()>,
    stop: watch::Sender<bool>,
}

impl Peers {
    /// Opens the links: dials every other node of the directory, over and over, and accepts on `listener`.
    pub fn start(
        identity: Arc<Identity>,
        directory: Arc<Directory>,
        listener: TcpListener,
        limits: Limits,
        handler: Arc<dyn Handler>,
    ) -> Result<Self, IdentityError> {
        // What no link would stand with is said now.
        directory.server_config(&identity)?;
        let shared = Arc::new(Shared::new(identity.node));
        let (changes, changed) = watch::channel(());
        directory.subscribe(Box::new(move || changes.send_replace(())));
        let mut follower = Follower::new(shared.clone(), identity.clone(), directory.clone(), limits, handler.clone());
        follower.follow();
        tokio::spawn(follower.drive(changed.clone(), shared.stop.subscribe()));
        let acceptor = inbound::Acceptor { shared: shared.clone(), identity, directory, changed, limits, handler };
        tokio::spawn(acceptor.drive(listener, shared.stop.subscribe()));
        Ok(Peers { shared })
    }

    /// Queues a PBFT message. Never waits; without a link the message is dropped, and the peer learns what it missed
    /// when the link is back.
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
        if link.protocol().is_some_and(|protocol| protocol < service.since()) {
            return Err(CallError::Refused);
        }
        let id = self.shared.next_call.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        // Whoever waits for what was lost with its link would, for that time, not ask again.
        let lost = link.end();
        let _registered = Registered { calls: &self.shared.calls, id };
        self.shared.calls.insert(id, (to, answer));
        link.queue(Frame::Call { id, service: service.number(), request });
        tokio::select! {
            answered = answered => match answered {
                Ok(bytes) if bytes.is_empty() => Err(CallError::Refused),
                answered => answered.map_err(|_| CallError::NoAnswer),
            },
            () = lost => Err(CallError::NoAnswer),
            () = tokio::time::sleep(timeout) => Err(CallError::NoAnswer),
        }
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.shared.me
    }

    /// Which peers the link towards stands now.
    pub fn connected(&self) -> Vec<NodeId> {
        let links = self.shared.outbound.read();
        links.iter().filter(|(_, link)| link.is_connected()).map(|(node, _)| *node).collect()
    }

    /// Whether a peer refused our certificate when we last dialled it.
    pub fn refuses_us(&self, node: NodeId) -> bool {
        self.shared.link(node).is_some_and(|link| link.refuses_us())
    }

    /// Which release a node runs, as it said last. It stays known while the node is away. None if no link to it has stood since
    /// the start, or it has not answered yet.
    pub fn about(&self, node: NodeId) -> Option<About> {
        if node == self.me() { Some(About::this_program()) } else { self.shared.link(node)?.about() }
    }

    /// Changes when [`about`](Self::about) does for some node in the directory.
    pub fn about_changed(&self) -> watch::Receiver<()> {
        self.shared.about_changed.subscribe()
    }

    /// What has gone over the link towards a node, and what waits for it.
    pub fn traffic(&self, to: NodeId) -> Option<Traffic> {
        self.shared.link(to).map(|link| link.traffic())
    }

    /// What has come from a node, if it has ever dialled.
    pub fn received(&self, from: NodeId) -> Option<Received> {
        self.shared.dialled.get(&from).map(|dialled| dialled.received())
    }

    /// Closes every link.
    pub fn stop(&self) {
        self.shared.stop.send_replace(true);
    }
}

impl Shared {
    fn new(me: NodeId) -> Self {
        Shared {
            me,
            outbound: RwLock::default(),
            calls: DashMap::new(),
            next_call: AtomicU64::new(0),
            dialled: DashMap::new(),
            about_changed: watch::Sender::new(()),
            stop: watch::Sender::new(false),
        }
    }

    fn link(&self, to: NodeId) -> Option<Arc<Outbound>> {
        self.outbound.read().get(&to).cloned()
    }
}

/// Takes a call off the table when its caller stops waiting, whatever the reason.
struct Registered<'a> {
    calls: &'a DashMap<u64, (NodeId, oneshot::Sender<Bytes>)>,
    id: u64,
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.calls.remove(&self.id);
    }
}

/// Runs until `stop` says so; tasks spawned into the set end with it.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, which is as good as a stop.
    let _ = stop.wait_for(|stop| *stop).await;
}

type Tasks = JoinSet<()>;

/// The only byte that comes on a link that we have dialled: the peer reads it. In TLS 1.3 we are done with the handshake
/// before the peer has seen our certificate.
const WELCOME: u8 = 1;

/// Somebody whose certificate has to be renewed tries again and again: one line in this time.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(60);

/// Lets the peer read why a handshake has failed, for a limited time: with bytes left unread, a socket that is closed takes
/// back what it has sent.
async fn take_leave(mut stream: TcpStream) {
    const FAREWELL: Duration = Duration::from_secs(1);
    let mut rest = [0; 4096];
    let left = async {
        // It is the peer's loss.
        let _ = stream.shutdown().await;
        while stream.read(&mut rest).await.is_ok_and(|read| read > 0) {}
    };
    let _ = tokio::time::timeout(FAREWELL, left).await;
}
