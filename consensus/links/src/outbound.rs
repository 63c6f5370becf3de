//! This module is the sending half of a link: a bounded queue, and a writer that sends everything queued in one write.

use super::about::About;
use super::frame::Frame;
use super::protocol::Protocol;
use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc, watch};
use tokio_rustls::server::TlsStream;
use waybill_identity::Admitted;
use waybill_transport::TcpStream;
use waybill_types::NodeId;

/// The approximate size limit of one write.
const WRITE_BYTES: usize = 1 << 20;
/// The link is closed if a write makes no progress for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The memory overhead of a queued frame.
const FRAME_BYTES: usize = 128;

/// Statistics of an outgoing link since this node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// How often the link came up.
    pub connects: u64,
    /// Frames written to the socket.
    pub frames: u64,
    /// The number of writes. Frames that are queued together share one.
    pub writes: u64,
    /// Frames dropped because the queue was full.
    pub dropped: u64,
    /// The current size of the queue, including each frame's overhead.
    pub queued_bytes: usize,
    /// The highest value of `queued_bytes` so far.
    pub queued_bytes_max: usize,
}

/// The sending side of the queue for one peer.
pub(super) struct Outbound {
    node: NodeId,
    frames: mpsc::UnboundedSender<Frame>,
    state: Arc<State>,
}

/// The writer's side.
pub(super) struct Queue {
    frames: mpsc::UnboundedReceiver<Frame>,
    state: Arc<State>,
    /// The size of the frames that have been dequeued but not yet written.
    writing_bytes: usize,
}

/// A two-way link that a peer has dialled, and on which it waits for the welcome.
pub(super) type Offer = (Admitted, TlsStream<TcpStream>);

/// State shared by both sides. The channel is unbounded, so `queued_bytes` enforces the limit.
#[derive(Default)]
struct State {
    /// The size of the frames that are queued or being written.
    queued_bytes: AtomicUsize,
    queued_bytes_max: AtomicUsize,
    queue_bytes_limit: usize,
    /// The negotiated protocol, or `None` while the link is down.
    protocol: watch::Sender<Option<Protocol>>,
    /// The release that the node last reported. Kept when the link goes down.
    about: Mutex<Option<About>>,
    overflowed: AtomicBool,
    overflow: Notify,
    /// Whether the peer refused our certificate when we last dialled.
    refuses_us: AtomicBool,
    /// Whether we have dialled and finished the handshake, and the peer's greeting has not arrived yet.
    awaits_greeting: AtomicBool,
    why_down: Mutex<String>,
    /// The newest two-way link that the peer has dialled, until the writer takes it.
    offer: Mutex<Option<Offer>>,
    offered: Notify,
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
        let state = Arc::new(State { queue_bytes_limit, why_down: Mutex::new("it is new".into()), ..State::default() });
        (Outbound { node, frames: sender, state: state.clone() }, Queue { frames: receiver, state, writing_bytes: 0 })
    }

    /// Queues a frame. Drops it if the link is down, or if the queue is full, which also resets the link.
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
                tracing::warn!(peer = %self.node, queued_bytes, "the peer reads too slowly: resetting its link");
            }
            return;
        }
        self.state.queued_bytes_max.fetch_max(queued_bytes, Ordering::Relaxed);
        // The writer lives as long as the link: a send can only fail while the node stops.
        let _ = self.frames.send(frame);
    }

    pub(super) fn offer(&self, admitted: Admitted, stream: TlsStream<TcpStream>) {
        *self.state.offer.lock() = Some((admitted, stream));
        self.state.offered.notify_one();
    }

    pub(super) fn why_down(&self) -> Option<String> {
        (!self.is_connected()).then(|| self.state.why_down.lock().clone())
    }

    pub(super) fn refuses_us(&self) -> bool {
        self.state.refuses_us.load(Ordering::Relaxed)
    }

    pub(super) fn awaits_greeting(&self) -> bool {
        self.state.awaits_greeting.load(Ordering::Relaxed)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.protocol().is_some()
    }

    /// The negotiated protocol, if the link is up.
    pub(super) fn protocol(&self) -> Option<Protocol> {
        *self.state.protocol.borrow()
    }

    /// Which release the node runs, as far as is known.
    pub(super) fn about(&self) -> Option<About> {
        self.state.about.lock().clone()
    }

    /// Records which release the node runs. Returns whether that changed.
    pub(super) fn note_about(&self, about: &About) -> bool {
        let before = self.state.about.lock().replace(about.clone());
        before.as_ref() != Some(about)
    }

    /// Waits until the link is up.
    pub(super) async fn connected(&self) {
        // The sender lives as long as the link.
        let _ = self.state.protocol.subscribe().wait_for(Option::is_some).await;
    }

    /// A future that resolves when the current connection ends, or at once if there is none. Create it before sending.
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

    /// Releases the queue space of the dequeued frames, which have been written or lost with the link.
    fn written(&mut self) {
        self.state.queued_bytes.fetch_sub(std::mem::take(&mut self.writing_bytes), Ordering::Relaxed);
    }

    /// The next frame, if one is queued.
    #[cfg(feature = "testing")]
    pub(super) fn take(&mut self) -> Option<Frame> {
        let frame = self.frames.try_recv().ok()?;
        self.state.queued_bytes.fetch_sub(queued_bytes_of(&frame), Ordering::Relaxed);
        Some(frame)
    }

    /// Marks the link as up, so that frames are accepted.
    pub(super) fn connect(&mut self, protocol: Protocol) {
        self.clear();
        self.state.connects.fetch_add(1, Ordering::Relaxed);
        self.state.refuses_us.store(false, Ordering::Relaxed);
        self.state.protocol.send_replace(Some(protocol));
        self.state.awaits_greeting.store(false, Ordering::Relaxed);
    }

    /// Notes that the handshake is over. That lasts until the link is up, or is known to be down.
    pub(super) fn await_greeting(&self) {
        self.state.awaits_greeting.store(true, Ordering::Relaxed);
    }

    /// Records why the link is down, and whether that is because the peer refuses our certificate.
    pub(super) fn note_down(&self, reason: String, refuses_us: bool) {
        *self.state.why_down.lock() = reason;
        self.state.refuses_us.store(refuses_us, Ordering::Relaxed);
        self.state.awaits_greeting.store(false, Ordering::Relaxed);
    }

    /// Resolves when the peer has offered a two-way link, without taking the offer.
    pub(super) fn offered(&self) -> impl Future<Output = ()> + use<> {
        let state = self.state.clone();
        async move {
            while state.offer.lock().is_none() {
                state.offered.notified().await;
            }
        }
    }

    pub(super) fn take_offer(&self) -> Option<Offer> {
        self.state.offer.lock().take()
    }

    /// Marks the link as down, and frees the frames that were queued for it.
    pub(super) fn disconnect(&mut self) {
        self.state.protocol.send_replace(None);
        self.clear();
    }

    /// Discards the frames that were queued for the previous connection.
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

/// Writes until the link breaks, and returns the reason. After a pause of `heartbeat` it writes a sign of life.
pub(super) async fn carry(
    queue: &mut Queue,
    mut writer: impl AsyncWrite + Unpin,
    heartbeat: Option<Duration>,
) -> String {
    let mut buffer = BytesMut::with_capacity(WRITE_BYTES);
    let state = queue.state.clone();
    loop {
        let filled = match heartbeat {
            Some(pause) => tokio::time::timeout(pause, queue.fill(&mut buffer)).await,
            None => Ok(queue.fill(&mut buffer).await),
        };
        match filled {
            Ok(true) => {}
            Ok(false) => return "this node is stopping".into(),
            Err(_) => Frame::HEARTBEAT.write(&mut buffer),
        }
        tokio::select! {
            written = write(&mut writer, &mut buffer, &state.writes) => match written {
                Ok(()) => queue.written(),
                Err(reason) => return reason,
            },
            // The peer reads nothing, or only a trickle.
            () = state.overflow() => return "too much was queued".into(),
        }
        if buffer.capacity() > 2 * WRITE_BYTES {
            // Do not keep a large frame's buffer forever.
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
