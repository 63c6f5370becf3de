//! This module serves HTTP/1.1 on one connection.
//!
//! The connector and every HTTP listener of a gateway use it. [`client`] is the other side.

pub mod client;
mod stall;

use crate::Socket;
use futures_util::FutureExt;
use hyper::body::{Body, Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use stall::TimedWrites;
use std::error::Error;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use waybill_tasks::{BoxFuture, Tasks};

/// The body of a response.
pub trait ResponseBody: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static {}

impl<B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static> ResponseBody for B {}

/// The limits of one connection.
#[derive(Debug)]
pub struct Protocol {
    /// The time limit for reading a request's head, and for the pause between two requests.
    pub read_timeout: Duration,
    /// How long a write may wait for a client that does not read.
    pub write_timeout: Option<Duration>,
    /// The connection's buffer, which also limits a request's head. At least 8 KiB. `None` is hyper's default, about
    /// 400 KiB.
    pub buffer_bytes: Option<usize>,
    /// The most headers of a request. `None` is hyper's default, 100.
    pub headers_max: Option<usize>,
    /// When the server closes a connection that is in use.
    pub closing: Closing,
}

/// When the server stops taking further requests on a connection. A request that is under way is still answered.
#[derive(Debug)]
pub enum Closing {
    /// It stays for as long as the client uses it.
    Never,
    /// After a fixed time, so a client that stops reading does not keep its place.
    After {
        /// Counted from the end of the TLS handshake.
        lifetime: Duration,
        /// How much longer the request that is under way may take.
        drain_timeout: Duration,
    },
    /// When these tasks stop. The caller limits how long the request that is under way may take.
    AtStop(Tasks),
}

impl Protocol {
    /// Answers requests until the connection ends. It fails if the socket does, if the client breaks HTTP, or at a
    /// time-out.
    pub async fn serve<B: ResponseBody>(
        &self,
        socket: Box<dyn Socket + '_>,
        answer: impl Fn(Request<Incoming>) -> BoxFuture<'static, Response<B>> + Send,
    ) -> io::Result<()> {
        self.try_serve(socket, move |request| answer(request).map(Ok).boxed()).await
    }

    /// Like `serve`, for answers that may fail. A failure ends the connection without a response.
    pub async fn try_serve<B: ResponseBody>(
        &self,
        socket: Box<dyn Socket + '_>,
        answer: impl Fn(Request<Incoming>) -> BoxFuture<'static, io::Result<Response<B>>> + Send,
    ) -> io::Result<()> {
        let socket: Box<dyn Socket + '_> = match self.write_timeout {
            Some(limit) => Box::new(TimedWrites::new(socket, limit)),
            None => socket,
        };
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(self.read_timeout);
        if let Some(bytes) = self.buffer_bytes {
            builder.max_buf_size(bytes);
        }
        if let Some(count) = self.headers_max {
            builder.max_headers(count);
        }
        let mut served = pin!(builder.serve_connection(TokioIo::new(socket), service_fn(answer)));
        let drain_timeout = tokio::select! {
            drain_timeout = self.closing.due() => drain_timeout,
            ended = served.as_mut() => return ended.map_err(io::Error::other),
        };
        served.as_mut().graceful_shutdown();
        timeout(drain_timeout, served).await?.map_err(io::Error::other)
    }
}

impl Closing {
    /// Waits until the connection is to close, and returns how long that may take.
    async fn due(&self) -> Duration {
        match self {
            Closing::Never => pending().await,
            Closing::After { lifetime, drain_timeout } => {
                sleep(*lifetime).await;
                *drain_timeout
            }
            Closing::AtStop(tasks) => {
                tasks.stopping().await;
                Duration::MAX
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::Full;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::Instant;

    const REQUEST: &str = "GET / HTTP/1.1\r\nHost: waybill\r\n\r\n";
    const PIPE_BYTES: usize = 64 << 10;
    const PLAIN: Protocol = Protocol {
        read_timeout: seconds(100),
        write_timeout: None,
        buffer_bytes: None,
        headers_max: None,
        closing: Closing::Never,
    };

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    struct Outcome {
        is_clean: bool,
        seconds: u64,
        received: String,
    }

    /// The client sends `sent`, and reads only once the connection has ended. An answer takes `delay`, and has
    /// `body_bytes`.
    async fn exchange(protocol: Protocol, sent: &str, delay: Duration, body_bytes: usize) -> Outcome {
        let (mut client, socket) = duplex(PIPE_BYTES);
        client.write_all(sent.as_bytes()).await.unwrap();
        let response = move |()| Response::new(Full::new(Bytes::from(vec![b'x'; body_bytes])));
        let began = Instant::now();
        let ended = protocol.serve(Box::new(socket), move |_| sleep(delay).map(response).boxed()).await;
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        Outcome { is_clean: ended.is_ok(), seconds: began.elapsed().as_secs(), received }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_sending_is_cut_off() {
        for (sent, responses) in [("", 0), ("GET / HT", 0), (REQUEST, 1)] {
            let outcome = exchange(PLAIN, sent, Duration::ZERO, 1).await;
            assert_eq!((outcome.seconds, outcome.received.matches("200 OK").count()), (100, responses), "{sent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_is_cut_off() {
        let protocol = Protocol { write_timeout: Some(seconds(7)), ..PLAIN };
        let outcome = exchange(protocol, REQUEST, Duration::ZERO, 16 * PIPE_BYTES).await;
        assert_eq!((outcome.is_clean, outcome.seconds), (false, 7));
    }

    #[tokio::test(start_paused = true)]
    async fn the_buffer_limits_the_head_of_a_request() {
        let request = format!("GET / HTTP/1.1\r\nCookie: {}\r\n\r\n", "x".repeat(40 << 10));
        for (buffer_bytes, status) in [(None, "HTTP/1.1 200"), (Some(8 << 10), "HTTP/1.1 431")] {
            let outcome = exchange(Protocol { buffer_bytes, ..PLAIN }, &request, Duration::ZERO, 1).await;
            assert!(outcome.received.starts_with(status), "{}", outcome.received);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_outlasts_the_lifetime_by_at_most_the_time_to_drain() {
        for (delay, expected) in [(0, (true, 10, true)), (12, (true, 12, true)), (60, (false, 15, false))] {
            let closing = Closing::After { lifetime: seconds(10), drain_timeout: seconds(5) };
            let outcome = exchange(Protocol { closing, ..PLAIN }, REQUEST, seconds(delay), 1).await;
            assert_eq!((outcome.is_clean, outcome.seconds, outcome.received.contains("200 OK")), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_closes_the_connection_after_the_request_that_is_under_way() {
        let tasks = Tasks::default();
        let protocol = Protocol { closing: Closing::AtStop(tasks.clone()), ..PLAIN };
        let stopping = sleep(seconds(1)).map(|()| tasks.stop());
        let (outcome, ()) = tokio::join!(exchange(protocol, REQUEST, seconds(30), 1), stopping);
        assert_eq!((outcome.is_clean, outcome.seconds, outcome.received.contains("200 OK")), (true, 30, true));
    }
}
