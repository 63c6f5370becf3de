//! Compares [lineages](waybill_node::rivals) with nodes to which this node has no link.
//!
//! ```text
//! caller: its lineage -> answerer: its own, if the two contradict each other
//! ```
//! Two successors of one node refuse each other's certificates, and so do their partners, so neither side proves who it
//! is. A caller learns something only if it shows a change that the root has signed and that contradicts ours. Releases
//! before 0.5 refuse the handshake.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};
use tokio_rustls::server::TlsStream;
use waybill_node::rivals::{LINEAGE_BYTES_MAX, Lineage, Rivals};
use waybill_setup::joining::wire::{self, receive, send};
use waybill_storage::hint::Hint;
use waybill_tasks::{Backoff, Tasks};
use waybill_transport::{Port, Route, TcpStream, dial};
use waybill_types::NetworkChange;
use waybill_types::address::{split_address, to_dial};

const ALPN: &[u8] = b"waybill-rivals/1";
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const ASK_EVERY: Duration = Duration::from_secs(5);
/// The longest pause between two calls to the addresses of our predecessors, where there is usually nobody else.
const PREDECESSORS_PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Starts answering calls, and the task that makes them.
pub(crate) fn start(rivals: Arc<Rivals>, port: &Port, tasks: &Tasks) {
    let answering = rivals.clone();
    match wire::server_config() {
        Ok(tls) => {
            port.serve_strangers(ALPN, tasks, EXCHANGE_TIMEOUT, tls, move |stream| answer(answering.clone(), stream));
        }
        Err(error) => tracing::error!(%error, "this node cannot be told of a second successor"),
    }
    tasks.restarting("rival-calls", (rivals, port.clone()), |(rivals, port)| run(rivals, port));
}

async fn run(rivals: Arc<Rivals>, port: Port) {
    let mut pauses = Backoff::new(ASK_EVERY, PREDECESSORS_PAUSE_MAX);
    let mut predecessors_due = Instant::now();
    loop {
        waybill_tasks::tick(ASK_EVERY).await;
        let ours = rivals.ours().await.or_log("a second successor is looked for later").flatten();
        // A lineage without changes has no successor yet.
        let Some(ours) = ours.filter(|ours| !ours.changes.is_empty()) else { continue };
        let mut nodes = rivals.suspects(&ours).await;
        if Instant::now() >= predecessors_due {
            predecessors_due = Instant::now() + pauses.whole_pause();
            nodes.extend(rivals.predecessors(&ours).await);
        }
        let mut places = BTreeMap::new();
        for node in &nodes {
            let is_sibling = node.org == *rivals.node().org();
            places.extend(to_dial(&node.peer_address, is_sibling).map(|address| (address, port.route(is_sibling))));
        }
        let mut calls = Vec::new();
        for (address, route) in places {
            calls.push(timeout(EXCHANGE_TIMEOUT, call(&rivals, &ours, address, route)));
        }
        for error in join_all(calls).await.into_iter().flatten().filter_map(Result::err) {
            tracing::debug!(%error, "lineages were not compared with a node");
        }
    }
}

async fn call(rivals: &Rivals, ours: &Lineage, address: &str, route: Route) -> io::Result<()> {
    let socket = dial(address, route, DIAL_TIMEOUT).await.map_err(io::Error::other)?;
    let mut stream = wire::connect(ALPN, split_address(address).map_err(io::Error::other)?.0, socket).await?;
    send(&mut stream, &ours.changes).await?;
    let theirs: Vec<NetworkChange> = receive(&mut stream, LINEAGE_BYTES_MAX).await?;
    rivals.hear(&theirs).await.map(drop).map_err(io::Error::other)
}

async fn answer(rivals: Arc<Rivals>, mut stream: TlsStream<TcpStream>) -> io::Result<()> {
    let theirs: Vec<NetworkChange> = receive(&mut stream, LINEAGE_BYTES_MAX).await?;
    let ours = rivals.hear(&theirs).await.map_err(io::Error::other)?;
    send(&mut stream, &ours.map(|ours| ours.changes.clone()).unwrap_or_default()).await
}
