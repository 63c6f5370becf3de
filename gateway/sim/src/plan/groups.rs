//! Gives a seed's restores what could make a group skip records: groups that the backup lacks, and small gaps.

use super::{Plan, TRADERS};
use crate::Sim;
use crate::system::random;
use waybill_checker::groups::GroupType;
use waybill_checker::topics::Writer;

impl Plan {
    /// Starts a consumer group and a share group with `latest`, at an organisation that has just been backed up.
    pub(super) fn add_late_groups(&self, sim: &mut Sim, organisation: &'static str) {
        // The second topic has no group, since fetches could make up for what a node has not pulled by itself.
        let topics =
            self.topics.iter().enumerate().filter(|(place, topic)| *place != 1 && topic.writer != Writer::Once);
        let mut topics = Vec::from_iter(topics.map(|(_, topic)| topic));
        topics.retain(|topic| TRADERS[topic.site] == organisation || self.readers_of(topic).contains(&organisation));
        for group_type in [GroupType::Consumer, GroupType::Share] {
            if !topics.is_empty() {
                let topic = topics[random(|random| random.below(topics.len()))];
                sim.add_group_at_latest(organisation, topic.name, group_type);
            }
        }
    }
}

/// Returns the option for a restore's gap: the default one, or one that is smaller than a branch can be.
pub(super) fn any_gap() -> &'static str {
    ["", "--gap 1", "--gap 10"][random(|random| random.below(3))]
}
