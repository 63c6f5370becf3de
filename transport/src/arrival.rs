//! This module handles a connection that a port has accepted, until its TLS handshake is over.
//!
//! Until then the client is unknown, so the connection has a time limit and can be evicted.

use crate::socket::TcpStream;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::{StartHandshake, TlsStream};

/// The time limit from a connection's arrival to the end of its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const LINGER_MAX: Duration = Duration::from_secs(1);

/// A connection whose ClientHello has been read, or that has failed to send one.
pub struct Arrival {
    /// Where it comes from.
    pub address: SocketAddr,
    hello: io::Result<StartHandshake<TcpStream>>,
    place: Place,
}

/// One of a port's places for unauthenticated connections.
pub(crate) struct Place {
    /// Resolves when the port needs the place for a newer connection.
    evicted: oneshot::Receiver<()>,
    handshake_deadline: Instant,
}

impl Arrival {
    /// Reads a new connection's ClientHello. The connection loses its place when the sender of `evicted` is dropped.
    pub(crate) async fn read(socket: TcpStream, address: SocketAddr, evicted: oneshot::Receiver<()>) -> Self {
        let mut place = Place { evicted, handshake_deadline: Instant::now() + HANDSHAKE_TIMEOUT };
        let reading = async {
            socket.set_nodelay(true)?;
            LazyConfigAcceptor::new(Acceptor::default(), socket).await
        };
        Arrival { address, hello: place.hold(place.handshake_deadline, reading).await, place }
    }

    /// The ALPN names that the client offers, in its order. `None` if it has sent no ClientHello.
    pub(crate) fn names(&self) -> Option<Vec<&[u8]>> {
        Some(self.hello.as_ref().ok()?.client_hello().alpn().into_iter().flatten().collect())
    }

    /// Finishes the handshake. After it the connection no longer counts against the port's limit, so `config` should
    /// authenticate the client.
    pub async fn accept(self, config: Arc<ServerConfig>) -> io::Result<TlsStream<TcpStream>> {
        self.accept_over(config, |socket| socket).await
    }

    /// Like `accept`, but wraps the socket in `layer` before TLS runs over it.
    pub async fn accept_over<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        config: Arc<ServerConfig>,
        layer: impl FnOnce(TcpStream) -> S,
    ) -> io::Result<TlsStream<S>> {
        self.accept_in_place(config, layer).await.map(|(stream, _)| stream)
    }

    pub(crate) async fn accept_in_place<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        config: Arc<ServerConfig>,
        layer: impl FnOnce(TcpStream) -> S,
    ) -> io::Result<(TlsStream<S>, Place)> {
        let hello = self.hello?;
        let mut place = self.place;
        let accepting = async {
            match StartHandshake::from_parts(hello.accepted, layer(hello.io)).into_stream(config).into_fallible().await
            {
                Ok(stream) => Ok(stream),
                Err((error, socket)) => {
                    linger(socket).await;
                    Err(error)
                }
            }
        };
        Ok((place.hold(place.handshake_deadline, accepting).await?, place))
    }
}

impl Place {
    /// Does `work` until the deadline, or until the place is lost. Not to be called again after an error.
    pub(crate) async fn hold<T>(
        &mut self,
        deadline: Instant,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        tokio::select! {
            done = timeout_at(deadline, work) => done?,
            _ = &mut self.evicted => Err(io::Error::new(io::ErrorKind::ResourceBusy, "too many unfinished handshakes")),
        }
    }
}

/// Gives the peer a limited time to read why a handshake failed. Closing a socket with unread data resets the
/// connection, which discards the alert that we sent.
pub async fn linger(mut socket: impl AsyncRead + AsyncWrite + Unpin) {
    let mut rest = [0; 4096];
    let left = async {
        // A failure here only affects the peer.
        let _ = socket.shutdown().await;
        while socket.read(&mut rest).await.is_ok_and(|read| read > 0) {}
    };
    let _ = timeout(LINGER_MAX, left).await;
}
