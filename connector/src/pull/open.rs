//! This module keeps pulls open for the batches that consumers are waiting for.
//!
//! A payload then arrives together with its block, and not a round trip later. On arrival it is only set aside. It is
//! verified, stored and signed for when a caller asks for it with a permit, as if it had been pulled at that moment.
//! Any failure closes the connection for a while, and ordinary pulls take over.

use super::allowance::{ByteBudget, Hold};
use super::{PullError, Pulled, Puller, broken_off, pool};
use crate::model::{BatchRef, NodeLedgers, Payload};
use crate::request::{HeaderEncoding, SignedPullRequest};
use crate::wire::Route;
use crate::wire::open::{CLOSED, Frame, LEDGERS_MAX, Opening, Order};
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use metrics::counter;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, interval, sleep, timeout, timeout_at};
use waybill_tasks::Backoff;
use waybill_types::{LedgerId, NodeId, Offset};

/// The age at which an open request is renewed. A request is valid for ten seconds, and the margin allows for clock
/// skew.
const RENEW_AFTER: Duration = Duration::from_secs(3);
/// How often the open pulls are checked, to renew or withdraw them.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long after its block a payload may arrive before the connection counts as broken.
const LATE_AFTER: Duration = Duration::from_secs(1);
/// The most bytes that one connector's payloads may occupy until they are stored. `ASIDE_FOR` is how long a payload
/// waits for a caller to ask for it.
const ASIDE_BYTES: usize = 16 << 20;
const ASIDE_FOR: Duration = Duration::from_secs(5);
/// The minimum size that a payload is counted as, so that tiny payloads cannot make the list grow without bound.
const PAYLOAD_BYTES_MIN: u32 = 1024;
/// The pauses after a connection has failed.
const PAUSE_FIRST: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The most groups of orders that may wait for the connection to take them. Each check of the pulls adds at most one
/// group.
const ORDERS_QUEUED: usize = 64;

/// Keeps a pull open until it is dropped, and for a while longer.
#[derive(Debug)]
pub struct Awaited(#[expect(dead_code, reason = "its clones are counted")] Arc<()>);

/// The open pulls from one connector.
#[derive(Debug)]
pub(super) struct OpenPulls {
    node: NodeId,
    state: Mutex<State>,
    room: ByteBudget,
    /// Wakes the connection's task when there is a new pull, or when a payload is late.
    look: Notify,
    /// Tells the callers that are waiting for payloads that the state has changed.
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    pulls: HashMap<LedgerId, Pull>,
    aside: HashMap<(LedgerId, Offset), (Payload, Hold, Instant)>,
    is_late: bool,
}

#[derive(Debug)]
struct Pull {
    /// Shared with each [`Awaited`].
    waiters: Arc<()>,
    awaited_at: Instant,
    linger: Duration,
    signed_at: Option<Instant>,
    /// The first offset that the pull's signed requests name.
    first: Offset,
    /// The offset from which batches may still arrive.
    next: Offset,
}

impl Puller {
    /// Opens a pull for a ledger's coming batches, unless too many are open.
    pub fn await_batches(
        self: &Arc<Self>,
        node: NodeId,
        ledger: LedgerId,
        linger: Duration,
        ledgers: &Arc<dyn NodeLedgers>,
    ) -> Option<Awaited> {
        let start = || {
            let open = Arc::new(OpenPulls {
                node,
                state: Mutex::default(),
                room: ByteBudget::new(ASIDE_BYTES),
                look: Notify::default(),
                changed: watch::Sender::default(),
            });
            let parts = (open.clone(), self.clone(), ledgers.clone());
            self.context.tasks.restarting_job("open-pulls", parts, |(open, puller, ledgers)| async move {
                open.run(&puller, &*ledgers).await;
            });
            open
        };
        let open = self.open.entry(node).or_insert_with(start).clone();
        let mut state = open.state.lock();
        let awaited_at = Instant::now();
        if !state.pulls.contains_key(&ledger) {
            (state.pulls.len() < LEDGERS_MAX).then(|| open.look.notify_one())?;
        }
        let new = || Pull { waiters: Arc::default(), awaited_at, linger, signed_at: None, first: 0, next: CLOSED };
        let pull = state.pulls.entry(ledger).or_insert_with(new);
        pull.awaited_at = awaited_at;
        pull.linger = linger;
        Some(Awaited(pull.waiters.clone()))
    }

    /// The payload of a batch, if an open pull has brought it or is about to.
    pub async fn take_arrived(&self, batch: &BatchRef) -> Option<Pulled> {
        let open = self.open.get(&batch.connector).filter(|_| batch.former.is_empty())?.clone();
        let (payload, hold) = open.take(batch).await?;
        let payload = self.verify(open.node, batch, payload).ok()?;
        counter!("waybill_connector_open_pull_payloads_total").increment(1);
        Some(Pulled { payload, hold: Arc::new(hold) })
    }
}

impl OpenPulls {
    async fn take(&self, batch: &BatchRef) -> Option<(Payload, Hold)> {
        let mut changed = self.changed.subscribe();
        let late_at = Instant::now() + LATE_AFTER;
        loop {
            {
                let mut state = self.state.lock();
                if let Some((payload, hold, _)) = state.aside.remove(&(batch.ledger, batch.first)) {
                    return Some((payload, hold));
                }
                state.pulls.get(&batch.ledger).filter(|pull| pull.next <= batch.first)?;
            }
            if timeout_at(late_at, changed.changed()).await.is_err() {
                self.state.lock().is_late = true;
                self.look.notify_one();
                return None;
            }
        }
    }

    /// Keeps a connection open for as long as any pull is wanted, and reconnects after a failure.
    async fn run(&self, puller: &Puller, ledgers: &dyn NodeLedgers) {
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        loop {
            self.close_all();
            while self.state.lock().pulls.is_empty() {
                self.look.notified().await;
            }
            let began = Instant::now();
            let Err(error) = self.carry(puller, ledgers).await else { continue };
            tracing::debug!(node = %self.node, %error, "open pulls have ended");
            counter!("waybill_connector_open_pull_failures_total", "node" => self.node.to_string()).increment(1);
            self.close_all();
            if began.elapsed() > PAUSE_MAX {
                backoff.reset();
            }
            sleep(backoff.pause()).await;
        }
    }

    fn close_all(&self) {
        let mut state = self.state.lock();
        state.pulls.retain(|_, pull| {
            pull.signed_at = None;
            pull.next = CLOSED;
            pull.is_wanted()
        });
        state.aside = HashMap::new();
        state.is_late = false;
        self.changed.send_replace(());
    }

    /// Runs one connection, until it fails or nothing is wanted any more.
    async fn carry(&self, puller: &Puller, ledgers: &dyn NodeLedgers) -> Result<(), PullError> {
        let known_as_of = puller.context.directory.version();
        let (orders, mut frames) = self.connect(puller).await?;
        let mut buffer = BytesMut::new();
        let mut looks = interval(LOOK_EVERY);
        loop {
            tokio::select! {
                frame = frames.frame() => {
                    let bytes = frame.and_then(|frame| frame.ok()?.into_data().ok());
                    let bytes = bytes.ok_or_else(|| broken_off(self.node, "it has ended its response"))?;
                    puller.count_pulled(bytes.len()).await;
                    buffer.extend_from_slice(&bytes);
                    self.on_frames(&mut buffer)?;
                    continue;
                }
                _ = looks.tick() => {}
                () = self.look.notified() => {}
            }
            // After a change of the directory, the peer's identity may no longer be valid.
            if puller.context.directory.version() != known_as_of {
                return Ok(());
            }
            let Some(due) = self.due_orders(puller, ledgers)? else { return Ok(()) };
            if !due.is_empty() {
                orders.try_send(due.into()).map_err(|_| broken_off(self.node, "it does not read"))?;
            }
        }
    }

    async fn connect(&self, puller: &Puller) -> Result<(mpsc::Sender<Bytes>, Incoming), PullError> {
        let node = self.node;
        let (orders, mut queued) = mpsc::channel::<Bytes>(ORDERS_QUEUED);
        let body = StreamBody::new(futures_util::stream::poll_fn(move |context| {
            queued.poll_recv(context).map(|bytes| Some(Ok::<_, Infallible>(hyper::body::Frame::data(bytes?))))
        }));
        let request = Request::post(Route::OpenPulls.path()).header(HOST, format!("node-{node}")).body(body);
        let request = request.map_err(|error| broken_off(node, error))?;
        let mut connection = pool::dial(node, puller).await?;
        let response = timeout(puller.options.silence_timeout, connection.send_request(request)).await;
        let response = response.map_err(|error| broken_off(node, error))?.map_err(|error| broken_off(node, error))?;
        match response.status() {
            StatusCode::OK => Ok((orders, response.into_body())),
            status => Err(broken_off(node, format!("unexpected HTTP status {status}"))),
        }
    }

    fn on_frames(&self, buffer: &mut BytesMut) -> Result<(), PullError> {
        let misbehaved = |error| PullError::PeerMisbehaved { node: self.node, reason: format!("{error}") };
        while let Some(Frame { ledger, offset, batch }) = Frame::cut(buffer).map_err(misbehaved)? {
            let mut state = self.state.lock();
            // The frame may have been in transit when the pull was withdrawn.
            let Some(pull) = state.pulls.get_mut(&ledger) else { continue };
            pull.next = offset.saturating_add(batch.is_some().into());
            if let Some((payload, size_bytes)) = batch {
                let hold = Hold::try_take(&self.room, size_bytes.max(PAYLOAD_BYTES_MIN));
                let hold = hold.ok_or_else(|| broken_off(self.node, "it sends faster than this node reads"))?;
                state.aside.insert((ledger, offset), (payload, hold, Instant::now()));
            }
        }
        self.changed.send_replace(());
        Ok(())
    }

    /// Returns the encoded orders that open, renew and withdraw the pulls that are due. Returns `None` if the
    /// connection is no longer needed.
    fn due_orders(&self, puller: &Puller, ledgers: &dyn NodeLedgers) -> Result<Option<Vec<u8>>, PullError> {
        let mut orders = Vec::new();
        let mut due = Vec::new();
        let mut state = self.state.lock();
        if state.is_late {
            return Err(broken_off(self.node, "timed out waiting for a payload"));
        }
        if state.pulls.is_empty() && state.aside.is_empty() {
            return Ok(None);
        }
        state.aside.retain(|_, (.., since)| since.elapsed() < ASIDE_FOR);
        for (ledger, _) in state.pulls.extract_if(|_, pull| !pull.is_wanted()) {
            Order::Withdraw(ledger).write(&mut orders);
        }
        for (ledger, pull) in &mut state.pulls {
            if pull.signed_at.is_none_or(|at| at.elapsed() >= RENEW_AFTER) {
                let (_, log_end) = ledgers.position(*ledger);
                if pull.next == CLOSED {
                    pull.first = log_end;
                    pull.next = log_end;
                }
                pull.signed_at = Some(Instant::now());
                due.push((*ledger, pull.first, pull.next.max(log_end)));
            }
        }
        drop(state);
        self.changed.send_replace(());
        for (ledger, first, from) in due {
            let identity = &puller.context.identity;
            let network = puller.context.network;
            let signed = SignedPullRequest::sign(identity, network, self.node, ledger, first, Offset::MAX);
            let signed = signed.ok_or_else(|| broken_off(self.node, "the system's random number generator failed"))?;
            Order::Open(Box::new(Opening { from, signed })).write(&mut orders);
        }
        Ok(Some(orders))
    }
}

impl Pull {
    fn is_wanted(&mut self) -> bool {
        if Arc::strong_count(&self.waiters) > 1 {
            self.awaited_at = Instant::now();
            return true;
        }
        self.awaited_at.elapsed() < self.linger
    }
}
