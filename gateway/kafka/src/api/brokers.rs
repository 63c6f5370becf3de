//! The brokers that a client is told about. Each has its organisation as its rack.
//!
//! Clients cannot reach partners' nodes, but Kafka's tools expect every replica to be a broker. So partners' nodes are listed with
//! this gateway's address. They never lead a partition or coordinate a group.
//!
//! Only Apache Kafka's Java client, on which those tools are built, gets that list. Others cannot cope with several ids at one
//! address: librdkafka 2.0 merges them into one broker, so that its consumer hangs, and librdkafka 2.12 asks each broker for its
//! groups and reports every group several times.

use kafka_protocol::protocol::StrBytes;
use waybill_broker::session::Context;
use waybill_node::ledgers::Ledgers;
use waybill_node::listener::Address;
use waybill_types::{NodeId, OrgId};

/// Our own gateways, then partners' nodes if the client can handle them: id, address and rack.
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

/// Whether clients are told that this broker is at the address of their listener: this gateway, one of ours that advertises the same
/// address, or a partner's node.
pub(super) fn is_here(ledgers: &Ledgers, context: &Context, id: i32) -> bool {
    let mut brokers = listed(ledgers, context, ledgers.brokers(&context.listener));
    brokers.any(|(node, address, _)| node.0 as i32 == id && address == context.listener.address)
}

/// Like [`is_here`], but takes every id that is not ours for a partner's, so the result does not show which of them exist.
pub(super) fn may_be_here(ledgers: &Ledgers, context: &Context, id: i32) -> bool {
    let own = ledgers.brokers(&context.listener);
    if let Some((_, address)) = own.iter().find(|(node, _)| node.0 as i32 == id) {
        return *address == context.listener.address;
    }
    let system = ledgers.system();
    context.software.is_java() && !system.roster().nodes_of(&ledgers.org).iter().any(|ours| ours.id.0 as i32 == id)
}

/// The partner's node that has this broker id.
pub(super) fn partner(ledgers: &Ledgers, id: &str) -> Option<(NodeId, OrgId)> {
    let system = ledgers.system();
    let member = system.roster().member(NodeId(id.parse().ok()?))?;
    (member.org != ledgers.org).then(|| (member.node, member.org.clone()))
}
