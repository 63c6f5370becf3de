//! This module serves ListConfigResources, versions 0 and 1 (KIP-1142).
//!
//! It lists the topics, the brokers, and those groups that have been given settings.

use crate::api::describe_configs::{BROKER, GROUP, TOPIC};
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use std::collections::BTreeSet;
use waybill_broker::access::Session;
use waybill_ledger::organisation::AclOperation;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

const BROKER_LOGGER: i8 = 8;
/// The only resource type of version 0.
const CLIENT_METRICS: i8 = 16;

/// Lists the resources of the types asked for; no type means all.
pub fn handle(
    session: &Session,
    ledgers: &Ledgers,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let mut response = ListConfigResourcesResponse::default();
    if let Err(failure) = session.cluster(AclOperation::DescribeConfigs) {
        return response.with_error_code(failure.refusal.code());
    }
    let kinds: &[i8] = match &request.resource_types[..] {
        _ if session.context.version == 0 => &[CLIENT_METRICS],
        [] => &[TOPIC, BROKER, GROUP],
        kinds => kinds,
    };
    for kind in BTreeSet::from_iter(kinds) {
        let names = match *kind {
            TOPIC => session.topics(AclOperation::Describe).iter().map(|topic| topic.name.clone()).collect(),
            BROKER => ledgers.gateways(&session.context.listener).iter().map(|(node, _)| node.0.to_string()).collect(),
            GROUP => ledgers.organisation().configured_groups(),
            BROKER_LOGGER | CLIENT_METRICS => Vec::new(),
            _ => return ListConfigResourcesResponse::default().with_error_code(Refusal::UnsupportedVersion.code()),
        };
        let resource =
            |name: String| ConfigResource::default().with_resource_type(*kind).with_resource_name(name.into());
        response.config_resources.extend(names.into_iter().map(resource));
    }
    response
}
