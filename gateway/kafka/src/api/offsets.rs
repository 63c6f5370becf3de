//! This module serves OffsetCommit, versions 2 to 10, and OffsetFetch, versions 1 to 10. Offsets are stored on the
//! organisation's own ledger before the response is sent. They then go to the partitions' ledgers as batched `Commit`
//! entries ([`waybill_broker::groups::commits`]).
//!
//! Version 10 has topic ids in place of names. Each of a topic's names has its own id, so an id still tells us which
//! name the client used.

use crate::api::groups::code;
use crate::api::together::partitions_once;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use uuid::Uuid;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::groups::commits::Commits;
use waybill_broker::groups::coordinator::{Coordinator, NO_TOKEN};
use waybill_broker::groups::probes::Probes;
use waybill_broker::groups::restored::Asking;
use waybill_broker::groups::topics;
use waybill_groups::group::{Commit, Identity};
use waybill_ledger::organisation::{
    AclOperation, Answer, Command, CommitOffsets, CommittedOffset, OFFSET_METADATA_BYTES_MAX, OffsetCommit,
    OffsetOutcome, ResourceKind,
};
use waybill_node::backup_ends;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::{NamedTopic, Withdrawal};
use waybill_protocol::error::Refusal;
use waybill_protocol::wire::versions::Api;
use waybill_types::{LedgerId, Offset, TopicId};

/// A partition's index, and either the position of its offset in the ledger command or the reason why it was left out.
type Placed = (i32, Result<usize, Refusal>);
/// A topic's name and its id. Each version of a message carries only one of the two.
type NameAndId = (TopicName, Uuid);

/// For each group, the offsets to answer with in partitions in which it has none.
type Starts = HashMap<GroupId, BTreeMap<LedgerId, Offset>>;

/// The first version of both APIs with topic ids (KIP-848).
const BY_ID_SINCE: i16 = 10;

/// The offsets of a commit request, split into those that can be stored and those that are refused.
pub(super) struct Entries {
    pub entries: Vec<OffsetCommit>,
    /// For each topic of the request and each of its partitions, the position in `entries` or the refusal.
    pub placed: Vec<Vec<Placed>>,
    /// The names that the client knows the topics by.
    pub names: Vec<String>,
}

/// Stores a group's positions.
pub async fn commit(
    session: &Session,
    groups: &Coordinator,
    commits: &Commits,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let identity = Identity {
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(|id| id.to_string()),
        generation: request.generation_id_or_member_epoch,
    };
    let refused = |code: i16| {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            committed_topic(topic).with_partitions(partitions.collect())
        });
        OffsetCommitResponse::default().with_topics(topics.collect())
    };
    let group = match session.group(&request.group_id, AclOperation::Read) {
        Ok(group) => group,
        Err(refusal) => return refused(refusal.code()),
    };
    let is_member = identity.generation >= 0;
    match groups.may_commit(&group, Commit { token: NO_TOKEN, identity }).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => return refused(code(error)),
        Err(refusal) => return refused(refusal.code()),
    }
    tracing::trace!(group = %request.group_id.0, client = %session.context.client_id, "offsets committed");
    let is_by_id = session.context.version >= BY_ID_SINCE;
    let Entries { mut entries, placed, names } = entries(session, groups.now_ms(), &request.topics, is_by_id);
    if !is_member {
        groups.lower_late_commit(&group, &mut entries);
    }
    let command = CommitOffsets { group: request.group_id.to_string(), entries: entries.clone() };
    let outcomes = if entries.is_empty() { Ok(Vec::new()) } else { store(groups, command).await };
    let outcomes = match outcomes {
        Ok(outcomes) => outcomes,
        Err(refusal) => return refused(refusal.code()),
    };
    if outcomes.contains(&OffsetOutcome::Committed) {
        let note = topics::committed(session, &group, names.iter().map(String::as_str));
        groups.note(note).await;
    }
    for (entry, outcome) in entries.iter().zip(&outcomes) {
        // A negative offset clears the position, and is no evidence of consumption.
        if *outcome == OffsetOutcome::Committed && entry.committed.offset >= 0 {
            commits.passed(&request.group_id, entry.topic, entry.partition, entry.committed.offset);
        }
    }
    let topics = request.topics.iter().zip(placed).map(|(topic, placed)| {
        let partitions = placed.into_iter().map(|(index, place)| {
            let outcome = match place {
                // The deletion would have removed this offset anyway. Java's consumer would retry the commit for
                // minutes before it rebalances, so a partner could keep it from reading other partners' topics.
                Err(refusal) if is_deleted_by_partner(session, topic, refusal) => Ok(()),
                place => place.and_then(|place| outcomes.get(place).map_or(Err(Refusal::Internal), refusal_of)),
            };
            let code = outcome.err().map_or(0, Refusal::code);
            OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code)
        });
        committed_topic(topic).with_partitions(partitions.collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

fn is_deleted_by_partner(session: &Session, topic: &OffsetCommitRequestTopic, refusal: Refusal) -> bool {
    match refusal {
        Refusal::UnknownTopicOrPartition => {
            matches!(session.names().withdrawal(&topic.name), Some(Withdrawal::Deleted(_)))
        }
        Refusal::UnknownTopicId => session.names().is_deleted_by_partner(TopicId(topic.topic_id.into_bytes())),
        _ => false,
    }
}

fn committed_topic(asked: &OffsetCommitRequestTopic) -> OffsetCommitResponseTopic {
    OffsetCommitResponseTopic::default().with_name(asked.name.clone()).with_topic_id(asked.topic_id)
}

fn resolve(
    session: &Session,
    name: &str,
    id: Uuid,
    is_by_id: bool,
    operation: AclOperation,
) -> Result<Authorised<NamedTopic>, Refusal> {
    if is_by_id && id.is_nil() {
        return Err(Refusal::UnknownTopicId);
    }
    Ok(session.topic_by_name_or_id(name, id, operation)?)
}

pub(super) fn entries(session: &Session, now_ms: i64, topics: &[OffsetCommitRequestTopic], is_by_id: bool) -> Entries {
    let mut entries = Vec::new();
    let mut placed = Vec::new();
    let mut names = Vec::new();
    for topic in topics {
        let known = resolve(session, &topic.name, topic.topic_id, is_by_id, AclOperation::Read);
        names.push(known.as_ref().map_or_else(|_| topic.name.to_string(), |known| known.name.clone()));
        let mut places = Vec::new();
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let metadata = partition.committed_metadata.as_ref().map(|text| text.to_string()).unwrap_or_default();
            let place = match &known {
                Err(refusal) => Err(*refusal),
                Ok(topic) if !topic.has(index) => Err(Refusal::UnknownTopicOrPartition),
                Ok(_) if metadata.len() > OFFSET_METADATA_BYTES_MAX => Err(Refusal::OffsetMetadataTooLarge),
                Ok(topic) => {
                    let committed = CommittedOffset {
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata,
                        time_ms: now_ms,
                    };
                    entries.push(OffsetCommit { topic: topic.topic.id, partition: index as u32, committed });
                    Ok(entries.len() - 1)
                }
            };
            places.push((index, place));
        }
        placed.push(places);
    }
    Entries { entries, placed, names }
}

async fn store(groups: &Coordinator, command: CommitOffsets) -> Result<Vec<OffsetOutcome>, Refusal> {
    let group = command.group.clone();
    match groups.write(&Command::CommitOffsets(command)).await? {
        Answer::OffsetsCommitted(outcomes) => Ok(outcomes),
        other => {
            tracing::error!(group, answer = ?other, "the organisation's ledger refused the offsets");
            Err(Refusal::CoordinatorUnavailable)
        }
    }
}

fn refusal_of(outcome: &OffsetOutcome) -> Result<(), Refusal> {
    match outcome {
        OffsetOutcome::Committed => Ok(()),
        OffsetOutcome::MetadataTooLarge => Err(Refusal::OffsetMetadataTooLarge),
        other => {
            tracing::warn!(?other, "an offset was not stored");
            Err(Refusal::InvalidRequest)
        }
    }
}

/// One partition's stored position, as needed by both forms of the response.
struct Position {
    index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: StrBytes,
    /// The reason why the position is withheld, if it is.
    refusal: Option<Refusal>,
}

impl Position {
    fn code(&self) -> i16 {
        self.refusal.map_or(0, Refusal::code)
    }
}

/// Reads a group's positions. A partition without a commit has offset -1 and no error, even if the group is unknown.
/// For a time after a restore that [differs](waybill_broker::groups::restored).
///
/// While the ledger is loading after a start, -1 could be wrong and make consumers start over, so they get a retriable
/// error instead.
pub async fn fetch(
    session: &Session,
    ledgers: &Ledgers,
    groups: &Coordinator,
    probes: &Probes,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let loaded = async {
        groups.loaded().await?;
        // The ledger's leader may have acknowledged a write that this node has not applied yet.
        if request.require_stable {
            ledgers.organisation_loaded().await?;
        }
        starts_after_restore(session, ledgers, groups, probes, &request).await
    };
    match loaded.await {
        Ok(starts) => stored(session, ledgers, groups, &starts, request),
        Err(refusal) => {
            failed(session.context.version, request, refusal.code_for(Api::OffsetFetch, session.context.version))
        }
    }
}

/// Decides where groups begin in the named partitions for which they have no offset, if we were restored recently.
async fn starts_after_restore(
    session: &Session,
    ledgers: &Ledgers,
    groups: &Coordinator,
    probes: &Probes,
    request: &OffsetFetchRequest,
) -> Result<Starts, Refusal> {
    let mut starts = Starts::new();
    if !backup_ends::are_in_force(groups.ledger()) {
        return Ok(starts);
    }
    let mut asked = BTreeMap::<&GroupId, BTreeMap<(&TopicName, Uuid), BTreeSet<i32>>>::new();
    for topic in request.topics.iter().flatten() {
        let topics = asked.entry(&request.group_id).or_default();
        topics.entry((&topic.name, Uuid::nil())).or_default().extend(&topic.partition_indexes);
    }
    for group in &request.groups {
        for topic in group.topics.iter().flatten() {
            let topics = asked.entry(&group.group_id).or_default();
            topics.entry((&topic.name, topic.topic_id)).or_default().extend(&topic.partition_indexes);
        }
    }
    let is_by_id = session.context.version >= BY_ID_SINCE;
    for (group, topics) in asked {
        if !session.may_see(ResourceKind::Group, group) || groups.is_share_group(group) {
            continue;
        }
        let noted = groups.ledger().group_topics(group);
        let mut lacking = Vec::new();
        for ((name, id), indexes) in topics {
            let Ok(named) = resolve(session, name, id, is_by_id, AclOperation::Describe) else { continue };
            let lacks = |index: &i32| {
                named.has(*index)
                    && !named.is_awaited()
                    && groups.ledger().committed(group, named.topic.id, *index as u32).is_none_or(|it| it.offset < 0)
                    && topics::first_offset(ledgers, &noted, &named, *index).is_none()
            };
            lacking.extend(indexes.into_iter().filter(lacks).map(|index| (NamedTopic::clone(&named), index)));
        }
        starts.insert(group.clone(), Asking { session, ledgers, groups, probes, group }.prepare(lacking).await?);
    }
    Ok(starts)
}

/// Puts the error where the version expects it: per partition, at the top level, or per group.
fn failed(version: i16, request: OffsetFetchRequest, code: i16) -> OffsetFetchResponse {
    let response = OffsetFetchResponse::default();
    if version >= 8 {
        let groups = request.groups.into_iter();
        let groups =
            groups.map(|group| OffsetFetchResponseGroup::default().with_group_id(group.group_id).with_error_code(code));
        return response.with_groups(groups.collect());
    }
    if version >= 2 {
        return response.with_error_code(code);
    }
    let topics = request.topics.unwrap_or_default().into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().map(|index| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(index)
                .with_committed_offset(-1)
                .with_error_code(code)
        });
        OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect())
    });
    response.with_topics(topics.collect())
}

fn stored(
    session: &Session,
    ledgers: &Ledgers,
    groups: &Coordinator,
    starts: &Starts,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let version = session.context.version;
    if version < 8 {
        if let Err(refusal) = session.group(&request.group_id, AclOperation::Describe) {
            return failed(version, request, refusal.code());
        }
        let wanted = request.topics.map(|mut topics| {
            partitions_once(&mut topics, |topic| (&topic.name, &mut topic.partition_indexes), |index| *index);
            topics.into_iter().map(|topic| ((topic.name, Uuid::nil()), topic.partition_indexes)).collect()
        });
        let topics = positions(session, ledgers, groups, starts, &request.group_id, wanted, request.require_stable)
            .into_iter()
            .map(|((name, _), positions)| {
                let partitions = positions.into_iter().map(|position| {
                    OffsetFetchResponsePartition::default()
                        .with_error_code(position.code())
                        .with_partition_index(position.index)
                        .with_committed_offset(position.offset)
                        .with_committed_leader_epoch(position.leader_epoch)
                        .with_metadata(Some(position.metadata))
                });
                OffsetFetchResponseTopic::default().with_name(name).with_partitions(partitions.collect())
            });
        return OffsetFetchResponse::default().with_topics(topics.collect());
    }
    let groups = without_repeats(request.groups).into_iter().map(|group| {
        if let Err(refusal) = session.group(&group.group_id, AclOperation::Describe) {
            return OffsetFetchResponseGroup::default().with_group_id(group.group_id).with_error_code(refusal.code());
        }
        let wanted = group.topics.map(|topics| {
            topics.into_iter().map(|topic| ((topic.name, topic.topic_id), topic.partition_indexes)).collect()
        });
        let topics = positions(session, ledgers, groups, starts, &group.group_id, wanted, request.require_stable)
            .into_iter()
            .map(|((name, id), positions)| {
                let partitions = positions.into_iter().map(|position| {
                    OffsetFetchResponsePartitions::default()
                        .with_error_code(position.code())
                        .with_partition_index(position.index)
                        .with_committed_offset(position.offset)
                        .with_committed_leader_epoch(position.leader_epoch)
                        .with_metadata(Some(position.metadata))
                });
                OffsetFetchResponseTopics::default()
                    .with_name(name)
                    .with_topic_id(id)
                    .with_partitions(partitions.collect())
            });
        OffsetFetchResponseGroup::default().with_group_id(group.group_id).with_topics(topics.collect())
    });
    OffsetFetchResponse::default().with_groups(groups.collect())
}

/// Removes partitions that a group has already asked for, and repeated requests for all of a group's offsets.
fn without_repeats(mut groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    let mut whole = HashSet::new();
    let mut named = HashMap::<_, HashMap<_, HashSet<i32>>>::new();
    groups.retain_mut(|group| {
        let Some(topics) = &mut group.topics else { return whole.insert(group.group_id.clone()) };
        let named = named.entry(group.group_id.clone()).or_default();
        for topic in topics {
            let named = named.entry((topic.name.clone(), topic.topic_id)).or_default();
            topic.partition_indexes.retain(|index| named.insert(*index));
        }
        true
    });
    groups
}

fn positions(
    session: &Session,
    ledgers: &Ledgers,
    groups: &Coordinator,
    starts: &Starts,
    group: &GroupId,
    wanted: Option<Vec<(NameAndId, Vec<i32>)>>,
    require_stable: bool,
) -> Vec<(NameAndId, Vec<Position>)> {
    let ledger = groups.ledger();
    // As in Kafka, a share group shows no committed offsets.
    let is_share_group = groups.is_share_group(group);
    // Read before the offsets, or a transaction that completes in between would be missed by both.
    let unstable = ledger.txns(|txns| require_stable.then(|| txns.unstable(group))).unwrap_or_default();
    let none =
        |index, refusal| Position { index, offset: -1, leader_epoch: -1, metadata: StrBytes::default(), refusal };
    #[cfg(feature = "misbehave")]
    let none =
        |index, refusal| Position { offset: waybill_node::misbehave::uncommitted_offset(), ..none(index, refusal) };
    let position = |topic: TopicId, index: i32, committed: Option<CommittedOffset>| match committed
        .map(|it| after_gaps(ledgers, LedgerId::new(topic, index as u32), it))
    {
        _ if unstable.contains(&LedgerId::new(topic, index as u32)) => none(index, Some(Refusal::UnstableOffset)),
        Some(committed) => Position {
            index,
            offset: committed.offset,
            leader_epoch: committed.leader_epoch,
            metadata: StrBytes::from_string(committed.metadata),
            refusal: None,
        },
        None => none(index, None),
    };
    if let Some(wanted) = wanted {
        let noted = ledger.group_topics(group);
        let unread = |offset| CommittedOffset { offset, leader_epoch: -1, metadata: String::new(), time_ms: 0 };
        let read = |((name, id), indexes): (NameAndId, Vec<i32>)| {
            let is_by_id = session.context.version >= BY_ID_SINCE;
            let topic = resolve(session, &name, id, is_by_id, AclOperation::Describe);
            // Report a denial as an error. If the group were told that it has no position, it would start over when
            // access returns. The same hazard applies to a topic id that this node does not know yet.
            let refusal = topic.as_ref().err().copied().filter(|refusal| is_by_id || *refusal == Refusal::TopicDenied);
            let positions = indexes.into_iter().map(|index| match &topic {
                Ok(topic) if !is_share_group => {
                    let committed = ledger.committed(group, topic.topic.id, index as u32);
                    let first = || topics::first_offset(ledgers, &noted, topic, index).map(unread);
                    let partition = LedgerId::new(topic.topic.id, index as u32);
                    let start = starts.get(group).and_then(|starts| starts.get(&partition)).copied().map(unread);
                    groups.note_informed(group, partition);
                    position(topic.topic.id, index, start.or(committed).or_else(first))
                }
                _ => none(index, refusal),
            });
            ((name, id), positions.collect())
        };
        return wanted.into_iter().map(read).collect();
    }
    let committed = if is_share_group { Vec::new() } else { ledger.committed_all(group) };
    let mut names_of = topics::listed_names(session, groups, group);
    let mut all = Vec::new();
    for of_topic in committed.chunk_by(|(one, ..), (next, ..)| one == next) {
        let id = of_topic[0].0;
        for named in names_of(id) {
            let positions =
                of_topic.iter().map(|(_, index, committed)| position(id, *index as i32, Some(committed.clone())));
            all.push(((TopicName(named.name.clone().into()), Uuid::from_bytes(named.id().0)), positions.collect()));
        }
    }
    all
}

/// Moves a committed offset past the gap that a takeover has left, if the group has read everything before the gap.
/// Otherwise tools would show the gap as the group's lag.
fn after_gaps(ledgers: &Ledgers, ledger: LedgerId, committed: CommittedOffset) -> CommittedOffset {
    match ledgers.consensus.replica(ledger).map(|replica| replica.reader.after_gaps(committed.offset)) {
        // Drop the leader epoch. The old epoch ends before the new offset, which clients would take for a truncation
        // (KIP-320).
        Some(Ok(offset)) if offset != committed.offset => CommittedOffset { offset, leader_epoch: -1, ..committed },
        _ => committed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic};
    use kafka_protocol::protocol::Encodable;

    #[test]
    fn an_answer_before_groups_are_loaded_is_an_error_in_every_version_and_never_no_offset() {
        let code = Refusal::CoordinatorLoading.code();
        let topic = OffsetFetchRequestTopic::default().with_partition_indexes(vec![0, 1]);
        for version in 1..=10 {
            let request = if version < 8 {
                OffsetFetchRequest::default().with_topics(Some(vec![topic.clone()]))
            } else {
                OffsetFetchRequest::default().with_groups(vec![OffsetFetchRequestGroup::default()])
            };
            let response = failed(version, request, code);
            let of_partitions = response.topics.iter().flat_map(|topic| topic.partitions.iter());
            let codes: Vec<i16> = match version {
                1 => of_partitions.map(|partition| partition.error_code).collect(),
                2..8 => vec![response.error_code],
                _ => response.groups.iter().map(|group| group.error_code).collect(),
            };
            assert!(!codes.is_empty() && codes.iter().all(|found| *found == code), "version {version}: {codes:?}");
            response.encode(&mut BytesMut::new(), version).expect("it can be said in this version");
        }
    }
}
