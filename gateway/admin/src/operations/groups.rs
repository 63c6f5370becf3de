//! This module serves the requests that `waybill group` sends.
//!
//! Any node can describe groups, as the web page does. Only the coordinator can change them.

use super::kafka;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question};
use crate::groups::{self, Group};
use crate::reply::{Refused, refused};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::groups::coordinator::SavedMember;
use waybill_kafka::api::direct;
use waybill_kafka::api::direct::{Adjustment, AdminChange, ChangeError, Position};
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_observe::lag;
use waybill_observe::lag::{Backlog, Reader};
use waybill_tasks::blocking;
use waybill_types::Offset;
use waybill_types::plural::agreeing;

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
    /// The group's id. The group is created if it does not exist.
    pub group: String,
    /// The topic, by any of its names.
    pub topic: String,
    /// The partition to reset, or `None` for all.
    pub partition: Option<i32>,
    /// The position from which the group will resume.
    pub to: Position,
    /// An offset for each of some partitions. If there are any, they replace `partition` and `to`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub offsets: BTreeMap<i32, Offset>,
    /// Whether the group must be a share group. Otherwise a new group is a consumer group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_share_group: bool,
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
    /// The lag in records, or `None` if the group has no offsets, or if only partitions with an unknown lag may have
    /// records that wait.
    pub lag: Option<u64>,
    /// How many partitions `lag` and `behind_ms` leave out, because their lag is not known.
    #[serde(default)]
    pub lag_unknown_partitions: usize,
    /// The full names of the topics in which the group has offsets, but that are no longer shared with us. All other
    /// fields leave them out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_topics: Vec<String>,
    /// How long the oldest record of the backlog has been waiting. A node always sends a number, which the commands of
    /// release 0.4 need.
    pub behind_ms: Option<u64>,
}

/// The full description of a group.
#[derive(Serialize, Deserialize)]
pub struct Description {
    /// The fields that a list of groups also has.
    #[serde(flatten)]
    pub summary: Summary,
    /// The members at the group's last rebalance.
    pub members: Vec<Member>,
    /// All partitions of the topics in which the group has committed, or that are assigned to a member.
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

/// A group's position in one partition.
#[derive(Serialize, Deserialize)]
pub struct Partition {
    /// The topic's usual name, even if a member knows it by another.
    pub topic: String,
    /// The topic's full name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_name: Option<String>,
    /// The partition's index.
    pub partition: u32,
    /// The committed offset or, for a share group, the start offset.
    pub committed_offset: Option<Offset>,
    /// The high watermark.
    pub end_offset: Option<Offset>,
    /// The lag in records, or `None` if it is not known.
    pub lag: Option<u64>,
    /// If the group has not committed here, how many records wait if it reads the partition from its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_max: Option<u64>,
    /// The members that the partition is assigned to. Only a share group can have several.
    pub members: Vec<String>,
}

/// What [`Reset`] changes in one partition.
#[derive(Serialize, Deserialize)]
pub struct Moved {
    /// The topic, as the request named it.
    pub topic: String,
    /// The topic's full name. A node of release 0.4 leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_name: Option<String>,
    /// The partition's index.
    pub partition: i32,
    /// The previous offset, or `None` if the group had not committed.
    pub old_offset: Option<Offset>,
    /// The offset from which the group will resume.
    pub new_offset: Offset,
    /// The high watermark.
    pub end_offset: Offset,
    /// Why `new_offset` is not what was asked for, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adjusted: Option<Adjustment>,
}

/// The answer to [`Reset`].
#[derive(Serialize, Deserialize)]
pub struct Moves {
    /// The number of members. A group cannot be reset while it has any.
    pub member_count: usize,
    /// The change in each partition, ordered by index.
    pub partitions: Vec<Moved>,
}

/// An offset for each of some partitions of a topic. It is written as in `acme.orders:0=500,1=20`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOffsets {
    /// The topic, by any of its names.
    pub topic: String,
    /// The offsets, by partition.
    pub offsets: BTreeMap<i32, Offset>,
}

impl FromStr for PartitionOffsets {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write a topic and each partition's offset, as in acme.orders:0=500,1=20";
        let (topic, pairs) = text.split_once(':').ok_or(FORM)?;
        let mut offsets = BTreeMap::new();
        for pair in pairs.split(',') {
            let (index, offset) = pair.split_once('=').ok_or(FORM)?;
            let (Ok(index @ 0..), Ok(offset @ 0..)) = (index.trim().parse(), offset.trim().parse()) else {
                return Err(FORM);
            };
            if offsets.insert(index, offset).is_some() {
                return Err("give each partition once");
            }
        }
        Ok(PartitionOffsets { topic: topic.to_owned(), offsets })
    }
}

impl fmt::Display for PartitionOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = Vec::from_iter(self.offsets.iter().map(|(index, offset)| format!("{index}={offset}")));
        write!(f, "{}:{}", self.topic, pairs.join(","))
    }
}

impl Moves {
    /// The new offsets, under the topic's full name. It is `None` for a node of release 0.4, which cannot take them.
    pub fn offsets(&self) -> Option<PartitionOffsets> {
        let topic = self.partitions.first()?.full_name.clone()?;
        Some(PartitionOffsets {
            topic,
            offsets: self.partitions.iter().map(|it| (it.partition, it.new_offset)).collect(),
        })
    }

    /// Says, in one sentence for each reason, where the new offsets are not what was asked for.
    pub fn adjustments(&self) -> Vec<String> {
        let mut adjusted = BTreeMap::<_, Vec<_>>::new();
        for moved in &self.partitions {
            if let Some(why) = moved.adjusted {
                let topic = moved.full_name.as_ref().unwrap_or(&moved.topic);
                adjusted.entry((topic, why)).or_default().push(moved.partition.to_string());
            }
        }
        let sentences = adjusted.into_iter().map(|((topic, why), indices)| {
            format!(
                "In {} {} of {topic}, {why}.",
                agreeing(indices.len(), "partition", "partitions"),
                indices.join(", ")
            )
        });
        sentences.collect()
    }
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
    Ok(all.iter().map(|group| summary(&broker, &session, group, &members(&broker, &session, group))).collect())
}

pub(super) async fn describe(
    Call { broker, session, .. }: Call,
    Describe { group: name }: Describe,
) -> Result<Description, Refused> {
    session.known_group(&name, AclOperation::Describe).map_err(refused)?;
    let live_state = groups::states(&broker).await.remove(&name);
    let live_state = live_state.ok_or_else(|| Refused::not_found(format!("there is no group '{name}'")))?;
    blocking(move || {
        let members = broker.groups.saved_members(&name);
        let assigned = members.iter().flat_map(|member| &member.assigned);
        let assigned = assigned.filter_map(|(topic, _)| Some(session.visible_name(topic)?.topic.id));
        let mut backlogs = lag::measure_group(&broker.naming, &name, assigned).map_err(Refused::internal)?;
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
    let Reset { group, topic, partition, to, offsets, is_share_group, is_applied } = asked;
    let before = broker.ledgers.organisation().committed_all(&group);
    let reset =
        direct::OffsetReset { group: group.clone(), topic: topic.clone(), partition, to, offsets, is_share_group };
    let located = direct::reset(&broker, &session, reset, is_applied).await?;
    let meant = session.look_up(&topic).ok();
    let id = meant.as_ref().map(|meant| meant.topic().id);
    let before = before.into_iter().filter(|(topic, _, committed)| Some(*topic) == id && committed.offset >= 0);
    let before: BTreeMap<_, _> = before.map(|(_, index, committed)| (index as i32, committed.offset)).collect();
    let partitions = located.into_iter().map(|located| Moved {
        topic: topic.clone(),
        full_name: meant.as_ref().map(|meant| meant.topic().full_name().to_string()),
        partition: located.partition,
        old_offset: before.get(&located.partition).copied(),
        new_offset: located.offset,
        end_offset: located.end,
        adjusted: located.adjusted,
    });
    Ok(Moves { member_count: broker.groups.saved_members(&group).len(), partitions: partitions.collect() })
}

fn sees(session: &Session, backlog: &Backlog) -> bool {
    session.visible_topic(backlog.topic).is_some()
}

fn summary(broker: &Broker, session: &Session, group: &Group, members: &[SavedMember]) -> Summary {
    let lag = group.lag(members);
    let positions = broker.ledgers.organisation().positions(group.name).into_iter();
    let committed: BTreeSet<_> = positions.filter(|(_, it)| it.next >= 0).map(|(ledger, _)| ledger.topic).collect();
    let has_offsets = |backlog: &&Arc<Backlog>| committed.contains(&backlog.topic);
    let system = broker.ledgers.system();
    let known = committed.iter().filter_map(|id| system.topic(*id));
    let former =
        known.filter(|topic| session.names().find_by_id(topic.id).is_none() && session.may_see_known(topic.id));
    Summary {
        former_topics: former.map(|topic| topic.full_name().to_string()).collect(),
        group: group.name.into(),
        kind: if broker.groups.is_share_group(group.name) { "share" } else { "consumer" }.into(),
        state: group.state(broker).into(),
        member_count: group.member_count(broker),
        topics: group.backlogs.iter().filter(has_offsets).map(|backlog| backlog.topic_name.clone()).collect(),
        lag: lag.records,
        lag_unknown_partitions: lag.unknown_partitions,
        behind_ms: Some(group.age_ms(broker.ledgers.now_ms())),
    }
}

/// The group's members, with the usual names of the topics that the user may see.
fn members(broker: &Broker, session: &Session, group: &Group) -> Vec<SavedMember> {
    group.members(broker, |topic| {
        let named = session.visible_name(topic).filter(|named| named.has_ledgers())?;
        Some(session.names().last_name_of(&named.topic))
    })
}

fn description(broker: &Broker, session: &Session, group: &Group) -> Description {
    let members = members(broker, session, group);
    let summary = summary(broker, session, group, &members);
    let partitions = group.places(broker, &members).into_iter().map(|((topic, partition), place)| Partition {
        topic: topic.into(),
        full_name: session.visible_name(topic).map(|named| named.topic.full_name().to_string()),
        partition,
        committed_offset: place.committed,
        end_offset: place.end(),
        lag: place.backlog.map(|backlog| backlog.records),
        lag_max: place.lag_max(),
        members: place.members.into_iter().map(Into::into).collect(),
    });
    let partitions = partitions.collect();
    let members = members.into_iter().map(|member| Member {
        member: member.name,
        client_id: member.client_id,
        host: member.client_host.trim_start_matches('/').into(),
        assigned: member.assigned.into_iter().collect(),
    });
    Description { summary, members: members.collect(), partitions }
}
