//! This module serves DescribeCluster, versions 0 to 2 (KIP-700, KIP-919, KIP-1073).
//!
//! It lists the [brokers] in the same way as Metadata.

use crate::api::{brokers, operations};
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;
use waybill_broker::access::Session;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// The first version with an endpoint type in the request.
const ENDPOINT_TYPE_SINCE: i16 = 1;

/// Returns the cluster's id and its brokers, and names this node as the controller.
pub fn handle(session: &Session, ledgers: &Ledgers, request: &DescribeClusterRequest) -> DescribeClusterResponse {
    let context = &session.context;
    let endpoint_type = if context.version < ENDPOINT_TYPE_SINCE { BROKERS } else { request.endpoint_type };
    let refused = match endpoint_type {
        BROKERS => None,
        CONTROLLERS => Some((Refusal::MismatchedEndpointType, "this is a broker: there are no controllers to ask")),
        _ => Some((Refusal::UnsupportedEndpointType, "no such kind of endpoint")),
    };
    if let Some((refusal, reason)) = refused {
        return DescribeClusterResponse::default()
            .with_error_code(refusal.code())
            .with_error_message(Some(StrBytes::from_static_str(reason)));
    }
    let node = BrokerId(ledgers.node.0 as i32);
    let operations = if request.include_cluster_authorized_operations {
        operations::on_cluster(session)
    } else {
        operations::NOT_ASKED
    };
    let brokers =
        brokers::listed(ledgers, context, ledgers.gateways(&context.listener)).map(|(node, address, rack)| {
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(node.0 as i32))
                .with_host(StrBytes::from_string(address.host))
                .with_port(i32::from(address.port))
                .with_rack(Some(rack))
        });
    DescribeClusterResponse::default()
        .with_cluster_id(StrBytes::from_string(ledgers.cluster_id()))
        .with_controller_id(node)
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(operations)
}
