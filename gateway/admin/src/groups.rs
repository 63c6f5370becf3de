//! What the web page and `waybill group` say about consumer groups and share groups. Every node can tell, and not only the
//! coordinator. Callers leave out what their user may not see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_broker::broker::Broker;
use waybill_broker::groups::coordinator::SavedMember;
use waybill_observe::lag::{Backlog, PartitionBacklog, Reader};
use waybill_types::Offset;

const LIST_WITHIN: Duration = Duration::from_secs(3);

/// Every group by its name, with Kafka's name for its state. Only the coordinator's node knows that.
pub type States = BTreeMap<String, Option<&'static str>>;

/// A group, with its lag in the topics that the user may see.
pub struct Group<'a> {
    /// Its id.
    pub name: &'a str,
    /// From the [`States`].
    pub live_state: Option<&'static str>,
    /// One for each topic.
    pub backlogs: Vec<Arc<Backlog>>,
}

/// A partition for which the group has committed, or that one of its members has.
#[derive(Default)]
pub struct Place<'a> {
    /// For a share group, its start offset.
    pub committed: Option<Offset>,
    /// `None` without a commit.
    pub backlog: Option<PartitionBacklog>,
    /// Several only in a share group.
    pub members: Vec<&'a str>,
}

/// Asks the coordinator, if that is this node.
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

/// The groups that pass the filter, in the order of their names, each with its own among the backlogs.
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
    /// In records, over all its topics.
    pub fn lag(&self) -> u64 {
        self.backlogs.iter().map(|backlog| backlog.records).sum()
    }

    /// How long the oldest of those has been waiting.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        self.backlogs.iter().map(|backlog| backlog.age(now_ms).as_millis() as u64).max().unwrap_or(0)
    }

    /// Kafka's name for its state. Away from the coordinator, a group with members is only known to be `Active`.
    pub fn state(&self, broker: &Broker) -> &'static str {
        self.live_state.unwrap_or_else(|| if self.member_count(broker) == 0 { "Empty" } else { "Active" })
    }

    /// As of its last rebalance.
    pub fn member_count(&self, broker: &Broker) -> u64 {
        broker.groups.saved_members(self.name).len() as u64
    }

    /// Its members, with the topics for which `usual_name` has a name: a member may use another than the backlogs do.
    pub fn members(&self, broker: &Broker, usual_name: impl Fn(&str) -> Option<String>) -> Vec<SavedMember> {
        let mut all = broker.groups.saved_members(self.name);
        for member in &mut all {
            member.assigned.retain_mut(|(topic, _)| usual_name(topic).map(|usual| *topic = usual).is_some());
        }
        all
    }

    /// By topic and partition.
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
