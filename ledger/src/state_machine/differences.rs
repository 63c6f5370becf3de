//! What differs between two states of the system ledger, so that a change costs a large network no more than a small one.

use super::{SystemState, Topic};
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_types::LedgerId;

impl SystemState {
    /// The topics that are new or have changed since an earlier state, and those that only it has.
    pub fn topics_differing_from<'a>(&'a self, earlier: &'a SystemState) -> impl Iterator<Item = &'a Arc<Topic>> {
        self.topics.differing(&earlier.topics).filter_map(|id| self.topic(id).or_else(|| earlier.topic(id)))
    }

    /// The partitions whose replicas, learners, origins or settings may have to change because of what has happened since an earlier
    /// state. `None` if that may be any.
    pub fn partitions_concerned_since(&self, earlier: &SystemState) -> Option<BTreeSet<LedgerId>> {
        // A new member has a part only in the topics that have changed with it. Before rules 0.3 it was an origin of every ledger.
        let has_same_nodes = Arc::ptr_eq(self.roster(), earlier.roster())
            || self.rules().know_admissions() && self.roster().only_adds_members_to(earlier.roster());
        let is_alike = has_same_nodes
            && (self.rules(), self.hides_members()) == (earlier.rules(), earlier.hides_members())
            && (&self.consents, &self.modules) == (&earlier.consents, &earlier.modules);
        if !is_alike {
            return None;
        }

        let mut ledgers: BTreeSet<_> = self.topics_differing_from(earlier).flat_map(|topic| topic.ledgers()).collect();
        // A topic says who has not accepted it. Whether they were asked by name, and have declined, is kept elsewhere.
        if !Arc::ptr_eq(&self.responses, &earlier.responses) || !Arc::ptr_eq(&self.access, &earlier.access) {
            ledgers.extend(self.unaccepted_topics().flat_map(|topic| topic.ledgers()));
        }
        if self.moves != earlier.moves {
            let moved = self.moves().chain(earlier.moves()).map(|(ledger, _)| ledger);
            ledgers.extend(moved.filter(|ledger| self.wanted(*ledger) != earlier.wanted(*ledger)));
        }
        Some(ledgers)
    }
}
