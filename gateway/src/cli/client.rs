//! The HTTP client with which commands talk to a node.

use super::{NodeArguments, Reason};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::time::Duration;
use tokio::net::TcpStream;
use waybill_gateway::dev::{Endpoint, Endpoints};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Which node of a `waybill dev` network is asked when none is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preferred {
    /// A party to the exchange.
    Trader,
    /// One that holds no payload.
    Witness,
}

impl NodeArguments {
    /// The address to ask.
    pub(super) fn address(&self, preferred: Preferred) -> Result<String, Reason> {
        if let Some(node) = &self.node {
            return Ok(node.clone());
        }
        let endpoints = Endpoints::load(&self.data_dir).map_err(|error| {
            format!("no running network found: start `waybill dev`, or name a node with --node ({error})")
        })?;
        let fits = |endpoint: &&Endpoint| endpoint.trades == (preferred == Preferred::Trader);
        let all = endpoints.organisations;
        let chosen = all.iter().find(fits).or(all.first());
        chosen.map(|endpoint| endpoint.http.to_string()).ok_or_else(|| "no organisation is running".into())
    }
}

/// Sends a GET and passes each piece of the body to `take`. For an error status, returns the whole body instead.
pub(super) async fn get(
    address: &str,
    path: &str,
    mut take: impl FnMut(&Bytes) -> Result<(), Reason>,
) -> Result<Result<(), (StatusCode, String)>, Reason> {
    let request = Request::get(path).header("host", address).body(Full::default());
    let response = ask(address, request.map_err(|error| format!("{path}: {error}"))?).await?;
    let status = response.status();
    let mut body = response.into_body();
    let mut refusal = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| format!("the response from {address} was interrupted: {error}"))?;
        let Some(bytes) = frame.data_ref() else { continue };
        if status.is_success() {
            take(bytes)?;
        } else {
            refusal.extend_from_slice(bytes);
        }
    }
    if status.is_success() { Ok(Ok(())) } else { Ok(Err((status, String::from_utf8_lossy(&refusal).into_owned()))) }
}

/// Like `get`, but collects the body as text.
pub(super) async fn get_text(address: &str, path: &str) -> Result<Result<String, (StatusCode, String)>, Reason> {
    let mut page = Vec::new();
    let answered = get(address, path, |bytes| {
        page.extend_from_slice(bytes);
        Ok(())
    });
    Ok(answered.await?.map(|()| String::from_utf8_lossy(&page).trim_end().to_owned()))
}

/// Sends a POST and returns the response body. An error status is an error.
pub(super) async fn post(address: &str, path: &str, text: String) -> Result<String, Reason> {
    let request = Request::post(path).header("host", address).body(Full::from(text));
    let response = ask(address, request.map_err(|error| format!("{path}: {error}"))?).await?;
    let status = response.status();
    let body = response.into_body().collect().await;
    let body = body.map_err(|error| format!("the response from {address} was interrupted: {error}"))?.to_bytes();
    let answer = String::from_utf8_lossy(&body).into_owned();
    if status.is_success() { Ok(answer) } else { Err(answer) }
}

async fn ask(address: &str, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, Reason> {
    let unreachable = |error: &dyn ToString| {
        let remedy = "Check that the node runs, and that --node is the host:port of its http.listener";
        format!("{address} does not answer: {}. {remedy}", error.to_string())
    };
    let asked = async {
        let stream = TcpStream::connect(address).await.map_err(|error| unreachable(&error))?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| unreachable(&error))?;
        // The task ends with the response, which also reports any failure.
        tokio::spawn(connection);
        sender.send_request(request).await.map_err(|error| unreachable(&error))
    };
    tokio::time::timeout(TIMEOUT, asked).await.map_err(|_| unreachable(&"no answer in time"))?
}
