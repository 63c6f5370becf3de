//! Keeps the link to one peer up, by dialling the peer or by accepting the two-way link that the peer has dialled.

use super::inbound::{Acceptor, Reader, greet};
use super::outbound::{Offer, Queue, carry};
use super::protocol::{Protocol, TWO_WAY};
use super::{Peers, REFUSAL_INTERVAL, TAKEN, UNEXPECTED, WELCOME, about, first_instance};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::{TlsConnector, TlsStream};
use waybill_identity::{Admitted, HandshakeError, LinkTarget};
use waybill_tasks::Backoff;
use waybill_transport::{DialError, Route, TcpStream, linger};
use waybill_types::{NodeId, OrgId};

/// The timeout for the connection, and again for the handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const REDIAL_FIRST: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(2);
/// The pause after a proxy has refused us.
const REDIAL_REFUSED: Duration = Duration::from_secs(10);
/// The link is closed if sent data stays unacknowledged for this long. TCP's own backoff would leave a machine that was
/// cut off for a minute waiting for another minute. A peer that is too busy to read also triggers this, so it cannot be
/// much shorter.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);
/// The longest pause that we leave between frames on a two-way link. `SILENCE_MAX` is the longest that we accept. TCP
/// alone cannot tell that such a link is dead, since a proxy acknowledges what it cannot pass on.
const HEARTBEAT: Duration = Duration::from_secs(6);
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// The settings that a link depends on. The link is reset if any of them changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LinkSettings {
    pub(super) target: LinkTarget,
    /// Where we dial the peer, if we can.
    pub(super) address: Option<String>,
    pub(super) route: Route,
    /// Whether the peer can dial us.
    pub(super) can_be_dialled: bool,
}

/// The task of one peer's link.
#[derive(Clone)]
pub(super) struct Dialler {
    pub(super) node: NodeId,
    pub(super) links: Arc<Acceptor>,
}

/// A connection that both ends have accepted.
struct Link {
    stream: TlsStream<TcpStream>,
    /// The peer, if the link is two-way.
    writer: Option<Admitted>,
}

/// Why dialling failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
}

impl Dialler {
    /// Keeps the link up until the sender of `settings` is dropped.
    pub(super) async fn run(self, queue: &mut Queue, mut settings: watch::Receiver<LinkSettings>) {
        loop {
            let now = settings.borrow_and_update().clone();
            queue.note_down(now.before_the_link().into(), false);
            // This also covers a restart after a panic, which leaves the link marked as up.
            queue.disconnect();
            tokio::select! {
                changed = settings.changed() => if changed.is_err() { return },
                () = self.run_link(&now, queue) => {}
            }
            tracing::info!(peer = %self.node, "the network lists a new key or address: resetting the peer's link");
        }
    }

    async fn run_link(&self, settings: &LinkSettings, queue: &mut Queue) {
        let mut backoff = Backoff::new(REDIAL_FIRST, REDIAL_MAX);
        loop {
            // Accept the peer's two-way link even if we could dial: the peer may know sooner than we do that it has
            // lost its address.
            let link = tokio::select! {
                link = self.dial_until_linked(settings, queue, &mut backoff) => Some(link),
                () = queue.offered() => welcome(queue.take_offer()).await,
            };
            if let Some(link) = link {
                tracing::info!(peer = %self.node, address = settings.address.as_deref(), "link is up");
                let since = Instant::now();
                let ended = self.carry_frames(link, queue).await;
                let hint =
                    if settings.address.is_none() { ". It has no address, so it must connect again" } else { "" };
                queue.note_down(format!("the link broke: {ended}{hint}"), false);
                queue.disconnect();
                tracing::info!(peer = %self.node, reason = %ended, "link is down");
                // Each new link costs every replica a status exchange, so keep backing off from a peer that hangs up at
                // once.
                if since.elapsed() > REDIAL_MAX {
                    backoff.reset();
                }
            }
            sleep(backoff.whole_pause()).await;
        }
    }

    /// Carries frames until the link breaks, and returns the reason.
    async fn carry_frames(&self, Link { stream, writer: peer }: Link, queue: &mut Queue) -> String {
        let (socket, session) = stream.get_ref();
        if let Err(error) = socket.set_user_timeout(UNACKNOWLEDGED_MAX) {
            return error.to_string();
        }
        let protocol = Protocol::agreed(session.alpn_protocol());
        let replaced = queue.offered();
        queue.connect(protocol);
        self.links.handler.on_connected(self.node);
        let (mut reader, writer) = tokio::io::split(stream);
        let reading = async {
            let read = match &peer {
                Some(peer) => self.links.serve(peer, async { Ok(Box::new(reader) as Reader) }, Some(SILENCE_MAX)).await,
                // The peer never writes on this link, so a completed read means that it has closed.
                None => reader.read_u8().await.map(drop).map_err(HandshakeError::from),
            };
            match read {
                Err(HandshakeError::Broken(error)) if error.kind() != io::ErrorKind::UnexpectedEof => error.to_string(),
                Err(HandshakeError::Refused(refusal)) => refusal.to_string(),
                _ => "the peer closed it".to_owned(),
            }
        };
        let mut carrying = pin!(async {
            tokio::select! {
                ended = carry(queue, writer, peer.is_some().then_some(HEARTBEAT)) => ended,
                ended = reading => ended,
                () = replaced => "the peer has dialled a new one".to_owned(),
            }
        });
        let peers = Peers { shared: self.links.shared.clone() };
        tokio::select! {
            ended = &mut carrying => ended,
            () = about::learn(&peers, self.node, protocol) => carrying.await,
        }
    }

    async fn dial_until_linked(&self, settings: &LinkSettings, queue: &Queue, backoff: &mut Backoff) -> Link {
        let Some(address) = &settings.address else { return std::future::pending().await };
        let mut reports = Reports::default();
        loop {
            let failure = match self.dial(address, settings, queue).await {
                Ok(link) => return link,
                Err(failure) => failure,
            };
            let refuses_us = matches!(failure, Failure::Handshake(HandshakeError::RefusedByPeer(_)));
            queue.note_down(failure.to_string(), refuses_us);
            reports.failed(self.node, &settings.target.org, address, &failure);
            let is_refused = matches!(&failure, Failure::Dial(error) if error.needs_operator());
            sleep(if is_refused { REDIAL_REFUSED } else { backoff.whole_pause() }).await;
        }
    }

    /// Returns once the peer has accepted us.
    async fn dial(&self, address: &str, settings: &LinkSettings, queue: &Queue) -> Result<Link, Failure> {
        let socket = waybill_transport::dial(address, settings.route, DIAL_TIMEOUT).await?;
        let shaken = timeout(DIAL_TIMEOUT, self.shake_hands(socket, !settings.can_be_dialled, queue)).await;
        let late = || io::Error::other(format!("{address} accepts the connection, but no node answers there in time"));
        Ok(shaken.unwrap_or_else(|_| Err(late().into()))?)
    }

    async fn shake_hands(&self, socket: TcpStream, is_two_way: bool, queue: &Queue) -> Result<Link, HandshakeError> {
        let Acceptor { directory, identity, .. } = &*self.links;
        let name = directory.server_name(self.node).map_err(io::Error::other)?;
        let tls = directory.client_config(identity, self.node).map_err(io::Error::other)?;
        let connecting = TlsConnector::from(Protocol::offer(&tls.config, is_two_way)).connect(name, socket);
        let mut stream = match connecting.into_fallible().await {
            Ok(stream) => stream,
            Err((error, socket)) => {
                linger(socket).await;
                return Err(tls.explain(error));
            }
        };
        let failed = |reason: String| Err(io::Error::other(reason).into());
        queue.await_greeting();
        match stream.read_u8().await? {
            WELCOME if is_two_way && stream.get_ref().1.alpn_protocol() != Some(TWO_WAY) => {
                failed("the peer's release cannot link to a node without an address: it must be upgraded".into())
            }
            WELCOME => {
                let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
                let writer = is_two_way.then(|| directory.admit(certificates)).transpose()?;
                Ok(Link { stream: stream.into(), writer })
            }
            UNEXPECTED => failed("the peer does not know yet that we share a topic: it has to catch up".into()),
            TAKEN => {
                self.links.handler.on_turned_away(self.node, first_instance::read_answer(&mut stream).await?);
                failed("the peer says that another instance of this node is connected to it".into())
            }
            other => failed(format!("the peer sent an unexpected greeting, {other}")),
        }
    }
}

async fn welcome(offer: Option<Offer>) -> Option<Link> {
    let (admitted, mut stream) = offer?;
    greet(&mut stream, WELCOME).await.ok()?;
    Some(Link { stream: stream.into(), writer: Some(admitted) })
}

impl LinkSettings {
    /// Why the link is down before anything has failed.
    fn before_the_link(&self) -> &'static str {
        match (&self.address, self.can_be_dialled) {
            (Some(_), _) => "it is being dialled",
            (None, true) => "it has no address, and has not connected here. `waybill status` on that node says why",
            (None, false) => "neither node has an address that the other can dial. One of them needs one",
        }
    }
}

/// Logs why the link is down: a new reason immediately, and one that an operator has to fix every minute.
#[derive(Default)]
struct Reports {
    last: Option<(String, Instant)>,
}

impl Reports {
    fn failed(&mut self, node: NodeId, org: &OrgId, address: &str, failure: &Failure) {
        let reason = failure.to_string();
        let is_transient = match failure {
            Failure::Dial(error) => !error.needs_operator(),
            Failure::Handshake(error) => matches!(error, HandshakeError::Broken(_)),
        };
        if let Some((last, at)) = &self.last
            && *last == reason
            && (is_transient || at.elapsed() < REFUSAL_INTERVAL)
        {
            return;
        }
        match failure {
            Failure::Handshake(HandshakeError::RefusedByPeer(complaint)) => {
                tracing::warn!(%address, "node {node} of {org} refuses our certificate: {complaint}");
            }
            Failure::Handshake(HandshakeError::Refused(refusal)) => {
                tracing::warn!(%address, "refusing the peer at the address of node {node} of {org}: {refusal}");
            }
            _ if is_transient => tracing::info!(peer = %node, %address, %reason, "cannot reach the peer yet"),
            _ => tracing::warn!(%address, "cannot reach node {node} of {org}: {reason}"),
        }
        self.last = Some((reason, Instant::now()));
    }
}
