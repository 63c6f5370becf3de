//! Provides peers without sockets, for tests that deliver the frames themselves, in any order and at any time.

use super::frame::Frame;
use super::outbound::{Outbound, Queue};
use super::protocol::Protocol;
use super::{Peers, Service, Shared};
use bytes::Bytes;
use std::sync::Arc;
use waybill_types::NodeId;

/// A frame that was queued for a peer.
#[derive(Debug)]
pub enum Sent {
    /// A PBFT message.
    Message(Bytes),
    /// A call, with the id under which to answer it.
    Call(u64, Service, Bytes),
}

/// One node's links, with their other ends exposed to the test.
pub struct Unlinked {
    peers: Peers,
    queues: Vec<(NodeId, Queue)>,
}

impl Unlinked {
    pub fn new(me: NodeId, others: impl IntoIterator<Item = NodeId>) -> Self {
        const QUEUE_BYTES: usize = 64 << 20;
        let shared = Shared::new(me, Default::default());
        let mut queues = Vec::new();
        for node in others {
            let (link, mut queue) = Outbound::new(node, QUEUE_BYTES);
            queue.connect(Protocol::Second);
            shared.outbound.write().insert(node, Arc::new(link));
            queues.push((node, queue));
        }
        Unlinked { peers: Peers { shared: Arc::new(shared) }, queues }
    }

    pub fn peers(&self) -> Peers {
        self.peers.clone()
    }

    /// Takes everything queued since the last call, with its recipient.
    pub fn take_sent(&mut self) -> Vec<(NodeId, Sent)> {
        let mut sent = Vec::new();
        for (node, queue) in &mut self.queues {
            while let Some(frame) = queue.take() {
                match frame {
                    Frame::Message { message, .. } => sent.push((*node, Sent::Message(message))),
                    Frame::Call { id, service, request } => {
                        let service = Service::from_repr(service).expect("we call what we know");
                        sent.push((*node, Sent::Call(id, service, request)));
                    }
                    // Nobody calls a node that has no links.
                    Frame::Answer { .. } => {}
                }
            }
        }
        sent
    }

    /// Completes a call, with or without an answer.
    pub fn answer(&self, call: u64, answer: Option<Bytes>) {
        let waiting = self.peers.shared.calls.remove(&call);
        if let (Some((_, (_, waiting))), Some(answer)) = (waiting, answer) {
            // The caller may have given up.
            let _ = waiting.send(answer);
        }
    }
}
