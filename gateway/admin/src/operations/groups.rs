//! `waybill group`. Any node describes groups, as the web page does. Only the coordinator changes them.

use crate::dispatch::{Call, Question};
use crate::groups::{self, Group};
use crate::reply::{Refused, refused};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct;
use waybill_kafka::api::direct::{AdminChange, Position, apply};
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_observe::lag;
use waybill_observe::lag::{Backlog, Reader};
use waybill_tasks::blocking;
use waybill_types::Offset;

/// The groups that the user may describe, in the order of their names. Their lag can be two seconds old.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct List {}

/// One group, with its lag as of now. Needs `Describe` on it, and leaves out the topics on which the user lacks that.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Describe {
    /// Its id.
    pub group: String,
}

/// Where [`Reset`] and [`Delete`] are applied. Needs `Describe` on the group, as Kafka's FindCoordinator does.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FindCoordinator {
    /// Its id.
    pub group: String,
}

/// Moves a group without members in one topic. Needs `Read` on both.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    /// Its id. A consumer group is created if there is none.
    pub group: String,
    /// Any of its names.
    pub topic: String,
    /// None for all.
    pub partition: Option<i32>,
    /// Where it goes on.
    pub to: Position,
    /// Without this, the answer only says what would change.
    pub is_applied: bool,
}

/// Deletes a group without members, and its offsets. Needs `Delete` on it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    /// Its id.
    pub group: String,
}

/// A group in a list.
#[derive(Serialize, Deserialize)]
pub struct Summary {
    /// Its id.
    pub group: String,
    /// `consumer` or `share`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Kafka's name for it or, away from the coordinator, `Active` for any group with members.
    pub state: String,
    /// As of its last rebalance.
    pub member_count: u64,
    /// Those in which it has offsets.
    pub topics: Vec<String>,
    /// In records. None if it has no offsets.
    pub lag: Option<u64>,
    /// How long the oldest of those records has been waiting.
    pub behind_ms: u64,
}

/// All about a group.
#[derive(Serialize, Deserialize)]
pub struct Description {
    /// What a list has.
    #[serde(flatten)]
    pub summary: Summary,
    /// As of its last rebalance.
    pub members: Vec<Member>,
    /// Those for which it has committed, or that a member has.
    pub partitions: Vec<Partition>,
}

/// One consumer.
#[derive(Serialize, Deserialize)]
pub struct Member {
    /// Its `group.instance.id`, or else its member id.
    pub member: String,
    /// Its `client.id`.
    pub client_id: String,
    /// Its IP address.
    pub host: String,
    /// Its partitions of each topic.
    pub assigned: BTreeMap<String, Vec<i32>>,
}

/// A group's place in one partition. The offsets and the lag are none until it commits there.
#[derive(Serialize, Deserialize)]
pub struct Partition {
    /// Its usual name.
    pub topic: String,
    /// Its index.
    pub partition: u32,
    /// For a share group, its start offset.
    pub committed_offset: Option<Offset>,
    /// The high watermark.
    pub end_offset: Option<Offset>,
    /// In records.
    pub lag: Option<u64>,
    /// Several only in a share group.
    pub members: Vec<String>,
}

/// What [`Reset`] changes in one partition.
#[derive(Serialize, Deserialize)]
pub struct Moved {
    /// As it was named.
    pub topic: String,
    /// Its index.
    pub partition: i32,
    /// None if the group had none.
    pub old_offset: Option<Offset>,
    /// Where it goes on.
    pub new_offset: Offset,
    /// The high watermark.
    pub end_offset: Offset,
}

/// The answer to [`Reset`].
#[derive(Serialize, Deserialize)]
pub struct Moves {
    /// While the group has members, it cannot be reset.
    pub member_count: usize,
    /// In the order of their indices.
    pub partitions: Vec<Moved>,
}

impl Question for List {
    type Answer = Vec<Summary>;
}

impl Question for Describe {
    type Answer = Description;
}

impl Question for FindCoordinator {
    /// The host and port of its listener, unless it is the node that was asked.
    type Answer = Option<(String, u16)>;
}

impl Question for Reset {
    type Answer = Moves;
}

impl Question for Delete {
    type Answer = ();
}

pub(super) async fn list(Call { broker, session, .. }: Call, List {}: List) -> Result<Vec<Summary>, Refused> {
    let states = groups::states(&broker).await;
    let mut backlogs = broker.lag.snapshot().backlogs.clone();
    backlogs.retain(|backlog| matches!(backlog.reader, Reader::Group(_)) && sees(&session, backlog));
    let all = groups::all(&states, |name| session.may_see(ResourceKind::Group, name), backlogs);
    Ok(all.iter().map(|group| summary(&broker, group)).collect())
}

pub(super) async fn describe(
    Call { broker, session, .. }: Call,
    Describe { group: name }: Describe,
) -> Result<Description, Refused> {
    session.known_group(&name, AclOperation::Describe).map_err(refused)?;
    let live_state = groups::states(&broker).await.remove(&name);
    let live_state = live_state.ok_or_else(|| Refused::not_found(format!("there is no group '{name}'")))?;
    blocking(move || {
        let mut backlogs = lag::measure_group(&broker.naming, &name).map_err(Refused::internal)?;
        backlogs.retain(|backlog| sees(&session, backlog));
        Ok(description(&broker, &session, &Group { name: &name, live_state, backlogs }))
    })
    .await
}

pub(super) async fn find_coordinator(
    Call { broker, session, .. }: Call,
    FindCoordinator { group }: FindCoordinator,
) -> Result<Option<(String, u16)>, Refused> {
    session.known_group(&group, AclOperation::Describe).map_err(refused)?;
    Ok(direct::coordinator(&broker, &session).await?.map(|address| (address.host, address.port)))
}

pub(super) async fn reset(Call { broker, session, .. }: Call, asked: Reset) -> Result<Moves, Refused> {
    let Reset { group, topic, partition, to, is_applied } = asked;
    let before = broker.ledgers.organisation().committed_all(&group);
    let located = direct::reset(&broker, &session, (group.clone(), (topic.clone(), partition), to), is_applied).await?;
    let id = session.visible_name(&topic).map(|named| named.topic.id);
    let before = before.into_iter().filter(|(topic, _, committed)| Some(*topic) == id && committed.offset >= 0);
    let before: BTreeMap<_, _> = before.map(|(_, index, committed)| (index as i32, committed.offset)).collect();
    let partitions = located.into_iter().map(|located| Moved {
        topic: topic.clone(),
        partition: located.partition,
        old_offset: before.get(&located.partition).copied(),
        new_offset: located.offset,
        end_offset: located.end,
    });
    Ok(Moves { member_count: broker.groups.saved_members(&group).len(), partitions: partitions.collect() })
}

pub(super) async fn delete(Call { broker, session, .. }: Call, Delete { group }: Delete) -> Result<(), Refused> {
    Ok(apply(&broker, &session, AdminChange::DeleteGroup(group)).await?)
}

fn sees(session: &Session, backlog: &Backlog) -> bool {
    session.visible_topic(backlog.topic).is_some()
}

fn summary(broker: &Broker, group: &Group) -> Summary {
    Summary {
        group: group.name.into(),
        kind: if broker.groups.is_share_group(group.name) { "share" } else { "consumer" }.into(),
        state: group.state(broker).into(),
        member_count: group.member_count(broker),
        topics: group.backlogs.iter().map(|backlog| backlog.topic_name.clone()).collect(),
        lag: (!group.backlogs.is_empty()).then(|| group.lag()),
        behind_ms: group.age_ms(broker.ledgers.now_ms()),
    }
}

fn description(broker: &Broker, session: &Session, group: &Group) -> Description {
    let usual_name = |topic: &str| {
        let named = session.visible_name(topic).filter(|named| named.has_ledgers())?;
        Some(session.names().last_name_of(&named.topic))
    };
    let members = group.members(broker, usual_name);
    let partitions = group.places(broker, &members).into_iter().map(|((topic, partition), place)| Partition {
        topic: topic.into(),
        partition,
        committed_offset: place.committed,
        end_offset: place.backlog.map(|backlog| backlog.end),
        lag: place.backlog.map(|backlog| backlog.records),
        members: place.members.into_iter().map(Into::into).collect(),
    });
    let partitions = partitions.collect();
    let members = members.into_iter().map(|member| Member {
        member: member.name,
        client_id: member.client_id,
        host: member.client_host.trim_start_matches('/').into(),
        assigned: member.assigned.into_iter().collect(),
    });
    Description { summary: summary(broker, group), members: members.collect(), partitions }
}
