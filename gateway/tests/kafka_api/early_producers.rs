//! Tests that a placeholder does not mislead a producer with keys, or else that an alert says so.

use crate::http::ask;
use crate::network::{acme, globex, network};
use crate::permissions::{ALLOW, WRITE, add, creation};
use crate::requests::*;
use bytes::Bytes;
use kafka_protocol::messages::MetadataRequest;
use std::net::SocketAddr;
use waybill_protocol::batch::build::Builder;
use waybill_test_wire::Client;

#[test]
fn a_client_that_can_wait_gets_no_partitions_before_the_grant() {
    let name = "acme.keys-withheld";
    let answer = |software, client_id, name| {
        let topic =
            &introduced(globex(), software).with_client_id(client_id).ask(12, &metadata_request(name)).topics[0];
        (topic.error_code, topic.partitions.len())
    };
    let waiting = [
        ("librdkafka", "rdkafka"),
        ("confluent-kafka-python", "rdkafka"),
        ("apache-kafka-java", "producer-1"),
        ("kafka-python", "stock"),
        ("other", "aiokafka-producer-1"),
    ];
    for (software, client_id) in waiting {
        assert_eq!(answer(software, client_id, name), (code::LEADER_NOT_AVAILABLE, 0), "{software}");
    }
    for (software, client_id) in [("apache-kafka-java", "consumer-billing-1"), ("sarama", "sarama"), ("kgo", "kgo")] {
        assert_eq!(answer(software, client_id, name), (0, 1), "{software}");
    }
    let consumer = &mut introduced(globex(), "librdkafka");
    assert_eq!(described(consumer, name).partitions.len(), 1, "its consumers do not ask to create topics");
    assert_eq!(answer("librdkafka", "rdkafka", "keys-plain"), (0, 1), "a write creates this topic, and does not wait");

    acme_with(creatable("keys-withheld").with_num_partitions(3));
    eventually("the real partitions", || answer("librdkafka", "rdkafka", name) == (0, 3));
}

#[test]
fn keys_that_have_waited_for_a_topic_of_several_partitions_raise_an_alert() {
    // The last has the alert, so that the others' would have arrived before it.
    let cases = [("keys-none", 2, unkeyed()), ("keys-single", 1, batch(&["a"])), ("keys-waited", 2, batch(&["a"]))];
    for (topic, partitions, records) in cases {
        let name = format!("acme.{topic}");
        let client = &mut Client::connect(globex());
        assert_eq!(client.ask(12, &metadata_request(&name)).topics[0].partitions.len(), 1);
        assert_eq!(produce(client, &name, records.clone()).error_code, code::NOT_LEADER_OR_FOLLOWER);
        let owner = &mut acme_with(creatable(topic).with_num_partitions(partitions));
        add(owner, creation("Org:globex", topic, WRITE, ALLOW));
        wait_until_known(client, &name);
        eventually("the batch is taken", || produce(client, &name, records.clone()).error_code == 0);
    }
    eventually("the alert", || has_alert(network().globex.http, "acme.keys-waited"));
    assert!(
        !has_alert(network().globex.http, "acme.keys-none") && !has_alert(network().globex.http, "acme.keys-single")
    );
}

#[test]
fn a_producer_that_still_has_the_placeholder_of_a_topic_created_by_hand_must_refresh_it() {
    let connect = |client_id| Client::connect(acme()).with_client_id(client_id);
    let (refreshed, stale, listed) = ("keys-refreshed", "keys-stale", "keys-listed");
    for name in [refreshed, stale, listed] {
        assert_eq!(connect(name).ask(12, &metadata_request(name)).topics[0].partitions.len(), 1);
    }
    connect("lists").ask(12, &MetadataRequest::default().with_topics(None));
    for name in [refreshed, stale, listed] {
        acme_with(creatable(name).with_num_partitions(2));
    }

    described(&mut connect(refreshed), refreshed);
    append(&mut connect(refreshed), refreshed, batch(&["a"]));
    append(&mut connect("another"), stale, batch(&["a"]));
    append(&mut connect(stale), stale, unkeyed());
    for (client_id, name) in [(stale, stale), ("lists", listed)] {
        assert_eq!(produce(&mut connect(client_id), name, batch(&["b"])).error_code, code::NOT_LEADER_OR_FOLLOWER);
        append(&mut connect(client_id), name, batch(&["b"]));
        eventually("the alert", || has_alert(network().acme.http, name));
    }
    assert!(!has_alert(network().acme.http, refreshed));
}

/// kafka-go's writer gives only its first record to the placeholder, and the others may overtake it.
#[test]
fn a_write_to_a_further_partition_does_not_clear_a_producers_earlier_records() {
    let name = "keys-overtaken";
    let client = &mut Client::connect(acme()).with_client_id(name);
    client.ask(12, &metadata_request(name));
    acme_with(creatable(name).with_num_partitions(2));
    let later = client.ask(9, &produce_request(name, 1, batch(&["later"])));
    assert_eq!(later.responses[0].partition_responses[0].error_code, 0);
    append(client, name, batch(&["earlier"]));
    eventually("the alert", || has_alert(network().acme.http, name));
}

fn has_alert(port: SocketAddr, name: &str) -> bool {
    let alerts = ask(port, "GET /v1/alerts?format=json", "").body;
    alerts.lines().any(|alert| alert.contains("keys-misplaced") && alert.contains(name))
}

fn unkeyed() -> Bytes {
    Builder::new(1_000).record(1_000, None, Some(b"a")).build()
}
