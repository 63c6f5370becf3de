//! Tests a group that changes its protocol while it has members.

use super::{Consumer, describe, join_topic, settle};
use crate::groups::{Member, join_request};
use crate::network::acme;
use crate::requests::*;
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, ListGroupsRequest};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use waybill_test_wire::Client;

const NAME: &str = "consumers-migration";

fn in_version_0(message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::zeroed(2);
    message.encode(&mut bytes, 0).expect("encoded");
    bytes.freeze()
}

/// A classic member gives up all, joins, and is told its partitions. As the leader it takes both.
fn rejoin(client: &mut Client, id: StrBytes) -> (Member, Vec<i32>) {
    let mut join = join_request(NAME, 9).with_member_id(id.clone());
    join.protocols[0].metadata = in_version_0(&ConsumerProtocolSubscription::default().with_topics(vec![text(NAME)]));
    let joined = client.ask(9, &join);
    let member = Member::joined(NAME, None, &joined);
    let mut sync = member.sync_request(&[]);
    if joined.leader == id {
        let both = TopicPartition::default().with_topic(topic_name(NAME)).with_partitions(vec![0, 1]);
        let both = in_version_0(&ConsumerProtocolAssignment::default().with_assigned_partitions(vec![both]));
        sync.assignments.push(SyncGroupRequestAssignment::default().with_member_id(id).with_assignment(both));
    }
    let mut synced = client.ask(5, &sync);
    assert_eq!(synced.error_code, 0);
    let version = synced.assignment.get_i16();
    let assignment = ConsumerProtocolAssignment::decode(&mut synced.assignment, version).expect("an assignment");
    (member, assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect())
}

fn is_listed_as(client: &mut Client, kind: &str) -> bool {
    let listed = client.ask(5, &ListGroupsRequest::default().with_types_filter(vec![text(kind)])).groups;
    listed.iter().any(|found| found.group_id.as_str() == NAME)
}

#[test]
fn a_classic_group_becomes_one_of_consumers_and_a_classic_one_again() {
    let client = &mut acme_with(creatable(NAME).with_num_partitions(2));
    let id = Member::id_for(client, NAME);
    let (mut classic, mut share) = rejoin(client, id.clone());
    assert_eq!(share, [0, 1]);
    let mut members = [Consumer::join(client, join_topic(NAME, "new", NAME))];
    assert_eq!((members[0].owned.len(), classic.heartbeat(client)), (0, code::REBALANCE_IN_PROGRESS));
    (classic, share) = rejoin(client, id.clone());
    settle(client, &mut members, 1);
    assert_eq!(share, [1 - members[0].owned[0].1]);
    assert_eq!(classic.heartbeat(client), 0);
    eventually("a group of consumers", || is_listed_as(client, "consumer"));

    members[0].leave(client);
    assert!(is_listed_as(client, "classic"), "as soon as the last of the others has left");
    eventually("a stable group", || {
        let code = classic.heartbeat(client);
        if code == code::REBALANCE_IN_PROGRESS {
            (classic, share) = rejoin(client, id.clone());
        }
        code == 0
    });
    assert_eq!((share, describe(client, 1, NAME).error_code), (vec![0, 1], code::GROUP_ID_NOT_FOUND));
}

#[test]
fn a_group_whose_subscriptions_cannot_be_read_stays_classic() {
    let name = "consumers-opaque";
    let client = &mut Client::connect(acme());
    let mut member = Member::join(client, name);
    assert_eq!(member.sync(client, &[]).0, 0);
    assert_eq!(client.ask(1, &join_topic(name, "a", name)).error_code, code::GROUP_ID_NOT_FOUND);
    assert_eq!(member.heartbeat(client), 0);
}
