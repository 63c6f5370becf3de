//! Implements the product's sockets on turmoil's network.

use super::{System, elapsed, this_machine};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};
use waybill_checker::Random;
use waybill_tasks::BoxFuture;
use waybill_transport::simulation::{Acceptor, Connection, Network};

static TRAFFIC: AtomicU64 = AtomicU64::new(0);
/// The host names that lead to another machine than their own.
static REDIRECTS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Makes new connections to the host name `from` reach the machine `to`.
pub fn redirect(from: &str, to: &str) {
    REDIRECTS.lock().insert(from.to_owned(), to.to_owned());
}

/// A hash of the time and length of every write. It shows a difference between two runs that leaves no line in their
/// traces.
pub fn traffic_digest() -> u64 {
    TRAFFIC.load(Ordering::Relaxed)
}

/// The connections of one process. A crash closes them, although something that is never dropped may own them.
#[derive(Default)]
pub(super) struct Sockets(Vec<Weak<Mutex<Option<TcpStream>>>>);

impl Sockets {
    pub(super) fn close(self) {
        self.0.iter().filter_map(Weak::upgrade).for_each(|socket| *socket.lock() = None);
    }
}

impl Network for System {
    fn connect<'a>(&self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        let redirected = |(host, port)| Some(format!("{}:{port}", REDIRECTS.lock().get(host)?));
        let address = address.rsplit_once(':').and_then(redirected).unwrap_or_else(|| address.to_owned());
        Box::pin(async move { TcpStream::connect(address).await.map(Socket::register) })
    }

    fn bind<'a>(&self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Acceptor>>> {
        Box::pin(async move { Ok(Box::new(Listener(TcpListener::bind((host, port)).await?)) as Box<dyn Acceptor>) })
    }
}

struct Listener(TcpListener);

impl Acceptor for Listener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Connection>, SocketAddr)>> {
        Box::pin(async { self.0.accept().await.map(|(stream, address)| (Socket::register(stream), address)) })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

struct Socket(Arc<Mutex<Option<TcpStream>>>);

impl Socket {
    fn register(stream: TcpStream) -> Box<dyn Connection> {
        let socket = Arc::new(Mutex::new(Some(stream)));
        this_machine().with_process(|process| {
            process.sockets.0.retain(|known| known.strong_count() > 0);
            process.sockets.0.push(Arc::downgrade(&socket));
        });
        Box::new(Socket(socket))
    }

    fn poll<T>(&self, poll: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        poll(Pin::new(self.0.lock().as_mut().expect("a crashed process does not run")))
    }
}

impl Connection for Socket {}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        super::count(|counts| &counts.messages);
        let mixed = traffic_digest() ^ (elapsed().as_millis() as u64) << 24 ^ bytes.len() as u64;
        TRAFFIC.store(Random(mixed).below(usize::MAX) as u64, Ordering::Relaxed);
        self.poll(|stream| stream.poll_write(context, bytes))
    }

    /// One write is one segment, with a delay of its own.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut bytes = Vec::new();
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        self.poll_write(context, &bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_shutdown(context))
    }
}
