//! This module serves the requests that describe, alter and delete a share group's offsets.
//!
//! Those are DescribeShareGroupOffsets, versions 0 and 1, and AlterShareGroupOffsets and DeleteShareGroupOffsets,
//! version 0.

use super::{error, explained};
use crate::api::together::{once, partitions_once};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, TopicName,
    alter_share_group_offsets_response as altered, delete_share_group_offsets_response as deleted,
    describe_share_group_offsets_response as described,
};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::audit::Change;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_broker::groups::topics;
use waybill_ledger::organisation::{AclOperation, SharePosition};
use waybill_node::ledgers::Ledgers;
use waybill_node::names::NamedTopic;
use waybill_observe::lag;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::{LedgerId, TopicId};

/// The first version with the lag (KIP-1226).
const LAG_SINCE: i16 = 1;
/// The most partitions of one reset that the audit log names.
const LOGGED_OFFSETS_MAX: usize = 100;

type DescribedTopic = described::DescribeShareGroupOffsetsResponseTopic;

/// Returns each group's start offsets and lag. Both are -1 for a partition that the group has not read.
pub async fn describe(
    session: &Session,
    ledgers: &Ledgers,
    groups: &Coordinator,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut response = DescribeShareGroupOffsetsResponse::default();
    for wanted in once(request.groups, |group| group.group_id.clone()) {
        let group = described::DescribeShareGroupOffsetsResponseGroup::default().with_group_id(wanted.group_id.clone());
        response.groups.push(match described_topics(session, ledgers, groups, wanted).await {
            Ok(topics) => group.with_topics(topics),
            Err(refusal) => group.with_error_code(refusal.code()),
        });
    }
    response
}

async fn described_topics(
    session: &Session,
    ledgers: &Ledgers,
    groups: &Coordinator,
    wanted: DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<DescribedTopic>, Refusal> {
    let group = session.group(&wanted.group_id, AclOperation::Describe)?;
    groups.loaded().await?;
    let positions = if groups.is_share_group(&group) { groups.ledger().positions(&group) } else { BTreeMap::new() };
    let topics: Vec<(TopicName, Vec<i32>)> = match wanted.topics {
        Some(mut topics) => {
            partitions_once(&mut topics, |topic| (&topic.topic_name, &mut topic.partitions), |index| *index);
            topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)).collect()
        }
        None => all_topics(session, groups, &group, &positions),
    };
    let described = topics.into_iter().map(|(name, indexes)| {
        let named = session.topic(&name, AclOperation::Describe);
        let denial = named.as_ref().err().filter(|failure| failure.refusal == Refusal::TopicDenied);
        let partitions = indexes.into_iter().map(|index| {
            let ledger = named.as_ref().ok().map(|named| LedgerId::new(named.topic.id, index as u32));
            let position = ledger.and_then(|ledger| Some((ledger, positions.get(&ledger)?)));
            let lag = position.filter(|_| session.context.version >= LAG_SINCE);
            let lag = lag.and_then(|(ledger, position)| lag::of_group(ledgers, ledger, position));
            let replica = position.and_then(|(ledger, _)| ledgers.consensus.replica(ledger));
            let (code, message) = error(denial);
            described::DescribeShareGroupOffsetsResponsePartition::default()
                .with_partition_index(index)
                .with_start_offset(position.map_or(-1, |(_, position)| position.start()))
                .with_leader_epoch(replica.map_or(-1, |replica| replica.membership().epoch as i32))
                .with_lag(lag.map_or(-1, |records| records as i64))
                .with_error_code(code)
                .with_error_message(message)
        });
        DescribedTopic::default()
            .with_partitions(partitions.collect())
            .with_topic_id(id_of(&named))
            .with_topic_name(name)
    });
    Ok(described.collect())
}

/// The visible topics in which a group has positions, under the names that it uses.
fn all_topics(
    session: &Session,
    groups: &Coordinator,
    group: &str,
    positions: &BTreeMap<LedgerId, SharePosition>,
) -> Vec<(TopicName, Vec<i32>)> {
    let mut partitions = BTreeMap::<TopicId, Vec<i32>>::new();
    positions.keys().for_each(|ledger| partitions.entry(ledger.topic).or_default().push(ledger.partition as i32));
    let mut names_of = topics::listed_names(session, groups, group);
    let topics = partitions.into_iter().flat_map(|(id, indexes)| {
        names_of(id).into_iter().map(move |named| (TopicName(named.name.clone().into()), indexes.clone()))
    });
    topics.collect()
}

/// Moves an empty group, which need not exist, to other offsets.
pub async fn alter(
    session: &Session,
    groups: &Coordinator,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let response = AlterShareGroupOffsetsResponse::default();
    match altered_topics(session, groups, request).await {
        Ok(topics) => response.with_responses(topics),
        Err(failure) => {
            let (code, message) = error(Some(&failure));
            response.with_error_code(code).with_error_message(message)
        }
    }
}

async fn altered_topics(
    session: &Session,
    groups: &Coordinator,
    mut request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<altered::AlterShareGroupOffsetsResponseTopic>, Failure> {
    let group = session.group(&request.group_id, AclOperation::Read)?;
    partitions_once(&mut request.topics, |topic| (&topic.topic_name, &mut topic.partitions), |it| it.partition_index);
    let mut starts = Vec::new();
    let mut logged = Vec::new();
    let topics = request.topics.into_iter().map(|topic| {
        let named = session.topic(&topic.topic_name, AclOperation::Read);
        let partitions = topic.partitions.iter().map(|wanted| {
            let refusal = match &named {
                Err(failure) => Some(failure.refusal),
                Ok(named) if !named.has(wanted.partition_index) || named.is_awaited() => {
                    Some(Refusal::UnknownTopicOrPartition)
                }
                Ok(_) if wanted.start_offset < 0 => Some(Refusal::InvalidRequest),
                Ok(named) => {
                    starts.push((LedgerId::new(named.topic.id, wanted.partition_index as u32), wanted.start_offset));
                    if logged.len() < LOGGED_OFFSETS_MAX {
                        logged.push(format!("{}:{}={}", named.name, wanted.partition_index, wanted.start_offset));
                    }
                    None
                }
            };
            altered::AlterShareGroupOffsetsResponsePartition::default()
                .with_partition_index(wanted.partition_index)
                .with_error_code(refusal.map_or(0, Refusal::code))
        });
        altered::AlterShareGroupOffsetsResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_topic_id(id_of(&named))
            .with_topic_name(topic.topic_name)
    });
    let topics = topics.collect();
    let change = Change::new("group", "reset-offsets", group.as_str()).with("partitions", starts.len());
    let begun = session.begin(change.with("starts", logged));
    begun.end(groups.reset_shares(&group, starts).await.map_err(|refusal| explained(refusal, &group)))?;
    Ok(topics)
}

/// Deletes an empty group's positions in some topics.
pub async fn delete(
    session: &Session,
    groups: &Coordinator,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let response = DeleteShareGroupOffsetsResponse::default();
    match deleted_topics(session, groups, request).await {
        Ok(topics) => response.with_responses(topics),
        Err(failure) => {
            let (code, message) = error(Some(&failure));
            response.with_error_code(code).with_error_message(message)
        }
    }
}

async fn deleted_topics(
    session: &Session,
    groups: &Coordinator,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<deleted::DeleteShareGroupOffsetsResponseTopic>, Failure> {
    let group = session.group(&request.group_id, AclOperation::Delete)?;
    let names = once(request.topics, |topic| topic.topic_name.clone()).into_iter().map(|topic| topic.topic_name);
    let wanted: Vec<_> = names.map(|name| (session.topic(&name, AclOperation::Read), name)).collect();
    let ids: BTreeSet<_> = wanted.iter().flat_map(|(named, _)| named).map(|named| named.topic.id).collect();
    let begun = session.begin(Change::new("group", "delete-offsets", group.as_str()).with("topics", ids.len()));
    let gone = begun.end(groups.delete_shares(&group, ids).await.map_err(|refusal| explained(refusal, &group)))?;
    groups.note(topics::deleted(session, groups, &group, &gone)).await;
    let topics = wanted.into_iter().map(|(named, name)| {
        let unread = || Failure::new(Refusal::UnknownTopicOrPartition, "There is no offset information to delete.");
        let failure =
            named.as_ref().map_or_else(|it| Some(it.clone()), |it| (!gone.contains(&it.topic.id)).then(unread));
        let (code, message) = error(failure.as_ref());
        deleted::DeleteShareGroupOffsetsResponseTopic::default()
            .with_topic_name(name)
            .with_topic_id(id_of(&named))
            .with_error_code(code)
            .with_error_message(message)
    });
    Ok(topics.collect())
}

fn id_of(named: &Result<Authorised<NamedTopic>, Failure>) -> Uuid {
    named.as_ref().map_or(Uuid::nil(), |named| Uuid::from_bytes(named.id().0))
}
