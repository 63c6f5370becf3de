//! These tests cover ledgers whose replicas change.
//!
//! Later blocks must be verified against the replicas that the ledger's own blocks name.

use super::*;
use waybill_ledger::fixture::{equivocation, handed_over, member};
use waybill_types::{Checkpoint, NodeId};

/// Everything of `orders`, one command for each certificate.
fn anchor_all(global: &GlobalLedger, orders: &Chain) {
    let mut from = 0;
    for certificate in &orders.certificates {
        let to = certificate.checkpoint.height as usize;
        let answer = apply(global, to as u64, &anchor(orders, from, to, certificate));
        assert_eq!(answer, Answer::Anchored(to as u64));
        from = to;
    }
}

fn filled_twice(genesis: &Genesis) -> (Archive, GlobalLedger, Chain, Chain) {
    let (system, orders) = handed_over(genesis);
    let archive = Archive::temporary();
    let global = open(&archive, genesis);
    apply(&global, 1, &whole(&system));
    anchor_all(&global, &orders);
    (archive, global, system, orders)
}

#[test]
fn a_ledger_goes_on_under_the_replicas_that_it_has_decided_on() {
    let genesis = four();
    let (system, orders) = handed_over(&genesis);
    let archive = Archive::temporary();
    let global = open(&archive, &genesis);
    assert_eq!(global.membership_of(ORDERS_0), None, "the system ledger does not name it yet");
    apply(&global, 1, &whole(&system));
    let epoch = |global: &GlobalLedger| global.membership_of(ORDERS_0).map(|membership| membership.epoch);
    assert_eq!(epoch(&global), Some(1));
    let [.., last, next] = &orders.certificates[..] else { panic!("too few certificates") };

    assert_eq!(reason(apply(&global, 2, &anchor(&orders, 0, 6, next))), (0, Reason::Unproved), "two epochs at once");
    assert_eq!(apply(&global, 2, &anchor(&orders, 0, 5, last)), Answer::Anchored(5));
    assert_eq!(epoch(&global), Some(2));
    assert_eq!(global.ledgers_joined_by(NodeId(5)), [ORDERS_0]);
    assert_eq!(global.ledgers_joined_by(NodeId(4)), []);

    let old = |index: u8| (index, fixture::sign(NodeId(u32::from(index) + 1), next.checkpoint.text().as_bytes()));
    let by_old_keys = Certificate { signatures: [1, 2, 3].map(old).to_vec(), ..next.clone() };
    let by_the_old = orders.signed(Checkpoint { epoch: 1, ..next.checkpoint.clone() }, &[0, 1, 2]);
    for forged in [by_old_keys, by_the_old] {
        assert_eq!(reason(apply(&global, 3, &anchor(&orders, 5, 6, &forged))), (5, Reason::Unproved));
    }
    assert_eq!(apply(&global, 4, &anchor(&orders, 4, 6, next)), Answer::Anchored(6), "what is here is skipped");
    drop(global);
    let global = open(&archive, &genesis);
    assert_eq!(epoch(&global), Some(2));
    assert_eq!(global.terms_of(ORDERS_0).unwrap().end_of(1), Some(5));
    assert_eq!(global.epochs_of(ORDERS_0).len(), 1);
    assert_eq!(global.membership_of(LedgerId::SYSTEM).unwrap().epoch, 1);
}

#[test]
fn watchers_learn_of_a_reconfiguration_once() {
    let genesis = four();
    let (system, orders) = handed_over(&genesis);
    let global = open(&Archive::temporary(), &genesis);
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    global.subscribe(Box::new(move |_, _| {
        counted.fetch_add(1, Ordering::SeqCst);
    }));
    apply(&global, 1, &whole(&system));
    assert_eq!(calls.load(Ordering::SeqCst), 2);
    anchor_all(&global, &orders);
    assert_eq!(calls.load(Ordering::SeqCst), 3);
    apply(&global, 9, &anchor(&orders, 0, 5, &orders.certificates[3]));
    assert_eq!(calls.load(Ordering::SeqCst), 3, "a repetition changes nothing");
}

#[test]
fn a_snapshot_carries_ledgers_across_their_epochs() {
    let genesis = four();
    let (archive, global, _, mut orders) = filled_twice(&genesis);
    let mut snapshot = Vec::new();
    global.write_snapshot(&mut snapshot).unwrap();
    let fresh = Archive::temporary();
    let copy = open(&fresh, &genesis);
    copy.install_snapshot(&mut snapshot.as_slice()).unwrap();
    assert_eq!(content(&fresh), content(&archive));
    assert_eq!(copy.terms_of(ORDERS_0), global.terms_of(ORDERS_0));
    orders.execute(START_MS + 7_000, vec![(1, vec![send(1, 1)])]);
    let certificate = orders.certify(&[0, 1, 3]);
    assert_eq!(apply(&copy, 9, &anchor(&orders, 6, 7, &certificate)), Answer::Anchored(7));
}

#[test]
fn the_system_ledger_changes_hands_too() {
    let genesis = four();
    let (mut system, _) = story(&genesis);
    let mut members = system.membership.members.clone();
    members[3] = member(5, "newcomer");
    system.vote(START_MS + 5_000, &[2, 3, 4], &members);
    let last = system.certify(&[0, 1, 2]);
    let later = fixture::create_topic("later", TopicId([0xee; 16]), &[1, 2, 3, 4]);
    assert_eq!(system.execute(START_MS + 6_000, vec![(1, vec![later])]), [Outcome::Recorded]);
    let next = system.certify(&[1, 2, 3]);
    let archive = Archive::temporary();
    let global = open(&archive, &genesis);
    assert_eq!(apply(&global, 1, &anchor(&system, 0, 3, &last)), Answer::Anchored(3));
    assert_eq!(apply(&global, 2, &anchor(&system, 3, 4, &next)), Answer::Anchored(4));
    assert_eq!(global.membership_of(LedgerId::SYSTEM).unwrap().members, members);
    assert!(global.topic("later").is_some());
    drop(global);
    assert!(open(&archive, &genesis).topic("later").is_some());
}

#[test]
fn evidence_names_the_member_of_its_own_epoch_once_its_block_is_there() {
    let genesis = four();
    let (system, mut orders) = handed_over(&genesis);
    // Of the first epoch, brought in the second.
    let accusation = equivocation(&orders, 3);
    assert_eq!(orders.execute(START_MS + 7_000, vec![(1, vec![accusation])]), [Outcome::Recorded]);
    orders.certify(&[0, 1, 3]);
    let global = open(&Archive::temporary(), &genesis);
    apply(&global, 1, &whole(&system));
    anchor_all(&global, &orders);
    let recorded: Vec<_> = global.equivocations(None).map(Result::unwrap).collect();
    assert_eq!(recorded.len(), 1);
    assert_eq!(recorded[0].accused.as_ref().map(|accused| accused.node), Some(NodeId(4)));

    // A row of a block that is being written, whose ledger does not show it yet.
    let mut early = recorded[0].clone();
    early.height += 1;
    global.put_equivocation(early.leaf_index + 1, &early);
    assert_eq!(global.equivocations(None).map(Result::unwrap).collect::<Vec<_>>(), recorded);
}

#[test]
fn receipts_of_two_epochs_are_the_same_from_every_source() {
    let genesis = four();
    let (_db, global, system, orders) = filled_twice(&genesis);
    let (mut partition, reader) = partition(&orders);
    for block in &orders.blocks {
        let applied = execute(&mut partition, &block.body);
        assert_eq!((&applied.header, &applied.outcomes), (&block.header, &block.outcomes));
        let certificate = orders.certificates.iter().find(|found| found.checkpoint.height == block.header.height);
        if let Some(certificate) = certificate {
            assert_eq!(applied.checkpoint.as_ref(), Some(&certificate.checkpoint));
            partition.certified(certificate).unwrap();
        }
    }
    for offset in [7, 16] {
        let from_chain = export(&genesis, &system, &orders, "orders", offset).unwrap();
        assert_eq!(from_chain.partition_steps.len(), 1);
        let view = (global.view(LedgerId::SYSTEM), global.view(ORDERS_0));
        assert_eq!(export(&genesis, &view.0, &view.1, "orders", offset).unwrap(), from_chain);
        assert_eq!(export(&genesis, &system, &reader, "orders", offset).unwrap(), from_chain);
    }
}
