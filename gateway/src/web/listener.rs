//! The socket of `web.listener`: TLS, and the limits of its connections.

use super::secure::SecureDoor;
use crate::broker::Broker;
use crate::security::host_of;
use crate::security::tls::Keystore;
use crate::server::stopped;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

const CONNECTIONS_MAX: usize = 256;
/// A browser opens up to six. One host must not take them all.
const CONNECTIONS_PER_HOST_MAX: usize = 64;
/// For the TLS handshake, for a request's headers, and between two requests.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections are closed after this time, so one that stops reading does not keep its place.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(300);
/// How much longer the request that is under way may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A bound `web.listener`.
#[derive(Debug)]
pub struct WebListener {
    /// Its socket.
    pub socket: TcpListener,
    /// The key store of the Kafka listeners. The page answers to the names in its certificate.
    pub keystore: Keystore,
    /// Further names that it answers to, in lower case.
    pub hosts: Vec<String>,
}

/// Serves the page over HTTPS until `stop` says so.
pub async fn serve(broker: Arc<Broker>, listener: WebListener, mut stop: watch::Receiver<bool>) {
    let WebListener { socket, keystore, hosts } = listener;
    let acceptor = TlsAcceptor::from(keystore.config.clone());
    let door = Arc::new(SecureDoor::new(broker, keystore, hosts));
    let (mut connections, mut clients) = (JoinSet::new(), HashMap::new());
    loop {
        let accepted = tokio::select! {
            () = stopped(&mut stop) => return,
            accepted = socket.accept() => accepted,
            Some(ended) = connections.join_next_with_id() => {
                clients.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                continue;
            }
        };
        let Ok((stream, address)) = accepted else {
            // Probably out of file descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let host = host_of(address.ip());
        let from_host = clients.values().filter(|other| **other == host).count();
        if clients.len() >= CONNECTIONS_MAX || from_host >= CONNECTIONS_PER_HOST_MAX {
            tracing::debug!(%address, "too many connections to the web page: closed");
            continue;
        }
        let (door, acceptor) = (door.clone(), acceptor.clone());
        let task = connections.spawn(async move {
            if let Err(error) = drive(door, acceptor, stream, address).await {
                tracing::debug!(%address, %error, "a connection to the web page broke");
            }
        });
        clients.insert(task.id(), host);
    }
}

async fn drive(door: Arc<SecureDoor>, acceptor: TlsAcceptor, stream: TcpStream, address: SocketAddr) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = timeout(READ_TIMEOUT, acceptor.accept(stream)).await??;
    let service = service_fn(|request| {
        let door = door.clone();
        async move { Ok::<_, Infallible>(door.answer(address, request).await) }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    if let Ok(ended) = timeout(CONNECTION_LIFETIME, connection.as_mut()).await {
        return ended.map_err(io::Error::other);
    }
    connection.as_mut().graceful_shutdown();
    timeout(DRAIN_TIMEOUT, connection).await?.map_err(io::Error::other)
}
