//! Asks other nodes what they know of this node, during a recovery.
//!
//! It uses links on which this node neither signs nor answers anything.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use waybill_identity::{Identity, Peer};
use waybill_transport::Port;
use waybill_types::{ClusterId, Codec, Header, Height, NodeId};

use super::history::Exchange;
use crate::node::ledgers::oversight::wire::{Enquiry, TakeoverStatus};
use crate::node::{Node, NodeError, Statement};
use crate::replica::ReplicaHandle;
use crate::replica::catch_up::comparing;
use waybill_links::{BoxFuture, CallError, Handler, Limits, Peers, QueuePermit, Service};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The links of a node that was [started alone](Node::start_alone). They close when that node shuts down.
pub struct Survey {
    peers: Peers,
    handler: Arc<Silent>,
}

/// Another node's copy of a ledger.
#[derive(Clone, Debug)]
pub struct TheirCopy {
    /// The header of the copy's last block, as the other node reports it.
    pub last: Header,
    /// The last block that we share, if the other node has proved that a different version of our next block was signed
    /// too.
    pub diverges_after: Option<Height>,
    /// Whether the other node has proved that the replicas have certified more blocks than we have.
    pub is_longer: bool,
}

impl Survey {
    /// Starts connecting to the other nodes.
    pub fn start(node: &Node, identity: Arc<Identity>, port: Port) -> Result<Self, NodeError> {
        let directory = node.0.directory.clone();
        let handler = Arc::<Silent>::default();
        let peers = Peers::start(identity, directory, port, Limits::default(), handler.clone(), node.tasks())?;
        Ok(Survey { peers, handler })
    }

    /// The newest statement of ours that a peer keeps. An error means that it does not answer.
    pub async fn statement_at(&self, peer: NodeId) -> Result<Option<Statement>, CallError> {
        if !self.peers.is_connected(peer) {
            return self.handler.turned_away.lock().get(&peer).cloned().map(Some).ok_or(CallError::NoLink);
        }
        match self.peers.call(peer, Service::History, Exchange::default().to_bytes(), ANSWER_TIMEOUT).await {
            Err(CallError::Refused) => Ok(None),
            answer => Ok(Codec::from_bytes(&answer?).unwrap_or_default()),
        }
    }

    /// Compares a peer's copy of a ledger with ours. Returns `None` if the peer shows no copy. An error means that it
    /// does not answer, which says nothing about its copy.
    pub fn copy_at<'a>(
        &'a self,
        peer: NodeId,
        replica: &'a ReplicaHandle,
    ) -> BoxFuture<'a, Result<Option<TheirCopy>, CallError>> {
        let compared = async move {
            let peers = &self.peers;
            let reader = &replica.reader;
            let enquiry = Enquiry { ledger: replica.ledger, epoch: reader.membership().epoch, reached: None };
            let answer = peers.call(peer, Service::Standing, enquiry.to_bytes(), ANSWER_TIMEOUT).await?;
            let height = TakeoverStatus::from_bytes(&answer).map_err(|_| CallError::Refused)?.height;
            let last = comparing::header_at(peers, peer, replica.ledger, height).await?.ok_or(CallError::Refused)?;
            let both_have = height.min(reader.executed_height());
            let shared = comparing::last_shared(peers, peer, reader, both_have).await?;
            // Only a block that this node sequenced counts. A predecessor's branch was left out by a takeover, and must
            // not rewind the ledger to that point.
            let is_ours = reader.membership_at(shared + 1).index_of(peers.me()).is_some();
            let is_longer = height > both_have && comparing::proves_later_block(peers, peer, reader).await;
            let parts =
                shared < both_have && is_ours && comparing::proves_other_block(peers, peer, reader, shared + 1).await;
            Ok(TheirCopy { last, diverges_after: parts.then_some(shared), is_longer })
        };
        Box::pin(async move {
            match compared.await {
                Err(CallError::Refused) => Ok(None),
                compared => compared.map(Some),
            }
        })
    }
}

#[derive(Default)]
struct Silent {
    /// The statements that peers have shown in place of a link, because another instance of the node is connected.
    turned_away: Mutex<BTreeMap<NodeId, Statement>>,
}

impl Handler for Silent {
    fn on_message(&self, _: NodeId, _: ClusterId, _: Bytes, _: QueuePermit) {}

    fn on_call(&self, _: Peer, _: Service, _: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(std::future::ready(None))
    }

    fn on_connected(&self, _: NodeId) {}

    fn on_turned_away(&self, peer: NodeId, answer: Bytes) {
        if let Ok(Some(statement)) = Codec::from_bytes(&answer) {
            self.turned_away.lock().insert(peer, statement);
        }
    }
}
