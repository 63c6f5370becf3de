//! Tests every version of ConsumerGroupHeartbeat and ConsumerGroupDescribe.

use super::Clients;
use super::data::Topic;
use crate::consumer_groups::{Consumer, describe, join_topic, settle};
use crate::groups::Member;
use crate::requests::*;

pub(super) fn consumer_group_heartbeat(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let name = format!("table-consumers-{version}");
    // From version 1 on the client makes its id (KIP-1082).
    let join = || join_topic(&name, if version == 0 { "" } else { "a" }, data.name);
    let response = owner.ask(version, &join());
    assert!(response.heartbeat_interval_ms > 0 && response.member_epoch > 0, "{response:?}");
    let member = Consumer::joined(&name, response);
    assert_eq!(member.owned, [(data.id, 0)]);
    let table = [
        (0, member.request(), 0),
        (0, member.request().with_member_id(text("nobody")), code::UNKNOWN_MEMBER_ID),
        (0, member.request().with_member_epoch(77), code::FENCED_MEMBER_EPOCH),
        (0, join().with_rebalance_timeout_ms(-1), code::INVALID_REQUEST),
        (0, join().with_subscribed_topic_names(None), code::INVALID_REQUEST),
        (0, join().with_server_assignor(Some(text("lottery"))), code::UNSUPPORTED_ASSIGNOR),
        (1, join().with_member_id(text("")), code::INVALID_REQUEST),
        (1, join().with_subscribed_topic_regex(Some(text("("))), code::INVALID_REGULAR_EXPRESSION),
        (0, member.request().with_member_epoch(-1), 0),
    ];
    for (_, request, expected) in table.into_iter().filter(|(since, ..)| version >= *since) {
        assert_eq!(owner.ask(version, &request).error_code, expected, "{request:?}");
    }
}

pub(super) fn consumer_group_describe(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let name = format!("table-described-consumers-{version}");
    assert_eq!(describe(owner, version, &name).error_code, code::GROUP_ID_NOT_FOUND);
    let classic = Member::join(owner, &name);
    assert_eq!(describe(owner, version, &name).error_code, code::GROUP_ID_NOT_FOUND, "clients then ask DescribeGroups");
    classic.leave(owner);
    let mut members = [Consumer::join(owner, join_topic(&name, "a", data.name))];
    settle(owner, &mut members, 1);
    let found = describe(owner, version, &name);
    assert_eq!((found.error_code, found.assignor_name.as_str(), found.authorized_operations), (0, "uniform", i32::MIN));
    let [member] = &found.members[..] else { panic!("one member") };
    assert_eq!([found.group_epoch, found.assignment_epoch, member.member_epoch], [members[0].epoch; 3]);
    assert_eq!((member.member_id.as_str(), member.client_id.as_str()), ("a", waybill_test_wire::CLIENT_ID));
    assert_eq!((member.member_type, &member.target_assignment), (if version < 1 { -1 } else { 1 }, &member.assignment));
    assert_eq!(member.subscribed_topic_names, [topic_name(data.name)]);
    let owned = &member.assignment.topic_partitions[0];
    assert_eq!((owned.topic_id, owned.topic_name.as_str(), &owned.partitions[..]), (data.id, data.name, &[0][..]));
}
