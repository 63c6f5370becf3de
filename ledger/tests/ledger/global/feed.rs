//! These tests cover nodes whose copy of the global ledger is ahead of Raft, and private topics.

use super::cut::{ALL, cut, install, proved};
use super::parties::{tell, tells_of_batches};
use super::*;
use waybill_ledger::fixture::{advance, among_parties, create_orders, four_upgraded, handed_over};
use waybill_ledger::state_machine::home::{Home, HomeCommand, HomeStep};
use waybill_receipts::audit::{self, AuditError, PermissionQuery};
use waybill_receipts::receipt::ExportError;
use waybill_types::NodeId;

/// Feeds a node what it lacks of a chain, up to a height.
pub(super) fn feed(global: &GlobalLedger, chain: &Chain, last: Height) {
    for certificate in &chain.certificates {
        let from = global.whole_height(chain.ledger);
        let to = certificate.checkpoint.height;
        if from < to && to <= last {
            assert_eq!(global.feed(&anchor(chain, from as usize, to as usize, certificate)).unwrap(), Ok(to));
        }
    }
}

/// The first node shares all that it has of a ledger, and all answer alike.
fn share(nodes: &[&GlobalLedger], ledger: LedgerId) {
    while let Some(command) = nodes[0].next_command(ledger, nodes[0].shared_height(ledger)).unwrap() {
        let answers: Vec<_> = nodes.iter().map(|node| tell(node, 1, command.clone())).collect();
        assert!(
            answers.iter().all(|answer| *answer == Answer::Anchored(nodes[0].shared_height(ledger))),
            "{answers:?}"
        );
    }
    assert!(!nodes[0].has_unshared(ledger).unwrap());
}

fn snapshot(global: &GlobalLedger) -> Vec<u8> {
    let mut snapshot = Vec::new();
    global.write_snapshot(&mut snapshot).unwrap();
    snapshot
}

#[test]
fn a_node_has_receipts_without_raft_and_shares_its_blocks_later() {
    for (story, is_for_all) in [(handed_over as fn(&Genesis) -> _, true), (among_parties, false)] {
        let genesis = four();
        let ours = Archive::temporary();
        let theirs = Archive::temporary();
        let (system, orders) = story(&genesis);
        let ahead = open(&ours, &genesis);
        let other = open(&theirs, &genesis);
        [&system, &orders].into_iter().for_each(|chain| feed(&ahead, chain, Height::MAX));
        let ahead = open(&ours, &genesis);
        assert!(proved(&ahead, 16).is_some() && ahead.has_unshared(ORDERS_0).unwrap());
        assert_eq!((snapshot(&ahead), ahead.next_command(ORDERS_0, 0).unwrap()), (snapshot(&other), None));
        [LedgerId::SYSTEM, ORDERS_0].into_iter().for_each(|ledger| share(&[&ahead, &other], ledger));
        assert_eq!((other.height(ORDERS_0), other.membership_of(ORDERS_0)), (6, ahead.membership_of(ORDERS_0)));
        assert_eq!(tells_of_batches(&theirs), is_for_all);
        let new = open(&Archive::temporary(), &genesis);
        install(&ahead, &new);
        assert_eq!(new.ledgers(), other.ledgers());
    }
}

#[test]
fn a_node_that_is_ahead_accepts_only_what_the_others_do() {
    let genesis = four();
    let (system, orders) = handed_over(&genesis);
    let [ahead, other] = [(); 2].map(|()| open(&Archive::temporary(), &genesis));
    [&system, &orders].into_iter().for_each(|chain| feed(&ahead, chain, Height::MAX));
    let heights = |new: &Anchor| {
        [&ahead, &other].map(|node| match apply(node, 1, new) {
            Answer::Anchored(height) => Some(height),
            Answer::Rejected(_) => None,
        })
    };
    let good = anchor(&orders, 0, 4, &orders.certificates[2]);
    assert_eq!(heights(&anchor(&system, 0, 1, &system.certificates[0])), [Some(1); 2]);
    assert_eq!(heights(&good), [None; 2], "the shared part of the system ledger lacks the topic");
    assert_eq!(heights(&whole(&system)), [Some(2); 2]);
    let mut unsigned = good.clone();
    let mut altered = good.clone();
    unsigned.certificate.signatures.pop();
    altered.blocks[1].outcomes[0] = Outcome::Recorded;
    for forged in [unsigned, altered, anchor(&orders, 1, 4, &good.certificate), whole(&orders)] {
        assert_eq!(heights(&forged), [None; 2]);
    }
    assert_eq!(heights(&good), [Some(4); 2]);
    assert_eq!([ahead.shared_height(ORDERS_0), ahead.height(ORDERS_0)], [4, 6]);
}

#[test]
fn blocks_are_not_cut_before_they_are_shared_although_raft_has_not_brought_their_topic_yet() {
    let genesis = four_upgraded();
    let (system, mut orders) = handed_over(&genesis);
    orders.execute(START_MS + 7_000, vec![(1, vec![advance(16)])]);
    orders.certify(&[0, 1, 2]);
    let [ahead, other] = [(); 2].map(|()| open(&Archive::temporary(), &genesis));
    [&system, &orders].into_iter().for_each(|chain| feed(&ahead, chain, Height::MAX));
    for ledger in [LedgerId::SYSTEM, ORDERS_0] {
        assert_eq!(cut(&ahead, "acme", ALL), 0, "before {ledger} is shared");
        share(&[&ahead, &other], ledger);
    }
    assert_eq!([&ahead, &other].map(|node| cut(node, "acme", ALL)), [16; 2]);
}

#[test]
fn a_private_topic_reaches_nobody_until_it_is_published_even_if_it_was_cut_meanwhile() {
    let genesis = Genesis { rules: Rules::NEWEST, ..four() };
    let mut system = Chain::system(&genesis);
    let mut home = Home::default();
    let LedgerEntry::System(SystemChange::CreateTopic(mut create)) = create_orders(&[1]) else { panic!("no topic") };
    (create.readers, create.writers) = Default::default();
    let step = HomeStep::Change(SystemChange::CreateTopic(create));
    home.apply(HomeCommand { owner: org("acme"), node: NodeId(1), time_ms: START_MS, forwarded: 0, step });
    let mut published = Chain::system(&genesis);
    let publish = LedgerEntry::System(SystemChange::PublishTopic(home.publication(ORDERS).unwrap()));
    assert_eq!(published.execute(START_MS + 9_000, vec![(1, vec![publish])]), [Outcome::Recorded]);
    published.certify(&[0, 1, 2]);
    let mut orders = Chain::partition(&genesis, &published, ORDERS_0);
    for (second, entry) in (1..).zip([send(1, 5), send(1, 5), advance(5)]) {
        orders.execute(START_MS + 1_000 * second, vec![(1, vec![entry])]);
        orders.certify(&[0]);
    }

    let [owner, other, new] = [(); 3].map(|()| open(&Archive::temporary(), &genesis));
    system.certify(&[0, 1, 2]);
    feed(&owner, &system, 1);
    share(&[&owner, &other], LedgerId::SYSTEM);
    owner.follow_home(Arc::new(home));
    feed(&owner, &orders, Height::MAX);
    assert_eq!(cut(&owner, "acme", ALL), 5);
    assert_eq!((owner.next_command(ORDERS_0, 0).unwrap(), snapshot(&owner)), (None, snapshot(&other)));
    let exported = export(&genesis, &owner.view(LedgerId::SYSTEM), &owner.view(ORDERS_0), "orders", 7);
    assert!(matches!(exported, Err(ExportError::AtHome(_))), "{exported:?}");
    let permissions = audit::permissions(&owner, &PermissionQuery { topic: Some("orders".into()), at_ms: None });
    assert!(matches!(permissions, Err(AuditError::AtHome(_))), "{permissions:?}");

    feed(&owner, &published, 2);
    [LedgerId::SYSTEM, ORDERS_0].into_iter().for_each(|ledger| share(&[&owner, &other], ledger));
    install(&owner, &new);
    assert!(proved(&owner, 7).is_some() && proved(&owner, 0).is_some());
    assert_eq!([proved(&other, 7), proved(&new, 7)], [proved(&owner, 7), proved(&owner, 7)]);
}
