//! This module serves DescribeGroups, versions 0 to 6.
//!
//! It reports each group's state, protocol and members.

use crate::api::operations;
use crate::api::together::once;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use kafka_protocol::protocol::StrBytes;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_broker::session::Context;
use waybill_groups::group::{Description, MemberDescription};
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::Refusal;

/// Before this version an unknown group is reported as dead, without an error (KIP-1043).
const UNKNOWN_SINCE: i16 = 6;
/// The first version that can ask for authorised operations (KIP-430).
const OPERATIONS_SINCE: i16 = 3;

/// Describes each group.
pub async fn handle(session: &Session, groups: &Coordinator, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let context = &session.context;
    let asked = request.include_authorized_operations && context.version >= OPERATIONS_SINCE;
    let mut answers = Vec::with_capacity(request.groups.len());
    for name in once(request.groups, Clone::clone) {
        let found = match session.group(&name, AclOperation::Describe) {
            Ok(group) => groups.describe(&group).await,
            Err(refusal) => Err(refusal),
        };
        let described = match found {
            Ok(Some(description)) => {
                let operations = if asked { operations::on_group(session, &name) } else { operations::NOT_ASKED };
                described(description).with_authorized_operations(operations)
            }
            Ok(None) => unknown(context, &name),
            Err(refusal) => DescribedGroup::default().with_error_code(refusal.code()),
        };
        answers.push(described.with_group_id(name));
    }
    DescribeGroupsResponse::default().with_groups(answers)
}

fn described(description: Description) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(description.state))
        .with_protocol_type(description.protocol_type.into())
        .with_protocol_data(description.protocol.into())
        .with_members(description.members.into_iter().map(member).collect())
}

fn member(member: MemberDescription) -> DescribedGroupMember {
    DescribedGroupMember::default()
        .with_member_id(member.member_id.into())
        .with_group_instance_id(member.instance_id.map(Into::into))
        .with_client_id(member.client_id.into())
        .with_client_host(member.client_host.into())
        .with_member_metadata(member.metadata)
        .with_member_assignment(member.assignment)
}

fn unknown(context: &Context, name: &GroupId) -> DescribedGroup {
    let dead = DescribedGroup::default().with_group_state(StrBytes::from_static_str("Dead"));
    if context.version < UNKNOWN_SINCE {
        return dead;
    }
    let reason = format!("Group {} not found.", name.0);
    dead.with_error_code(Refusal::UnknownGroup.code()).with_error_message(Some(reason.into()))
}
