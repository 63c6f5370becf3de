//! This module implements Kafka's two server-side assignors, which distribute partitions among members.

use super::{Partitions, Topic};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use waybill_types::{LedgerId, codec_enum};

/// A client's `group.remote.assignor`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Assignor {
    /// Balances the number of partitions per member, with as few moves as possible.
    #[default]
    Uniform,
    /// Gives each member a range of each topic's partitions, so that topics with equal partition counts can be joined.
    Range,
}
codec_enum!(Assignor { 1 => Uniform, 2 => Range });

/// The assignor's input: the members' current targets and, for each subscription, its topics and the indexes of its
/// members.
pub(super) struct Demand<'a> {
    pub targets: Vec<&'a Partitions>,
    pub subscriptions: Vec<(&'a [Topic], Vec<usize>)>,
}

/// Topics that the same members subscribe to.
struct Pool<'a> {
    members: BTreeSet<usize>,
    topics: Vec<&'a Topic>,
}

impl Assignor {
    /// The assignor with this name.
    pub fn named(name: &str) -> Option<Self> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns the assignor's name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Each member's next target.
    pub(super) fn assign(self, demand: &Demand) -> Vec<Partitions> {
        let owners = match self {
            Assignor::Uniform => uniform(&pools(demand), &demand.targets),
            Assignor::Range => range(&pools(demand)),
        };
        let mut targets = vec![Partitions::new(); demand.targets.len()];
        for (partition, member) in owners {
            targets[member].insert(partition);
        }
        targets
    }
}

fn pools<'a>(demand: &Demand<'a>) -> Vec<Pool<'a>> {
    let mut by_topic = BTreeMap::new();
    for (place, (topics, _)) in demand.subscriptions.iter().enumerate() {
        for topic in *topics {
            let (newest, places) = by_topic.entry(topic.id).or_insert((topic, Vec::new()));
            *newest = std::cmp::max_by_key(*newest, topic, |topic| topic.partitions);
            places.push(place);
        }
    }
    let mut by_subscriptions: BTreeMap<Vec<usize>, Vec<&Topic>> = BTreeMap::new();
    by_topic.into_values().for_each(|(topic, places)| by_subscriptions.entry(places).or_default().push(topic));
    let members =
        |places: Vec<usize>| places.into_iter().flat_map(|place| &demand.subscriptions[place].1).copied().collect();
    by_subscriptions.into_iter().map(|(places, topics)| Pool { members: members(places), topics }).collect()
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = LedgerId> {
    (0..topic.partitions).map(|index| LedgerId::new(topic.id, index))
}

fn range(pools: &[Pool]) -> HashMap<LedgerId, usize> {
    let mut owners = HashMap::new();
    for Pool { members, topics } in pools {
        for topic in topics {
            let share = |rank: usize| (topic.partitions as usize).saturating_sub(rank).div_ceil(members.len());
            let shares =
                members.iter().enumerate().flat_map(|(rank, member)| std::iter::repeat_n(*member, share(rank)));
            owners.extend(partitions_of(topic).zip(shares));
        }
    }
    owners
}

fn uniform(pools: &[Pool], targets: &[&Partitions]) -> HashMap<LedgerId, usize> {
    let before: HashMap<_, _> = targets
        .iter()
        .enumerate()
        .flat_map(|(member, target)| target.iter().map(move |partition| (*partition, member)))
        .collect();
    let mut shares = Shares { owners: HashMap::new(), loads: vec![0; targets.len()] };
    for pool in pools {
        for partition in pool.topics.iter().copied().flat_map(partitions_of) {
            if let Some(member) = before.get(&partition).filter(|member| pool.members.contains(member)) {
                shares.owners.insert(partition, *member);
                shares.loads[*member] += 1;
            }
        }
    }
    shares.level(pools, usize::MAX);
    // Take partitions from the most loaded members first, so that no member gives up a partition and then needs
    // another.
    let fair = shares.owners.len() / targets.len().max(1);
    for keeps in [fair + 1, fair, 0] {
        while shares.level(pools, keeps) {}
    }
    shares.owners
}

struct Shares {
    owners: HashMap<LedgerId, usize>,
    loads: Vec<usize>,
}

impl Shares {
    /// Moves each partition to its least loaded subscriber if the partition has no owner, or if its owner has more than
    /// `keeps` partitions and at least two more than that subscriber. Returns false if nothing moved.
    fn level(&mut self, pools: &[Pool], keeps: usize) -> bool {
        let mut has_moved = false;
        for pool in pools {
            let mut by_load: BTreeSet<_> = pool.members.iter().map(|member| (self.loads[*member], *member)).collect();
            for partition in pool.topics.iter().copied().flat_map(partitions_of) {
                let Some(&(least, taker)) = by_load.first() else { break };
                if self.owners.get(&partition).is_some_and(|owner| self.loads[*owner] <= keeps.max(least + 1)) {
                    continue;
                }
                let giver = self.owners.insert(partition, taker);
                for (member, load) in
                    giver.map(|giver| (giver, self.loads[giver] - 1)).into_iter().chain([(taker, least + 1)])
                {
                    by_load.remove(&(std::mem::replace(&mut self.loads[member], load), member));
                    by_load.insert((load, member));
                }
                has_moved = true;
            }
        }
        has_moved
    }
}
