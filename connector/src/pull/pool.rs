//! This module pools connections to other connectors.
//!
//! The connections use HTTP/1.1 over mutual TLS, and are reused unless they have been idle for too long.

use super::allowance::ByteBudget;
use super::pieces::Pieces;
use super::{PullError, Puller, broken_off};
use crate::options::PullOptions;
use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper::{Request, Response};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use waybill_identity::Directory;
use waybill_tasks::Tasks;
use waybill_types::NodeId;

/// A connection idle for longer is not reused, because the peer closes it at about that time.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Across a firewall, all connections but one are closed after they have idled for this long, or up to twice that.
const SURPLUS_IDLE_MAX: Duration = Duration::from_secs(2);

/// The limits and idle connections for one other node's connector.
#[derive(Debug)]
pub(super) struct PeerPool {
    pub node: NodeId,
    pub requests: Semaphore,
    /// Separate from `requests`, so that keys do not wait behind large payloads.
    pub key_requests: Semaphore,
    pub bytes: ByteBudget,
    /// The idle connections, each with the time since which it has been idle. The newest is last.
    idle: Arc<Mutex<Vec<(Connection, Instant)>>>,
    /// Held by the job that closes surplus connections.
    trimming: Arc<Semaphore>,
}

/// A connection between requests.
#[derive(Debug)]
pub(super) struct Connection {
    sender: SendRequest<Pieces>,
    /// The version of the directory against which the peer was authenticated.
    version: u64,
    /// The tasks in which to close surplus connections. It is set only if this connection crosses a firewall.
    trimmed_by: Option<Tasks>,
}

impl Connection {
    pub async fn send(&mut self, request: Request<Pieces>) -> Result<Response<Incoming>, hyper::Error> {
        self.sender.ready().await?;
        self.sender.send_request(request).await
    }

    /// On failure, returns the request if none of it can have reached the peer. It is then safe to resend, even if it
    /// is not idempotent.
    #[expect(clippy::result_large_err, reason = "the response is about as large")]
    pub async fn send_once(&mut self, request: Request<Pieces>) -> Result<Response<Incoming>, Option<Request<Pieces>>> {
        if self.sender.ready().await.is_err() {
            return Err(Some(request));
        }
        self.sender.try_send_request(request).await.map_err(|mut error| error.take_message())
    }
}

impl PeerPool {
    fn new(node: NodeId, options: &PullOptions) -> Self {
        PeerPool {
            node,
            requests: Semaphore::new(options.requests_per_peer_limit.clamp(1, Semaphore::MAX_PERMITS)),
            key_requests: Semaphore::new((options.requests_per_peer_limit / 2).clamp(1, Semaphore::MAX_PERMITS)),
            bytes: ByteBudget::new(options.in_flight_bytes_per_peer_limit),
            idle: Arc::default(),
            trimming: Arc::new(Semaphore::new(1)),
        }
    }

    /// An idle connection that still seems open. Connections from before a directory change are not reused, as the
    /// peer's identity may have changed.
    pub fn reuse(&self, directory: &Directory) -> Option<Connection> {
        let mut idle = self.idle.lock();
        let oldest = Instant::now().checked_sub(IDLE_MAX);
        let version = directory.version();
        idle.retain(|(connection, since)| {
            !connection.sender.is_closed()
                && connection.version == version
                && oldest.is_none_or(|oldest| *since > oldest)
        });
        idle.pop().map(|(connection, _)| connection)
    }

    /// Returns a connection to the pool once its response is fully read. The request limit bounds the pool's size.
    pub fn give_back(&self, connection: Connection) {
        if connection.sender.is_closed() {
            return;
        }
        let trimmed_by = connection.trimmed_by.clone();
        let mut idle = self.idle.lock();
        idle.push((connection, Instant::now()));
        if let Some(tasks) = trimmed_by.filter(|_| idle.len() > 1)
            && let Ok(turn) = self.trimming.clone().try_acquire_owned()
        {
            tasks.job("pull-trimming", trim(self.idle.clone(), turn));
        }
    }

    pub fn close_idle(&self) {
        self.idle.lock().clear();
    }

    /// A new connection.
    pub async fn connect(&self, puller: &Puller) -> Result<Connection, PullError> {
        let version = puller.context.directory.version();
        let trimmed_by = puller.crosses_firewall(self.node).then(|| puller.context.tasks.clone());
        Ok(Connection { sender: dial(self.node, puller).await?, version, trimmed_by })
    }
}

/// Closes idle connections until only the newest is left.
async fn trim(idle: Arc<Mutex<Vec<(Connection, Instant)>>>, turn: OwnedSemaphorePermit) {
    loop {
        sleep(SURPLUS_IDLE_MAX).await;
        let mut idle = idle.lock();
        let surplus = idle.iter().rev().skip(1).filter(|(_, since)| since.elapsed() >= SURPLUS_IDLE_MAX).count();
        idle.drain(..surplus);
        if idle.len() <= 1 {
            // Release the permit under the lock, so that the next surplus connection starts a new job.
            return drop(turn);
        }
    }
}

/// Connects to a connector and makes sure that it is the one that the ledger names.
pub async fn dial<B>(node: NodeId, puller: &Puller) -> Result<SendRequest<B>, PullError>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let handshake = waybill_transport::http::client::over(puller.reach(node).await?).await;
    let (sender, driver) = handshake.map_err(|error| broken_off(node, error))?;
    puller.context.tasks.job("pull-connection", async move {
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
