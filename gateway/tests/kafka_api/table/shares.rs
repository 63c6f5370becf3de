//! Tests every version of the APIs of share groups.

use super::Clients;
use super::data::Topic;
use crate::network::acme;
use crate::requests::*;
use crate::shares::{ACCEPT, RENEW, Worker, acquired, join_request, position};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest,
};
use uuid::Uuid;
use waybill_test_wire::{Client, LONG_WAIT_MS};

fn reset_request(group_name: &str, name: &str, starts: &[(i32, i64)]) -> AlterShareGroupOffsetsRequest {
    let partitions = starts.iter().map(|(index, start)| {
        AlterShareGroupOffsetsRequestPartition::default().with_partition_index(*index).with_start_offset(*start)
    });
    let wanted = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name(name))
        .with_partitions(partitions.collect());
    AlterShareGroupOffsetsRequest::default().with_group_id(group_id(group_name)).with_topics(vec![wanted])
}

/// The only member of a new group that begins at offset 0.
fn worker(group_name: &str, version: i16, data: &Topic) -> Worker {
    let mut client = Client::connect(acme());
    assert_eq!(client.ask(0, &reset_request(group_name, data.name, &[(0, 0)])).error_code, 0);
    let mut worker = Worker::join_with(client, group_name, "a", data.name);
    worker.version = version;
    worker
}

pub(super) fn heartbeat(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let join = || join_request("table-share-members", "a", data.name);
    let beat = |epoch| join().with_subscribed_topic_names(None).with_member_epoch(epoch);
    assert_eq!(owner.ask(version, &beat(1)).error_code, code::UNKNOWN_MEMBER_ID);
    let told = owner.ask(version, &join());
    let assigned = &told.assignment.as_ref().expect("an assignment").topic_partitions[0];
    assert_eq!((told.heartbeat_interval_ms, assigned.topic_id, &assigned.partitions[..]), (5_000, data.id, &[0][..]));
    assert_eq!(owner.ask(version, &beat(told.member_epoch)).assignment, None);
    for (request, expected) in [
        (beat(77), code::FENCED_MEMBER_EPOCH),
        (beat(told.member_epoch).with_member_id(text("nobody")), code::UNKNOWN_MEMBER_ID),
        (beat(0), code::INVALID_REQUEST),
        (beat(-2), code::INVALID_REQUEST),
        (join().with_member_id(text("")), code::INVALID_REQUEST),
        (join().with_group_id(group_id("")), code::INVALID_REQUEST),
        (join().with_rack_id(Some(text(""))), code::INVALID_REQUEST),
        (beat(-1), 0),
    ] {
        assert_eq!(owner.ask(version, &request).error_code, expected, "{request:?}");
    }
}

pub(super) fn describe(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let name = "table-share-described";
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(name)]);
    assert_eq!(owner.ask(version, &request).groups[0].error_code, code::GROUP_ID_NOT_FOUND);
    let mut worker = worker(name, 1, data);
    let found = owner.ask(version, &request).groups.remove(0);
    assert_eq!([found.group_state.as_str(), &found.assignor_name], ["Stable", "simple"]);
    let [member] = &found.members[..] else { panic!("one member") };
    assert_eq!((member.member_id.as_str(), member.member_epoch), ("a", found.group_epoch));
    assert_eq!(member.subscribed_topic_names, [topic_name(data.name)]);
    let owned = &member.assignment.topic_partitions[0];
    assert_eq!((owned.topic_id, owned.topic_name.as_str(), &owned.partitions[..]), (data.id, data.name, &[0][..]));
    worker.leave();
    assert_eq!(owner.ask(version, &request).groups[0].group_state.as_str(), "Empty");
}

pub(super) fn fetch(version: i16, data: &Topic) {
    let mut worker = worker(&format!("table-share-fetch-{version}"), version, data);
    let opening = worker.fetch_request(1, &[]).with_max_wait_ms(LONG_WAIT_MS);
    let later = opening.clone().with_share_session_epoch(5);
    assert_eq!(worker.client.ask(version, &later).error_code, code::SHARE_SESSION_NOT_FOUND);
    let response = worker.client.ask(version, &opening);
    assert_eq!(
        (response.acquisition_lock_timeout_ms, acquired(&response.responses[0].partitions[0])),
        (30_000, vec![(0..=2, 1)])
    );
    assert_eq!(worker.client.ask(version, &later).error_code, code::INVALID_SHARE_SESSION_EPOCH);

    let mut accepting = worker.fetch_request(1, &[(0..=2, ACCEPT)]);
    assert_eq!(
        worker.client.ask(version, &accepting.clone().with_share_session_epoch(0)).error_code,
        code::INVALID_REQUEST
    );
    accepting.share_acquire_mode = (version >= 2).into();
    let last = if version >= 2 { 3 } else { 4 };
    assert_eq!(acquired(&worker.ask(&accepting)), [(3..=last, 1)]);
    if version >= 2 {
        let renewing = worker.fetch_request(0, &[(3..=3, RENEW)]).with_is_renew_ack(true);
        assert_eq!(worker.client.ask(version, &renewing).error_code, code::INVALID_REQUEST);
        let renewed = worker.ask(&renewing.with_max_bytes(0));
        assert_eq!((renewed.acknowledge_error_code, acquired(&renewed)), (0, vec![]));
    }
    let closing = worker.fetch_request(1, &[(3..=3, ACCEPT)]).with_share_session_epoch(-1);
    assert_eq!((acquired(&worker.ask(&closing)), worker.position(data.name)), (vec![], (4, 1)));

    for (id, index, expected) in
        [(Uuid::max(), 0, code::UNKNOWN_TOPIC_ID), (data.id, 7, code::UNKNOWN_TOPIC_OR_PARTITION)]
    {
        let mut request = opening.clone();
        request.topics[0].topic_id = id;
        request.topics[0].partitions[0].partition_index = index;
        assert_eq!(worker.ask(&request).error_code, expected);
    }
}

pub(super) fn acknowledge(version: i16, data: &Topic) {
    let mut worker = worker(&format!("table-share-acknowledge-{version}"), version, data);
    assert_eq!(worker.fetch(1), [(0..=2, 1)]);
    for (acknowledged, expected) in [
        ((0..=0, ACCEPT), 0),
        ((1..=3, ACCEPT), code::INVALID_RECORD_STATE),
        ((1..=1, 9), code::INVALID_REQUEST),
        ((1..=1, RENEW), if version >= 2 { 0 } else { code::INVALID_REQUEST }),
    ] {
        assert_eq!(worker.acknowledge(&[acknowledged]), expected);
    }
    let request = worker.acknowledge_request(&[(1..=1, ACCEPT)]);
    let mut ask = |epoch| worker.client.ask(version, &request.clone().with_share_session_epoch(epoch));
    assert_eq!([0, 77].map(|epoch| ask(epoch).error_code), [code::INVALID_SHARE_SESSION_EPOCH; 2]);
    assert_eq!(ask(-1).acquisition_lock_timeout_ms, if version >= 2 { 30_000 } else { 0 });
    assert_eq!(ask(-1).error_code, code::SHARE_SESSION_NOT_FOUND);
    let mut next = Worker::join_with(worker.client, &format!("table-share-acknowledge-{version}"), "b", data.name);
    assert_eq!(next.fetch(1), [(2..=2, 2)]);
}

pub(super) fn describe_offsets(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let name = format!("table-share-offsets-{version}");
    assert_eq!(position(owner, version, &name, data.name), (-1, -1));
    owner.ask(0, &reset_request(&name, data.name, &[(0, 1)]));
    assert_eq!(position(owner, version, &name, data.name), (1, if version >= 1 { 4 } else { -1 }));
    let all = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(&name)).with_topics(None);
    let topics =
        owner.ask(version, &DescribeShareGroupOffsetsRequest::default().with_groups(vec![all])).groups.remove(0).topics;
    assert_eq!(Vec::from_iter(topics.iter().map(|it| (it.topic_name.as_str(), it.topic_id))), [(data.name, data.id)]);
}

pub(super) fn alter_offsets(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let name = "table-share-reset";
    let mut worker = worker(name, 2, data);
    worker.fetch(500);
    let request = reset_request(name, data.name, &[(0, 1), (7, 0)]);
    assert_eq!(owner.ask(version, &request).error_code, code::NON_EMPTY_GROUP);
    worker.leave();
    let partitions = owner.ask(version, &request).responses.remove(0).partitions;
    assert_eq!([partitions[0].error_code, partitions[1].error_code], [0, code::UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(worker.fetch(500), [(1..=4, 1)]);
}

pub(super) fn delete_offsets(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let name = "table-share-deleted";
    let wanted = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(data.name));
    let request = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(name)).with_topics(vec![wanted]);
    assert_eq!(owner.ask(version, &request).error_code, code::GROUP_ID_NOT_FOUND);
    let mut worker = worker(name, 2, data);
    assert_eq!(owner.ask(version, &request).error_code, code::NON_EMPTY_GROUP);
    worker.leave();
    assert_eq!(
        [(); 2].map(|()| owner.ask(version, &request).responses[0].error_code),
        [0, code::UNKNOWN_TOPIC_OR_PARTITION]
    );
    assert_eq!(worker.position(data.name), (-1, -1));
}
