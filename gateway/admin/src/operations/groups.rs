//! This module serves the requests that `waybill group` sends.
//!
//! Any node can describe groups, as the web page does. Only the coordinator can change them.

use super::kafka;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question};
use crate::groups::{self, Group};
use crate::reply::{Refused, refused};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct;
use waybill_kafka::api::direct::{AdminChange, ChangeError, Position};
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_observe::lag;
use waybill_observe::lag::{Backlog, Reader};
use waybill_tasks::blocking;
use waybill_types::Offset;

/// Asks for the groups that the user may describe, sorted by name. Their lag can be two seconds old.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct List {}

/// Asks for one group, with its current lag. Needs `Describe` on the group. Topics that the user may not describe are
/// left out.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Describe {
    /// The group's id.
    pub group: String,
}

/// Asks which node applies [`Reset`] and [`Delete`]. Needs `Describe` on the group, as Kafka's FindCoordinator does.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FindCoordinator {
    /// The group's id.
    pub group: String,
}

/// Moves a group's offsets in one topic. The group must have no members. Needs `Read` on the group and on the topic.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    /// The group's id. A consumer group is created if there is no such group.
    pub group: String,
    /// The topic, by any of its names.
    pub topic: String,
    /// The partition to reset, or `None` for all.
    pub partition: Option<i32>,
    /// The position from which the group will resume.
    pub to: Position,
    /// Whether to make the change. If false, the answer only says what would change.
    pub is_applied: bool,
}

/// Deletes a group without members, and its offsets. Needs `Delete` on it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    /// The group's id.
    pub group: String,
}

/// A group in a list.
#[derive(Serialize, Deserialize)]
pub struct Summary {
    /// The group's id.
    pub group: String,
    /// `consumer` or `share`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Kafka's name for the group's state. A node other than the coordinator reports `Active` for any group with
    /// members.
    pub state: String,
    /// The number of members at the group's last rebalance.
    pub member_count: u64,
    /// The topics in which the group has offsets.
    pub topics: Vec<String>,
    /// The lag in records, or `None` if the group has no offsets.
    pub lag: Option<u64>,
    /// How long the oldest record of the backlog has been waiting.
    pub behind_ms: u64,
}

/// The full description of a group.
#[derive(Serialize, Deserialize)]
pub struct Description {
    /// The fields that a list of groups also has.
    #[serde(flatten)]
    pub summary: Summary,
    /// The members at the group's last rebalance.
    pub members: Vec<Member>,
    /// The partitions for which the group has committed, or that are assigned to a member.
    pub partitions: Vec<Partition>,
}

/// One consumer.
#[derive(Serialize, Deserialize)]
pub struct Member {
    /// The consumer's `group.instance.id` if it has one, and otherwise its member id.
    pub member: String,
    /// The consumer's `client.id`.
    pub client_id: String,
    /// The consumer's IP address.
    pub host: String,
    /// The partitions that are assigned to the consumer, by topic.
    pub assigned: BTreeMap<String, Vec<i32>>,
}

/// A group's position in one partition. The offsets and the lag are `None` until the group commits there.
#[derive(Serialize, Deserialize)]
pub struct Partition {
    /// The topic's usual name, even if a member knows it by another.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
    /// The committed offset or, for a share group, the start offset.
    pub committed_offset: Option<Offset>,
    /// The high watermark.
    pub end_offset: Option<Offset>,
    /// The lag in records.
    pub lag: Option<u64>,
    /// The members that the partition is assigned to. Only a share group can have several.
    pub members: Vec<String>,
}

/// What [`Reset`] changes in one partition.
#[derive(Serialize, Deserialize)]
pub struct Moved {
    /// The topic, as the request named it.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The previous offset, or `None` if the group had not committed.
    pub old_offset: Option<Offset>,
    /// The offset from which the group will resume.
    pub new_offset: Offset,
    /// The high watermark.
    pub end_offset: Offset,
}

/// The answer to [`Reset`].
#[derive(Serialize, Deserialize)]
pub struct Moves {
    /// The number of members. A group cannot be reset while it has any.
    pub member_count: usize,
    /// The change in each partition, ordered by index.
    pub partitions: Vec<Moved>,
}

impl Question for List {
    type Answer = Vec<Summary>;
}

impl Question for Describe {
    type Answer = Description;
}

impl Question for FindCoordinator {
    /// The host and port of the coordinator's listener, or `None` if the node that was asked is the coordinator.
    type Answer = Option<(String, u16)>;
}

impl Question for Reset {
    type Answer = Moves;
}

impl Question for Delete {
    type Answer = ();
}

impl AdminCommand for Reset {
    type Done = Moves;
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, Moves> {
        Box::pin(reset(authorised, self))
    }
}

impl AdminCommand for Delete {
    type Done = ();
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, ()> {
        kafka::apply(authorised, AdminChange::DeleteGroup(self.group))
    }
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

async fn reset(Authorised { broker, session, .. }: Authorised, asked: Reset) -> Result<Moves, ChangeError> {
    let Reset { group, topic, partition, to, is_applied } = asked;
    let before = broker.ledgers.organisation().committed_all(&group);
    let reset = direct::OffsetReset { group: group.clone(), topic: topic.clone(), partition, to };
    let located = direct::reset(&broker, &session, reset, is_applied).await?;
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
