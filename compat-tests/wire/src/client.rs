//! A `Client` is one blocking connection to a broker, with a time limit on every wait.

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use rustls::ClientConfig;

use crate::frame::{self, Envelope};
use crate::socket::{self, Socket};

/// The client id of all requests, unless a test [chooses another](Client::with_client_id).
pub const CLIENT_ID: &str = "raw-client";

/// Longer than a client waits for a response, so a fetch with this wait that is answered has ended early.
pub const LONG_WAIT_MS: i32 = 300_000;

/// A connection that sends exactly what a test tells it to.
///
/// The methods panic when the connection fails, which fails the test. Those whose names begin with `try_` are for tests
/// that expect the broker to go away. A response that does not decode always panics.
#[derive(Debug)]
pub struct Client {
    socket: Box<dyn Socket>,
    /// The header fields of the last request that was sent.
    envelope: Envelope<'static>,
}

impl Client {
    /// Connects to a listener without TLS.
    pub fn connect(address: impl ToSocketAddrs + Display) -> Self {
        Self::over(socket::tcp(address))
    }

    /// Connects to a listener without TLS that may be down.
    pub fn try_connect(address: impl ToSocketAddrs) -> io::Result<Self> {
        socket::try_tcp(address).map(Self::over)
    }

    /// Connects to a TLS listener whose certificate must be for `name`. An error means that the handshake has failed.
    pub fn connect_tls(
        address: impl ToSocketAddrs + Display,
        config: Arc<ClientConfig>,
        name: &str,
    ) -> io::Result<Self> {
        let mut stream = socket::tls(address, config, name);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        Ok(Self::over(stream))
    }

    /// Uses a socket that is already open.
    pub fn over(socket: impl Socket + 'static) -> Self {
        Client { socket: Box::new(socket), envelope: Envelope { client_id: CLIENT_ID, correlation_id: 100 } }
    }

    /// Sends another client id from now on.
    pub fn with_client_id(mut self, client_id: &'static str) -> Self {
        self.envelope.client_id = client_id;
        self
    }

    /// Waits this long for each response, instead of [`socket::TIME_LIMIT`].
    pub fn with_time_limit(self, limit: Duration) -> Self {
        self.socket.tcp().set_read_timeout(Some(limit)).expect("a time limit");
        self
    }

    /// Sends a request and waits for its response, which must decode completely.
    pub fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.try_ask(version, request).unwrap_or_else(|error| panic!("API {} v{version}: no answer: {error}", R::KEY))
    }

    /// Sends a request and waits for its response. Returns an error if the connection fails or the time is up.
    pub fn try_ask<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        let envelope = self.next_envelope();
        self.write(&frame::with_length(&envelope.request(version, request)))?;
        let (received, response) = frame::response::<R>(version, self.try_frame()?);
        assert_eq!(received, envelope.correlation_id, "the response belongs to another request");
        Ok(response)
    }

    /// Sends a request without waiting for the response, and returns its correlation id.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        let envelope = self.next_envelope();
        self.send_frame(&envelope.request(version, request));
        envelope.correlation_id
    }

    /// Sends a valid header with a body that no library writes, and returns its correlation id.
    pub fn send_body(&mut self, api_key: i16, version: i16, header_version: i16, body: &[u8]) -> i32 {
        let envelope = self.next_envelope();
        self.send_frame(&envelope.raw_request(api_key, version, header_version, body));
        envelope.correlation_id
    }

    /// Sends any bytes behind their length.
    pub fn send_frame(&mut self, frame: &[u8]) {
        self.send_bytes(&frame::with_length(frame));
    }

    /// Sends bytes as they are.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        self.write(bytes).expect("the broker reads");
    }

    /// Sends bytes as they are, to a broker that may have closed the connection already.
    pub fn try_send_bytes(&mut self, bytes: &[u8]) {
        let _ = self.write(bytes);
    }

    /// Returns the next response with its correlation id. The response must decode completely.
    pub fn receive<R: Request>(&mut self, version: i16) -> (i32, R::Response) {
        let frame = self.frame().unwrap_or_else(|| panic!("API {} v{version}: connection closed", R::KEY));
        frame::response::<R>(version, frame)
    }

    /// Returns the next frame without its length, or `None` if the broker has closed the connection instead.
    pub fn frame(&mut self) -> Option<Bytes> {
        match self.read_length() {
            Ok(length) => Some(self.read(length).expect("a whole frame")),
            Err(error) if is_closed(&error) => None,
            Err(error) => panic!("neither an answer nor an end of the connection: {error}"),
        }
    }

    /// Returns the next frame without its length, or the error that has ended the wait, such as a TLS alert.
    /// If the frame has begun and does not end, the error's kind is [`ErrorKind::Other`].
    pub fn try_frame(&mut self) -> io::Result<Bytes> {
        let length = self.read_length()?;
        self.read(length).map_err(|error| io::Error::other(format!("the frame is cut off: {error}")))
    }

    /// Waits for the end of the connection, whatever comes before it.
    pub fn read_to_end(&mut self) {
        if let Err(error) = io::copy(&mut self.socket, &mut io::sink()) {
            assert!(is_closed(&error), "the connection has not ended: {error}");
        }
    }

    /// Closes the sending half of the TCP connection. Responses can still be read.
    pub fn finish(&mut self) {
        match self.socket.tcp().shutdown(Shutdown::Write) {
            // The broker has closed the connection first.
            Err(error) if error.kind() == ErrorKind::NotConnected => {}
            result => result.expect("a half-closed connection"),
        }
    }

    fn next_envelope(&mut self) -> Envelope<'static> {
        self.envelope.correlation_id += 1;
        self.envelope
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(bytes)?;
        self.socket.flush()
    }

    fn read_length(&mut self) -> io::Result<usize> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        Ok(usize::try_from(i32::from_be_bytes(length)).expect("a length that is not negative"))
    }

    fn read(&mut self, length: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; length];
        self.socket.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
}
