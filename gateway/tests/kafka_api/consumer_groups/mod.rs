//! Tests groups of the consumer protocol (KIP-848) over the wire.

mod consumer;
mod migration;

pub use consumer::{Consumer, describe, join_topic, settle};

use crate::network::acme;
use crate::permissions::{ALLOW, GROUP, READ, add, creation, user};
use crate::requests::*;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, CreatePartitionsRequest, DeleteGroupsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest, OffsetCommitRequest,
};
use waybill_test_wire::Client;

#[test]
fn members_share_partitions_as_they_come_and_go_and_as_the_topic_grows() {
    for assignor in ["uniform", "range"] {
        let name = &format!("consumers-{assignor}");
        let client = &mut acme_with(creatable(name).with_num_partitions(2));
        let join = |id| join_topic(name, id, name).with_server_assignor(Some(text(assignor)));
        let mut members = ["a", "b"].map(|id| Consumer::join(client, join(id)));
        settle(client, &mut members, 2);
        assert_eq!((members[0].owned.len(), describe(client, 1, name).assignor_name.as_str()), (1, assignor));
        let grow = CreatePartitionsRequest::default().with_topics(vec![enlarged(name, 4)]).with_timeout_ms(60_000);
        assert_eq!(client.ask(3, &grow).results[0].error_code, 0);
        settle(client, &mut members, 4);
        assert_eq!(members[0].owned.len(), 2);
        members[0].leave(client);
        settle(client, &mut members[1..], 4);
    }
}

#[test]
fn a_member_commits_in_its_epoch_only_and_keeps_its_group_from_being_deleted() {
    let name = "consumers-commits";
    let client = &mut acme_with_topic(name);
    let member = Consumer::join(client, join_topic(name, "a", name));
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(topic_name(name))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = OffsetCommitRequest::default().with_group_id(group_id(name)).with_topics(vec![offsets]);
    for (id, epoch, expected) in
        [("a", member.epoch, 0), ("a", member.epoch - 1, code::STALE_MEMBER_EPOCH), ("", -1, code::UNKNOWN_MEMBER_ID)]
    {
        let request = commit.clone().with_member_id(text(id)).with_generation_id_or_member_epoch(epoch);
        assert_eq!(client.ask(9, &request).topics[0].partitions[0].error_code, expected, "{id} {epoch}");
    }
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group_id(name)]);
    assert_eq!(client.ask(2, &delete).results[0].error_code, code::NON_EMPTY_GROUP);
    member.leave(client);
    assert_eq!(client.ask(2, &delete).results[0].error_code, 0);
    assert_eq!(describe(client, 1, name).error_code, code::GROUP_ID_NOT_FOUND);
}

#[test]
fn a_static_member_comes_back_to_its_partitions_once_its_former_self_has_gone() {
    let name = "consumers-static";
    let client = &mut acme_with_topic(name);
    let desk = |request: ConsumerGroupHeartbeatRequest| request.with_instance_id(Some(text("desk")));
    let before = Consumer::join(client, desk(join_topic(name, "a", name)));
    let again = desk(join_topic(name, "b", name));
    assert_eq!(client.ask(1, &again).error_code, code::UNRELEASED_INSTANCE_ID);
    assert_eq!(client.ask(1, &desk(before.request()).with_member_epoch(-2)).member_epoch, -2);
    let after = Consumer::join(client, again);
    assert_eq!((after.epoch, after.owned.len()), (before.epoch, 1));
    assert_eq!(client.ask(1, &desk(before.request())).error_code, code::FENCED_INSTANCE_ID);
}

#[test]
fn a_member_that_does_not_give_up_a_partition_in_time_is_removed() {
    let name = "consumers-slow";
    let client = &mut acme_with(creatable(name).with_num_partitions(2));
    let slow = Consumer::join(client, join_topic(name, "a", name).with_rebalance_timeout_ms(100));
    let other = Consumer::join(client, join_topic(name, "b", name));
    eventually("it is removed", || client.ask(1, &slow.request()).error_code == code::UNKNOWN_MEMBER_ID);
    settle(client, &mut [other], 2);
}

#[test]
fn a_pattern_matches_whole_names_that_its_user_may_see_also_of_later_topics() {
    let [name, secret, first, later] = ["consumers-pattern", "pattern-0", "pattern-1", "pattern-2"];
    let operator = &mut Client::connect(acme());
    let bob = &mut user(1);
    let [_, _, first] = [secret, "pattern-10", first].map(|name| create(operator, creatable(name)).topic_id);
    add(operator, creation("User:alice", secret, READ, ALLOW));
    let by_name = join_topic(name, "a", secret);
    assert_eq!(bob.ask(1, &by_name).error_code, code::TOPIC_AUTHORIZATION_FAILED);
    let by_pattern = by_name.with_subscribed_topic_names(None).with_subscribed_topic_regex(Some(text("pattern-[0-9]")));
    let mut members = [Consumer::join(bob, by_pattern)];
    assert_eq!(members[0].owned, [(first, 0)]);
    let later = create(operator, creatable(later)).topic_id;
    settle(bob, &mut members, 2);
    assert!(members[0].owned.contains(&(later, 0)));
    add(operator, creation("User:alice", name, READ, ALLOW).with_resource_type(GROUP));
    assert_eq!([members[0].beat(bob), describe(bob, 1, name).error_code], [code::GROUP_AUTHORIZATION_FAILED; 2]);
}

#[test]
fn a_group_has_its_own_times_within_the_nodes_bounds() {
    const GROUP_SETTINGS: i8 = 32;
    let name = "consumers-settings";
    let interval = "consumer.heartbeat.interval.ms";
    let session = "consumer.session.timeout.ms";
    let client = &mut Client::connect(acme());
    for (setting, value, expected, interval_ms) in [
        (session, Some(" +50000 "), 0, 5_000),
        (interval, Some("6000"), 0, 6_000),
        (interval, Some("0"), code::INVALID_CONFIG, 6_000),
        (session, Some("soon"), code::INVALID_CONFIG, 6_000),
        ("retention.ms", Some("1"), code::INVALID_CONFIG, 6_000),
        (interval, None, 0, 5_000),
    ] {
        let set_or_delete = AlterableConfig::default().with_config_operation(value.is_none().into());
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP_SETTINGS)
            .with_resource_name(text(name))
            .with_configs(vec![set_or_delete.with_name(text(setting)).with_value(value.map(text))]);
        let altered = client.ask(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]));
        let told = client.ask(1, &join_topic(name, "a", name));
        assert_eq!(
            (altered.responses[0].error_code, told.heartbeat_interval_ms),
            (expected, interval_ms),
            "{setting} {value:?}"
        );
    }
    let resource = DescribeConfigsResource::default()
        .with_resource_type(GROUP_SETTINGS)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let shown =
        client.ask(4, &DescribeConfigsRequest::default().with_resources(vec![resource])).results.remove(0).configs;
    let shown = shown.iter().filter(|config| [interval, session].contains(&config.name.as_str()));
    let shown = shown.map(|config| (config.name.as_str(), config.value.as_deref(), config.config_source));
    assert_eq!(Vec::from_iter(shown), [(interval, Some("5000"), 5), (session, Some("50000"), 8)]);
}

#[test]
fn a_thousand_members_over_few_connections_become_stable() {
    let name = "consumers-thousand";
    let client = &mut acme_with(creatable(name).with_num_partitions(4));
    // A connection has one request served at a time, and each answer waits until the group is saved.
    let mut connections = [(); 50].map(|()| Client::connect(acme()));
    let mut ask_all = |requests: Vec<ConsumerGroupHeartbeatRequest>| {
        let mut answers = Vec::new();
        for some in requests.chunks(connections.len()) {
            for (connection, request) in connections.iter_mut().zip(some) {
                connection.send(1, request);
            }
            answers.extend(
                connections[..some.len()].iter_mut().map(|one| one.receive::<ConsumerGroupHeartbeatRequest>(1).1),
            );
        }
        answers
    };
    let joined = ask_all((0..1000).map(|id| join_topic(name, &format!("member-{id}"), name)).collect());
    let mut members: Vec<_> = joined.into_iter().map(|answer| Consumer::joined(name, answer)).collect();
    eventually("a stable group", || {
        let answers = ask_all(members.iter().map(Consumer::request).collect());
        assert!(members.iter_mut().zip(answers).all(|(member, answer)| member.take(answer) == 0));
        describe(client, 1, name).group_state.as_str() == "Stable"
    });
    let mut shares: Vec<_> = members.iter().map(|member| &member.owned[..]).filter(|owned| !owned.is_empty()).collect();
    shares.sort_unstable();
    let id = described(client, name).topic_id;
    assert_eq!(shares, [0, 1, 2, 3].map(|index| [(id, index)]));
    assert!(members.iter().all(|member| member.epoch == members[0].epoch));
}
