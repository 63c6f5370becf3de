//! Tests the binary's HTTP client against sockets that imitate a node.

use super::read_until;
use std::io::{ErrorKind, Write};
use std::net::TcpListener;
use std::process::Command;

#[test]
fn it_needs_neither_proxy_nor_certificate_authorities() {
    let proxy = listener();
    let empty = tempfile::tempdir().expect("a directory");
    let url = format!("http://{}", address(&proxy));
    let mut command = Command::new(env!("CARGO_BIN_EXE_waybill"));
    command.env_clear().env("SSL_CERT_FILE", empty.path().join("none")).env("SSL_CERT_DIR", empty.path());
    command.envs(["http_proxy", "HTTP_PROXY", "https_proxy", "all_proxy", "ALL_PROXY"].map(|name| (name, &url)));
    let node = node("200 OK\r\nContent-Length: 9\r\n\r\nno alerts");
    assert_eq!(alerts(command, &node), Ok("no alerts\n".into()));
    assert_unused(&proxy);
}

#[test]
fn it_follows_no_redirect() {
    let other = listener();
    let node =
        node(&format!("307 Elsewhere\r\nLocation: http://{}/\r\nContent-Length: 5\r\n\r\nmoved", address(&other)));
    assert!(refusal(&node).contains("moved"));
    assert_unused(&other);
}

#[test]
fn it_says_why_there_is_no_answer() {
    let remedy = "Check that the node runs, and that this is its http.listener";
    // A connection's own port is taken, and nobody listens on it.
    let held = listener();
    let connection = super::connect(held.local_addr().expect("an address"));
    let closed = connection.local_addr().expect("an address").to_string();
    for (node, reason) in [(&*closed, "Connection refused"), ("127.0.0.1", "invalid socket address")] {
        let said = refusal(node);
        assert!(said.contains(&format!("{node} does not answer: {reason}")) && said.contains(remedy), "{said}");
    }
    let node = node("200 OK\r\nContent-Length: 9\r\n\r\nno");
    let said = refusal(&node);
    assert!(said.contains(&format!("the response from {node} was interrupted: error reading a body")), "{said}");
}

/// The address of a server that answers one request. `response` begins with the status.
fn node(response: &str) -> String {
    let listener = listener();
    let response = format!("HTTP/1.1 {response}");
    let address = address(&listener);
    let host = format!("\r\nhost: {address}\r\n");
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let request = read_until(&mut stream, "\r\n\r\n");
        assert!(request.starts_with("GET /v1/alerts HTTP/1.1\r\n") && request.contains(&host), "{request}");
        stream.write_all(response.as_bytes()).expect("the response is sent");
    });
    address
}

/// What `waybill alerts` prints, or its error.
fn alerts(mut command: Command, node: &str) -> Result<String, String> {
    let output = command.args(["alerts", "--node", node]).output().expect("the binary runs");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn refusal(node: &str) -> String {
    alerts(Command::new(env!("CARGO_BIN_EXE_waybill")), node).expect_err("an error")
}

fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").expect("a socket")
}

fn address(listener: &TcpListener) -> String {
    listener.local_addr().expect("an address").to_string()
}

fn assert_unused(listener: &TcpListener) {
    listener.set_nonblocking(true).expect("a socket that does not block");
    assert_eq!(listener.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}
