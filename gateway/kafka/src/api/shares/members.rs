//! This module serves ShareGroupHeartbeat and ShareGroupDescribe, version 1.

use super::{error, explained, member};
use crate::api::consumer_groups::{by_topic, describe_each, may_describe};
use kafka_protocol::messages::{
    GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, TopicName, share_group_describe_response as described,
    share_group_heartbeat_response as told,
};
use std::collections::BTreeSet;
use uuid::Uuid;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_broker::groups::topics;
use waybill_groups::consumer::{JOINING, LEAVING};
use waybill_groups::share::{Members, ShareHeartbeat};
use waybill_ledger::organisation::{AclOperation, NoteTopics};
use waybill_protocol::error::{Failure, GroupError, Refusal};

const RACK_BYTES_MAX: usize = 1024;

/// Tells a member its epoch, and its partitions if they may have changed.
pub async fn heartbeat(
    session: &Session,
    groups: &Coordinator,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    answer(session, groups, request).await.unwrap_or_else(|failure| {
        let (code, message) = error(Some(&failure));
        ShareGroupHeartbeatResponse::default().with_error_code(code).with_error_message(message)
    })
}

async fn answer(
    session: &Session,
    groups: &Coordinator,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Failure> {
    let member = member(session, Some(&request.group_id), Some(&request.member_id))?;
    check(&request).map_err(|reason| Failure::new(Refusal::InvalidRequest, reason))?;
    let names = || request.subscribed_topic_names.iter().flatten().map(|name| name.as_str());
    may_describe(session, names())?;
    let timing = groups.share_settings(&member.group).timing;
    let beat = ShareHeartbeat {
        member_id: member.id.to_string(),
        epoch: request.member_epoch,
        rack: request.rack_id.as_ref().map(ToString::to_string),
        client_id: session.context.client_id.to_string(),
        client_host: session.context.client_host(),
        session_timeout_ms: timing.session_timeout_ms as u32,
        names: request.subscribed_topic_names.as_ref().map(|_| names().map(Into::into).collect()),
    };
    let committed_as = topics::committed(session, &member.group, names()).committed_as;
    let note = NoteTopics { committed_as, ..topics::subscribed(session, &member.group, names()) };
    let told =
        groups.share_beat(&member.group, beat, Box::new(session.clone())).await.map_err(|refusal| match refusal {
            // The group was deleted while the member was away, or a restore has lost it. Report an unknown member,
            // since that is the error after which clients join again.
            Refusal::UnknownGroup if request.member_epoch > JOINING => Refusal::Group(GroupError::UnknownMember).into(),
            refusal => explained(refusal, &member.group),
        })?;
    groups.note(note).await;
    let assignment = told.assignment.map(|partitions| {
        let topics = by_topic(partitions).into_iter();
        let topics = topics.map(|(id, its)| told::TopicPartitions::default().with_topic_id(id).with_partitions(its));
        told::Assignment::default().with_topic_partitions(topics.collect())
    });
    Ok(ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(request.member_id))
        .with_member_epoch(told.epoch)
        .with_heartbeat_interval_ms(timing.heartbeat_interval_ms as i32)
        .with_assignment(assignment))
}

fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), &'static str> {
    if request.member_epoch < LEAVING {
        Err("the member epoch is not valid")
    } else if request.member_epoch == JOINING && request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) {
        Err("a member must join with topics")
    } else if request.rack_id.as_ref().is_some_and(|rack| !(1..=RACK_BYTES_MAX).contains(&rack.len())) {
        Err("a rack must have 1 to 1,024 bytes")
    } else {
        Ok(())
    }
}

/// Describes each group.
pub async fn describe(
    session: &Session,
    groups: &Coordinator,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let describe = |name: GroupId| async move { described_group(session, groups, &name).await };
    let answers = describe_each(session, request.group_ids, request.include_authorized_operations, describe).await;
    let described = answers.into_iter().map(|answer| {
        answer
            .group
            .with_group_id(answer.name)
            .with_error_code(answer.error_code)
            .with_error_message(answer.error_message)
            .with_authorized_operations(answer.operations)
    });
    ShareGroupDescribeResponse::default().with_groups(described.collect())
}

async fn described_group(
    session: &Session,
    groups: &Coordinator,
    name: &GroupId,
) -> Result<described::DescribedGroup, Failure> {
    let group = session.group(name, AclOperation::Describe)?;
    let members = groups.share_members(&group).await.map_err(|refusal| match refusal {
        Refusal::UnknownGroup if groups.ledger().group(name).is_none() => {
            Failure::new(refusal, format!("Group {} not found.", name.0))
        }
        refusal => explained(refusal, name),
    })?;
    let assigned: BTreeSet<_> = members.assignments().flatten().map(|(topic, _)| topic.name.as_str()).collect();
    // The usual error message would reveal the topic's name.
    may_describe(session, assigned.into_iter()).map_err(Refusal::from)?;
    let described = members.by_id.iter().zip(members.assignments()).map(|((id, member), topics)| {
        let topics = topics.into_iter().map(|(topic, partitions)| {
            described::TopicPartitions::default()
                .with_topic_id(Uuid::from_bytes(topic.id.0))
                .with_topic_name(TopicName(topic.name.clone().into()))
                .with_partitions(partitions)
        });
        described::Member::default()
            .with_member_id(id.clone().into())
            .with_rack_id(member.rack.clone().map(Into::into))
            .with_member_epoch(member.epoch)
            .with_client_id(member.client_id.clone().into())
            .with_client_host(member.client_host.clone().into())
            .with_subscribed_topic_names(members.names(member).into_iter().map(|name| TopicName(name.into())).collect())
            .with_assignment(described::Assignment::default().with_topic_partitions(topics.collect()))
    });
    Ok(described::DescribedGroup::default()
        .with_group_state(members.state().into())
        .with_group_epoch(members.epoch)
        .with_assignment_epoch(members.epoch)
        .with_assignor_name(Members::ASSIGNOR.into())
        .with_members(described.collect()))
}
