//! Tests every version of ApiVersions, FindCoordinator, InitProducerId and DescribeCluster.

use super::Clients;
use crate::network::{acme, network};
use crate::requests::*;
use kafka_protocol::messages::{
    ApiVersionsRequest, BrokerId, DescribeClusterRequest, FindCoordinatorRequest, InitProducerIdRequest, ProducerId,
};
use waybill_protocol::wire::versions::TABLE;
use waybill_test_wire::Client;

pub(super) fn api_versions(version: i16, clients: &mut Clients) {
    let request = ApiVersionsRequest::default();
    let request = if version < 3 {
        request
    } else {
        request.with_client_software_name(text("kafka-api-test")).with_client_software_version(text("1"))
    };
    let response = clients.owner.ask(version, &request);
    assert_eq!(response.error_code, 0);
    let listed: Vec<_> = response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
    let table: Vec<_> = TABLE.iter().map(|row| (row.api.key(), row.min, row.max)).collect();
    assert_eq!(listed, table);
    for (name, level) in [("transaction.version", 2), ("metadata.version", 33)] {
        let feature = response.finalized_features.iter().find(|feature| feature.name.as_str() == name);
        assert_eq!(feature.map(|feature| feature.max_version_level), (version >= 3).then_some(level));
    }
    if version >= 5 {
        meant_brokers(version, clients);
    }
}

/// A client says which cluster and broker it means to reach (KIP-1242).
fn meant_brokers(version: i16, clients: &mut Clients) {
    let cluster = clients.owner.ask(0, &DescribeClusterRequest::default()).cluster_id;
    let own = network().acme.node as i32;
    let partner = network().globex.node as i32;
    for (software, cluster, node, expected) in [
        ("other", Some(cluster.as_str()), own, 0),
        ("other", Some("another cluster"), own, code::REBOOTSTRAP_REQUIRED),
        ("other", Some(cluster.as_str()), partner, code::REBOOTSTRAP_REQUIRED),
        // This client is told that partners' nodes are at this address.
        ("apache-kafka-java", Some(cluster.as_str()), partner, 0),
        ("apache-kafka-java", Some(cluster.as_str()), 99, code::REBOOTSTRAP_REQUIRED),
        ("other", Some(cluster.as_str()), -1, code::INVALID_REQUEST),
        ("other", None, own, code::INVALID_REQUEST),
    ] {
        let request = ApiVersionsRequest::default().with_client_software_name(text(software));
        let request = request.with_cluster_id(cluster.map(text)).with_node_id(node);
        let response = Client::connect(acme()).ask(version, &request);
        assert_eq!((response.error_code, response.api_keys.is_empty()), (expected, expected != 0), "{request:?}");
    }
}

pub(super) fn find_coordinator(version: i16, clients: &mut Clients) {
    let request = |kind: i8| {
        let request = FindCoordinatorRequest::default();
        let request = if version == 0 { request } else { request.with_key_type(kind) };
        if version < 4 {
            request.with_key(text("g"))
        } else {
            request.with_coordinator_keys(vec![text("g"), text("h")])
        }
    };
    let mut ask = |kind| {
        let response = clients.owner.ask(version, &request(kind));
        if version < 4 {
            let node = (response.node_id, response.host.to_string(), response.port);
            // Version 0 has no message, which comes out as an empty one.
            let reason = response.error_message.is_some_and(|reason| !reason.is_empty());
            return (response.error_code, node, reason);
        }
        let [first, second] = &response.coordinators[..] else { panic!("two answers") };
        assert_eq!((first.key.as_str(), second.key.as_str()), ("g", "h"));
        let node = (first.node_id, first.host.to_string(), first.port);
        (first.error_code, node, first.error_message.is_some())
    };
    let endpoint = &network().acme;
    let node = (BrokerId(endpoint.node as i32), "127.0.0.1".to_string(), i32::from(endpoint.kafka.port()));
    assert_eq!(ask(0), (0, node.clone(), false));
    if version >= 1 {
        let nowhere = (BrokerId(-1), String::new(), -1);
        assert_eq!(ask(1), (0, node, false));
        let for_share = if version < 6 { code::INVALID_REQUEST } else { code::CLUSTER_AUTHORIZATION_FAILED };
        assert_eq!(ask(2), (for_share, nowhere.clone(), true));
        assert_eq!(ask(9), (code::INVALID_REQUEST, nowhere, true));
    }
}

pub(super) fn init_producer_id(version: i16, clients: &mut Clients) {
    let request = InitProducerIdRequest::default().with_transaction_timeout_ms(60_000).with_transactional_id(None);
    let mut again = Client::connect(acme());
    let ids = [&mut clients.owner, &mut again, &mut clients.reader].map(|client| {
        let response = client.ask(version, &request);
        assert_eq!((response.error_code, response.producer_epoch), (0, 0));
        response.producer_id.0
    });
    assert!(ids[0] != ids[1] && ids.iter().all(|id| *id >= 0));
    assert_ne!(ids[0] >> 48, ids[2] >> 48, "organisations do not share ids");
    if version >= 3 {
        let known = request.clone().with_producer_id(ProducerId(ids[0])).with_producer_epoch(3);
        let response = clients.owner.ask(version, &known);
        assert_eq!((response.error_code, response.producer_epoch), (0, 0));
        assert_ne!(response.producer_id.0, ids[0], "as in Kafka, a fresh one");
    }
    super::txns::init_transactional(version, &mut clients.owner);
}

pub(super) fn describe_cluster(version: i16, clients: &mut Clients) {
    let endpoint = &network().acme;
    let asked = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let response = clients.owner.ask(version, &asked);
    assert_eq!((response.error_code, response.endpoint_type, response.cluster_id.len()), (0, 1, 22));
    assert_eq!(response.controller_id, BrokerId(endpoint.node as i32));
    let [broker] = &response.brokers[..] else { panic!("one gateway") };
    assert_eq!((broker.broker_id, broker.port), (response.controller_id, i32::from(endpoint.kafka.port())));
    assert!(!broker.is_fenced);
    assert_ne!(response.cluster_authorized_operations, i32::MIN);
    let same = clients.reader.ask(version, &DescribeClusterRequest::default());
    assert_eq!((same.cluster_id, same.cluster_authorized_operations), (response.cluster_id, i32::MIN));
    if version >= 1 {
        for (kind, expected) in [(2, code::MISMATCHED_ENDPOINT_TYPE), (5, code::UNSUPPORTED_ENDPOINT_TYPE)] {
            let refused = clients.owner.ask(version, &asked.clone().with_endpoint_type(kind));
            assert_eq!((refused.error_code, refused.brokers.len()), (expected, 0));
        }
    }
}
