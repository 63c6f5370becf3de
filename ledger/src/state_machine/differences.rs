//! Finds what differs between two states of the system ledger.
//!
//! Callers then need to look only at what has changed, so a change costs a large network no more than a small one.

use super::{SystemState, Topic};
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_types::LedgerId;

impl SystemState {
    /// Lists the topics that were created, changed or removed since the state `earlier`.
    pub fn topics_differing_from<'a>(&'a self, earlier: &'a SystemState) -> impl Iterator<Item = &'a Arc<Topic>> {
        self.topics.differing(&earlier.topics).filter_map(|id| self.topic(id).or_else(|| earlier.topic(id)))
    }

    /// Returns the partitions whose replicas, learners, origins or settings may have to change because of what has
    /// happened since the state `earlier`. Returns `None` if any partition may be affected.
    pub fn partitions_concerned_since(&self, earlier: &SystemState) -> Option<BTreeSet<LedgerId>> {
        // A new member affects only the topics that have changed along with it. Before rules 0.3, it became an origin
        // of every ledger.
        let has_same_nodes = Arc::ptr_eq(self.roster(), earlier.roster())
            || self.rules().know_admissions() && self.roster().only_adds_members_to(earlier.roster());
        let is_alike = has_same_nodes
            && (self.rules(), self.hides_members()) == (earlier.rules(), earlier.hides_members())
            && (&self.consents, &self.modules) == (&earlier.consents, &earlier.modules);
        if !is_alike {
            return None;
        }

        let mut ledgers: BTreeSet<_> = self.topics_differing_from(earlier).flat_map(|topic| topic.ledgers()).collect();
        // A topic lists the partners that have not accepted it. Whether a grant names them, and whether they have
        // declined, is kept outside the topic, so a change to either may affect all such topics.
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
