//! Decides which partitions of partners' topics fit into their owners' budgets.
//!
//! The other partitions are *dormant*: they have no replica here. The decision depends only on the system ledger and
//! the organisation ledger, so all of the organisation's nodes agree. A partition does not count against the budget if
//! a client has used its topic, if the organisation votes on it, or if it began before budgets came into force.

use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::organisation::partners::Partners;
use waybill_ledger::state_machine::{SystemState, Topic, described_by};
use waybill_types::{LedgerId, OrgId, TopicId};

/// How much of each partner's budget of partitions is used, and which partitions exceed it.
#[derive(Debug, Default)]
pub struct Following {
    /// For each owner that was looked at, the partitions that count and are followed.
    counted: BTreeMap<OrgId, usize>,
    /// For each owner, the topics with dormant partitions, oldest first.
    pub excess: BTreeMap<OrgId, Vec<TopicId>>,
    dormant: BTreeSet<LedgerId>,
}

impl Following {
    /// Finds the dormant partitions. It looks only at owners whose total number of partitions exceeds their budget, and
    /// most networks have no such owner.
    pub(crate) fn of(system: &SystemState, partners: &Partners, org: &OrgId) -> Self {
        let large = system.partition_counts().filter(|(owner, count)| *count > partners.partitions_max(owner) as usize);
        let large: BTreeSet<&OrgId> = large.map(|(owner, _)| owner).filter(|owner| *owner != org).collect();
        if large.is_empty() {
            return Following::default();
        }
        Following::among(system, partners, org, |owner| large.contains(owner))
    }

    /// For each owner, the partitions that count towards its budget at `org`, and are followed.
    pub fn counted(system: &SystemState, partners: &Partners, org: &OrgId) -> BTreeMap<OrgId, usize> {
        Following::among(system, partners, org, |owner| owner != org).counted
    }

    /// Fills the budgets of the owners that `is_meant` selects, oldest topic first. A topic that does not fit whole
    /// leaves the room to later topics.
    fn among(system: &SystemState, partners: &Partners, org: &OrgId, is_meant: impl Fn(&OrgId) -> bool) -> Self {
        let is_used = |topic: &Topic| partners.used.contains(&described_by(&topic.name).unwrap_or(topic.id));
        let shared =
            system.topics().filter(|topic| is_meant(&topic.owner) && topic.parties().any(|party| party == org));
        let mut topics: Vec<_> = shared.filter(|topic| !is_used(topic)).collect();
        topics.sort_by_key(|topic| (topic.created_height, topic.id));
        let mut following = Following::default();
        for topic in topics {
            let counts = |ledger: &LedgerId| {
                topic.founders(ledger.partition, system.founders()).rules.know_acceptance()
                    && system.planned(topic, ledger.partition).iter().all(|node| system.org_of(*node) != Some(org))
            };
            let ledgers: Vec<_> = topic.ledgers().filter(counts).collect();
            let counted = following.counted.entry(topic.owner.clone()).or_default();
            if *counted + ledgers.len() <= partners.partitions_max(&topic.owner) as usize {
                *counted += ledgers.len();
            } else {
                following.excess.entry(topic.owner.clone()).or_default().push(topic.id);
                following.dormant.extend(ledgers);
            }
        }
        following
    }

    /// Whether a partition is beyond its owner's budget.
    pub fn is_dormant(&self, ledger: LedgerId) -> bool {
        self.dormant.contains(&ledger)
    }
}
