//! Registers a node with its organisation's other nodes.
//!
//! The node announces the addresses for its clients, and offers a key for hiding group names.

use crate::listener::{Address, Listener};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_ledger::organisation::{AdvertisedListener, Answer, Command, Registration};
use waybill_types::{Codec, NodeId};

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(1);

/// Registers the node, and offers its key for group names. The first key offered by any node becomes the
/// organisation's.
pub async fn introduce(node: &Node, id: NodeId, listeners: &[Arc<Listener>], key: Bytes) {
    let advertised = |listener: &Arc<Listener>| AdvertisedListener {
        name: listener.name.clone(),
        host: listener.address.host.clone(),
        port: listener.address.port,
    };
    let registration = Registration { node: id, listeners: listeners.iter().map(advertised).collect() };
    order(node, Command::RegisterGateway(registration)).await;
    order(node, Command::ShareSecret(key)).await;
}

/// Replaces the key with which the organisation's nodes hide group names. An operator asks for this by deleting the
/// old key's file.
pub async fn replace_group_key(node: &Node, key: Bytes) {
    order(node, Command::ReplaceSecret(key)).await;
}

/// Retries until the organisation's ledger responds, which needs a majority of its nodes.
async fn order(node: &Node, command: Command) -> Answer {
    loop {
        let answered = node.write_organisation(command.to_bytes(), TIMEOUT).await;
        match answered.map(|answer| Answer::from_bytes(&answer)) {
            Ok(Ok(answer)) => return answer,
            other => tracing::debug!(?other, "the organisation's ledger does not answer yet"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Lists this gateway and the others that `wanted` accepts, sorted by id, each with its address for this listener.
pub fn gateways(
    node: &Node,
    me: NodeId,
    listener: &Listener,
    wanted: impl Fn(&NodeId) -> bool,
) -> Vec<(NodeId, Address)> {
    let registered = node.organisation().gateways().into_iter();
    let others = registered.filter(|gateway| gateway.node != me && wanted(&gateway.node));
    let of_listener = others.filter_map(|gateway| {
        let advertised = gateway.listeners.into_iter().find(|it| it.name == listener.name)?;
        Some((gateway.node, Address { host: advertised.host, port: advertised.port }))
    });
    let mut all: Vec<_> = of_listener.chain([(me, listener.address.clone())]).collect();
    all.sort_by_key(|(node, _)| *node);
    all
}
