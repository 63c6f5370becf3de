//! The connector's HTTPS port: hands out payloads of the outbox to whom its own node's ledgers allow it.
//!
//! Gateways of its own organisation may also hand over what their clients send, and get what others sent.
//!
//! HTTP/1.1 over mutual TLS. The peer's certificate says who asks; nothing else is believed. Paths and frames are in
//! [`wire`](crate::wire).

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

/// After a failure to accept (no file descriptors are left, say) the next try waits this long.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Who is refused may take this long to read why.
const FAREWELL: Duration = Duration::from_secs(1);

/// At shutdown, answers that are under way may take this long.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// HTTP takes no smaller buffer for a request's head.
const HEAD_BYTES_MIN: usize = 8192;

/// All that answering takes.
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

    /// Accepts connections until `closing` says so, then lets what is under way end.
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
            tracing::warn!(open = connections.len(), "connections are cut at shutdown: their answers took too long");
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
            return refused(address, &"too many are in their handshake");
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
            return refused(address, &format!("{} has too many open, or all together have", peer.org));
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
                    tracing::info!(%address, org = %caller.peer.org, "a connection is cut: its receiver reads nothing");
                    return;
                }
                () = closed(&mut closing), if !draining => {
                    connection.as_mut().graceful_shutdown();
                    draining = true;
                }
            }
        }
    }

    /// The TLS configuration is made anew for each connection: it notes why the peer is refused, and beside the handshake
    /// itself it costs nothing.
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
                take_leave(socket).await;
                return Err(config.explain(error).to_string());
            }
        };
        let certificates = tls.get_ref().1.peer_certificates().unwrap_or_default();
        let admitted = self.directory.admit(certificates).map_err(|error| error.to_string())?;
        Ok((tls, admitted))
    }
}

/// Lets the peer read why it is refused: it has sent its request already, and a socket that is closed with bytes unread takes
/// back what it has sent.
async fn take_leave(mut socket: Gated<TcpStream>) {
    let mut rest = [0; 4096];
    let left = async {
        // It is the peer's loss.
        let _ = socket.shutdown().await;
        while socket.read(&mut rest).await.is_ok_and(|read| read > 0) {}
    };
    let _ = timeout(FAREWELL, left).await;
}

fn refused(address: SocketAddr, reason: &dyn Display) {
    counter!("waybill_connector_connections_refused_total").increment(1);
    tracing::info!(%address, %reason, "a connection to the connector is refused");
}

/// Resolves when the connector closes, or is gone.
async fn closed(closing: &mut watch::Receiver<bool>) {
    let _ = closing.wait_for(|closing| *closing).await;
}
