//! Accepts connections, limits them, and hands their requests to a router. `web.listener` and the HTTP port have one each.

use axum::Router;
use axum::body::Body;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower_service::Service;
use waybill_broker::security::host_of;
use waybill_tasks::{Job, Tasks};

/// For the TLS handshake, for a request's headers, and between two requests.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How much longer the request that is under way may take, once its connection's lifetime is over.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// What is served on a socket, and within which limits.
pub(crate) struct Server {
    /// Of the task that accepts.
    pub name: &'static str,
    /// Of each connection's task. A panic in a request ends only that.
    pub connection_name: &'static str,
    pub router: Router,
    pub tls: Option<TlsAcceptor>,
    /// Further connections are closed without an answer.
    pub connections_max: usize,
    pub connections_per_host_max: usize,
    /// Connections are closed after this time, so one that stops reading does not keep its place.
    pub connection_lifetime: Option<Duration>,
}

/// Where a request came from. Each has this as an extension.
#[derive(Clone)]
pub(crate) struct Connection {
    pub address: SocketAddr,
    closing: Arc<Notify>,
}

impl Connection {
    pub fn new(address: SocketAddr) -> Self {
        Connection { address, closing: Arc::default() }
    }

    /// Whether it comes from the node's own machine.
    pub fn is_local(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Closes the socket, even in the middle of a response.
    pub fn close(&self) {
        self.closing.notify_one();
    }
}

/// With or without TLS, so that hyper's connection is compiled once.
trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

impl Server {
    pub fn start(self, listener: TcpListener, tasks: &Tasks) {
        tasks.essential(self.name, Arc::new(self).accept(listener, tasks.clone()));
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, tasks: Tasks) {
        let mut open: Vec<(IpAddr, Job<()>)> = Vec::new();
        loop {
            let Ok((stream, address)) = listener.accept().await else {
                // Probably out of file descriptors.
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            open.retain(|(_, job)| !job.is_finished());
            let host = host_of(address.ip());
            let from_host = open.iter().filter(|(other, _)| *other == host).count();
            if open.len() >= self.connections_max || from_host >= self.connections_per_host_max {
                tracing::debug!(listener = self.name, %address, "too many HTTP connections: closed");
                continue;
            }
            let (server, connection) = (self.clone(), Connection::new(address));
            let job = tasks.job(self.connection_name, async move {
                tokio::select! {
                    ended = server.drive(stream, &connection) => if let Err(error) = ended {
                        tracing::debug!(listener = server.name, %address, %error, "an HTTP connection broke");
                    },
                    () = connection.closing.notified() => {}
                }
            });
            open.push((host, job));
        }
    }

    async fn drive(&self, stream: TcpStream, connection: &Connection) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let socket: Box<dyn Socket> = match &self.tls {
            Some(tls) => Box::new(timeout(READ_TIMEOUT, tls.accept(stream)).await??),
            None => Box::new(stream),
        };
        let (router, connection) = (self.router.clone(), connection.clone());
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(connection.clone());
            // A router is always ready.
            router.clone().call(request.map(Body::new))
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
        let mut served = pin!(builder.serve_connection(TokioIo::new(socket), service));
        if let Ok(ended) = timeout(self.connection_lifetime.unwrap_or(Duration::MAX), served.as_mut()).await {
            return ended.map_err(io::Error::other);
        }
        served.as_mut().graceful_shutdown();
        timeout(DRAIN_TIMEOUT, served).await?.map_err(io::Error::other)
    }
}
