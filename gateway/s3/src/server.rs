//! Accepts connections, and limits their number and their idle time.

use crate::call::{Endpoint, Settings};
use crate::front::Front;
use futures_util::FutureExt;
use futures_util::future::select_all;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use waybill_broker::broker::Broker;
use waybill_broker::security::host_of;
use waybill_broker::security::tls::Keystore;
use waybill_broker::server::client_descriptor;
use waybill_tasks::{Job, Tasks};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refused client may go on sending. Closing earlier would reset the connection before it reads the reason.
const LINGER: Duration = Duration::from_secs(5);
/// A connection's buffer, which also limits a request's head.
const BUFFER_BYTES: usize = 128 << 10;

/// A bound `s3.listener`.
pub struct S3Listener {
    /// At least one. They share the limits.
    pub sockets: Vec<TcpListener>,
    /// Without one it speaks plain HTTP.
    pub keystore: Option<Keystore>,
    /// Who is let in, and the limits.
    pub settings: Settings,
}

/// Serves S3's clients until `tasks` stop.
pub fn serve(broker: Arc<Broker>, S3Listener { sockets, keystore, settings }: S3Listener, tasks: &Tasks) {
    let (front, tls) = (Front::new(Endpoint::new(broker, settings)), keystore.map(|it| TlsAcceptor::from(it.config)));
    tasks.essential("s3", accept(front, sockets, tls, tasks.clone()));
}

async fn accept(front: Front, sockets: Vec<TcpListener>, tls: Option<TlsAcceptor>, tasks: Tasks) {
    let (mut open, limit) = (Vec::<(IpAddr, Job<()>)>::new(), front.endpoint.settings.connections_max);
    loop {
        let accepting: Vec<_> = sockets.iter().map(|socket| socket.accept().boxed()).collect();
        let Ok((stream, address)) = select_all(accepting).await.0 else {
            // Out of file descriptors, most likely: give others time to close.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        open.retain(|(_, job)| !job.is_finished());
        let host = host_of(address.ip());
        let has_room = open.len() < limit && 2 * open.iter().filter(|(other, _)| *other == host).count() < limit;
        let Some(descriptor) = client_descriptor().filter(|_| has_room) else {
            metrics::counter!("waybill_s3_connections_refused_total").increment(1);
            continue;
        };
        let connection = drive(front.clone(), stream, address, tls.clone());
        let job = tasks.job("s3-connection", async move {
            let _descriptor = descriptor;
            if let Err(error) = connection.await {
                tracing::debug!(%address, %error, "an S3 connection broke");
            }
        });
        open.push((host, job));
    }
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

async fn drive(front: Front, mut stream: TcpStream, address: SocketAddr, tls: Option<TlsAcceptor>) -> io::Result<()> {
    let idle_max = front.endpoint.settings.idle_max;
    stream.set_nodelay(true)?;
    // The kernel ends a connection whose client has stopped reading, which frees its download's memory.
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(idle_max))?;
    let socket: Box<dyn Socket + '_> = match tls {
        Some(tls) => Box::new(timeout(HANDSHAKE_TIMEOUT, tls.accept(&mut stream)).await??),
        None => Box::new(&mut stream),
    };
    let service = service_fn(move |request| front.clone().answer(address, request).map(Ok::<_, Infallible>).boxed());
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(idle_max).max_buf_size(BUFFER_BYTES);
    builder.serve_connection(TokioIo::new(socket), service).await.map_err(io::Error::other)?;
    timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await?.map(drop)
}
