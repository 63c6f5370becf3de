//! This module records which of the organisation's gateways leads each partition for its clients.

use std::collections::BTreeMap;
use waybill_types::{LedgerId, NodeId, codec_struct};

/// How many partitions can have an assignment. Further ones are led by their preferred gateway.
const ASSIGNMENTS_MAX: usize = 1_000_000;

/// A partition's leader, and its last move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The gateway to which clients are directed.
    pub leader: NodeId,
    /// The leader before it; none if the partition has never moved.
    pub former: Option<NodeId>,
    /// The preferred gateway when this was decided.
    pub preferred: NodeId,
    /// When the partition moved, in milliseconds since 1970.
    pub since_ms: u64,
    /// How long after `since_ms` the partition is not moved again because of load.
    pub stay_ms: u64,
    /// Starts at 1 and grows by one with each change.
    pub version: u64,
}
codec_struct!(Assignment { leader, former, preferred, since_ms, stay_ms, version });

/// Replaces or removes a partition's assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderChange {
    /// The partition whose assignment changes.
    pub ledger: LedgerId,
    /// The new assignment, or `None` to remove it. A new assignment is ignored unless it has the next version, so that
    /// neither a retry nor a decision from an outdated view undoes a move.
    pub assignment: Option<Assignment>,
}
codec_struct!(LeaderChange { ledger, assignment });

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Leaders {
    pub(super) assignments: BTreeMap<LedgerId, Assignment>,
}
codec_struct!(Leaders { assignments });

impl Leaders {
    /// Returns for each change whether it is in force now.
    pub(super) fn apply(&mut self, changes: Vec<LeaderChange>) -> Vec<bool> {
        let apply = |LeaderChange { ledger, assignment }| {
            let before = self.assignments.get(&ledger);
            let has_room = before.is_some() || self.assignments.len() < ASSIGNMENTS_MAX;
            let next_version = before.map_or(1, |before| before.version + 1);
            match assignment {
                Some(next) if has_room && next.version == next_version => _ = self.assignments.insert(ledger, next),
                Some(_) => {}
                None => _ = self.assignments.remove(&ledger),
            }
            self.assignments.get(&ledger) == assignment.as_ref()
        };
        changes.into_iter().map(apply).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Answer, Command, Organisation};
    use super::*;
    use waybill_types::{Codec, TopicId};

    #[test]
    fn only_the_next_version_replaces_an_assignment_and_snapshots_keep_it() {
        let organisation = Organisation::new(3).unwrap();
        let ledger = LedgerId::new(TopicId([9; 16]), 2);
        let empty = organisation.snapshot();
        let to = |node, version| {
            let leader = NodeId(node);
            let preferred = NodeId(1);
            Some(Assignment { leader, former: None, preferred, since_ms: 7, stay_ms: 5, version })
        };
        let change = |assignments: &[Option<Assignment>]| {
            let changes = assignments.iter().map(|&assignment| LeaderChange { ledger, assignment }).collect();
            Answer::from_bytes(&organisation.apply(&Command::Leaders(changes).to_bytes())).unwrap()
        };
        let answer = change(&[to(1, 2), to(1, 1), to(2, 2), to(2, 2), to(3, 2), to(1, 1)]);
        assert_eq!(answer, Answer::Leaders(vec![false, true, true, true, false, false]));

        let other = Organisation::new(3).unwrap();
        other.install(&organisation.snapshot()).unwrap();
        assert_eq!(other.assignment(ledger), to(2, 2));

        change(&[None]);
        assert_eq!(organisation.snapshot(), empty, "without assignments earlier releases can read it");
    }
}
