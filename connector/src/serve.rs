//! The connector's HTTPS server. It serves outbox payloads to the organisations that its own node's ledgers allow.
//!
//! Gateways of its own organisation may also hand over their clients' batches, and fetch batches that others sent.
//!
//! The protocol is HTTP/1.1 over mutual TLS, and only the peer's certificate identifies the caller. Paths and frames
//! are described in [`wire`](crate::wire).

use crate::connector::NetworkContext;
use crate::deliver::Delivery;
use crate::options::ServeOptions;
use crate::permissions::Permissions;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics::{counter, gauge};
use std::fmt::Display;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use waybill_ledger::identity::{Admitted, Directory, Identity, Refusal};
use waybill_types::NetworkId;

mod answer;
mod body;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod gate;
mod handover;
mod keys;
mod limits;
mod outgoing;
mod range;

use answer::Caller;
use gate::{Gate, Gated};
use limits::{Limits, try_take};

/// The pause after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a refused peer has to read the reason.
const REFUSAL_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long responses in flight may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The smallest buffer that hyper accepts for a request head.
const HEAD_BYTES_MIN: usize = 8192;

/// State shared by all connections.
pub(crate) struct Server {
    identity: Arc<Identity>,
    directory: Arc<Directory>,
    network: NetworkId,
    delivery: Arc<Delivery>,
    permissions: Arc<dyn Permissions>,
    options: ServeOptions,
    limits: Limits,
}

impl Server {
    pub fn new(
        context: NetworkContext,
        delivery: Arc<Delivery>,
        permissions: Arc<dyn Permissions>,
        options: ServeOptions,
    ) -> Arc<Self> {
        let limits = Limits::new(&options, &context.identity.org);
        let NetworkContext { identity, directory, network } = context;
        Arc::new(Server { identity, directory, network, delivery, permissions, options, limits })
    }

    /// Accepts connections until `closing` is set, then drains the open ones.
    pub async fn drive(self: Arc<Self>, listener: TcpListener, mut closing: watch::Receiver<bool>) {
        let mut connections = JoinSet::new();
        let told = closing.clone();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((socket, address)) => self.clone().admit(socket, address, told.clone(), &mut connections),
                    Err(error) => {
                        tracing::warn!(%error, "the connector cannot accept a connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(_) = connections.join_next(), if !connections.is_empty() => {}
                () = closed(&mut closing) => break,
            }
        }
        drop(listener);
        let drained = timeout(DRAIN_TIMEOUT, async { while connections.join_next().await.is_some() {} });
        if drained.await.is_err() {
            tracing::warn!(open = connections.len(), "closing connections at shutdown: their responses took too long");
        }
    }

    fn admit(
        self: Arc<Self>,
        socket: TcpStream,
        address: SocketAddr,
        closing: watch::Receiver<bool>,
        connections: &mut JoinSet<()>,
    ) {
        let Some(place) = try_take(&self.limits.handshakes) else {
            return refused(address, &"too many concurrent handshakes");
        };
        connections.spawn(async move {
            let open = gauge!("waybill_connector_connections");
            open.increment(1);
            self.drive_connection(socket, address, place, closing).await;
            open.decrement(1);
        });
    }

    async fn drive_connection(
        self: Arc<Self>,
        socket: TcpStream,
        address: SocketAddr,
        place: OwnedSemaphorePermit,
        mut closing: watch::Receiver<bool>,
    ) {
        let gate = Arc::<Gate>::default();
        let (tls, admitted) = match self.handshake(socket, gate.clone()).await {
            Ok(accepted) => accepted,
            Err(reason) => return refused(address, &reason),
        };
        drop(place);
        let peer = admitted.peer.clone();
        let share = self.limits.of(&peer.org);
        let (Some(_of_org), Some(_of_all)) = (try_take(&share.connections), try_take(&self.limits.connections)) else {
            return refused(address, &format!("too many open connections, from {} or in total", peer.org));
        };
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(self.options.request_timeout)
            .max_headers(self.options.headers_limit)
            .max_buf_size(self.options.head_bytes_limit.max(HEAD_BYTES_MIN));
        let caller = Caller { peer: Arc::new(peer), share, gate };
        let service = service_fn(|request| {
            let admitted = self.directory.still_admits(&admitted).inspect_err(|refusal| refused(address, refusal));
            let answer = answer::answer(self.clone(), caller.clone(), request);
            async move {
                // The connection ends with an error.
                admitted?;
                Ok::<_, Refusal>(answer.await)
            }
        });
        let mut connection = pin!(http.serve_connection(TokioIo::new(tls), service));
        let mut draining = false;
        loop {
            tokio::select! {
                ended = connection.as_mut() => {
                    let error = ended.err().map(tracing::field::display);
                    tracing::debug!(%address, org = %caller.peer.org, error, "a connection to the connector has ended");
                    return;
                }
                () = caller.gate.cut.notified() => {
                    tracing::info!(%address, org = %caller.peer.org, "closing a connection: its receiver stopped reading");
                    return;
                }
                () = closed(&mut closing), if !draining => {
                    connection.as_mut().graceful_shutdown();
                    draining = true;
                }
            }
        }
    }

    /// Builds a TLS configuration per connection, because the configuration records why the peer was refused. That is
    /// cheap compared with the handshake.
    async fn handshake(
        &self,
        socket: TcpStream,
        gate: Arc<Gate>,
    ) -> Result<(TlsStream<Gated<TcpStream>>, Admitted), String> {
        socket.set_nodelay(true).map_err(|error| error.to_string())?;
        let config = self.directory.server_config(&self.identity).map_err(|error| error.to_string())?;
        let accepting = TlsAcceptor::from(config.config.clone()).accept(Gated::new(socket, gate)).into_fallible();
        let accepted = timeout(self.options.handshake_timeout, accepting).await;
        let tls = match accepted.map_err(|_| "the handshake took too long")? {
            Ok(tls) => tls,
            Err((error, socket)) => {
                drain_and_close(socket).await;
                return Err(config.explain(error).to_string());
            }
        };
        let certificates = tls.get_ref().1.peer_certificates().unwrap_or_default();
        let admitted = self.directory.admit(certificates).map_err(|error| error.to_string())?;
        Ok((tls, admitted))
    }
}

/// Drains the socket so that the peer can read why it was refused. It has already sent its request, and closing a
/// socket with unread data resets the connection, which discards what we sent.
async fn drain_and_close(mut socket: Gated<TcpStream>) {
    let mut rest = [0; 4096];
    let left = async {
        // A failure here only affects the peer.
        let _ = socket.shutdown().await;
        while socket.read(&mut rest).await.is_ok_and(|read| read > 0) {}
    };
    let _ = timeout(REFUSAL_READ_TIMEOUT, left).await;
}

fn refused(address: SocketAddr, reason: &dyn Display) {
    counter!("waybill_connector_connections_refused_total").increment(1);
    tracing::info!(%address, %reason, "refused a connection to the connector");
}

/// Resolves when the connector closes, or is gone.
async fn closed(closing: &mut watch::Receiver<bool>) {
    let _ = closing.wait_for(|closing| *closing).await;
}
