//! Carries the calls of an organisation's detector between its nodes. What they say is the gateway's business.

use super::{Node, Shared};
use crate::peers::{CallError, Service};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use waybill_types::NodeId;

pub(super) type Answerer = Arc<dyn Fn(&Bytes) -> Option<Bytes> + Send + Sync>;

impl Node {
    /// Sets what answers the calls of our own organisation's nodes, once. It may block, and refuses a call with `None`.
    pub fn answer_detector(&self, answer: impl Fn(&Bytes) -> Option<Bytes> + Send + Sync + 'static) {
        self.shared.detector.get_or_init(|| Arc::new(answer));
    }

    /// Calls another node of our organisation. Nothing is sent to any other.
    pub async fn call_detector(&self, to: NodeId, request: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let is_ours = self.shared.roster().nodes_of(self.org()).iter().any(|node| node.id == to);
        let peers = self.shared.peers.get().filter(|_| is_ours).ok_or(CallError::NoLink)?;
        peers.call(to, Service::Detector, request, timeout).await
    }
}

impl Shared {
    pub(super) async fn on_detector_call(&self, request: Bytes) -> Option<Bytes> {
        let answer = self.detector.get()?.clone();
        tokio::task::spawn_blocking(move || answer(&request)).await.ok()?
    }
}
