//! Tests how a ledger switches to newer rules, and that it stops at rules which this build does not know.

use super::super::{ApplyError, Partition};
use super::fixture::*;
use bytes::Bytes;
use waybill_types::*;

/// The members stay, and have the next epoch follow these rules.
pub(super) fn votes(epoch: Epoch, rules: Rules) -> Vec<(NodeId, Vec<LedgerEntry>)> {
    let same = Membership { epoch, members: members() };
    let next = Reconfiguration { left: vec![rules.as_node()], ..same.into() };
    [OWNER, READER, WRITER].map(|origin| (origin, vec![LedgerEntry::Reconfigure(next.clone())])).to_vec()
}

fn rules_around(partition: &Partition, height: Height) -> [Option<Rules>; 2] {
    [height, height + 1].map(|height| partition.rules_at(height))
}

#[test]
fn newer_rules_begin_behind_the_block_that_decides_on_them_and_never_end() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let origins = replica.partition.origins();
    assert_eq!(replica.partition.rules(), Some(Rules::FIRST));
    let applied = replica.apply(bodies.body(false, votes(2, Rules::NEWEST)));
    assert_eq!(applied.outcomes, [Outcome::Recorded, Outcome::Recorded, Outcome::Reconfigured]);
    assert_eq!(rules_around(&replica.partition, 2), [Rules::FIRST, Rules::NEWEST].map(Some));
    assert_eq!(replica.partition.origins(), origins, "nobody has left");

    let applied = replica.apply(bodies.body(false, votes(3, Rules::FIRST)));
    assert!(applied.next_membership.is_some());
    assert_eq!(rules_around(&replica.partition, 3), [Some(Rules::NEWEST); 2]);
    assert_eq!(replica.reader.rules(), Some(Rules::NEWEST));
    replica.recover();
    assert_eq!(rules_around(&replica.partition, 2), [Rules::FIRST, Rules::NEWEST].map(Some), "after a restart");
}

#[test]
fn rules_that_this_program_does_not_know_stop_the_ledger_with_the_release_that_it_takes() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let unknown: Rules = "9.3".parse().unwrap();
    replica.apply(bodies.body(false, votes(2, unknown)));
    let error = replica.partition.apply(3, Bytes::new()).unwrap_err();
    assert!(matches!(error, ApplyError::NewerRules(rules) if rules == unknown), "{error}");
    assert!(error.to_string().ends_with("install Waybill 9.3 or later"), "{error}");
}
