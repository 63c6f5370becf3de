//! In these tests, acme's node 11 takes over a partition from its node 1.
//!
//! They follow the takeover through commands, snapshots, cuts and receipts, and on a learner.

use super::*;
use waybill_ledger::fixture::{advance, anchored, member, rooted};
use waybill_ledger::partition::{VerifyError, verify_range};
use waybill_receipts::receipt::{stories, verify};
use waybill_types::takeover::{Consent, GAP};
use waybill_types::{Offset, Rejection, Takeover};

/// The first offset after the gap in [`taken_over`].
const NEXT: Offset = 3 + GAP as Offset;

/// The system ledger, and the partition with two records in its certified block 2.
fn lost(visibility: &str) -> (Chain, Chain) {
    let mut system = Chain::system(&rooted());
    let mut create = fixture::create_orders(&[1]);
    if let LedgerEntry::System(SystemChange::CreateTopic(create)) = &mut create {
        create.settings.push(("waybill.visibility".into(), visibility.into()));
    }
    assert_eq!(system.execute(START_MS, vec![(1, vec![create])]), [Outcome::Recorded]);
    system.certify(&[0, 1, 2]);
    let mut orders = Chain::partition(&rooted(), &system, ORDERS_0);
    orders.execute(START_MS, vec![(1, vec![send(1, 2)])]);
    orders.certify(&[0]);
    (system, orders)
}

/// A third record that node 1 has not certified, the takeover, and a fourth record.
fn taken_over(orders: &mut Chain, root: &str, change: impl FnOnce(&mut Takeover)) -> Outcome {
    orders.execute(START_MS, vec![(1, vec![send(1, 1)])]);
    let outcome = orders.execute(START_MS, vec![(11, vec![orders.takeover(root, change)])])[0];
    orders.certify(&[0]);
    orders.execute(START_MS, vec![(11, vec![send(11, 1)])]);
    orders.certify(&[0]);
    outcome
}

/// The blocks of each certificate.
fn ranges(chain: &Chain) -> Vec<Anchor> {
    let mut from = 0;
    let range = |certificate: &Certificate| {
        let to = certificate.checkpoint.height as usize;
        anchor(chain, std::mem::replace(&mut from, to), to, certificate)
    };
    chain.certificates.iter().map(range).collect()
}

fn copy_of(global: &GlobalLedger) -> GlobalLedger {
    let mut snapshot = Vec::new();
    let copy = open(&Archive::temporary(), &rooted());
    global.write_snapshot(&mut snapshot).unwrap();
    copy.install_snapshot(&mut snapshot.as_slice()).unwrap();
    copy
}

#[test]
fn receipts_from_both_sides_of_the_gap_verify_also_after_a_cut() {
    let (system, mut orders) = lost("network");
    assert_eq!(taken_over(&mut orders, "acme", |_| {}), Outcome::Appended { base_offset: 3 });
    let global = copy_of(&anchored(Archive::temporary(), &[&system, &orders]));
    assert_eq!(global.membership_of(ORDERS_0).unwrap().members, [member(11, "acme")]);
    let takeovers = |global: &GlobalLedger, offset| {
        let receipt = export(&rooted(), &global.view(LedgerId::SYSTEM), &global.view(ORDERS_0), "orders", offset);
        let story = verify(&receipt.unwrap().to_text(), &rooted()).unwrap();
        let file = waybill_receipts::receipt::content_fixture::bundle(global, offset..=offset);
        assert_eq!(stories(&file[..], &rooted()).unwrap().next().unwrap().unwrap(), story);
        story.handovers.iter().filter_map(|step| Some(step.takeover.as_ref()?.gap())).collect::<Vec<_>>()
    };
    assert_eq!([1, 2, NEXT].map(|offset| takeovers(&global, offset)), [vec![], vec![3..=NEXT - 1], vec![3..=NEXT - 1]]);
    let all = stories(&waybill_receipts::receipt::content_fixture::bundle(&global, 0..=Offset::MAX)[..], &rooted())
        .unwrap()
        .count();
    assert_eq!(all, 3);

    assert_eq!(orders.execute(START_MS, vec![(11, vec![advance(NEXT)])]), [Outcome::Recorded]);
    orders.certify(&[0]);
    assert_eq!(apply(&global, 9, ranges(&orders).last().unwrap()), Answer::Anchored(6));
    while global.cut(ORDERS_0, &org("globex"), CutLimits { time_ms: u64::MAX, offset: Offset::MAX }).unwrap() {}
    let copy = copy_of(&global);
    assert_eq!((copy.cut_at(ORDERS_0).next_offset, takeovers(&copy, NEXT).len()), (NEXT, 1));
}

#[test]
fn a_learner_follows_and_has_the_gap_as_one_entry() {
    let (system, mut orders) = lost("network");
    let global = anchored(Archive::temporary(), &[&system]);
    taken_over(&mut orders, "acme", |_| {});
    let network = rooted().network_id();
    let first = orders.membership.clone();
    let (mut learner, reader) =
        Partition::open(Archive::temporary(), network, ORDERS_0, orders.cluster, first, 128).unwrap();
    for (at, Anchor { blocks, certificate, .. }) in ranges(&orders).into_iter().enumerate() {
        let tip = learner.tip();
        let orderers = learner.membership();
        global.scrutiny().verify_range(tip, &blocks, &certificate, orderers).unwrap();
        let without_roots = verify_range(tip, &blocks, &certificate, orderers).err();
        assert_eq!(without_roots, (at == 1).then_some(VerifyError::NotTakenOver(3)));
        for block in blocks {
            learner.apply(block.header.height, block.body).unwrap();
        }
        learner.certified(&certificate).unwrap();
    }
    let entries = reader.pages(2..).page_size(9).next_page().unwrap();
    let entries = entries.iter().map(|entry| (entry.base_offset, entry.last_offset(), entry.is_marker()));
    assert_eq!(entries.collect::<Vec<_>>(), [(2, 2, false), (3, NEXT - 1, true), (NEXT, NEXT, false)]);
    assert_eq!(reader.leaf_of_epoch(2).unwrap(), orders.leaf_of_epoch(2).unwrap());
}

#[test]
fn a_takeover_needs_its_root_and_cannot_roll_back() {
    let answer = |root, change: fn(&mut Takeover)| {
        let (system, mut orders) = lost("network");
        let global = anchored(Archive::temporary(), &[&system, &orders]);
        assert!(matches!(taken_over(&mut orders, root, change), Outcome::Appended { .. }));
        reason(apply(&global, 3, &ranges(&orders)[1]))
    };
    assert_eq!(answer("globex", |_| {}), (2, Reason::Unproved));
    assert_eq!(answer("acme", |step| step.last.body = Digest::ZERO), (2, Reason::Unproved), "another history");
    assert_eq!(answer("acme", |step| step.certified = 3), (2, Reason::Unproved), "a certificate that nobody has");

    let (system, mut longer) = lost("network");
    let (_, mut shorter) = lost("network");
    longer.execute(START_MS, vec![(1, vec![send(1, 9)])]);
    longer.certify(&[0]);
    taken_over(&mut shorter, "acme", |_| {});
    let global = anchored(Archive::temporary(), &[&system, &longer]);
    assert_eq!(reason(apply(&global, 3, &ranges(&shorter)[1])), (3, Reason::Conflict));

    let changes: [fn(&mut Takeover); 4] = [
        |it| it.epoch += 1,
        |it| it.last.height += 1,
        |it| it.successor.node.0 += 1,
        |it| it.root = fixture::root("x"),
    ];
    for change in changes {
        assert_eq!(taken_over(&mut lost("network").1, "acme", change), Outcome::Rejected(Rejection::Invalid));
    }
    let (_, mut by_four) = story(&rooted());
    assert_eq!(taken_over_at_once(&mut by_four), Outcome::Rejected(Rejection::Invalid), "others order it too");
    assert!(!Rules::NEWEST.allow(&by_four.takeover("acme", |_| {})), "replicas never order one");
}

fn taken_over_at_once(orders: &mut Chain) -> Outcome {
    orders.execute(START_MS, vec![(11, vec![orders.takeover("acme", |_| {})])])[0]
}

#[test]
fn outsiders_follow_the_headers_also_past_an_epoch_without_blocks() {
    let (system, mut orders) = lost("parties");
    orders.vote(START_MS, &[1], &[member(12, "acme")]);
    orders.certify(&[0]);
    assert_eq!(taken_over_at_once(&mut orders), Outcome::Appended { base_offset: 2 });
    orders.certify(&[0]);
    let [successor, late_party] = [(); 2].map(|()| anchored(Archive::temporary(), &[&system]));
    ranges(&orders).iter().for_each(|range| assert!(successor.feed(range).unwrap().is_ok()));
    let mut successions = 0;
    while successor.has_unshared(ORDERS_0).unwrap() {
        let command = successor.next_command(ORDERS_0, successor.shared_height(ORDERS_0)).unwrap().unwrap();
        successions += usize::from(matches!(command, Command::Succession(_)));
        for global in [&successor, &late_party] {
            let answer = Answer::from_bytes(&global.apply(&[], &command.to_bytes()).unwrap()).unwrap();
            assert!(matches!(answer, Answer::Anchored(_)), "{answer:?}");
        }
    }
    assert_eq!(successions, 2);
    for outsider in [&copy_of(&successor), &copy_of(&late_party), &late_party] {
        assert_eq!((outsider.height(ORDERS_0), outsider.whole_height(ORDERS_0)), (4, 0));
        assert_eq!(outsider.terms_of(ORDERS_0), successor.terms_of(ORDERS_0));
    }
    ranges(&orders).iter().for_each(|range| assert!(late_party.feed(range).unwrap().is_ok()));
    assert_eq!(late_party.head(ORDERS_0), successor.head(ORDERS_0));
}

/// Acme's new node 21 re-creates the system ledger of four, with these further signers: each an organisation and the
/// name of a root.
fn recreated(signers: &[(&str, &str)], is_admitted: bool) -> (Chain, Outcome) {
    let mut system = lost("network").0;
    let successor = member(21, "acme");
    let step = system.takeover("acme", |step| {
        step.successor = successor.clone();
        let sign = |root| fixture::sign_as_root(root, &step.signed().0);
        let consent =
            |&(name, root): &(&str, _)| Consent { org: org(name), root: fixture::root(root), signature: sign(root) };
        step.consents = signers.iter().map(consent).collect();
    });
    let change = fixture::change(&rooted(), &[successor], fixture::root("acme"), &[("acme", "acme")]);
    let admission = is_admitted.then_some(LedgerEntry::System(SystemChange::ChangeNetwork(change)));
    let outcome = system.execute(START_MS, vec![(21, [step].into_iter().chain(admission).collect())])[0];
    system.certify(&[0]);
    (system, outcome)
}

#[test]
fn the_roots_of_a_quorum_recreate_the_system_ledger_with_a_node_that_the_same_block_admits() {
    let enough = [("globex", "globex"), ("umbrella", "umbrella")];
    let (system, outcome) = recreated(&enough, true);
    assert_eq!(outcome, Outcome::Appended { base_offset: 0 });
    let global = copy_of(&anchored(Archive::temporary(), &[&system]));
    assert_eq!(global.membership_of(LedgerId::SYSTEM).unwrap().members, [member(21, "acme")]);
    assert_eq!(global.system().roster().nodes_of(&org("acme")).len(), 1);

    for too_few in
        [&enough[..1], &[enough[0]; 2], &[enough[0], ("umbrella", "globex")], &[enough[0], ("nobody", "nobody")]]
    {
        assert_eq!(recreated(too_few, true).1, Outcome::Rejected(Rejection::Invalid), "{too_few:?}");
    }
    let global = anchored(Archive::temporary(), &[&lost("network").0]);
    let unadmitted = recreated(&enough, false).0;
    assert_eq!(reason(apply(&global, 3, ranges(&unadmitted).last().unwrap())), (2, Reason::UnknownLedger));
}
