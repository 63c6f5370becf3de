//! A listener for applications that speak HTTP, such as S3's clients: accepts connections, and limits their number and their idle time.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select_all};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use waybill_broker::security::host_of;
use waybill_broker::security::tls::Keystore;
use waybill_broker::server::client_descriptor;
use waybill_tasks::{Job, Tasks};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refused client may go on sending. Closing earlier would reset the connection before it reads the reason.
const LINGER: Duration = Duration::from_secs(5);
/// A connection's buffer, which also limits a request's head.
const BUFFER_BYTES: usize = 128 << 10;

/// The most fields of a query or a form. Each takes far more memory than its text.
pub const FIELDS_MAX: usize = 256;

/// Answers one request of the client at this address.
pub type Handler<B> = Arc<dyn Fn(SocketAddr, Request<Incoming>) -> BoxFuture<'static, Response<B>> + Send + Sync>;

/// A bound listener.
pub struct Endpoint {
    /// The names of its task, and of those of its connections.
    pub tasks: (&'static str, &'static str),
    /// At least one. They share the limits.
    pub sockets: Vec<TcpListener>,
    /// Without one it speaks plain HTTP.
    pub keystore: Option<Keystore>,
    /// One host gets half of them.
    pub connections_max: usize,
    /// How long a client may neither send nor read.
    pub idle_max: Duration,
    /// Counts a connection that there was no room for.
    pub on_refused: fn(),
}

impl Endpoint {
    /// Serves clients until `tasks` stop.
    pub fn serve<B>(self, handler: Handler<B>, tasks: &Tasks)
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let (tls, idle_max) = (self.keystore.as_ref().map(|it| TlsAcceptor::from(it.config.clone())), self.idle_max);
        let drive = move |stream, address| drive(handler.clone(), stream, address, tls.clone(), idle_max).boxed();
        tasks.essential(self.tasks.0, self.accept(Box::new(drive), tasks.clone()));
    }

    async fn accept(self, drive: Drive, tasks: Tasks) {
        let (mut open, limit, name) = (Vec::<(IpAddr, Job<()>)>::new(), self.connections_max, self.tasks.1);
        loop {
            let accepting: Vec<_> = self.sockets.iter().map(|socket| socket.accept().boxed()).collect();
            let Ok((stream, address)) = select_all(accepting).await.0 else {
                // Out of file descriptors, most likely: give others time to close.
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            open.retain(|(_, job)| !job.is_finished());
            let host = host_of(address.ip());
            let has_room = open.len() < limit && 2 * open.iter().filter(|(other, _)| *other == host).count() < limit;
            let Some(descriptor) = client_descriptor().filter(|_| has_room) else {
                (self.on_refused)();
                continue;
            };
            let connection = drive(stream, address);
            let job = tasks.job(name, async move {
                let _descriptor = descriptor;
                if let Err(error) = connection.await {
                    tracing::debug!(%address, %error, task = name, "a connection broke");
                }
            });
            open.push((host, job));
        }
    }
}

/// Reads a whole body, or none if it is too long or cut off. Its pieces are copied as they come: kept apart, small ones would
/// take many times their size.
pub async fn read_body(mut body: impl Body<Data = Bytes> + Unpin, bytes_max: usize) -> Option<Bytes> {
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let piece = frame.ok()?.into_data().unwrap_or_default();
        if bytes.len() + piece.len() > bytes_max {
            return None;
        }
        bytes.extend_from_slice(&piece);
    }
    Some(bytes.into())
}

type Drive = Box<dyn Fn(TcpStream, SocketAddr) -> BoxFuture<'static, io::Result<()>> + Send>;

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

async fn drive<B>(
    handler: Handler<B>,
    mut stream: TcpStream,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    idle_max: Duration,
) -> io::Result<()>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    stream.set_nodelay(true)?;
    // The kernel ends a connection whose client has stopped reading, which frees its download's memory.
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(idle_max))?;
    let socket: Box<dyn Socket + '_> = match tls {
        Some(tls) => Box::new(timeout(HANDSHAKE_TIMEOUT, tls.accept(&mut stream)).await??),
        None => Box::new(&mut stream),
    };
    let service = service_fn(move |request| handler(address, request).map(Ok::<_, Infallible>).boxed());
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(idle_max).max_buf_size(BUFFER_BYTES);
    builder.serve_connection(TokioIo::new(socket), service).await.map_err(io::Error::other)?;
    timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await?.map(drop)
}
