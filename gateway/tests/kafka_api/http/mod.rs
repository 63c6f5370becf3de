//! Tests the HTTP port, `web.listener`, and the command line's HTTP client.

mod command_line;
mod commands;
mod contracts;
mod port;
mod web;

pub use web::Page;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A response as it came over the wire.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    head: String,
    pub body: String,
}

impl Response {
    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    fn said(&self) -> (u16, &str) {
        (self.status, &self.body)
    }
}

pub fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).expect("a connection");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    socket
}

/// `request` is a method and a path. Each line of `headers` has its line end.
fn exchange(mut stream: impl Read + Write, request: &str, headers: &str, body: &str) -> Response {
    let length = body.len();
    let request = format!("{request} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).expect("a response");
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").expect("headers");
    Response { status: head[9..12].parse().expect("a status"), head: head.into(), body: body.into() }
}

/// Asks an HTTP port.
pub fn ask(port: SocketAddr, request: &str, body: &str) -> Response {
    exchange(connect(port), request, &format!("Host: {port}\r\n"), body)
}

/// Reads until `end` has come.
pub fn read_until(stream: &mut impl Read, end: &str) -> String {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end.as_bytes()) {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&bytes)));
        bytes.push(byte[0]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Whether the server closes the connection without sending more.
fn is_closed(stream: &mut impl Read) -> bool {
    use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
    stream.read(&mut [0]).map_or_else(|error| matches!(error.kind(), ConnectionReset | UnexpectedEof), |read| read == 0)
}
