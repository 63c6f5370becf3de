//! Opens the sockets over which a [`Client`](crate::Client) talks. Every read from them has a time limit.

use std::fmt::{Debug, Display};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

/// No response should take this long, even on a busy machine.
pub const TIME_LIMIT: Duration = Duration::from_secs(90);

/// A blocking byte stream to a broker.
pub trait Socket: Read + Write + Debug + Send + Sync {
    /// Returns the TCP connection that carries the stream.
    fn tcp(&self) -> &TcpStream;
}

/// A TLS stream over TCP.
pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

impl Socket for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl Socket for TlsStream {
    fn tcp(&self) -> &TcpStream {
        &self.sock
    }
}

/// Connects to a listener. Panics if nothing listens there.
pub fn tcp(address: impl ToSocketAddrs + Display) -> TcpStream {
    try_tcp(&address).unwrap_or_else(|error| panic!("{address}: {error}"))
}

/// Connects to a listener that may be down.
pub fn try_tcp(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIME_LIMIT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects to a TLS listener whose certificate must be for `name`. The first read or write makes the handshake.
pub fn tls(address: impl ToSocketAddrs + Display, config: Arc<ClientConfig>, name: &str) -> TlsStream {
    let name = ServerName::try_from(name.to_owned()).expect("a server's name");
    let connection = ClientConnection::new(config, name).expect("a TLS connection");
    StreamOwned::new(connection, tcp(address))
}
