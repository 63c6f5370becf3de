//! Accepts incoming links: authenticates the peer, then passes its frames to the handler.
//!
//! An authenticated peer can occupy only one link and its share of memory ([`PeerBudget`]). That link is its newest,
//! unless [a clone](super::first_instance) has dialled that.

use super::first_instance::{self, Newcomer};
use super::frame::Frame;
use super::protocol::{Protocol, TWO_WAY};
use super::room::{PeerBudget, QueuePermit};
use super::{About, Handler, Limits, LinkTasks, Peers, REFUSAL_INTERVAL, Service, Shared, UNEXPECTED, WELCOME};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{Instant, timeout};
use waybill_identity::{Admitted, Directory, HandshakeError, Identity, Peer, Refusal};
use waybill_transport::{Arrival, Arrivals};
use waybill_types::NodeId;

const READ_BYTES: usize = 256 << 10;
/// The read buffer is compacted or reallocated when it has less free space than this.
const READ_BYTES_MIN: usize = 16 << 10;
/// At most one log line about refused or broken links is written per interval.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Accepts links.
pub(super) struct Acceptor {
    pub(super) shared: Arc<Shared>,
    pub(super) identity: Arc<Identity>,
    pub(super) directory: Arc<Directory>,
    /// Signals changes to the directory.
    pub(super) changed: watch::Receiver<()>,
    pub(super) limits: Limits,
    pub(super) handler: Arc<dyn Handler>,
}

/// Statistics of one peer's incoming links since this node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// How many links it has dialled. Only the newest is read.
    pub links: u64,
    /// How many of them are being read now: one or none.
    pub links_open: u64,
    /// The size of its messages and calls that are queued in this node now.
    pub waiting_bytes: usize,
    /// The highest value of `waiting_bytes` so far.
    pub waiting_bytes_max: usize,
}

/// One peer's state, shared by all its incoming links.
pub(super) struct Dialled {
    rooms: PeerBudget,
    calls: Arc<Semaphore>,
    /// Counts its links.
    links: watch::Sender<u64>,
    /// Held by the link that is being read.
    turn: Mutex<()>,
    /// Held while a new link waits to learn whether it may replace that one.
    deciding: Mutex<()>,
    links_open: AtomicU64,
    /// When the last bytes arrived.
    heard_at: parking_lot::Mutex<Option<Instant>>,
}

/// Counts a link as long as it is read.
struct Open<'a>(&'a AtomicU64);

impl<'a> Open<'a> {
    fn new(count: &'a AtomicU64) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Open(count)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The direction of a connection that this node reads.
pub(super) type Reader = Box<dyn AsyncRead + Send + Unpin>;

/// Sends the byte that ends the setting up of a link.
pub(super) async fn greet(stream: &mut (impl AsyncWrite + Unpin), greeting: u8) -> io::Result<()> {
    stream.write_all(&[greeting]).await?;
    stream.flush().await
}

impl Acceptor {
    /// Accepts connections for ever. Each connection is a job, so a panic closes only that connection.
    pub(super) async fn run(self: Arc<Self>, mut arrivals: Arrivals) {
        let mut links = FuturesUnordered::new();
        let mut reports = Reports::default();
        loop {
            tokio::select! {
                arrival = arrivals.next() => {
                    let this = self.clone();
                    let address = arrival.address;
                    links.push(self.shared.tasks.job("link-reader", async move { (address, this.take(arrival).await) }));
                }
                Some(ended) = links.next() => if let Ok((address, Err(error))) = ended {
                    reports.refused(address, &error);
                },
            }
        }
    }

    /// Identifies the peer. Then reads its link, or passes a two-way link on to the task that writes to that peer.
    async fn take(self: Arc<Self>, arrival: Arrival) -> Result<(), HandshakeError> {
        let tls = self.directory.server_config(&self.identity).map_err(io::Error::other)?;
        let mut stream = arrival.accept(Protocol::accept(&tls.config)).await.map_err(|error| tls.explain(error))?;
        let admitted = self.directory.admit(stream.get_ref().1.peer_certificates().unwrap_or_default())?;
        match self.judge_newcomer(admitted.peer.node).await {
            Newcomer::Welcome => {}
            Newcomer::TurnedAway(answer) => {
                first_instance::turn_away(&mut stream, &answer).await?;
                let Peer { node, org } = &admitted.peer;
                return Err(io::Error::other(format!("node {node} of {org} runs twice, and the first stays")).into());
            }
            Newcomer::OneTooMany => return Ok(()),
        }
        if stream.get_ref().1.alpn_protocol() != Some(TWO_WAY) {
            let welcomed = async { greet(&mut stream, WELCOME).await.map(|()| Box::new(stream) as Reader) };
            return self.serve(&admitted, welcomed, None).await;
        }
        match self.shared.link(admitted.peer.node) {
            Some(link) => link.offer(admitted, stream),
            None => greet(&mut stream, UNEXPECTED).await?,
        }
        Ok(())
    }

    /// Decides whether a new link of a peer may replace the one that we read.
    async fn judge_newcomer(&self, node: NodeId) -> Newcomer {
        let dialled = self.shared.dialled.get(&node).map(|dialled| dialled.clone());
        let alive = dialled.filter(|dialled| dialled.is_heard(first_instance::SILENCE_MAX));
        let Some(dialled) = alive.filter(|_| self.handler.keeps_first_instances()) else { return Newcomer::Welcome };
        let Ok(_deciding) = dialled.deciding.try_lock() else { return Newcomer::OneTooMany };
        first_instance::ask(&Peers { shared: self.shared.clone() }, node, dialled.turn.lock()).await
    }

    /// Reads a peer's link until it breaks or is silent for too long, the peer dials a new one, or its certificate is
    /// no longer accepted. `stream` is awaited once the previous link has ended.
    pub(super) async fn serve(
        self: &Arc<Self>,
        admitted: &Admitted,
        stream: impl Future<Output = io::Result<Reader>>,
        silence_max: Option<Duration>,
    ) -> Result<(), HandshakeError> {
        let peer = &admitted.peer;
        let dialled =
            self.shared.dialled.entry(peer.node).or_insert_with(|| Arc::new(Dialled::new(&self.limits))).clone();
        let mut links = dialled.links.subscribe();
        let mut number = 0;
        dialled.links.send_modify(|links| {
            *links += 1;
            number = *links;
        });
        tokio::select! {
            _ = links.wait_for(|newest| *newest > number) => Ok(()),
            refusal = self.until_refused(admitted) => Err(refusal.into()),
            read = async {
                // The previous link releases the lock once it sees that it has been replaced.
                let _turn = dialled.turn.lock().await;
                let _open = Open::new(&dialled.links_open);
                self.read(peer, &dialled, stream.await?, silence_max).await
            } => read.map_err(HandshakeError::from),
        }
    }

    /// Returns once the peer's certificate is no longer accepted.
    async fn until_refused(&self, admitted: &Admitted) -> Refusal {
        let mut changed = self.changed.clone();
        loop {
            if let Err(refusal) = self.directory.still_admits(admitted) {
                return refusal;
            }
            if changed.changed().await.is_err() {
                // Nobody can change the directory any more.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn read(
        self: &Arc<Self>,
        peer: &Peer,
        dialled: &Dialled,
        mut stream: Reader,
        silence_max: Option<Duration>,
    ) -> io::Result<()> {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let calls = LinkTasks(self.shared.tasks.group());
        loop {
            while let Some(frame) = Frame::cut(&mut buffer, self.limits.frame_bytes).map_err(io::Error::other)? {
                match frame {
                    Frame::Message { cluster, message } => {
                        let room = dialled.rooms.take(message.len()).await;
                        self.handler.on_message(peer.node, cluster, message, room);
                    }
                    Frame::Answer { id, answer } => self.on_answer(peer.node, id, answer),
                    Frame::Call { id, service, request } => {
                        let room = dialled.rooms.take(request.len()).await;
                        let Ok(slot) = dialled.calls.clone().acquire_owned().await else { return Ok(()) };
                        let this = self.clone();
                        let peer = peer.clone();
                        calls.0.job("peer-call", async move {
                            this.answer(peer, id, service, request, room).await;
                            drop(slot);
                        });
                    }
                }
            }
            if buffer.capacity() - buffer.len() < READ_BYTES_MIN {
                buffer.reserve(READ_BYTES);
            }
            let read = match silence_max {
                None => stream.read_buf(&mut buffer).await?,
                Some(limit) => timeout(limit, stream.read_buf(&mut buffer))
                    .await
                    .map_err(|_| io::Error::other(format!("nothing received for {} s", limit.as_secs())))??,
            };
            if read == 0 {
                return Ok(());
            }
            *dialled.heard_at.lock() = Some(Instant::now());
        }
    }

    /// Passes an answer to the waiting caller, provided that it comes from the node that was asked.
    fn on_answer(&self, from: NodeId, id: u64, answer: Bytes) {
        if let Some((_, (_, waiting))) = self.shared.calls.remove_if(&id, |_, (asked, _)| *asked == from) {
            // The caller may have given up.
            let _ = waiting.send(answer);
        }
    }

    async fn answer(&self, peer: Peer, id: u64, service: u8, request: Bytes, _room: QueuePermit) {
        let node = peer.node;
        let service = Service::from_repr(service);
        let answer = match service {
            Some(Service::About) => Some(About::this_program().to_answer()),
            Some(service) => self.handler.on_call(peer, service, request).await,
            // The peer runs a later release.
            None => None,
        };
        // An empty answer means a refusal, so that the caller need not wait for a timeout. Real answers are never
        // empty.
        let frame = Frame::Answer { id, answer: answer.unwrap_or_default() };
        if frame.wire_bytes() > self.limits.frame_bytes {
            // Do not send the answer: the peer would close the link, which also carries votes.
            tracing::warn!(peer = %node, ?service, bytes = frame.wire_bytes(), "an answer is too large to send");
        } else if let Some(link) = self.shared.link(node) {
            // The caller's link may be up before ours. This wait is cancelled if the caller's link closes.
            link.connected().await;
            link.queue(frame);
        }
    }
}

impl Dialled {
    fn new(limits: &Limits) -> Self {
        let calls = Arc::new(Semaphore::new(limits.calls_per_peer));
        Dialled {
            rooms: PeerBudget::new(limits.inbound_bytes),
            calls,
            links: watch::Sender::new(0),
            turn: Mutex::new(()),
            deciding: Mutex::new(()),
            links_open: AtomicU64::new(0),
            heard_at: parking_lot::Mutex::default(),
        }
    }

    /// Whether a link is being read, and has been silent for less than `silence_max`.
    fn is_heard(&self, silence_max: Duration) -> bool {
        self.links_open.load(Ordering::Relaxed) > 0 && self.heard_at.lock().is_some_and(|at| at.elapsed() < silence_max)
    }

    pub(super) fn received(&self) -> Received {
        Received {
            links: *self.links.borrow(),
            links_open: self.links_open.load(Ordering::Relaxed),
            waiting_bytes: self.rooms.taken(),
            waiting_bytes_max: self.rooms.taken_max(),
        }
    }
}

/// Logs refused and broken links at a limited rate, so that whoever causes them cannot flood the log.
#[derive(Default)]
struct Reports {
    last_at: Option<Instant>,
    untold: u64,
    /// Refusals that an operator has to fix, and when each was last logged. They are limited separately so that noise
    /// from strangers cannot hide them. There are only a few kinds per node of the directory.
    refusals: BTreeMap<String, Instant>,
}

impl Reports {
    fn refused(&mut self, address: SocketAddr, error: &HandshakeError) {
        metrics::counter!("waybill_links_refused_total").increment(1);
        let refusal = match error {
            HandshakeError::Refused(Refusal::UnknownIssuer) | HandshakeError::Broken(_) => None,
            HandshakeError::Refused(refusal) => Some(format!("a node's link is refused: {refusal}")),
            HandshakeError::RefusedByPeer(complaint) => {
                Some(format!("an incoming peer refuses our certificate: {complaint}"))
            }
        };
        if let Some(refusal) = refusal {
            self.refusals.retain(|_, at| at.elapsed() < REFUSAL_INTERVAL);
            if let Entry::Vacant(unsaid) = self.refusals.entry(refusal) {
                tracing::warn!(%address, "{}", unsaid.key());
                unsaid.insert(Instant::now());
            }
            return;
        }
        self.untold += 1;
        if self.last_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            tracing::info!(%address, reason = %error, count = self.untold, "incoming links were refused or broke (showing the latest reason)");
            self.last_at = Some(Instant::now());
            self.untold = 0;
        }
    }
}
