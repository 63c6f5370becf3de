//! Describes consumer groups and share groups, for the web page and `waybill group`.
//!
//! Every node can answer, not only the coordinator. Callers must filter out what their user may not see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_broker::broker::Broker;
use waybill_broker::groups::coordinator::SavedMember;
use waybill_observe::lag::{Backlog, PartitionBacklog, Reader};
use waybill_types::Offset;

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

/// A partition for which the group has committed an offset, or that is assigned to one of its members.
#[derive(Default)]
pub struct Place<'a> {
    /// The committed offset or, for a share group, the start offset.
    pub committed: Option<Offset>,
    /// The lag in this partition, or `None` if the group has not committed.
    pub backlog: Option<PartitionBacklog>,
    /// The members that the partition is assigned to. Only a share group can have several.
    pub members: Vec<&'a str>,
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
    /// Returns the group's lag in records, summed over its topics.
    pub fn lag(&self) -> u64 {
        self.backlogs.iter().map(|backlog| backlog.records).sum()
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
        for (topic, it) in self.backlogs.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it))) {
            let committed = committed.get(&(topic.topic, it.partition)).copied();
            places.insert(
                (&topic.topic_name, it.partition),
                Place { committed, backlog: Some(*it), members: Vec::new() },
            );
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
