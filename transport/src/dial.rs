//! This module opens a TCP connection to `host:port`, directly or through a proxy.

use crate::error::DialError;
use crate::proxy::Proxy;
use crate::socket;
use futures_util::future::BoxFuture;
use std::io;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};

/// How to reach an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Never through a proxy.
    Direct,
    /// Through the proxy in `HTTPS_PROXY`, if that is set, unless the address is loopback or in `NO_PROXY`.
    Environment,
}

/// Connects to `host:port` within `limit`. The connection has `TCP_NODELAY` set.
pub fn dial(address: &str, route: Route, limit: Duration) -> BoxFuture<'_, Result<socket::TcpStream, DialError>> {
    Box::pin(async move {
        #[cfg(feature = "simulation")]
        if crate::simulation::network().is_some() {
            let connected = tokio::time::timeout(limit, socket::TcpStream::connect(address)).await;
            return connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|source| failure(address, source));
        }
        let proxy = match route {
            Route::Direct => None,
            Route::Environment => Proxy::for_address(address, |name| std::env::var(name).ok())?,
        };
        dial_through(proxy, address, Instant::now() + limit).await.map(Into::into)
    })
}

async fn dial_through(proxy: Option<Proxy>, address: &str, deadline: Instant) -> Result<TcpStream, DialError> {
    let Some(proxy) = proxy else { return connect(address, deadline).await };
    let mut stream = connect(&proxy.address, deadline).await.map_err(|error| {
        let reason = match error {
            DialError::ClosedPort { .. } => "its port is closed".into(),
            DialError::UnknownName { .. } => "its name is unknown".into(),
            DialError::Unreachable { source, .. } => source.to_string(),
            _ => "it does not answer".into(),
        };
        DialError::ProxyUnreachable { proxy: proxy.address.clone(), reason }
    })?;
    let opened = timeout_at(deadline, proxy.open_tunnel(&mut stream, address)).await;
    opened.unwrap_or_else(|_| Err(proxy.failed(address, "no answer in time")))?;
    Ok(stream)
}

/// Each of a name's addresses gets a share of the time, so that one that drops packets does not hide the next.
async fn connect(address: &str, deadline: Instant) -> Result<TcpStream, DialError> {
    let sockets: Vec<_> = match timeout_at(deadline, lookup_host(address)).await {
        Ok(Ok(sockets)) => sockets.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    };
    let mut last = DialError::UnknownName { address: address.to_owned() };
    for (socket, left) in sockets.iter().zip((1..=sockets.len() as u32).rev()) {
        let now = Instant::now();
        let connected = timeout_at(now + deadline.saturating_duration_since(now) / left, TcpStream::connect(socket));
        let connected = connected.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let source = match connected.and_then(|stream| stream.set_nodelay(true).map(|()| stream)) {
            Ok(stream) => return Ok(stream),
            Err(source) => source,
        };
        last = match (failure(address, source), last) {
            // Keep the earlier address's error. "Unreachable" may only mean that this machine lacks IPv6, which tells
            // the operator less.
            (DialError::Unreachable { .. }, earlier @ (DialError::ClosedPort { .. } | DialError::NoAnswer { .. })) => {
                earlier
            }
            (newest, _) => newest,
        };
    }
    Err(last)
}

fn failure(address: &str, source: io::Error) -> DialError {
    let address = address.to_owned();
    match source.kind() {
        io::ErrorKind::ConnectionRefused => DialError::ClosedPort { address },
        io::ErrorKind::TimedOut => DialError::NoAnswer { address },
        _ => DialError::Unreachable { address, source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    const TARGET: &str = "acme.example:9094";
    const PATIENCE: Duration = Duration::from_secs(20);

    async fn through(setting: String, limit: Duration) -> Result<TcpStream, DialError> {
        let proxy = Proxy::for_address(TARGET, |name| (name == "HTTPS_PROXY").then(|| setting.clone()))?;
        dial_through(proxy, TARGET, Instant::now() + limit).await
    }

    /// Dials through a proxy that gives this answer. Also returns the request.
    async fn answered(credentials: &str, answer: &[u8]) -> (Result<TcpStream, DialError>, String) {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serving = async {
            let mut stream = proxy.accept().await.unwrap().0;
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(answer).await.unwrap();
            String::from_utf8(request).unwrap()
        };
        tokio::join!(through(format!("http://{credentials}{}/", proxy.local_addr().unwrap()), PATIENCE), serving)
    }

    #[tokio::test]
    async fn a_tunnel_begins_right_behind_the_answer_of_the_proxy() {
        let (tunnel, request) = answered("glo%40bex:p%2Fw@", b"HTTP/1.0 200 OK\r\nVia: x\r\n\r\nhello").await;
        let credentials = "Proxy-Authorization: Basic Z2xvQGJleDpwL3c=\r\n";
        assert_eq!(request, format!("CONNECT {TARGET} HTTP/1.1\r\nHost: {TARGET}\r\n{credentials}\r\n"));
        let mut rest = String::new();
        tunnel.unwrap().read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "hello");
    }

    #[tokio::test]
    async fn each_answer_of_a_proxy_has_its_cause_and_none_shows_the_password() {
        let endless = [&b"HTTP/1.1 200 OK\r\nVia: "[..], &[b'x'; 20_000]].concat();
        let cases: [(&str, &[u8], &str); 7] = [
            ("", b"HTTP/1.1 407 Who\r\n\r\n", "requires a password"),
            ("u:secret@", b"HTTP/1.1 407 secret\r\n\r\n", "refuses the user or the password"),
            ("u:secret@", b"HTTP/1.1 403 No\r\n\r\n", "refuses to connect to acme.example:9094"),
            ("u:secret@", b"HTTP/1.1 503 secret\r\n\r\n", "status 503"),
            ("u:secret@", b"SSH-2.0\r\n", "not HTTP"),
            ("u:secret@", b"HTTP/1.1 2", "closed the connection"),
            ("u:secret@", &endless, "too long"),
        ];
        for (credentials, answer, cause) in cases {
            let error = answered(credentials, answer).await.0.unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
    }

    #[tokio::test]
    async fn closed_ports_and_silence_are_told_apart() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = closed.local_addr().unwrap().to_string();
        let direct = dial(&address, Route::Environment, PATIENCE).await;
        assert!(matches!(direct, Err(DialError::ClosedPort { .. })), "{direct:?}");
        let proxied = through(address, PATIENCE).await.unwrap_err().to_string();
        assert!(proxied.contains("cannot be reached: its port is closed"), "{proxied}");

        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let waited = through(silent.local_addr().unwrap().to_string(), Duration::from_millis(500)).await;
        assert!(waited.unwrap_err().to_string().contains("no answer in time"));
    }
}
