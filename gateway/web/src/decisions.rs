//! Finds out which node signed each of our grants, and when.
//!
//! The system ledger's state has only the grants themselves, so this module reads the ledger's blocks: all of them the
//! first time, and afterwards only the new ones.

use std::collections::HashMap;
use waybill_ledger::global::{GlobalLedger, StoreError};
use waybill_ledger::state_machine::SystemState;
use waybill_types::access::{Grant, TopicPattern};
use waybill_types::entry::SystemChange;
use waybill_types::{Height, Leaf, LedgerEntry, LedgerId, NodeId, OrgId, Outcome, TopicId};

/// The entry of the system ledger that made a grant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decision {
    pub node: NodeId,
    pub time_ms: u64,
    pub height: Height,
    /// Whether the partner was given access when the topic was created.
    pub at_creation: bool,
}

/// The decisions behind the organisation's current grants and topics.
#[derive(Default)]
pub(crate) struct Decisions {
    read_to: Height,
    grants: HashMap<Grant, Decision>,
    topics: HashMap<TopicId, Decision>,
}

impl Decisions {
    pub fn catch_up(&mut self, global: &GlobalLedger, org: &OrgId) -> Result<(), StoreError> {
        // The version is read first, so the state knows every node that signed one of these blocks.
        let version = global.system_version();
        let system = global.system();
        while let Some(height) = global.next_system_block(self.read_to).filter(|height| *height <= version) {
            let Some(leaves) = global.leaves(LedgerId::SYSTEM, height)? else { break };
            leaves.into_iter().for_each(|leaf| self.note(&system, org, leaf));
            self.read_to = height;
        }
        Ok(())
    }

    pub fn of(&self, system: &SystemState, org: &OrgId, grant: &Grant) -> Option<Decision> {
        let at_creation = || match &grant.topics {
            TopicPattern::Literal(name) => self.topics.get(&system.topic_of(org, name)?.id),
            TopicPattern::Prefixed(_) => None,
        };
        self.grants.get(grant).or_else(at_creation).copied()
    }

    fn note(&mut self, system: &SystemState, org: &OrgId, leaf: Leaf) {
        let (Some((header, _)), LedgerEntry::System(change), Outcome::Recorded) =
            (leaf.origin, leaf.entry, leaf.outcome)
        else {
            return;
        };
        if system.roster().owner(header.origin) != Some(org) {
            return;
        }
        let decision = Decision { node: header.origin, time_ms: leaf.time_ms, height: leaf.height, at_creation: false };
        match change.unnumbered() {
            SystemChange::CreateTopic(topic) => {
                self.topics.insert(topic.id, Decision { at_creation: true, ..decision });
            }
            SystemChange::DeleteTopic(id) => {
                self.topics.remove(id);
            }
            SystemChange::AlterAccess(change) => {
                for grant in &change.removed {
                    self.grants.remove(grant);
                }
                for grant in &change.added {
                    self.grants.entry(grant.clone()).or_insert(decision);
                }
            }
            _ => {}
        }
    }
}
