//! Describes consumer groups and share groups, for the web page and `waybill group`.
//!
//! Every node can answer, not only the coordinator. Callers must filter out what their user may not see.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_broker::broker::Broker;
use waybill_broker::groups::coordinator::SavedMember;
use waybill_observe::lag::{Backlog, PartitionBacklog, Reader, Unknown};
use waybill_types::digest::Hasher;
use waybill_types::plural::count;
use waybill_types::{Digest, Offset};

const LIST_WITHIN: Duration = Duration::from_secs(3);

/// Every group by its name, with Kafka's name for its state. The state is known only on the coordinator's node.
pub type States = BTreeMap<String, Option<&'static str>>;

/// A group, with its lag in the topics that the user may see.
pub struct Group<'a> {
    /// The group's id.
    pub name: &'a str,
    /// The group's state from [`States`], if this node coordinates it.
    pub live_state: Option<&'static str>,
    /// The group's backlog in each topic.
    pub backlogs: Vec<Arc<Backlog>>,
}

/// A partition of a topic that the group reads.
#[derive(Default)]
pub struct Place<'a> {
    /// The committed offset or, for a share group, the start offset.
    pub committed: Option<Offset>,
    /// The lag in this partition, or `None` if it is not known.
    pub backlog: Option<PartitionBacklog>,
    /// Why the lag is not known, if the node has tried to measure it.
    pub unknown: Option<Unknown>,
    /// The members that the partition is assigned to. Only a share group can have several.
    pub members: Vec<&'a str>,
}

/// A group's lag over all the partitions that it reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TotalLag {
    /// The lag in records, or `None` if none is known to wait although some may.
    pub records: Option<u64>,
    /// How many partitions `records` leaves out, because their lag is not known.
    pub unknown_partitions: usize,
}

impl TotalLag {
    /// The lag in one topic.
    pub fn of(backlog: &Backlog) -> Self {
        TotalLag {
            records: (!backlog.is_unknown()).then_some(backlog.records),
            unknown_partitions: backlog.unknown.len(),
        }
    }
}

impl fmt::Display for TotalLag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unknown = count(self.unknown_partitions, "partition");
        match (self.records, self.unknown_partitions) {
            (None, 0) => f.write_str("no commit"),
            (None, _) => write!(f, "unknown in {unknown}"),
            (Some(records), 0) => f.write_str(&count(records, "record")),
            (Some(records), _) => write!(f, "{}, and unknown in {unknown}", count(records, "record")),
        }
    }
}

impl Place<'_> {
    /// The high watermark, if this node knows it.
    pub fn end(&self) -> Option<Offset> {
        match self.unknown {
            Some(Unknown::NoPosition { end, .. }) => Some(end),
            _ => self.backlog.map(|backlog| backlog.end),
        }
    }

    /// How many records wait if a group without a position reads the partition from its start.
    pub fn lag_max(&self) -> Option<u64> {
        if let Some(Unknown::NoPosition { records_max, .. }) = self.unknown { Some(records_max) } else { None }
    }
}

/// A partition's lag in words, from [`Place::backlog`] and [`Place::lag_max`].
pub fn lag_in_words(lag: Option<u64>, lag_max: Option<u64>) -> String {
    match (lag, lag_max) {
        (Some(records), _) => records.to_string(),
        (None, Some(records)) => format!("unknown, up to {records}"),
        (None, None) => "unknown".into(),
    }
}

/// Identifies the set of topics in which a group has offsets, so that a deletion can be held to what was shown.
pub fn topics_with_offsets(broker: &Broker, group: &str) -> Digest {
    let positions = broker.ledgers.organisation().positions(group).into_iter();
    let topics: BTreeSet<_> = positions.map(|(ledger, _)| ledger.topic.0).collect();
    Hasher::digest(b"waybill-group-topics", Vec::from_iter(topics).as_flattened())
}

/// Lists all groups, with their states if this node is the coordinator.
pub async fn states(broker: &Broker) -> States {
    // The groups themselves come from the ledger. If the coordinator cannot answer, only their states are unknown.
    let live = match timeout(LIST_WITHIN, broker.groups.list()).await {
        Ok(Ok(live)) => live,
        failed => {
            tracing::debug!(refusal = ?failed.map(|answer| answer.err()), "the coordinator has not listed its groups");
            Vec::new()
        }
    };
    let mut states: States = broker.groups.ledger().groups().into_iter().map(|name| (name, None)).collect();
    states.extend(live.into_iter().map(|group| (group.name, Some(group.state))));
    states
}

/// Returns the groups that `sees` accepts, sorted by name, each with those of `backlogs` that belong to it.
pub fn all(states: &States, sees: impl Fn(&str) -> bool, backlogs: Vec<Arc<Backlog>>) -> Vec<Group<'_>> {
    let visible = states.iter().filter(|(name, _)| sees(name));
    let mut groups: Vec<_> =
        visible.map(|(name, state)| Group { name, live_state: *state, backlogs: Vec::new() }).collect();
    for backlog in backlogs {
        if let Reader::Group(name) = &backlog.reader
            && let Ok(index) = groups.binary_search_by_key(&name.as_str(), |group| group.name)
        {
            groups[index].backlogs.push(backlog);
        }
    }
    groups
}

impl Group<'_> {
    /// Returns the group's lag, summed over its topics. Partitions that are assigned to one of `members`, in a topic
    /// without a backlog, count as unknown.
    pub fn lag(&self, members: &[SavedMember]) -> TotalLag {
        let is_unmeasured = |topic: &String| self.backlogs.iter().all(|backlog| backlog.topic_name != *topic);
        let assigned = members.iter().flat_map(|member| &member.assigned).filter(|(topic, _)| is_unmeasured(topic));
        let unmeasured: BTreeSet<_> =
            assigned.flat_map(|(topic, indices)| indices.iter().map(move |index| (topic, index))).collect();
        let unknown_partitions = unmeasured.len() + self.backlogs.iter().map(|it| it.unknown.len()).sum::<usize>();
        let records = self.backlogs.iter().map(|backlog| backlog.records).sum();
        let is_known = records > 0 || unknown_partitions == 0 && !self.backlogs.is_empty();
        TotalLag { records: is_known.then_some(records), unknown_partitions }
    }

    /// Returns how long the oldest record of the backlog has been waiting.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        self.backlogs.iter().map(|backlog| backlog.age(now_ms).as_millis() as u64).max().unwrap_or(0)
    }

    /// Returns Kafka's name for the group's state. A node other than the coordinator can only report `Empty` or
    /// `Active`.
    pub fn state(&self, broker: &Broker) -> &'static str {
        self.live_state.unwrap_or_else(|| if self.member_count(broker) == 0 { "Empty" } else { "Active" })
    }

    /// Returns the number of members at the group's last rebalance.
    pub fn member_count(&self, broker: &Broker) -> u64 {
        broker.groups.saved_members(self.name).len() as u64
    }

    /// Returns the group's members. A member may know a topic by a different name than the backlogs do, so `usual_name`
    /// translates each assigned topic. Topics for which it returns `None` are left out.
    pub fn members(&self, broker: &Broker, usual_name: impl Fn(&str) -> Option<String>) -> Vec<SavedMember> {
        let mut all = broker.groups.saved_members(self.name);
        for member in &mut all {
            member.assigned.retain_mut(|(topic, _)| usual_name(topic).map(|usual| *topic = usual).is_some());
        }
        all
    }

    /// Returns the group's partitions, keyed by topic and partition index.
    pub fn places<'a>(&'a self, broker: &Broker, members: &'a [SavedMember]) -> BTreeMap<(&'a str, u32), Place<'a>> {
        let committed = broker.ledgers.organisation().committed_all(self.name).into_iter();
        let committed: BTreeMap<_, _> = committed.map(|(topic, index, it)| ((topic, index), it.offset)).collect();
        let mut places = BTreeMap::<(&str, u32), Place>::new();
        for topic in &self.backlogs {
            let known = topic.partitions.iter().map(|backlog| (backlog.partition, Some(*backlog), None));
            let unknown = topic.unknown.iter().map(|(index, why)| (*index, None, Some(*why)));
            for (index, backlog, unknown) in known.chain(unknown) {
                let committed = committed.get(&(topic.topic, index)).copied();
                places.insert((&topic.topic_name, index), Place { committed, backlog, unknown, members: Vec::new() });
            }
        }
        for member in members {
            for (topic, indices) in &member.assigned {
                indices
                    .iter()
                    .for_each(|index| places.entry((topic, *index as u32)).or_default().members.push(&member.name));
            }
        }
        places
    }
}
