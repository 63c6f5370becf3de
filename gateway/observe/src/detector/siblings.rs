//! This module has the detector's calls to the other nodes of its organisation, which collect their amounts and copy
//! the detector's state.

use super::store::Stamp;
use super::{Detection, Series, Tally, failed};
use bytes::Bytes;
use futures_util::future::join_all;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_links::Service;
use waybill_storage::hint::Hint;
use waybill_types::{Codec, NodeId, codec_enum};

/// A node that takes longer loses its amounts of one round.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(20);

/// A request is one of these, followed by bytes.
#[derive(Clone, Copy)]
enum Call {
    /// Answered with a [`Report`].
    Report,
    /// Answered with the stored state.
    Fetch,
    /// Carries a state to store.
    Keep,
}
codec_enum!(Call { 1 => Report, 2 => Fetch, 3 => Keep });

/// The stamp of a node's stored state, and its amounts since the last report.
type Report = (Stamp, Vec<(Series, Tally)>);

/// Answers the calls of the other nodes from now on.
pub(super) fn register(node: &Node, detection: Arc<Detection>) {
    node.services().register_blocking(Service::Detector, move |_, request| answer(&detection, &request));
}

/// Answers one call, and blocks while it does. Returning `None` refuses the call.
fn answer(detection: &Detection, request: &Bytes) -> Option<Bytes> {
    match <(Call, Bytes)>::from_bytes(request).ok()? {
        (Call::Report, _) => Some((detection.store.stamp(), detection.take()).to_bytes()),
        (Call::Fetch, _) => {
            // Loading sets a damaged file aside, so that it is not offered again.
            detection.store.load()?;
            detection.store.read().or_log("a request for the detector's state is refused")
        }
        (Call::Keep, state) => {
            let kept = detection.store.keep(&state);
            kept.map_err(|error| failed("the detector's state was not stored", error)).ok().map(|()| true.to_bytes())
        }
    }
}

/// Collects the stamps and amounts of the nodes that answer. Nodes of older releases do not answer.
pub(super) async fn gather(node: &Node) -> (Vec<(NodeId, Stamp)>, Vec<(Series, Tally)>) {
    let there: Vec<_> = node.siblings().borrow().there.iter().copied().filter(|id| *id != node.id()).collect();
    let answers = join_all(there.iter().map(|id| call(node, *id, Call::Report, Bytes::new(), REPORT_TIMEOUT))).await;
    let mut stamps = Vec::new();
    let mut amounts = Vec::new();
    for (sibling, answer) in there.into_iter().zip(answers) {
        if let Some((stamp, of_sibling)) = answer.ok().and_then(|answer| Report::from_bytes(&answer).ok()) {
            stamps.push((sibling, stamp));
            amounts.extend(of_sibling);
        }
    }
    (stamps, amounts)
}

pub(super) async fn fetch(node: &Node, from: NodeId) -> io::Result<Bytes> {
    call(node, from, Call::Fetch, Bytes::new(), TRANSFER_TIMEOUT).await
}

pub(super) async fn hand_over(node: &Node, to: NodeId, state: Bytes) -> io::Result<()> {
    call(node, to, Call::Keep, state, TRANSFER_TIMEOUT).await.map(drop)
}

async fn call(node: &Node, to: NodeId, call: Call, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
    let answer = node.call(to, Service::Detector, (call, body).to_bytes(), timeout).await;
    answer.map_err(|error| io::Error::other(format!("node {to}: {error}")))
}
