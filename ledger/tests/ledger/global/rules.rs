//! These tests check how the global ledger behaves when the network switches to newer rules.

use super::*;
use waybill_types::{Reconfiguration, Rules};

/// The system ledger with a topic, and then with these rules.
fn following(genesis: &Genesis, rules: Rules) -> Chain {
    let (mut system, _) = story(genesis);
    let same = Membership { epoch: 2, ..genesis.system_membership() };
    let next = Reconfiguration { left: vec![rules.as_node()], ..same.into() };
    let vote = |node| (node, vec![LedgerEntry::Reconfigure(next.clone())]);
    system.execute(START_MS + 9_000, [1, 2, 3].map(vote).to_vec());
    system.certify(&[0, 1, 2]);
    system
}

#[test]
fn the_rules_are_those_of_the_system_ledger() {
    let genesis = four();
    let system = following(&genesis, Rules::NEWEST);
    let archive = Archive::temporary();
    let global = open(&archive, &genesis);
    assert_eq!(global.system().rules(), Rules::FIRST);
    apply(&global, 1, &whole(&system));
    assert_eq!(global.system().rules(), Rules::NEWEST);
    drop(global);
    assert_eq!(open(&archive, &genesis).system().rules(), Rules::NEWEST);
}

#[test]
fn rules_that_this_program_does_not_know_stop_the_node_and_leave_what_is_stored() {
    let genesis = four();
    let unknown: Rules = "9.3".parse().unwrap();
    let system = following(&genesis, unknown);
    let archive = Archive::temporary();
    let global = open(&archive, &genesis);
    apply(&global, 1, &whole(&system));
    let command = Command::Anchor(whole(&system)).to_bytes();
    let refused = global.apply(&[2], &command).unwrap_err();
    assert!(matches!(refused, StoreError::NewerRules(rules) if rules == unknown), "{refused}");
    assert_eq!(global.applied().as_deref(), Some(&1_u64.to_be_bytes()[..]), "a later program goes on from here");
    drop(global);
    let reopened = GlobalLedger::open(archive.clone(), Arc::new(genesis));
    assert!(matches!(reopened, Err(StoreError::NewerRules(rules)) if rules == unknown));
}

#[test]
fn a_topics_ledger_cannot_make_a_node_stop() {
    let genesis = four();
    let (system, mut orders) = story(&genesis);
    let next = Reconfiguration {
        left: vec!["9.3".parse::<Rules>().unwrap().as_node()],
        ..Membership { epoch: 2, ..orders.membership.clone() }.into()
    };
    let vote = |node| (node, vec![LedgerEntry::Reconfigure(next.clone())]);
    orders.execute(START_MS + 9_000, [1, 2, 3].map(vote).to_vec());
    orders.certify(&[0, 1, 2]);
    let archive = Archive::temporary();
    let global = open(&archive, &genesis);
    apply(&global, 1, &whole(&system));
    let height = orders.blocks.len() as u64;
    assert_eq!(apply(&global, 2, &whole(&orders)), Answer::Anchored(height));
    drop(global);
    assert_eq!(open(&archive, &genesis).terms_of(ORDERS_0).unwrap().current().base, height);
}

#[test]
fn what_programs_of_the_rules_in_force_cannot_decode_is_rejected_by_all() {
    for rules in [Rules::FIRST, Rules::NEWEST] {
        let genesis = four();
        let system = following(&genesis, rules);
        let (_, mut orders) = story(&genesis);
        let Some(config) = genesis.system_body().config else { panic!("a configuration") };
        let newer = LedgerEntry::Config(waybill_types::entry::Config { rules: Rules::NEWEST, ..config });
        orders.execute(START_MS + 9_000, vec![(1, vec![newer])]);
        orders.certify(&[0, 1, 2]);
        let global = open(&Archive::temporary(), &genesis);
        apply(&global, 1, &whole(&system));
        match apply(&global, 2, &whole(&orders)) {
            Answer::Anchored(height) => assert_eq!((rules, height), (Rules::NEWEST, orders.blocks.len() as u64)),
            rejected => assert_eq!((rules, reason(rejected)), (Rules::FIRST, (0, Reason::Unproved))),
        }
    }
}
