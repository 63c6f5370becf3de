//! Connections to other connectors: mutual TLS, HTTP/1.1, reused while they are fresh.

use super::PullError;
use super::allowance::ByteBudget;
use super::pieces::Pieces;
use crate::model::NetworkContext;
use crate::options::PullOptions;
use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use waybill_ledger::identity::Directory;
use waybill_types::NodeId;

/// A connection idle for longer is not reused, because the peer closes it at about that time.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// One connector of another node: its limits and its idle connections.
#[derive(Debug)]
pub(super) struct PeerPool {
    pub node: NodeId,
    pub requests: Semaphore,
    /// Separate from `requests`, so that keys do not wait behind large payloads.
    pub key_requests: Semaphore,
    pub bytes: ByteBudget,
    idle: Mutex<Vec<(Connection, Instant)>>,
}

/// An idle connection, and the version of the directory against which the peer was authenticated.
#[derive(Debug)]
pub(super) struct Connection(SendRequest<Pieces>, u64);

impl Connection {
    pub async fn send(&mut self, request: Request<Pieces>) -> Result<Response<Incoming>, hyper::Error> {
        self.0.ready().await?;
        self.0.send_request(request).await
    }

    /// On failure, returns the request if none of it can have reached the peer. It is then safe to resend, even if it
    /// is not idempotent.
    pub async fn send_once(&mut self, request: Request<Pieces>) -> Result<Response<Incoming>, Option<Request<Pieces>>> {
        if self.0.ready().await.is_err() {
            return Err(Some(request));
        }
        self.0.try_send_request(request).await.map_err(|mut error| error.take_message())
    }
}

impl PeerPool {
    fn new(node: NodeId, options: &PullOptions) -> Self {
        PeerPool {
            node,
            requests: Semaphore::new(options.requests_per_peer_limit.clamp(1, Semaphore::MAX_PERMITS)),
            key_requests: Semaphore::new((options.requests_per_peer_limit / 2).clamp(1, Semaphore::MAX_PERMITS)),
            bytes: ByteBudget::new(options.in_flight_bytes_per_peer_limit),
            idle: Mutex::default(),
        }
    }

    /// An idle connection that still seems open. Connections from before a directory change are not reused, as the
    /// peer's identity may have changed.
    pub fn reuse(&self, directory: &Directory) -> Option<Connection> {
        let mut idle = self.idle.lock();
        let (oldest, version) = (Instant::now().checked_sub(IDLE_MAX), directory.version());
        idle.retain(|(connection, since)| {
            !connection.0.is_closed() && connection.1 == version && oldest.is_none_or(|oldest| *since > oldest)
        });
        idle.pop().map(|(connection, _)| connection)
    }

    /// Returns a connection to the pool once its response is fully read. The request limit bounds the pool's size.
    pub fn give_back(&self, connection: Connection) {
        if !connection.0.is_closed() {
            self.idle.lock().push((connection, Instant::now()));
        }
    }

    /// A new connection.
    pub async fn connect(&self, context: &NetworkContext, options: &PullOptions) -> Result<Connection, PullError> {
        let version = context.directory.version();
        Ok(Connection(dial(self.node, context, options).await?, version))
    }
}

/// Dials a connector and makes sure that it is the one that the ledger names.
pub async fn dial<B>(node: NodeId, context: &NetworkContext, options: &PullOptions) -> Result<SendRequest<B>, PullError>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let NetworkContext { identity, directory, tasks, .. } = context;
    let unavailable = |reason: String| PullError::PeerUnavailable { node, reason };
    let address = directory.connector_address(node).ok_or(PullError::NoConnector { node })?;
    let name = directory.server_name(node).map_err(|error| unavailable(error.to_string()))?;
    let tls = directory.client_config(identity, node).map_err(|error| unavailable(error.to_string()))?;
    let dialled = timeout(options.connect_timeout, async {
        let tcp = TcpStream::connect(&address).await?;
        tcp.set_nodelay(true)?;
        TlsConnector::from(tls.config.clone()).connect(name, tcp).await
    });
    let tls = match dialled.await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return Err(unavailable(format!("{address}: {}", tls.explain(error)))),
        Err(_) => {
            return Err(unavailable(format!("{address}: no connection within {:?}", options.connect_timeout)));
        }
    };
    let handshake = http1::Builder::new().handshake(TokioIo::new(tls)).await;
    let (sender, driver) = handshake.map_err(|error| unavailable(error.to_string()))?;
    tasks.job("pull-connection", async move {
        // The caller that awaits the response gets the same error, and handles it.
        if let Err(error) = driver.await {
            tracing::debug!(%node, %error, "a connection to a connector has ended");
        }
    });
    Ok(sender)
}

/// A pool for every connector pulled from so far, so at most one per node.
#[derive(Debug, Default)]
pub(super) struct Pools(dashmap::DashMap<NodeId, Arc<PeerPool>>);

impl Pools {
    pub fn of(&self, node: NodeId, options: &PullOptions) -> Arc<PeerPool> {
        self.0.entry(node).or_insert_with(|| Arc::new(PeerPool::new(node, options))).clone()
    }
}
