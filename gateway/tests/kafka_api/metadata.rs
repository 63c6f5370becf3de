//! Tests the version-independent behaviour of Metadata.
//!
//! This covers topics that several clients ask for at once, names that collide, and partners' nodes listed as brokers.

use crate::network::{acme, globex, notary};
use crate::requests::*;
use kafka_protocol::messages::{ApiVersionsRequest, DescribeClusterRequest, MetadataRequest};
use waybill_test_wire::Client;

#[test]
fn a_topic_that_many_ask_for_at_once_is_one_to_all_clients_of_an_organisation() {
    let name = "metadata-race";
    let mut clients: Vec<_> = [acme(), globex(), acme(), globex(), acme()].map(Client::connect).into();
    for client in &mut clients {
        client.send(12, &metadata_request(name));
    }
    let described: Vec<_> =
        clients.iter_mut().map(|client| client.receive::<MetadataRequest>(12).1.topics[0].clone()).collect();
    // Each organisation waits for a topic of its own.
    for (index, topic) in described.iter().enumerate() {
        assert_eq!((topic.error_code, topic.partitions.len()), (0, 1));
        assert_eq!(topic.partitions[0].error_code, 0);
        assert_eq!(topic.topic_id, described[index % 2].topic_id);
    }
    assert!(!described[0].topic_id.is_nil());
}

#[test]
fn names_that_differ_in_a_dot_and_an_underscore_collide() {
    let mut client = acme_with_topic("metadata.collides_here");
    let refused = client.ask(12, &metadata_request("metadata_collides.here")).topics[0].clone();
    assert_eq!(refused.error_code, code::INVALID_TOPIC);
    let refused = create(&mut client, creatable("metadata_collides_here"));
    let reason = refused.error_message.expect("a reason");
    assert_eq!(refused.error_code, code::INVALID_TOPIC);
    assert!(reason.contains("metadata.collides_here"), "{}", reason.as_str());
}

#[test]
fn a_witness_creates_no_topic_that_it_could_not_write_to() {
    let name = "metadata-witness";
    let refused = Client::connect(notary()).ask(12, &metadata_request(name)).topics[0].clone();
    assert_eq!(refused.error_code, code::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(create(&mut Client::connect(acme()), creatable(name)).error_code, 0, "the name is free");
}

#[test]
fn only_the_java_client_is_told_about_partners_nodes() {
    let all = [(2, "globex"), (1, "acme"), (3, "notary"), (4, "observer")];
    for (software, expected) in [("apache-kafka-java", &all[..]), ("librdkafka", &all[..1])] {
        let mut client = Client::connect(globex());
        client.ask(3, &ApiVersionsRequest::default().with_client_software_name(text(software)));
        let metadata = client.ask(12, &MetadataRequest::default().with_topics(Some(Vec::new())));
        let listed = metadata.brokers.iter().map(|broker| (broker.node_id.0, broker.rack.as_deref().expect("a rack")));
        assert_eq!(listed.collect::<Vec<_>>(), expected, "{software}");
        assert!(metadata.brokers.iter().all(|broker| broker.port == i32::from(globex().port())));
        assert_eq!(client.ask(0, &DescribeClusterRequest::default()).brokers.len(), expected.len());
    }
}
