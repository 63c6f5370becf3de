//! Requests to a node's HTTP port, from its own machine.

use crate::system::Machine;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use std::time::Duration;
use waybill_transport::TcpStream;

pub const PORT: u16 = 9096;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a GET, and returns the status and the body. `None` if the node does not answer.
pub async fn get(machine: &'static Machine, path: String) -> Option<(u16, String)> {
    ask(machine, Method::GET, path, String::new()).await
}

/// Sends a POST, and returns the same as `get`.
pub async fn post(machine: &'static Machine, path: String, body: String) -> Option<(u16, String)> {
    ask(machine, Method::POST, path, body).await
}

async fn ask(machine: &'static Machine, method: Method, path: String, body: String) -> Option<(u16, String)> {
    let address = format!("127.0.0.1:{PORT}");
    let request = Request::builder().method(method).uri(path).header("host", &address);
    let request = request.body(Full::new(Bytes::from(body))).expect("a well-formed request");
    let asking = async move {
        let stream = TcpStream::connect(&address).await.ok()?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await.ok()?.into_parts();
        let body = body.collect().await.ok()?.to_bytes();
        Some((head.status.as_u16(), String::from_utf8_lossy(&body).into_owned()))
    };
    let asked = machine.spawn(async { tokio::time::timeout(TIMEOUT, asking).await.unwrap_or_default() });
    asked.await.unwrap_or_default()
}
