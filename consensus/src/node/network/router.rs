//! Routes the messages and calls that the links receive to the replicas and services of this node.

use super::disclosure;
use super::pings::Liveness;
use super::roster::Network;
use super::services::Services;
use crate::node::accidents::history::Announcer;
use crate::node::ledgers::replicas::Replicas;
use crate::node::ledgers::rules::Upgrades;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::watch;
use waybill_identity::Peer;
use waybill_links::{BoxFuture, Handler, QueuePermit, Service};
use waybill_types::{ClusterId, NodeId};

pub(crate) struct Router {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) services: Arc<Services>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) upgrades: Arc<Upgrades>,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) network: Arc<Network>,
    /// Told of each link that comes up.
    pub(crate) connected: watch::Sender<()>,
    /// False at a [scout](crate::node::Node::start_scout), which must sign nothing for others.
    pub(crate) answers_calls: bool,
}

impl Handler for Router {
    fn on_message(&self, from: NodeId, cluster: ClusterId, message: Bytes, room: QueuePermit) {
        self.liveness.on_heard(from, cluster, &message);
        self.replicas.deliver(from, cluster, message, room);
    }

    fn on_call(&self, from: Peer, service: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        if !self.answers_calls
            || !disclosure::allows(&self.network, disclosure::Peer::Caller(from.node), service, &request)
        {
            return Box::pin(std::future::ready(None));
        }
        Box::pin(self.services.answer(from, service, request))
    }

    fn on_connected(&self, peer: NodeId) {
        self.liveness.on_connected(peer);
        self.upgrades.count_again(peer);
        self.announcer.on_connected(peer);
        self.connected.send_replace(());
        self.replicas.for_each(|replica| {
            if replica.concerns(peer) {
                replica.inbox.connected(peer);
            }
        });
    }

    fn keeps_first_instances(&self) -> bool {
        true
    }

    fn on_turned_away(&self, peer: NodeId, answer: Bytes) {
        self.announcer.on_turned_away(peer, &answer);
    }
}
