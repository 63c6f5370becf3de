//! Tests OffsetDelete for groups that have members (KIP-496).

use crate::groups::{Member, commit_noted, committed_noted, join_request};
use crate::requests::*;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{ConsumerProtocolSubscription, OffsetDeleteRequest};
use kafka_protocol::protocol::Encodable;
use waybill_test_wire::Client;

/// What a consumer says about itself: a version, and the topics it subscribes to.
fn subscription(topics: &[&str]) -> Bytes {
    let mut metadata = BytesMut::new();
    metadata.put_i16(1);
    let subscription =
        ConsumerProtocolSubscription::default().with_topics(topics.iter().map(|name| text(name)).collect());
    subscription.encode(&mut metadata, 1).expect("encodes");
    metadata.freeze()
}

/// The first and only member of a group.
fn joined(client: &mut Client, name: &str, protocol_type: &str, metadata: Bytes) -> Member {
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(metadata);
    let join = join_request(name, 9).with_protocol_type(text(protocol_type)).with_protocols(vec![protocol]);
    let id = client.ask(9, &join).member_id;
    Member::joined(name, None, &client.ask(9, &join.with_member_id(id)))
}

/// The error of the whole, and that of each topic.
fn forget(client: &mut Client, name: &str, topics: &[&str]) -> (i16, Vec<i16>) {
    let topics = topics.iter().map(|name| {
        let partitions = vec![OffsetDeleteRequestPartition::default()];
        OffsetDeleteRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions)
    });
    let request = OffsetDeleteRequest::default().with_group_id(group_id(name)).with_topics(topics.collect());
    let response = client.ask(0, &request);
    (response.error_code, response.topics.iter().map(|topic| topic.partitions[0].error_code).collect())
}

#[test]
fn a_group_with_members_forgets_only_topics_that_none_subscribes_to() {
    let read = "forget-read";
    let left = "forget-left";
    let name = "forget";
    let mut client = acme_with_topic(read);
    acme_with_topic(left);
    let mut member = joined(&mut client, name, "consumer", subscription(&[read]));
    let both = (0, vec![code::GROUP_SUBSCRIBED_TO_TOPIC; 2]);
    assert_eq!(forget(&mut client, name, &[read, left]), both, "nobody knows before the rebalance is over");
    assert_eq!(member.sync(&mut client, &[(member.id.clone(), "all")]).0, 0);
    for topic in [read, left] {
        assert_eq!(commit_noted(&mut client, &member, topic, 1, ""), 0);
    }
    let answer = (0, vec![code::GROUP_SUBSCRIBED_TO_TOPIC, 0, code::UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(forget(&mut client, name, &[read, left, "forget-unknown"]), answer);
    assert_eq!(committed_noted(&mut client, name), [(read.to_string(), 1, String::new())]);
    member.leave(&mut client);
    assert_eq!(forget(&mut client, name, &[read]), (0, vec![0]));
}

#[test]
fn a_group_that_is_none_of_consumers_has_to_be_empty() {
    let topic = "forget-connect";
    let name = "forget-connect";
    let mut client = acme_with_topic(topic);
    joined(&mut client, name, "connect", Bytes::from_static(b"a worker's address"));
    assert_eq!(forget(&mut client, name, &[topic]), (code::NON_EMPTY_GROUP, vec![]));
}
