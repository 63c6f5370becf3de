//! This module decides which brokers a client is told about. Each broker's rack is its organisation.
//!
//! Clients cannot reach partners' nodes, but Kafka's tools expect every replica to be a broker. Partners' nodes are
//! therefore listed with this gateway's address. They never lead a partition or coordinate a group.
//!
//! Only Apache Kafka's Java client, on which those tools are built, is told about partners' nodes. Other clients cannot
//! cope with several ids at one address: librdkafka 2.0 merges them into one broker, so that its consumer hangs, and
//! librdkafka 2.12 asks each broker for its groups and reports every group several times.

use kafka_protocol::protocol::StrBytes;
use waybill_broker::session::Context;
use waybill_node::ledgers::Ledgers;
use waybill_node::listener::Address;
use waybill_types::{NodeId, OrgId};

/// Lists the id, address and rack of each broker: first our own gateways, then partners' nodes if the client can handle
/// them.
pub(super) fn listed(
    ledgers: &Ledgers,
    context: &Context,
    own: Vec<(NodeId, Address)>,
) -> impl Iterator<Item = (NodeId, Address, StrBytes)> + use<> {
    let rack = |org: &OrgId| StrBytes::from_string(org.to_string());
    let mut brokers: Vec<_> = own.into_iter().map(|(node, address)| (node, address, rack(&ledgers.org))).collect();
    if context.software.is_java() {
        let partners = ledgers.consensus.linked().into_iter().filter(|member| member.org != ledgers.org);
        brokers.extend(partners.map(|member| (member.node, context.listener.address.clone(), rack(&member.org))));
    }
    brokers.into_iter()
}

/// Returns whether this client is told that broker `id` is at the address of its listener. That is true of this
/// gateway, of another of ours that advertises the same address, and of any partner's node that is listed.
pub(super) fn is_here(ledgers: &Ledgers, context: &Context, id: i32) -> bool {
    let mut brokers = listed(ledgers, context, ledgers.brokers(&context.listener));
    brokers.any(|(node, address, _)| node.0 as i32 == id && address == context.listener.address)
}

/// Like [`is_here`], but assumes that every id outside our organisation belongs to a partner. The result therefore does
/// not reveal which partners' nodes exist.
pub(super) fn may_be_here(ledgers: &Ledgers, context: &Context, id: i32) -> bool {
    let own = ledgers.brokers(&context.listener);
    if let Some((_, address)) = own.iter().find(|(node, _)| node.0 as i32 == id) {
        return *address == context.listener.address;
    }
    let system = ledgers.system();
    context.software.is_java() && !system.roster().nodes_of(&ledgers.org).iter().any(|ours| ours.id.0 as i32 == id)
}

/// Returns the node with this broker id and its organisation, if the node is a partner's.
pub(super) fn partner(ledgers: &Ledgers, id: &str) -> Option<(NodeId, OrgId)> {
    let system = ledgers.system();
    let member = system.roster().member(NodeId(id.parse().ok()?))?;
    (member.org != ledgers.org).then(|| (member.node, member.org.clone()))
}
