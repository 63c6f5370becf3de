//! Works out which of the network's changes a node lacks.
//!
//! Checking them against the node's roster is not enough: before rules 0.4, a change [can be valid
//! twice](Roster::check_replay).

use std::collections::BTreeMap;
use waybill_ledger::roster::{ChangeError, Roster};
use waybill_types::{Digest, NetworkChange, Rules};

/// After this many invalid changes the rest of a list is ignored, since each may cost a signature check. Stale changes
/// cost none, and are not counted.
const INVALID_MAX: usize = 16;

/// Returns the changes that `recorded` lacks. Both lists must contain an organisation's changes from its first change
/// on.
///
/// `rules` are the rules in force after the recorded changes. They decide whether a change that is listed an extra time
/// may really have been made again.
pub(crate) fn unrecorded(changes: &[NetworkChange], recorded: &[NetworkChange], rules: Rules) -> Vec<NetworkChange> {
    // Compare changes without their signatures, which may differ between two copies of a change.
    let content = |change: &NetworkChange| change.signed(&Digest::ZERO);
    let mut unmatched = BTreeMap::<_, usize>::new();
    recorded.iter().for_each(|change| *unmatched.entry(content(change)).or_default() += 1);
    let mut lacking = Vec::new();
    for change in changes {
        match unmatched.get_mut(&content(change)) {
            Some(count) if *count > 0 => *count -= 1,
            Some(_) if rules.refuse_replays() => {}
            _ => {
                unmatched.insert(content(change), 0);
                lacking.push(change.clone());
            }
        }
    }
    lacking
}

/// Returns the changes that validly follow this roster, and the roster that results from them.
pub(crate) fn following(roster: &Roster, mut changes: Vec<NetworkChange>) -> (Vec<NetworkChange>, Roster) {
    let mut roster = roster.clone();
    let mut invalid = 0;
    changes.retain(|change| {
        let checked = (invalid < INVALID_MAX).then(|| roster.check(change).map(|()| roster.apply(change)));
        invalid += usize::from(!matches!(checked, Some(Ok(()) | Err(ChangeError::Stale { .. }))));
        checked == Some(Ok(()))
    });
    (changes, roster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::{OrgEntry, OrgId, OrganisationNodes, PublicKey};

    fn changes(revisions: &[u64]) -> Vec<NetworkChange> {
        let org = OrgEntry {
            id: OrgId::new("acme").unwrap(),
            ca_certificate: Default::default(),
            root_key: PublicKey([1; 32]),
        };
        let part = OrganisationNodes { org, nodes: Vec::new() };
        let change = |&revision| NetworkChange { revision, part: part.clone(), role: None, consents: Vec::new() };
        revisions.iter().map(change).collect()
    }

    #[test]
    fn a_recorded_change_counts_again_only_if_it_was_made_again() {
        let recorded = changes(&[1, 2]);
        assert_eq!(unrecorded(&changes(&[1]), &recorded, Rules::THIRD), []);
        assert_eq!(unrecorded(&changes(&[1, 2]), &recorded, Rules::THIRD), []);
        assert_eq!(unrecorded(&changes(&[1, 2, 1, 3]), &recorded, Rules::THIRD), changes(&[1, 3]));
    }

    #[test]
    fn under_rules_0_4_no_change_counts_twice() {
        assert_eq!(unrecorded(&changes(&[1, 2, 1, 3, 4, 3]), &changes(&[1, 2]), Rules::NEWEST), changes(&[3, 4]));
    }
}
