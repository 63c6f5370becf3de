//! This module serves the requests of the classic group protocol.
//!
//! Those are JoinGroup, versions 0 to 9, SyncGroup 0 to 5, Heartbeat 0 to 4 and LeaveGroup 0 to 5. The group logic is
//! in [`waybill_groups::group`]. This module turns requests into its inputs, and its errors into Kafka's codes.

use crate::api::random_id;
use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator::{Coordinator, NO_TOKEN};
use waybill_broker::groups::probes::Probes;
use waybill_broker::groups::topics;
use waybill_broker::session::ConnectionError;
use waybill_groups::group::{CONSUMER, Heartbeat, Identity, Join, Leave, Protocol, SyncRequest};
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::codes::ANY_VERSION;
use waybill_protocol::error::{GroupError, Refusal};
use waybill_protocol::wire::request::{Request, consumer_subscription};
use waybill_protocol::wire::response::Response;
use waybill_protocol::wire::versions::Api;
use waybill_tasks::Tasks;

/// Handles a group request. It may wait for other members, but is cut short when the node stops.
pub async fn handle(
    session: &Session,
    groups: &Coordinator,
    probes: &Probes,
    request: Request,
    stop: &Tasks,
) -> Result<Response, ConnectionError> {
    let context = &session.context;
    let api = request.api();
    let answered = async {
        match request {
            Request::JoinGroup(request) => context.answer(api, &join(session, groups, request).await),
            Request::SyncGroup(request) => context.answer(api, &sync(session, groups, request).await),
            Request::Heartbeat(request) => {
                probes.delay_heartbeat(context, &request.group_id).await;
                context.answer(api, &heartbeat(session, groups, request).await)
            }
            Request::LeaveGroup(request) => context.answer(api, &leave(session, groups, request).await),
            other => {
                // Unreachable: the version table admits no other API.
                tracing::error!(api = ?other.api(), "an API is advertised but has no handler");
                context.answer(api, &HeartbeatResponse::default().with_error_code(Refusal::UnsupportedVersion.code()))
            }
        }
    };
    tokio::select! {
        response = answered => Ok(response?),
        () = stop.stopping() => Err(std::io::Error::other("the node stops").into()),
    }
}

/// Kafka's code for a group's refusal.
pub(super) fn code(error: GroupError) -> i16 {
    Refusal::from(error).code()
}

/// Copies bytes that the group will keep. A slice would keep the request's whole frame in memory, which may be far
/// larger.
fn own(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn text(text: String) -> StrBytes {
    StrBytes::from_string(text)
}

async fn join(session: &Session, groups: &Coordinator, request: JoinGroupRequest) -> JoinGroupResponse {
    let context = &session.context;
    let Ok(fresh) = random_id() else { return JoinGroupResponse::default().with_error_code(Refusal::Internal.code()) };
    let protocols = request
        .protocols
        .iter()
        .map(|protocol| Protocol { name: protocol.name.to_string(), metadata: own(&protocol.metadata) });
    let join = Join {
        token: NO_TOKEN,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        client_id: context.client_id.to_string(),
        // The host is in Kafka's format, because Kafka's tools print it.
        client_host: context.client_host(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        requires_member_id: context.version >= 4,
        can_skip_assignment: context.version >= 9,
        fresh: fresh.as_u128(),
    };
    let refused = |code: i16, member_id: StrBytes| {
        JoinGroupResponse::default()
            .with_error_code(code)
            .with_generation_id(-1)
            .with_member_id(member_id)
            // The protocol name is null from version 7 on, and empty in earlier versions, which cannot encode null.
            .with_protocol_name((context.version < 7).then(StrBytes::default))
    };
    let group = match session.group(&request.group_id, AclOperation::Read) {
        Ok(group) => group,
        Err(refusal) => return refused(refusal.code(), request.member_id),
    };
    let note = {
        let protocol = join.protocols.first().filter(|_| join.protocol_type == CONSUMER);
        let subscription = protocol.and_then(|it| consumer_subscription(&it.metadata)).unwrap_or_default();
        topics::subscribed(session, &group, subscription.topics.iter().map(StrBytes::as_str))
    };
    let joined = groups.join(&group, join, Box::new(session.clone())).await;
    if matches!(joined, Ok(Ok(_))) {
        groups.note(note).await;
    }
    match joined {
        Ok(Ok(joined)) => JoinGroupResponse::default()
            .with_generation_id(joined.generation)
            .with_protocol_type(Some(text(joined.protocol_type)))
            .with_protocol_name(Some(text(joined.protocol)))
            .with_leader(text(joined.leader))
            // This flag cannot be encoded before version 9. The group sets it only for members that support it.
            .with_skip_assignment(joined.skip_assignment && context.version >= 9)
            .with_member_id(text(joined.member_id))
            .with_members(
                joined
                    .members
                    .into_iter()
                    .map(|member| {
                        JoinGroupResponseMember::default()
                            .with_member_id(text(member.member_id))
                            .with_group_instance_id(member.instance_id.map(text))
                            .with_metadata(member.metadata)
                    })
                    .collect(),
            ),
        Ok(Err(refusal)) => refused(code(refusal.error), text(refusal.member_id)),
        Err(refusal) => refused(refusal.code(), request.member_id),
    }
}

async fn sync(session: &Session, groups: &Coordinator, request: SyncGroupRequest) -> SyncGroupResponse {
    let group = match session.group(&request.group_id, AclOperation::Read) {
        Ok(group) => group,
        Err(refusal) => return SyncGroupResponse::default().with_error_code(refusal.code()),
    };
    let assignments = request.assignments.iter();
    let sync = SyncRequest {
        token: NO_TOKEN,
        identity: Identity {
            member_id: request.member_id.to_string(),
            instance_id: request.group_instance_id.map(|id| id.to_string()),
            generation: request.generation_id,
        },
        protocol_type: request.protocol_type.map(|name| name.to_string()),
        protocol: request.protocol_name.map(|name| name.to_string()),
        assignments: assignments.map(|given| (given.member_id.to_string(), own(&given.assignment))).collect(),
    };
    match groups.sync(&group, sync).await {
        Ok(Ok(synced)) => SyncGroupResponse::default()
            .with_protocol_type(Some(text(synced.protocol_type)))
            .with_protocol_name(Some(text(synced.protocol)))
            .with_assignment(synced.assignment),
        Ok(Err(error)) => SyncGroupResponse::default().with_error_code(code(error)),
        Err(refusal) => SyncGroupResponse::default().with_error_code(refusal.code_for(Api::SyncGroup, ANY_VERSION)),
    }
}

async fn heartbeat(session: &Session, groups: &Coordinator, request: HeartbeatRequest) -> HeartbeatResponse {
    let group = match session.group(&request.group_id, AclOperation::Read) {
        Ok(group) => group,
        Err(refusal) => return HeartbeatResponse::default().with_error_code(refusal.code()),
    };
    let heartbeat = Heartbeat {
        token: NO_TOKEN,
        identity: Identity {
            member_id: request.member_id.to_string(),
            instance_id: request.group_instance_id.map(|id| id.to_string()),
            generation: request.generation_id,
        },
    };
    topics::announce_arrivals(session, groups, &group).await;
    let code = match groups.heartbeat(&group, heartbeat).await {
        Ok(Ok(())) => 0,
        Ok(Err(error)) => code(error),
        // As in Kafka, heartbeats succeed while groups are loading, so that no session ends.
        Err(Refusal::CoordinatorLoading) => 0,
        Err(refusal) => refusal.code(),
    };
    HeartbeatResponse::default().with_error_code(code)
}

async fn leave(session: &Session, groups: &Coordinator, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let context = &session.context;
    let group = match session.group(&request.group_id, AclOperation::Read) {
        Ok(group) => group,
        Err(refusal) => return LeaveGroupResponse::default().with_error_code(refusal.code()),
    };
    let members = if context.version < 3 {
        vec![(request.member_id.to_string(), None)]
    } else {
        let leaving = request.members.iter();
        leaving
            .map(|member| (member.member_id.to_string(), member.group_instance_id.as_ref().map(|id| id.to_string())))
            .collect()
    };
    match groups.leave(&group, Leave { token: NO_TOKEN, members }).await {
        Ok(Ok(left)) if context.version < 3 => {
            let error = left.first().and_then(|member| member.result.err());
            LeaveGroupResponse::default().with_error_code(error.map_or(0, code))
        }
        Ok(Ok(left)) => LeaveGroupResponse::default().with_members(
            left.into_iter()
                .map(|member| {
                    MemberResponse::default()
                        .with_member_id(text(member.member_id))
                        .with_group_instance_id(member.instance_id.map(text))
                        .with_error_code(member.result.err().map_or(0, code))
                })
                .collect(),
        ),
        Ok(Err(error)) => LeaveGroupResponse::default().with_error_code(code(error)),
        Err(refusal) => LeaveGroupResponse::default().with_error_code(refusal.code()),
    }
}
