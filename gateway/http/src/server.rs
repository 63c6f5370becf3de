//! Accepts a listener's connections, limits their number, and runs each in a task of its own.

use futures_util::FutureExt;
use futures_util::future::select_all;
use hyper::body::Incoming;
use hyper::{Request, Response};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use waybill_tasks::{BoxFuture, Job, Tasks};
use waybill_transport::descriptors::client_descriptor;
use waybill_transport::http::{Closing, Protocol, ResponseBody};
use waybill_transport::{Socket, TcpListener, TcpStream, host_of};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept. The process has most likely run out of file descriptors, and other connections need
/// time to close.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers one request.
pub type Handler<B> = Arc<dyn Fn(&Connection, Request<Incoming>) -> BoxFuture<'static, Response<B>> + Send + Sync>;

/// How one listener is served.
#[derive(Debug)]
pub struct Server {
    /// The name of the task that accepts connections.
    pub name: &'static str,
    /// The name of each connection's task.
    pub connection_name: &'static str,
    /// The TLS configuration, or `None` for plain HTTP.
    pub tls: Option<Arc<ServerConfig>>,
    /// Which connections are taken.
    pub admission: Admission,
    /// The limits of each connection.
    pub protocol: Protocol,
    /// After this time the kernel ends a connection whose client has stopped reading, which frees its download's
    /// memory.
    pub tcp_user_timeout: Option<Duration>,
    /// How long a refused client may go on sending. Closing earlier would reset the connection before it reads the
    /// reason.
    pub linger: Option<Duration>,
}

/// The limits on a listener's connections. Further ones are closed without an answer.
#[derive(Debug)]
pub struct Admission {
    /// The limit for all of the listener's sockets together.
    pub connections_max: usize,
    /// The limit for one host. A whole IPv6 /64 counts as one host.
    pub connections_per_host_max: usize,
    /// Whether each connection takes one of the file descriptors that clients share. Operators' listeners do not, so
    /// that operators can still connect when those are used up.
    pub takes_client_descriptor: bool,
    /// Called for each connection that is refused for lack of room, so that it can be counted.
    pub on_refused: fn(),
}

/// Where a request came from.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The client's address.
    pub address: SocketAddr,
    closing: Arc<Notify>,
}

impl Connection {
    /// Describes a connection that no [`Server`] has accepted, on which [`close`](Self::close) does nothing.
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

impl Server {
    /// Returns a server with the limits for applications, such as S3's clients. One host may have half of the
    /// connections, and a client is disconnected if it neither sends nor reads for `idle_max`. The tuple names the
    /// listener's task and its connections' tasks.
    pub fn for_applications(
        name: &'static str,
        connection_name: &'static str,
        tls: Option<Arc<ServerConfig>>,
        connections_max: usize,
        idle_max: Duration,
        on_refused: fn(),
    ) -> Self {
        Server {
            name,
            connection_name,
            tls,
            admission: Admission {
                connections_max,
                connections_per_host_max: connections_max.div_ceil(2),
                takes_client_descriptor: true,
                on_refused,
            },
            protocol: Protocol {
                read_timeout: idle_max,
                write_timeout: None,
                buffer_bytes: Some(128 << 10),
                headers_max: None,
                closing: Closing::Never,
            },
            tcp_user_timeout: Some(idle_max),
            linger: Some(Duration::from_secs(5)),
        }
    }

    /// Starts serving on `sockets`, of which there must be at least one. When `tasks` stops, the sockets and all their
    /// connections are closed at once.
    pub fn start<B: ResponseBody>(self, sockets: Vec<TcpListener>, handler: Handler<B>, tasks: &Tasks) {
        debug_assert!(!sockets.is_empty(), "{} has no socket", self.name);
        tasks.essential(self.name, Arc::new(self).run(sockets, handler, tasks.clone()));
    }

    async fn run<B: ResponseBody>(self: Arc<Self>, sockets: Vec<TcpListener>, handler: Handler<B>, tasks: Tasks) {
        let mut open = Vec::<(IpAddr, Job<()>)>::new();
        loop {
            let accepting: Vec<_> = sockets.iter().map(|socket| socket.accept().boxed()).collect();
            let Ok((stream, address)) = select_all(accepting).await.0 else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            open.retain(|(_, job)| !job.is_finished());
            let host = host_of(address.ip());
            let from_host = open.iter().filter(|(other, _)| *other == host).count();
            let Some(place) = self.admission.admit(open.len(), from_host) else {
                tracing::debug!(listener = self.name, %address, "too many HTTP connections: closed");
                (self.admission.on_refused)();
                continue;
            };
            let server = self.clone();
            let handler = handler.clone();
            let job = tasks.job(self.connection_name, async move {
                let _place = place;
                let connection = Connection::new(address);
                tokio::select! {
                    ended = server.run_connection(stream, connection.clone(), handler) => if let Err(error) = ended {
                        tracing::debug!(listener = server.name, %address, %error, "an HTTP connection broke");
                    },
                    () = connection.closing.notified() => {}
                }
            });
            open.push((host, job));
        }
    }

    async fn run_connection<B: ResponseBody>(
        &self,
        mut stream: TcpStream,
        connection: Connection,
        handler: Handler<B>,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        if let Some(limit) = self.tcp_user_timeout {
            stream.set_user_timeout(limit)?;
        }
        // Boxed, so that hyper's connection is compiled once, with or without TLS.
        let socket: Box<dyn Socket + '_> = match self.tls.clone().map(TlsAcceptor::from) {
            Some(tls) => Box::new(timeout(HANDSHAKE_TIMEOUT, tls.accept(&mut stream)).await??),
            None => Box::new(&mut stream),
        };
        self.protocol.serve(socket, move |request| handler(&connection, request)).await?;
        if let Some(linger) = self.linger {
            timeout(linger, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await??;
        }
        Ok(())
    }
}

/// What a connection holds while it is open.
struct Place {
    _descriptor: Option<OwnedSemaphorePermit>,
}

impl Admission {
    /// Reserves a place for a new connection, unless a limit is reached. `open` connections exist already, of which
    /// `from_host` are from the same host.
    fn admit(&self, open: usize, from_host: usize) -> Option<Place> {
        if open >= self.connections_max || from_host >= self.connections_per_host_max {
            return None;
        }
        let descriptor = if self.takes_client_descriptor { Some(client_descriptor()?) } else { None };
        Some(Place { _descriptor: descriptor })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(connections_max: usize) -> Admission {
        Server::for_applications("test", "test-connection", None, connections_max, Duration::MAX, || {}).admission
    }

    #[test]
    fn one_host_gets_half_of_the_connections_for_applications_rounded_up() {
        for (connections_max, per_host) in [(1, 1), (2, 1), (5, 3), (512, 256)] {
            let admission = admission(connections_max);
            assert_eq!((0..).take_while(|open| admission.admit(*open, *open).is_some()).count(), per_host);
        }
    }

    #[test]
    fn a_full_listener_refuses_a_new_host_too() {
        assert_eq!([3, 4].map(|open| admission(4).admit(open, 0).is_some()), [true, false]);
    }
}
