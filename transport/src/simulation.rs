//! This module lets the simulator replace the network.

use futures_util::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;
use tokio::io::{AsyncRead, AsyncWrite};

static NETWORK: OnceLock<&'static dyn Network> = OnceLock::new();

/// Makes sockets.
pub trait Network: Sync {
    /// Connects to `host:port`.
    fn connect<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>>;
    /// Listens.
    fn bind<'a>(&self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Acceptor>>>;
}

/// One end of a connection.
pub trait Connection: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

/// A listening socket.
pub trait Acceptor: Send + Sync {
    /// Waits for a connection. Cancelling this loses none.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Connection>, SocketAddr)>>;
    /// Where it listens.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// From now on, all sockets of this process are the simulator's.
pub fn install(network: &'static dyn Network) {
    NETWORK.get_or_init(|| network);
}

pub(crate) fn network() -> Option<&'static dyn Network> {
    NETWORK.get().copied()
}
