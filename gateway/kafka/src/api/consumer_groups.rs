//! This module serves ConsumerGroupHeartbeat and ConsumerGroupDescribe, versions 0 and 1.
//!
//! They make up the consumer protocol of KIP-848. The group logic is in [`waybill_groups::consumer`].

use crate::api::together::once;
use crate::api::{operations, random_id};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, GroupId, TopicName, consumer_group_describe_response as described,
    consumer_group_heartbeat_response as told,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_broker::groups::topics;
use waybill_groups::consumer::{AWAY, Assignor, ConsumerHeartbeat, JOINING, Member, Partitions, State};
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::pattern;
use waybill_types::{LedgerId, TopicId};

/// The first version whose members make their own ids (KIP-1082).
const OWN_ID_SINCE: i16 = 1;
/// The maximum length of a member id, an instance id or a rack, in bytes.
const NAME_BYTES_MAX: usize = 1024;

/// Tells a member its epoch, and its partitions if they have changed.
pub async fn heartbeat(
    session: &Session,
    groups: &Coordinator,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    answer(session, groups, request).await.unwrap_or_else(|Failure { refusal, reason }| {
        ConsumerGroupHeartbeatResponse::default()
            .with_error_code(refusal.code())
            .with_error_message(reason.map(Into::into))
    })
}

async fn answer(
    session: &Session,
    groups: &Coordinator,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Failure> {
    let group = session.group(&request.group_id, AclOperation::Read)?;
    check(session.context.version, &request).map_err(|reason| Failure::new(Refusal::InvalidRequest, reason))?;
    may_describe(session, request.subscribed_topic_names.iter().flatten().map(|name| name.as_str()))?;
    let timing = groups.timing(&group);
    let beat = ConsumerHeartbeat { session_timeout_ms: timing.session_timeout_ms as u32, ..beat_of(session, request)? };
    let member_id = beat.member_id.clone();
    let note = topics::subscribed(session, &group, beat.names.iter().flatten().map(String::as_str));
    let told = groups.beat(&group, beat, Box::new(session.clone())).await.map_err(|refusal| match refusal {
        Refusal::UnknownGroup => Failure::new(
            refusal,
            "the group is a share group, or its members are not consumers: choose another group.id",
        ),
        Refusal::UnsupportedVersion => {
            Failure::new(refusal, "group.protocol=consumer needs rules 0.2: upgrade every node of the network")
        }
        Refusal::Group(error) => Failure::new(refusal, error),
        _ => refusal.into(),
    })?;
    groups.note(note).await;
    let response =
        ConsumerGroupHeartbeatResponse::default().with_member_id(Some(member_id.into())).with_member_epoch(told.epoch);
    Ok(response
        .with_heartbeat_interval_ms(timing.heartbeat_interval_ms as i32)
        .with_assignment(told.assignment.map(assignment)))
}

fn check(version: i16, request: &ConsumerGroupHeartbeatRequest) -> Result<(), &'static str> {
    let is_joining = request.member_epoch == JOINING;
    let mut names =
        [Some(&request.member_id), request.instance_id.as_ref(), request.rack_id.as_ref()].into_iter().flatten();
    let mistakes = [
        (request.group_id.is_empty(), "the group id is empty"),
        (request.member_id.is_empty() && (!is_joining || version >= OWN_ID_SINCE), "the member id is empty"),
        (request.instance_id.as_deref() == Some(""), "the instance id is empty"),
        (names.any(|name| name.len() > NAME_BYTES_MAX), "member id, instance id and rack may have 1,024 bytes each"),
        (request.member_epoch < AWAY, "the member epoch is not valid"),
        (is_joining && request.rebalance_timeout_ms < 0, "a member must join with its rebalance time-out"),
        (
            is_joining && request.topic_partitions.iter().any(|owned| !owned.is_empty()),
            "a member must join without partitions",
        ),
        (
            is_joining && request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none(),
            "a member must join with topics or a pattern",
        ),
    ];
    mistakes.into_iter().find(|(is_made, _)| *is_made).map_or(Ok(()), |(_, reason)| Err(reason))
}

/// Fails if the client is denied access to any of these topics. A topic that does not exist is not an error.
pub(super) fn may_describe<'a>(session: &Session, names: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let mut failures = names.filter_map(|name| session.topic(name, AclOperation::Describe).err());
    failures.find(|failure| failure.refusal == Refusal::TopicDenied).map_or(Ok(()), Err)
}

fn beat_of(session: &Session, request: ConsumerGroupHeartbeatRequest) -> Result<ConsumerHeartbeat, Failure> {
    request.subscribed_topic_regex.as_deref().map(pattern::compile).transpose()?;
    let unknown = || Failure::new(Refusal::UnknownAssignor, "group.remote.assignor must be uniform or range");
    let owned = request.topic_partitions.or((request.member_epoch == JOINING).then(Vec::new)).map(|topics| {
        let partitions = topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| LedgerId::new(TopicId(topic.topic_id.into_bytes()), *index as u32))
        });
        partitions.collect()
    });
    let text = |text: StrBytes| text.to_string();
    Ok(ConsumerHeartbeat {
        member_id: if request.member_id.is_empty() { random_id()?.to_string() } else { text(request.member_id) },
        epoch: request.member_epoch,
        instance_id: request.instance_id.map(text),
        rack: request.rack_id.map(text),
        client_id: session.context.client_id.to_string(),
        client_host: session.context.client_host(),
        rebalance_timeout_ms: u32::try_from(request.rebalance_timeout_ms).ok(),
        names: request.subscribed_topic_names.map(|names| names.into_iter().map(|name| text(name.0)).collect()),
        pattern: request.subscribed_topic_regex.map(text),
        assignor: request.server_assignor.map(|name| Assignor::named(&name).ok_or_else(unknown)).transpose()?,
        owned,
        ..ConsumerHeartbeat::default()
    })
}

fn assignment(partitions: Partitions) -> told::Assignment {
    let topics = by_topic(partitions).into_iter();
    let topics = topics.map(|(id, its)| told::TopicPartitions::default().with_topic_id(id).with_partitions(its));
    told::Assignment::default().with_topic_partitions(topics.collect())
}

pub(super) fn by_topic(partitions: Partitions) -> BTreeMap<Uuid, Vec<i32>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for ledger in partitions {
        topics.entry(Uuid::from_bytes(ledger.topic.0)).or_default().push(ledger.partition as i32);
    }
    topics
}

/// Describes each group. A classic group is reported as not found, which makes clients fall back to DescribeGroups.
pub async fn describe(
    session: &Session,
    groups: &Coordinator,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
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
    ConsumerGroupDescribeResponse::default().with_groups(described.collect())
}

/// What ConsumerGroupDescribe and ShareGroupDescribe say about one group. Their responses have these same fields, but
/// in unrelated types.
pub(super) struct GroupAnswer<G> {
    pub name: GroupId,
    /// The group's description, which is empty if there is an error.
    pub group: G,
    pub error_code: i16,
    pub error_message: Option<StrBytes>,
    /// The operations on the group that the client may perform.
    pub operations: i32,
}

/// Describes each named group once. A group that cannot be described gets an error, and does not affect the others.
pub(super) async fn describe_each<G: Default, F: Future<Output = Result<G, Failure>>>(
    session: &Session,
    names: Vec<GroupId>,
    asks_operations: bool,
    describe: impl Fn(GroupId) -> F,
) -> Vec<GroupAnswer<G>> {
    let mut answers = Vec::new();
    for name in once(names, Clone::clone) {
        answers.push(match describe(name.clone()).await {
            Ok(group) => {
                let operations =
                    if asks_operations { operations::on_group(session, &name) } else { operations::NOT_ASKED };
                GroupAnswer { name, group, error_code: 0, error_message: None, operations }
            }
            Err(Failure { refusal, reason }) => GroupAnswer {
                name,
                group: G::default(),
                error_code: refusal.code(),
                error_message: reason.map(Into::into),
                operations: operations::NOT_ASKED,
            },
        });
    }
    answers
}

async fn described_group(
    session: &Session,
    groups: &Coordinator,
    name: &GroupId,
) -> Result<described::DescribedGroup, Failure> {
    let state = groups.describe_consumers(&session.group(name, AclOperation::Describe)?).await?;
    let state = state.ok_or_else(|| Failure::new(Refusal::UnknownGroup, format!("Group {} not found.", name.0)))?;
    let members: Vec<_> = state
        .members
        .iter()
        .map(|(id, member)| described_member(&state, member).with_member_id(id.clone().into()))
        .collect();
    let topics = members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment])
        .flat_map(|assigned| &assigned.topic_partitions);
    // The usual error message would reveal the topic's name.
    may_describe(session, BTreeSet::from_iter(topics.map(|topic| topic.topic_name.as_str())).into_iter())
        .map_err(Refusal::from)?;
    let group = described::DescribedGroup::default()
        .with_group_state(state.name().into())
        .with_assignor_name(state.assignor().name().into());
    Ok(group.with_group_epoch(state.epoch).with_assignment_epoch(state.assignment_epoch).with_members(members))
}

fn described_member(state: &State, member: &Member) -> described::Member {
    let assignment = |partitions| {
        let topics = state.by_topic(member, partitions).map(|(topic, indexes)| {
            described::TopicPartitions::default()
                .with_topic_id(Uuid::from_bytes(topic.id.0))
                .with_topic_name(TopicName(topic.name.clone().into()))
                .with_partitions(indexes)
        });
        described::Assignment::default().with_topic_partitions(topics.collect())
    };
    let interest = state.interest(member);
    described::Member::default()
        .with_instance_id(member.instance_id.clone().map(Into::into))
        .with_rack_id(member.rack.clone().map(Into::into))
        .with_member_epoch(member.epoch)
        .with_client_id(member.client_id.clone().into())
        .with_client_host(member.client_host.clone().into())
        .with_subscribed_topic_names(interest.names.into_iter().map(|name| TopicName(name.into())).collect())
        .with_subscribed_topic_regex(interest.pattern.map(|(pattern, _)| pattern.into()))
        .with_assignment(assignment(&member.assigned))
        .with_target_assignment(assignment(&member.target))
        .with_member_type(member.classic.is_none().into())
}
