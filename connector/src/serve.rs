//! The connector's HTTPS server. It serves outbox payloads to the organisations that its own node's ledgers allow.
//!
//! Gateways of its own organisation may also hand over their clients' batches, and fetch batches that others sent.
//!
//! The protocol is HTTP/1.1 over mutual TLS, and only the peer's certificate identifies the caller. Paths and frames
//! are described in [`wire`](crate::wire).

use crate::deliver::Delivery;
use crate::intake::Intake;
use crate::model::{NetworkContext, Permissions};
use crate::options::ServeOptions;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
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
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use waybill_ledger::identity::{Admitted, Directory, Identity, Refusal};
use waybill_tasks::{Job, Tasks};
use waybill_types::NetworkId;

mod answer;
mod body;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod gate;
mod handover;
mod keys;
mod limits;
mod observer;
mod open;
mod outgoing;
mod range;

use answer::Caller;
use gate::{Gate, Gated};
use limits::{Limits, try_take};
use observer::PullObserver;

/// The pause after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a refused peer has to read the reason.
const REFUSAL_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long responses in flight may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How much longer the tasks behind those responses have to note what they served.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The smallest buffer that hyper accepts for a request head.
const HEAD_BYTES_MIN: usize = 8192;

/// A connector's port, with or without a listener yet.
#[derive(Debug)]
pub(crate) struct Port {
    context: NetworkContext,
    delivery: Arc<Delivery>,
    intake: Arc<Intake>,
    options: ServeOptions,
    pub observer: PullObserver,
}

impl Port {
    pub fn new(context: &NetworkContext, delivery: Arc<Delivery>, intake: Arc<Intake>, options: ServeOptions) -> Self {
        let context = NetworkContext { tasks: context.tasks.group(), ..context.clone() };
        Port { context, delivery, intake, options, observer: PullObserver::default() }
    }

    /// Listeners, connections and responses. When these are told to stop, they drain.
    pub fn tasks(&self) -> &Tasks {
        &self.context.tasks
    }

    pub fn serve(&self, listener: TcpListener, permissions: Arc<dyn Permissions>) {
        self.tasks().graceful("connector-listener", self.server(permissions).drive(listener));
    }

    fn server(&self, permissions: Arc<dyn Permissions>) -> Arc<Server> {
        let NetworkContext { identity, directory, network, tasks } = self.context.clone();
        let (delivery, observer, options) = (self.delivery.clone(), self.observer.clone(), self.options.clone());
        let (limits, intake) = (Limits::new(&options, &identity.org), self.intake.clone());
        Arc::new(Server {
            identity,
            directory,
            network,
            delivery,
            intake,
            permissions,
            observer,
            options,
            limits,
            tasks,
        })
    }
}

/// State shared by all connections of a listener.
struct Server {
    identity: Arc<Identity>,
    directory: Arc<Directory>,
    network: NetworkId,
    delivery: Arc<Delivery>,
    intake: Arc<Intake>,
    permissions: Arc<dyn Permissions>,
    observer: PullObserver,
    options: ServeOptions,
    limits: Limits,
    tasks: Tasks,
}

impl Server {
    /// Accepts connections until the stop, then drains the open ones.
    async fn drive(self: Arc<Self>, listener: TcpListener) {
        let (mut connections, open) = (FuturesUnordered::new(), gauge!("waybill_connector_connections"));
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((socket, address)) => connections.extend(self.admit(socket, address).inspect(|_| open.increment(1))),
                    Err(error) => {
                        tracing::warn!(%error, "the connector cannot accept a connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(_) = connections.next() => open.decrement(1),
                () = self.tasks.stopping() => break,
            }
        }
        drop(listener);
        let draining = connections.len() as f64;
        if timeout(DRAIN_TIMEOUT, async { while connections.next().await.is_some() {} }).await.is_err() {
            tracing::warn!(open = connections.len(), "closing connections at shutdown: their responses took too long");
            connections.iter().for_each(Job::cancel);
        }
        open.decrement(draining);
    }

    fn admit(self: &Arc<Self>, socket: TcpStream, address: SocketAddr) -> Option<Job<()>> {
        let Some(place) = try_take(&self.limits.handshakes) else {
            refused(address, &"too many concurrent handshakes");
            return None;
        };
        Some(self.tasks.graceful_job("connector-connection", self.clone().drive_connection(socket, address, place)))
    }

    /// Feeds the body of a response. That outlives its connection, to note what was served, and a shutdown waits for it
    /// unless a store is slow.
    fn respond(&self, sending: impl Future<Output = ()> + Send + 'static) {
        let tasks = self.tasks.clone();
        self.tasks.graceful_job("pull-response", async move {
            let overdue = async {
                tasks.stopping().await;
                sleep(DRAIN_TIMEOUT + EVIDENCE_TIMEOUT).await;
            };
            tokio::select! {
                () = sending => {}
                () = overdue => {}
            }
        });
    }

    async fn drive_connection(self: Arc<Self>, socket: TcpStream, address: SocketAddr, place: OwnedSemaphorePermit) {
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
                () = self.tasks.stopping(), if !draining => {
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
