//! This module serves OffsetDelete, version 0 (KIP-496).
//!
//! It deletes a group's committed offsets for some partitions. While a consumer group has members, only the offsets of
//! topics that no member subscribes to can be deleted. Any other kind of group must be empty.

use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{GroupId, OffsetDeleteRequest, OffsetDeleteResponse};
use std::collections::BTreeSet;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::audit::Change;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_broker::groups::topics;
use waybill_groups::group::Subscription;
use waybill_ledger::organisation::{AclOperation, Answer, Command, DeleteOffsets};
use waybill_protocol::error::Refusal;
use waybill_types::TopicId;

/// Deletes the offsets in one command.
pub async fn handle(session: &Session, groups: &Coordinator, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let group = match session.group(&request.group_id, AclOperation::Delete) {
        Ok(group) => group,
        Err(refusal) => return OffsetDeleteResponse::default().with_error_code(refusal.code()),
    };
    let subscription = match subscription(groups, &group).await {
        Ok(subscription) => subscription,
        Err(refusal) => return OffsetDeleteResponse::default().with_error_code(refusal.code()),
    };
    let subscribed: Option<BTreeSet<_>> = match subscription {
        Subscription::Topics(names) => {
            Some(names.iter().filter_map(|name| Some(session.visible_name(name)?.topic.id)).collect())
        }
        Subscription::Unknown => None,
    };
    let mut partitions = Vec::new();
    let topics = request.topics.into_iter().map(|topic| {
        let known = session.topic(&topic.name, AclOperation::Read);
        let answers = topic.partitions.iter().map(|wanted| {
            let index = u32::try_from(wanted.partition_index).ok();
            let found = known.as_ref().map_err(|failure| failure.refusal).and_then(|topic| {
                let index = index.filter(|_| topic.has(wanted.partition_index));
                Ok((&topic.topic, index.ok_or(Refusal::UnknownTopicOrPartition)?))
            });
            let refusal = match found {
                Err(refusal) => Some(refusal),
                Ok((topic, _)) if subscribed.as_ref().is_none_or(|subscribed| subscribed.contains(&topic.id)) => {
                    Some(Refusal::TopicSubscribed)
                }
                Ok((topic, index)) => {
                    partitions.push((topic.id, index));
                    None
                }
            };
            OffsetDeleteResponsePartition::default()
                .with_partition_index(wanted.partition_index)
                .with_error_code(refusal.map_or(0, Refusal::code))
        });
        OffsetDeleteResponseTopic::default().with_partitions(answers.collect()).with_name(topic.name)
    });
    let topics = topics.collect();
    match delete(session, groups, &group, partitions).await {
        Ok(()) => OffsetDeleteResponse::default().with_topics(topics),
        Err(refusal) => OffsetDeleteResponse::default().with_error_code(refusal.code()),
    }
}

async fn subscription(groups: &Coordinator, group: &Authorised<GroupId>) -> Result<Subscription, Refusal> {
    let known = groups.describe(group).await?.ok_or(Refusal::UnknownGroup)?;
    Ok(Subscription::of(&known)?)
}

async fn delete(
    session: &Session,
    groups: &Coordinator,
    group: &Authorised<GroupId>,
    partitions: Vec<(TopicId, u32)>,
) -> Result<(), Refusal> {
    if partitions.is_empty() {
        return Ok(());
    }
    let begun =
        session.begin(Change::new("group", "delete-offsets", group.as_str()).with("partitions", partitions.len()));
    let ids = partitions.iter().map(|(topic, _)| *topic).collect();
    let delete = DeleteOffsets { group: group.to_string(), partitions };
    begun.end(match groups.write(&Command::DeleteOffsets(delete)).await {
        Ok(Answer::OffsetsDeleted(_)) => {
 groups.note(topics::deleted(session, groups, group, &ids)).await;
 Ok(())
}
        Err(refusal) => Err(refusal),
        Ok(other) => {
            tracing::error!(group = group.as_str(), answer = ?other, "the organisation's ledger did not delete the offsets");
            Err(Refusal::CoordinatorUnavailable)
        }
    })
}
