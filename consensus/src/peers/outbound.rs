//! The link that we dial: a bounded queue, and a writer that sends everything queued in one write.

use super::about::{self, About};
use super::frame::Frame;
use super::protocol::Protocol;
use super::{Handler, Peers, REFUSAL_INTERVAL, WELCOME, take_leave};
use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use waybill_ledger::identity::{Directory, HandshakeError, Identity, LinkTarget};
use waybill_types::NodeId;

/// One write takes at most about this much.
const WRITE_BYTES: usize = 1 << 20;
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const REDIAL_FIRST: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(2);
/// A write that makes no progress for so long is the end of the link.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// What was sent and not confirmed by the peer's machine for so long is the end of the link. Left alone, TCP tries again after
/// ever longer pauses: a machine that was cut off for a minute would then hear nothing for another. A peer that is too busy to
/// read counts as silent, too, so it cannot be much less.
const SILENCE_MAX_MS: u32 = 5_000;
/// What a queued frame takes besides its bytes.
const FRAME_BYTES: usize = 128;

/// What has gone over a link, and what waits for it, since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// How often the link came up.
    pub connects: u64,
    /// Frames handed to the system.
    pub frames: u64,
    /// Writes that carried them: frames that wait together leave together.
    pub writes: u64,
    /// Frames dropped because too much waited.
    pub dropped: u64,
    /// What waits now, with what each frame takes in memory besides.
    pub queued_bytes: usize,
    /// The most that ever waited.
    pub queued_bytes_max: usize,
}

/// Our side of a queue towards one peer.
pub(super) struct Outbound {
    node: NodeId,
    frames: mpsc::UnboundedSender<Frame>,
    state: Arc<State>,
}

/// The writer's side.
pub(super) struct Queue {
    frames: mpsc::UnboundedReceiver<Frame>,
    state: Arc<State>,
    /// Of the frames that have left the queue and are not written yet.
    writing_bytes: usize,
}

/// The channel itself has no bound: these bytes are it.
#[derive(Default)]
struct State {
    /// Of frames that are queued or being written.
    queued_bytes: AtomicUsize,
    queued_bytes_max: AtomicUsize,
    queue_bytes_limit: usize,
    /// What the link agreed on; none while it does not stand.
    protocol: watch::Sender<Option<Protocol>>,
    /// The node's last answer. It outlives the link.
    about: Mutex<Option<About>>,
    overflowed: AtomicBool,
    overflow: Notify,
    /// Whether the peer refused our certificate when we last dialled.
    refuses_us: AtomicBool,
    connects: AtomicU64,
    frames: AtomicU64,
    writes: AtomicU64,
    dropped: AtomicU64,
}

impl State {
    /// Waits until too much has been queued.
    async fn overflow(&self) {
        while !self.overflowed.load(Ordering::Relaxed) {
            self.overflow.notified().await;
        }
    }
}

impl Outbound {
    pub(super) fn new(node: NodeId, queue_bytes_limit: usize) -> (Self, Queue) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let state = Arc::new(State { queue_bytes_limit, ..State::default() });
        (Outbound { node, frames: sender, state: state.clone() }, Queue { frames: receiver, state, writing_bytes: 0 })
    }

    /// Queues a frame, or drops it: without a connection, or beyond the limit (then the connection goes as well).
    pub(super) fn queue(&self, frame: Frame) {
        if !self.is_connected() {
            return;
        }
        let bytes = queued_bytes_of(&frame);
        let queued_bytes = self.state.queued_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if queued_bytes > self.state.queue_bytes_limit {
            self.state.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.state.dropped.fetch_add(1, Ordering::Relaxed);
            metrics::counter!("waybill_link_dropped_frames_total").increment(1);
            if !self.state.overflowed.swap(true, Ordering::Relaxed) {
                self.state.overflow.notify_one();
                tracing::warn!(peer = %self.node, queued_bytes, "the peer reads too slowly: its link starts over");
            }
            return;
        }
        self.state.queued_bytes_max.fetch_max(queued_bytes, Ordering::Relaxed);
        // The writer lives as long as the link: a send can only fail while the node stops.
        let _ = self.frames.send(frame);
    }

    pub(super) fn refuses_us(&self) -> bool {
        self.state.refuses_us.load(Ordering::Relaxed)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.protocol().is_some()
    }

    /// What the link agreed on, if it stands.
    pub(super) fn protocol(&self) -> Option<Protocol> {
        *self.state.protocol.borrow()
    }

    /// Which release the node runs, as far as is known.
    pub(super) fn about(&self) -> Option<About> {
        self.state.about.lock().clone()
    }

    /// Notes which release the node runs. Whether that is new.
    pub(super) fn note_about(&self, about: &About) -> bool {
        let before = self.state.about.lock().replace(about.clone());
        before.as_ref() != Some(about)
    }

    /// Waits until the link stands.
    pub(super) async fn connected(&self) {
        // The sender lives as long as the link.
        let _ = self.state.protocol.subscribe().wait_for(Option::is_some).await;
    }

    /// To be asked for before something is sent: it ends when the link does that stands now, or at once if none stands.
    pub(super) fn end(&self) -> impl Future<Output = ()> + use<> {
        let mut protocol = self.state.protocol.subscribe();
        let stands = protocol.borrow_and_update().is_some();
        async move {
            if stands {
                let _ = protocol.changed().await;
            }
        }
    }

    pub(super) fn traffic(&self) -> Traffic {
        let state = &self.state;
        Traffic {
            connects: state.connects.load(Ordering::Relaxed),
            frames: state.frames.load(Ordering::Relaxed),
            writes: state.writes.load(Ordering::Relaxed),
            dropped: state.dropped.load(Ordering::Relaxed),
            queued_bytes: state.queued_bytes.load(Ordering::Relaxed),
            queued_bytes_max: state.queued_bytes_max.load(Ordering::Relaxed),
        }
    }
}

fn queued_bytes_of(frame: &Frame) -> usize {
    frame.wire_bytes() + FRAME_BYTES
}

impl Queue {
    /// Waits for a frame, then takes all that are queued, up to one write's worth.
    async fn fill(&mut self, buffer: &mut BytesMut) -> bool {
        let Some(first) = self.frames.recv().await else { return false };
        self.write(first, buffer);
        while buffer.len() < WRITE_BYTES {
            let Ok(frame) = self.frames.try_recv() else { break };
            self.write(frame, buffer);
        }
        true
    }

    fn write(&mut self, frame: Frame, buffer: &mut BytesMut) {
        self.writing_bytes += queued_bytes_of(&frame);
        self.state.frames.fetch_add(1, Ordering::Relaxed);
        frame.write(buffer);
    }

    /// What was taken is written, or lost with its link.
    fn written(&mut self) {
        self.state.queued_bytes.fetch_sub(std::mem::take(&mut self.writing_bytes), Ordering::Relaxed);
    }

    /// The next frame, if one is queued.
    #[cfg(test)]
    pub(super) fn take(&mut self) -> Option<Frame> {
        let frame = self.frames.try_recv().ok()?;
        self.state.queued_bytes.fetch_sub(queued_bytes_of(&frame), Ordering::Relaxed);
        Some(frame)
    }

    /// The link stands: frames are taken from now on.
    pub(super) fn connect(&self, protocol: Protocol) {
        self.state.protocol.send_replace(Some(protocol));
    }

    /// There is no link. What waited was meant for the last one: its memory is not kept for the next.
    fn disconnect(&mut self) {
        self.state.protocol.send_replace(None);
        self.clear();
    }

    /// Forgets what was meant for the connection before.
    fn clear(&mut self) {
        self.written();
        while let Ok(frame) = self.frames.try_recv() {
            self.state.queued_bytes.fetch_sub(queued_bytes_of(&frame), Ordering::Relaxed);
        }
        self.state.overflowed.store(false, Ordering::Relaxed);
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.disconnect();
    }
}

/// Keeps the link towards one peer up.
pub(super) struct Dialler {
    pub(super) node: NodeId,
    pub(super) identity: Arc<Identity>,
    pub(super) directory: Arc<Directory>,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) peers: Peers,
}

impl Dialler {
    /// Until `target` has no sender any more.
    pub(super) async fn drive(self, mut queue: Queue, mut target: watch::Receiver<LinkTarget>) {
        loop {
            let now = target.borrow_and_update().clone();
            tokio::select! {
                changed = target.changed() => if changed.is_err() { return },
                () = self.keep_up(&now, &mut queue) => {}
            }
            tracing::info!(peer = %self.node, "the network has another key or address for the peer: its link starts over");
            queue.disconnect();
        }
    }

    async fn keep_up(&self, target: &LinkTarget, queue: &mut Queue) {
        let mut pause = REDIAL_FIRST;
        let mut reports = Reports::default();
        let address = &target.address;
        loop {
            let dialled = tokio::time::timeout(DIAL_TIMEOUT, self.dial(address)).await;
            let is_refused = matches!(dialled, Ok(Err(HandshakeError::RefusedByPeer(_))));
            queue.state.refuses_us.store(is_refused, Ordering::Relaxed);
            match dialled.unwrap_or_else(|_| Err(io::Error::other("no connection in time").into())) {
                Ok(stream) => {
                    tracing::info!(peer = %self.node, %address, "link is up");
                    reports = Reports::default();
                    queue.clear();
                    queue.state.connects.fetch_add(1, Ordering::Relaxed);
                    let protocol = Protocol::agreed(stream.get_ref().1.alpn_protocol());
                    queue.connect(protocol);
                    self.handler.on_connected(self.node);
                    let since = Instant::now();
                    let ended = {
                        let mut carrying = pin!(carry(queue, stream));
                        tokio::select! {
                            ended = &mut carrying => ended,
                            () = about::learn(&self.peers, self.node, protocol) => carrying.await,
                        }
                    };
                    queue.disconnect();
                    tracing::info!(peer = %self.node, reason = %ended, "link is down");
                    // Each new link costs every replica a summary: a peer that hangs up at once waits ever longer.
                    if since.elapsed() > REDIAL_MAX {
                        pause = REDIAL_FIRST;
                    }
                }
                Err(error) => reports.failed(self.node, target, &error),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(REDIAL_MAX);
        }
    }

    /// Returns when the peer has let us in.
    async fn dial(&self, address: &str) -> Result<TlsStream<TcpStream>, HandshakeError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        rustix::net::sockopt::set_tcp_user_timeout(&stream, SILENCE_MAX_MS).map_err(io::Error::from)?;
        let name = self.directory.server_name(self.node).map_err(io::Error::other)?;
        let tls = self.directory.client_config(&self.identity, self.node).map_err(io::Error::other)?;
        match TlsConnector::from(Protocol::offer(&tls.config)).connect(name, stream).into_fallible().await {
            Ok(mut stream) => match stream.read_u8().await? {
                WELCOME => Ok(stream),
                other => Err(io::Error::other(format!("the peer greets with {other}")).into()),
            },
            Err((error, stream)) => {
                take_leave(stream).await;
                Err(tls.explain(error))
            }
        }
    }
}

/// Tells why the link does not stand: what is new at once, and every minute what somebody has to mend.
#[derive(Default)]
struct Reports {
    last: Option<(String, Instant)>,
}

impl Reports {
    fn failed(&mut self, node: NodeId, target: &LinkTarget, error: &HandshakeError) {
        let reason = error.to_string();
        let mended_by_itself = matches!(error, HandshakeError::Broken(_));
        if let Some((last, at)) = &self.last
            && *last == reason
            && (mended_by_itself || at.elapsed() < REFUSAL_INTERVAL)
        {
            return;
        }
        let LinkTarget { org, address, .. } = target;
        match error {
            HandshakeError::Broken(_) => {
                tracing::info!(peer = %node, %address, %reason, "cannot reach the peer yet");
            }
            HandshakeError::RefusedByPeer(complaint) => {
                tracing::warn!(%address, "node {node} of {org} refuses our certificate: {complaint}");
            }
            HandshakeError::Refused(refusal) => {
                tracing::warn!(%address, "who answers for node {node} of {org} is refused: {refusal}");
            }
        }
        self.last = Some((reason, Instant::now()));
    }
}

/// Writes until the link breaks; says why it did.
async fn carry(queue: &mut Queue, stream: TlsStream<TcpStream>) -> String {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut buffer = BytesMut::with_capacity(WRITE_BYTES);
    let mut unexpected = [0; 1];
    let state = queue.state.clone();
    loop {
        tokio::select! {
            more = queue.fill(&mut buffer) => if !more { return "the node stops".into() },
            // The peer never writes on our link: whatever comes is its end.
            _ = reader.read(&mut unexpected) => return "the peer closed it".into(),
        }
        tokio::select! {
            written = write(&mut writer, &mut buffer, &state.writes) => match written {
                Ok(()) => queue.written(),
                Err(reason) => return reason,
            },
            // A peer that reads nothing, or a byte now and then.
            () = state.overflow() => return "too much was queued".into(),
        }
        if buffer.capacity() > 2 * WRITE_BYTES {
            // One large frame must not cost its memory for ever.
            buffer = BytesMut::with_capacity(WRITE_BYTES);
        }
        buffer.clear();
    }
}

/// Writes all of the buffer, as long as there is progress.
async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    buffer: &mut BytesMut,
    writes: &AtomicU64,
) -> Result<(), String> {
    let too_slow = |_| "the peer does not read".to_owned();
    while buffer.has_remaining() {
        writes.fetch_add(1, Ordering::Relaxed);
        let written = tokio::time::timeout(WRITE_TIMEOUT, writer.write_buf(buffer)).await;
        written.map_err(too_slow)?.map_err(|error| error.to_string())?;
    }
    let flushed = tokio::time::timeout(WRITE_TIMEOUT, writer.flush()).await;
    flushed.map_err(too_slow)?.map_err(|error| error.to_string())
}
