//! This module records the names that a group uses for its topics. It also ensures that a group which starts before a
//! grant still gets all of the topic's records.
//!
//! Such a group has been assigned an empty placeholder, or nothing. Its members would find the real partitions only
//! minutes later (kafka-go never would), and with `auto.offset.reset=latest` they would skip the records written by
//! then. So the group is noted as *early*. It rebalances when the topic arrives, and begins at the start of each
//! partition for which it has committed nothing.

use super::coordinator::Coordinator;
use crate::access::{Authorised, Session};
use kafka_protocol::messages::GroupId;
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::organisation::{EarlyStart, FULL_NAME_BYTES_MAX, GROUP_TOPICS_MAX, GroupTopics, NoteTopics};
use waybill_node::ledgers::Ledgers;
use waybill_node::names::NamedTopic;
use waybill_types::{Offset, TopicId};

/// The note for a member that subscribes to these names.
pub fn subscribed<'a>(session: &Session, group: &str, subscribed: impl Iterator<Item = &'a str>) -> NoteTopics {
    let names = session.names();
    let is_early =
        |name: &&str| name.len() <= FULL_NAME_BYTES_MAX && names.find(name).ok().is_none_or(|it| it.is_awaited());
    let early = subscribed.filter(is_early).take(GROUP_TOPICS_MAX).map(|name| (name.into(), Some(EarlyStart::Waiting)));
    NoteTopics { group: group.into(), early: early.collect(), ..NoteTopics::default() }
}

/// The note for a commit under these names.
pub fn committed<'a>(session: &Session, group: &str, names: impl Iterator<Item = &'a str>) -> NoteTopics {
    let mut note = NoteTopics { group: group.into(), ..NoteTopics::default() };
    for named in names.filter_map(|name| session.visible_name(name)) {
        if named.is_awaited() {
            note.early.insert(named.name.clone(), Some(EarlyStart::Waiting));
        } else {
            note.committed_as.insert(named.topic.id, (named.name != named.known_as).then(|| named.name.clone()));
        }
    }
    note
}

/// The note for a group whose offsets in these topics were deleted.
pub fn deleted(session: &Session, groups: &Coordinator, group: &str, topics: &BTreeSet<TopicId>) -> NoteTopics {
    let names = session.names();
    let noted = groups.ledger().group_topics(group);
    let early = noted.early.keys().filter(|name| names.find(name).is_ok_and(|it| topics.contains(&it.topic.id)));
    let left: BTreeSet<_> = groups.ledger().committed_all(group).into_iter().map(|(topic, ..)| topic).collect();
    NoteTopics {
        group: group.into(),
        committed_as: topics.difference(&left).map(|topic| (*topic, None)).collect(),
        early: early.map(|name| (name.clone(), None)).collect(),
    }
}

/// Rebalances a classic group if a topic has arrived that it waits for. After a failure, the next heartbeat tries
/// again.
pub async fn announce_arrivals(session: &Session, groups: &Coordinator, group: &Authorised<GroupId>) {
    let noted = groups.ledger().group_topics(group);
    let mut early = BTreeMap::new();
    for (name, start) in &noted.early {
        if *start != EarlyStart::Waiting {
            continue;
        }
        let Some(named) = session.names().find(name).ok().filter(NamedTopic::has_ledgers) else { continue };
        if named.topic.owner == *groups.org() {
            early.insert(name.clone(), None);
        } else if groups.cover(group, &named).await == Ok(true) {
            early.insert(name.clone(), Some(EarlyStart::Told));
        }
    }
    groups.note(NoteTopics { group: group.to_string(), early, ..NoteTopics::default() }).await;
}

/// Where an early group begins in a partition. For a topic of our own, its `auto.offset.reset` decides, as in Kafka.
pub fn first_offset(ledgers: &Ledgers, noted: &GroupTopics, named: &NamedTopic, index: i32) -> Option<Offset> {
    let is_partners = named.has_ledgers() && named.topic.owner != ledgers.org;
    let start = || ledgers.partition(&named.topic, index).map_or(0, |it| it.replica.reader.log_start_offset());
    (is_partners && named.has(index) && noted.early.contains_key(&named.name)).then(start)
}

/// Returns a function that gives the names under which a group's offsets in a visible topic are listed. These are the
/// names that its members use or, failing that, the name in its last commit or, failing that, the topic's usual name.
/// Tools match offsets with members by these names. The function may be called only once for each topic.
pub fn listed_names<'a>(
    session: &'a Session,
    groups: &Coordinator,
    group: &str,
) -> impl FnMut(TopicId) -> Vec<Authorised<NamedTopic>> + use<'a> {
    let assigned = groups.saved_members(group).into_iter().flat_map(|member| member.assigned);
    let assigned: BTreeSet<_> = assigned.map(|(name, _)| name).collect();
    let mut used = BTreeMap::<_, Vec<_>>::new();
    for named in assigned.iter().filter_map(|name| session.visible_name(name)) {
        used.entry(named.topic.id).or_default().push(named);
    }
    for (topic, name) in &groups.ledger().group_topics(group).committed_as {
        if let Some(named) = session.visible_name(name).filter(|named| named.topic.id == *topic) {
            used.entry(*topic).or_insert_with(|| vec![named]);
        }
    }
    // Check the id, because a placeholder's id resolves to the topic that has replaced it, and that topic has offsets
    // of its own.
    move |id| {
        used.remove(&id).unwrap_or_else(|| Vec::from_iter(session.visible_topic(id).filter(|it| it.topic.id == id)))
    }
}
