//! This module wraps TCP sockets, so that the simulator can replace them.
//!
//! Outside the simulator they are tokio's sockets.

#[cfg(feature = "simulation")]
use crate::simulation::{self, Acceptor, Connection};
use rustix::net::sockopt;
use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{self, tcp};

/// Evaluates the same expression for either kind of socket.
macro_rules! either {
    ($kind:ident, $value:expr, $socket:ident => $expression:expr) => {
        match $value {
            $kind::Real($socket) => $expression,
            #[cfg(feature = "simulation")]
            $kind::Simulated($socket) => $expression,
        }
    };
}

/// A connection with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A listening socket.
pub struct TcpListener(Listener);

enum Listener {
    Real(net::TcpListener),
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn Acceptor>),
}

/// A TCP connection, which is either real or simulated.
pub struct TcpStream(Stream);

enum Stream {
    Real(net::TcpStream),
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn Connection>),
}

/// The reading half of a connection.
pub struct ReadHalf(Reader);

enum Reader {
    Real(tcp::OwnedReadHalf),
    #[cfg(feature = "simulation")]
    Simulated(tokio::io::ReadHalf<Box<dyn Connection>>),
}

/// The writing half of a connection.
pub struct WriteHalf(Writer);

enum Writer {
    Real(tcp::OwnedWriteHalf),
    #[cfg(feature = "simulation")]
    Simulated(tokio::io::WriteHalf<Box<dyn Connection>>),
}

impl TcpListener {
    /// Listens on the first of the host's addresses that is free.
    pub async fn bind(host: &str, port: u16) -> io::Result<Self> {
        #[cfg(feature = "simulation")]
        if let Some(network) = simulation::network() {
            return network.bind(host, port).await.map(|acceptor| TcpListener(Listener::Simulated(acceptor)));
        }
        net::TcpListener::bind((host, port)).await.map(Self::from)
    }

    /// Waits for a connection, and says where it comes from. Cancelling this loses none.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match &self.0 {
            Listener::Real(listener) => listener.accept().await.map(|(stream, address)| (stream.into(), address)),
            #[cfg(feature = "simulation")]
            Listener::Simulated(acceptor) => {
                acceptor.accept().await.map(|(stream, address)| (TcpStream(Stream::Simulated(stream)), address))
            }
        }
    }

    /// Where it listens.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        either!(Listener, &self.0, listener => listener.local_addr())
    }
}

impl TcpStream {
    /// Connects to `host:port` directly, without a time limit. Nodes use [`dial`](crate::dial).
    pub async fn connect(address: &str) -> io::Result<Self> {
        #[cfg(feature = "simulation")]
        if let Some(network) = simulation::network() {
            return network.connect(address).await.map(|stream| TcpStream(Stream::Simulated(stream)));
        }
        net::TcpStream::connect(address).await.map(Self::from)
    }

    /// Sets `TCP_NODELAY`.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.set_option(|stream| stream.set_nodelay(nodelay))
    }

    /// Makes the connection fail when sent data stays unacknowledged for this long.
    pub fn set_user_timeout(&self, timeout: Duration) -> io::Result<()> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        self.set_option(|stream| Ok(sockopt::set_tcp_user_timeout(stream, timeout_ms)?))
    }

    /// Enables keep-alive probes, which start once the connection has been idle for this long.
    pub fn set_keepalive(&self, idle: Duration) -> io::Result<()> {
        self.set_option(|stream| {
            Ok(sockopt::set_socket_keepalive(stream, true).and(sockopt::set_tcp_keepidle(stream, idle))?)
        })
    }

    /// Halves that can be used at the same time, without a lock.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self.0 {
            Stream::Real(stream) => {
                let (reader, writer) = stream.into_split();
                (ReadHalf(Reader::Real(reader)), WriteHalf(Writer::Real(writer)))
            }
            #[cfg(feature = "simulation")]
            Stream::Simulated(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                (ReadHalf(Reader::Simulated(reader)), WriteHalf(Writer::Simulated(writer)))
            }
        }
    }

    fn set_option(&self, set: impl FnOnce(&net::TcpStream) -> io::Result<()>) -> io::Result<()> {
        match &self.0 {
            Stream::Real(stream) => set(stream),
            #[cfg(feature = "simulation")]
            Stream::Simulated(_) => Ok(()),
        }
    }
}

impl From<net::TcpListener> for TcpListener {
    fn from(listener: net::TcpListener) -> Self {
        TcpListener(Listener::Real(listener))
    }
}

impl From<net::TcpStream> for TcpStream {
    fn from(stream: net::TcpStream) -> Self {
        TcpStream(Stream::Real(stream))
    }
}

impl fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TcpListener").field(&self.local_addr()).finish()
    }
}

impl fmt::Debug for TcpStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpStream").finish_non_exhaustive()
    }
}

macro_rules! forward_reads {
    ($type:ident, $kind:ident) => {
        impl AsyncRead for $type {
            fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
                either!($kind, &mut self.get_mut().0, socket => Pin::new(socket).poll_read(context, buffer))
            }
        }
    };
}

macro_rules! forward_writes {
    ($type:ident, $kind:ident) => {
        impl AsyncWrite for $type {
            fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                either!($kind, &mut self.get_mut().0, socket => Pin::new(socket).poll_write(context, bytes))
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                parts: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                either!($kind, &mut self.get_mut().0, socket => Pin::new(socket).poll_write_vectored(context, parts))
            }

            fn is_write_vectored(&self) -> bool {
                either!($kind, &self.0, socket => socket.is_write_vectored())
            }

            fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
                either!($kind, &mut self.get_mut().0, socket => Pin::new(socket).poll_flush(context))
            }

            fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
                either!($kind, &mut self.get_mut().0, socket => Pin::new(socket).poll_shutdown(context))
            }
        }
    };
}

forward_reads!(TcpStream, Stream);
forward_reads!(ReadHalf, Reader);
forward_writes!(TcpStream, Stream);
forward_writes!(WriteHalf, Writer);
