//! Sends requests to a node's HTTP port, from the node's own machine.

use crate::system::Machine;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Method, Response};
use std::time::Duration;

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

/// The data of the first server-sent event of a stream. `None` if none comes.
pub async fn first_event(machine: &'static Machine, path: String) -> Option<String> {
    on(machine, async {
        let mut stream = send(Method::GET, path, String::new()).await?.into_body();
        let mut received = String::new();
        loop {
            received += &String::from_utf8_lossy(stream.frame().await?.ok()?.data_ref()?);
            if let Some((data, _)) = received.split_once("data: ").and_then(|(_, rest)| rest.split_once('\n')) {
                return Some(data.to_owned());
            }
        }
    })
    .await
}

async fn ask(machine: &'static Machine, method: Method, path: String, body: String) -> Option<(u16, String)> {
    on(machine, async {
        let (head, body) = send(method, path, body).await?.into_parts();
        let body = body.collect().await.ok()?.to_bytes();
        Some((head.status.as_u16(), String::from_utf8_lossy(&body).into_owned()))
    })
    .await
}

async fn send(method: Method, path: String, body: String) -> Option<Response<Incoming>> {
    let path = path.try_into().expect("a well-formed path");
    waybill_gateway::cli::request(&format!("127.0.0.1:{PORT}"), None, method, path, body.into()).await.ok()
}

/// Runs a request on a machine. Returns `None` if it fails or times out, or if the machine crashes.
async fn on<T: Send + 'static>(
    machine: &Machine,
    asking: impl Future<Output = Option<T>> + Send + 'static,
) -> Option<T> {
    let asked = machine.spawn(async { tokio::time::timeout(TIMEOUT, asking).await.unwrap_or_default() });
    asked.await.unwrap_or_default()
}
