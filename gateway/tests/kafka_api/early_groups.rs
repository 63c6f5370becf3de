//! Tests that a group which starts before a grant gets every partition of the topic, from its start.

use crate::consumer_groups::{Consumer, join_topic, settle};
use crate::groups::{Member, commit_request, committed_noted, forget_request, join_request};
use crate::network::globex;
use crate::requests::*;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, OffsetFetchRequest};
use kafka_protocol::protocol::Encodable;
use waybill_test_wire::Client;

#[test]
fn a_classic_group_renews_its_metadata_and_rebalances_once() {
    for name in ["early-classic", "acme.early-classic-full"] {
        let client = &mut Client::connect(globex());
        assert_eq!(client.ask(12, &metadata_request(name)).topics[0].partitions.len(), 1);
        let mut join = join_request(name, 9).with_member_id(Member::id_for(client, name));
        join.protocols[0].metadata = embedded(&ConsumerProtocolSubscription::default().with_topics(vec![text(name)]));
        let take_one_partition = |client: &mut Client| {
            let member = Member::joined(name, None, &client.ask(9, &join));
            let mut sync = member.sync_request(&[(member.id.clone(), "")]);
            let first = TopicPartition::default().with_topic(topic_name(name)).with_partitions(vec![0]);
            sync.assignments[0].assignment =
                embedded(&ConsumerProtocolAssignment::default().with_assigned_partitions(vec![first]));
            assert_eq!(client.ask(5, &sync).error_code, 0);
            member
        };
        let fetch =
            |client: &mut Client| fetched(client, 12, &fetch_request(name, vec![fetch_partition(0, 0)])).error_code;
        let member = take_one_partition(client);
        assert_eq!((member.heartbeat(client), fetch(client)), (0, 0));

        share(client, name);
        assert_eq!(fetch(client), code::NOT_LEADER_OR_FOLLOWER);
        eventually("the partition is served", || fetch(client) == 0);
        assert_eq!(member.heartbeat(client), code::REBALANCE_IN_PROGRESS);
        assert_eq!(take_one_partition(client).heartbeat(client), 0, "an assignor may leave partitions out");
        assert_eq!(positions(client, name, name), [0, 0, -1]);
    }
}

#[test]
fn a_client_whose_first_fetch_comes_after_the_grant_renews_its_metadata_too() {
    let name = "early-metadata";
    let client = &mut Client::connect(globex());
    let id = client.ask(12, &metadata_request(name)).topics[0].topic_id;
    share(client, name);
    let epoch = described(client, name).partitions[0].leader_epoch;
    let mut fetch = |epoch| {
        let request = fetch_request(name, vec![fetch_partition(0, 0).with_current_leader_epoch(epoch)]);
        fetched(client, 13, &with_topic_id(request, id)).error_code
    };
    eventually("the partition is served", || fetch(epoch) == 0);
    assert_eq!([-1; 3].map(&mut fetch), [code::NOT_LEADER_OR_FOLLOWER; 3]);
    assert_eq!(fetch(-1), 0, "a client need not send epochs");
}

#[test]
fn only_a_group_that_was_early_begins_at_the_start() {
    let name = "acme.early-consumers";
    let client = &mut Client::connect(globex());
    let mut members = [Consumer::join(client, join_topic("early-member", "one", name))];
    assert_eq!(client.ask(12, &metadata_request(name)).topics[0].error_code, 0);
    assert_eq!(client.ask(8, &commit_request("early-commit", name, 0)).topics[0].partitions[0].error_code, 0);

    share(client, name);
    settle(client, &mut members, 2);
    Consumer::join(client, join_topic("early-not", "one", name));
    assert_eq!(positions(client, "early-member", name), [0, 0, -1]);
    assert_eq!(positions(client, "early-not", name), [-1; 3]);

    client.ask(8, &commit_request("early-commit", name, 1));
    assert_eq!(positions(client, "early-commit", name), [1, 0, -1]);
    assert_eq!(committed_noted(client, "early-commit"), [(name.to_owned(), 1, String::new())]);
    client.ask(0, &forget_request("early-commit", name));
    assert_eq!(positions(client, "early-commit", name), [-1; 3]);
}

/// Acme shares a topic of two partitions.
fn share(reader: &mut Client, name: &str) {
    acme_with(creatable(name.trim_start_matches("acme.")).with_num_partitions(2));
    wait_until_known(reader, name);
}

/// Of three partitions.
fn positions(client: &mut Client, group_name: &str, name: &str) -> Vec<i64> {
    let asked = OffsetFetchRequestTopic::default().with_name(topic_name(name)).with_partition_indexes(vec![0, 1, 2]);
    let request = OffsetFetchRequest::default().with_group_id(group_id(group_name)).with_topics(Some(vec![asked]));
    client.ask(7, &request).topics[0].partitions.iter().map(|partition| partition.committed_offset).collect()
}

fn embedded(message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::zeroed(size_of::<i16>());
    message.encode(&mut bytes, 0).expect("version 0");
    bytes.freeze()
}
