//! These tests cover a partition that acme sequences alone.
//!
//! They check which of its blocks other nodes refuse, its countersignatures, and its forks.

use super::cut::{ALL, cut};
use super::*;
use waybill_ledger::findings::Findings;
use waybill_ledger::fixture;
use waybill_ledger::fixture::{anchored, change, countersign, member, root, rooted};
use waybill_ledger::fork::Fork;
use waybill_ledger::witness::Countersigned;
use waybill_receipts::receipt::{export_fork, stories, verify, verify_fork};
use waybill_types::{Membership, Offset, Reconfiguration};

/// The system ledger, and the partition with so many batches of one record, each in a certified block.
fn by_acme(batches: u64) -> (Chain, Chain) {
    let (system, mut orders) = fixture::ordered_by_acme(&rooted());
    (0..batches).for_each(|_| sends(&mut orders, 1));
    (system, orders)
}

fn sends(orders: &mut Chain, records: u32) {
    orders.execute(fixture::START_MS, vec![(1, vec![fixture::send(1, records)])]);
    orders.certify(&[0]);
}

/// Offers a chain's blocks from a height on, and returns the reason if they are rejected.
fn offer(global: &GlobalLedger, chain: &Chain, from: usize) -> Option<Reason> {
    let blocks = chain.blocks[from - 1..].to_vec();
    let certificate = chain.certificates.last().unwrap().clone();
    let command = Command::Anchor(Anchor { ledger: chain.ledger, blocks, certificate });
    match Answer::from_bytes(&global.apply(&[], &command.to_bytes()).unwrap()).unwrap() {
        Answer::Anchored(_) => None,
        Answer::Rejected(rejected) => Some(rejected.reason),
    }
}

#[test]
fn a_key_counts_once_its_root_has_certified_it_and_receipts_then_carry_that() {
    let (mut system, mut orders) = by_acme(1);
    let archive = Archive::temporary();
    let global = anchored(archive.clone(), &[&system, &orders]);
    let findings = Findings::default();
    let behind = anchored(Archive::temporary(), &[&system]).reporting_to(findings.clone());
    let membership = Membership { epoch: 2, ..orders.membership.clone() };
    let next = Reconfiguration { origins: vec![member(7, "globex")], ..membership.into() };
    orders.execute(fixture::START_MS, vec![(1, vec![LedgerEntry::Reconfigure(next)])]);
    orders.certify(&[0]);
    assert_eq!(offer(&global, &orders, 3), Some(Reason::UnknownLedger));

    let change = change(&rooted(), &[member(7, "globex")], root("globex"), &[("globex", "globex")]);
    let change = vec![(1, vec![LedgerEntry::System(SystemChange::ChangeNetwork(change))])];
    assert_eq!(system.execute(fixture::START_MS, change), [Outcome::Recorded]);
    system.certify(&[0, 2, 3]);
    // What this node has fed itself, another may lack.
    for chain in [&system, &orders] {
        let blocks = chain.blocks[2..].to_vec();
        let certificate = chain.certificates.last().unwrap().clone();
        assert_eq!(global.feed(&Anchor { ledger: chain.ledger, blocks, certificate }).unwrap(), Ok(3));
    }
    assert_eq!(offer(&global, &orders, 3), Some(Reason::UnknownLedger));
    assert_eq!((offer(&global, &system, 3), offer(&global, &orders, 3)), (None, None));

    let global = GlobalLedger::open(archive, Arc::new(rooted())).unwrap();
    orders.execute(fixture::START_MS, vec![(7, vec![fixture::receive(0, 0)])]);
    let certificate = orders.certify(&[0]);
    let tip = global.head(ORDERS_0).unwrap();
    let orderers = Membership { epoch: certificate.checkpoint.epoch, ..orders.membership.clone() };
    let early = behind.scrutiny().verify_range(&tip, &orders.blocks[3..], &certificate, &orderers);
    assert_eq!(early, Err(waybill_ledger::partition::VerifyError::Forged(4)));
    assert!(findings.take().is_empty(), "a node that lacks the key accuses nobody yet");
    assert_eq!(offer(&global, &orders, 4), None);
    let text =
        export(&rooted(), &global.view(LedgerId::SYSTEM), &global.view(ORDERS_0), "orders", 0).unwrap().to_text();
    for file in [text.into_bytes(), waybill_receipts::receipt::content_fixture::bundle(&global, 0..=0)] {
        let story = stories(&file[..], &rooted()).unwrap().next().unwrap().unwrap();
        assert_eq!((&story.events[1].actor, story.keys_are_certified), (&member(7, "globex"), true));
    }
}

#[test]
fn what_the_orderer_signs_in_a_partners_name_is_refused_by_learners_and_never_audited() {
    let (system, mut orders) = by_acme(1);
    let findings = Findings::default();
    let global = anchored(Archive::temporary(), &[&system, &orders]).reporting_to(findings.clone());
    let tip = global.head(ORDERS_0).unwrap();
    assert_eq!(orders.execute_forged(2, 1, fixture::receive(0, 0)), [Outcome::Recorded]);
    let certificate = orders.certify(&[0]);
    let learned = global.scrutiny().verify_range(&tip, &orders.blocks[2..], &certificate, &orders.membership);
    assert_eq!(learned, Err(waybill_ledger::partition::VerifyError::Forged(3)));
    assert_eq!(findings.take()[0].0.kind, "forged-signature");
    assert_eq!(offer(&global, &orders, 3), Some(Reason::Unproved));
    assert_eq!(global.view(ORDERS_0).deliveries(0).unwrap().len(), 1, "only the sending");
}

#[test]
fn a_receipt_uses_the_first_checkpoint_with_valid_countersignatures() {
    let (system, orders) = by_acme(4);
    let (_, mut other) = by_acme(1);
    sends(&mut other, 9);
    let global = anchored(Archive::temporary(), &[&system, &orders]);
    let keep = |certificate: &Certificate, witness| {
        let countersignatures = vec![countersign(&certificate.checkpoint, &witness)];
        global.keep_countersigned(Countersigned { certificate: certificate.clone(), countersignatures }).unwrap();
    };
    keep(&orders.certificates[0], member(7, "globex"));
    keep(&other.certificates[1], member(2, "globex"));
    keep(&orders.certificates[2], member(3, "initech"));
    keep(&orders.certificates[2], member(2, "globex"));
    let shown = |offset| {
        let receipt = export(&rooted(), &global.view(LedgerId::SYSTEM), &global.view(ORDERS_0), "orders", offset);
        let story = verify(&receipt.unwrap().to_text(), &rooted()).unwrap();
        let file = waybill_receipts::receipt::content_fixture::bundle(&global, offset..=offset);
        assert_eq!(stories(&file[..], &rooted()).unwrap().next().unwrap().unwrap(), story);
        (story.checkpoint.height, story.countersignatures.iter().map(|each| each.node.0).collect::<Vec<_>>())
    };
    assert_eq!([0, 2, 3].map(shown), [(4, vec![2, 3]), (4, vec![2, 3]), (5, vec![])]);
}

#[test]
fn kept_evidence_stays_countersigned_as_it_was_through_every_cut() {
    let (system, mut orders) = by_acme(0);
    let mut block = |node, entries| {
        orders.execute(fixture::START_MS, vec![(node, entries)]);
        orders.certify(&[0]);
    };
    // Two hundred leaves lie between a batch that globex signs for and the next checkpoint that it countersigns.
    for round in 0..12 {
        block(1, vec![fixture::send(1, 1); 100]);
        if round % 6 == 0 {
            block(2, vec![fixture::receive(100 * round, 100 * round)]);
        }
    }
    block(1, vec![fixture::advance(1200)]);
    let is_chosen =
        |it: &&Certificate| (it.checkpoint.tree_size / 100).is_multiple_of(3) && it.checkpoint.tree_size > 100;
    let chosen: Vec<_> = orders.certificates.iter().filter(is_chosen).collect();

    for (name, offsets) in [("globex", &[0, 600][..]), ("acme", &[0, 299, 300, 600, 1199])] {
        let global = anchored(Archive::temporary(), &[&system, &orders]);
        for certificate in chosen.iter().copied().cloned() {
            let countersignatures = vec![countersign(&certificate.checkpoint, &member(2, "globex"))];
            global.keep_countersigned(Countersigned { certificate, countersignatures }).unwrap();
        }
        let shown = |offset: &Offset| {
            let receipt = export(&rooted(), &global.view(LedgerId::SYSTEM), &global.view(ORDERS_0), "orders", *offset);
            let story = verify(&receipt.unwrap().to_text(), &rooted()).unwrap();
            let file = waybill_receipts::receipt::content_fixture::bundle(&global, *offset..=*offset);
            assert_eq!(stories(&file[..], &rooted()).unwrap().next().unwrap().unwrap(), story);
            assert_eq!(story.countersignatures.len(), 1, "{name} {offset}");
            (story.checkpoint, story.countersignatures)
        };
        let uncut: Vec<_> = offsets.iter().map(shown).collect();
        for offset in [200, 300, 800, 1200] {
            assert_eq!(cut(&global, name, CutLimits { offset, ..ALL }), offset);
            assert_eq!(offsets.iter().map(shown).collect::<Vec<_>>(), uncut, "{name}, cut at {offset}");
        }
    }
}

#[test]
fn a_second_history_is_proved_wherever_it_ends_and_one_history_never() {
    let (system, ours) = by_acme(4);
    let (_, mut theirs) = by_acme(1);
    let global = anchored(Archive::temporary(), &[&system, &ours]);
    for height in 3..=7 {
        sends(&mut theirs, 2);
        assert_eq!(offer(&global, &theirs, 3), Some(Reason::Conflict));
        let suspect = global.scrutiny().take_suspects().remove(0);
        let fork = Fork::find(&global.view(ORDERS_0), &suspect.certificate, &suspect.headers).unwrap();
        let file = export_fork(&global, &fork).unwrap();
        let proved = verify_fork(&file[..], &rooted(), &[]).unwrap();
        assert_eq!(proved.checkpoints.each_ref().map(|checkpoint| checkpoint.height), [height.min(5), height]);
        assert!(proved.to_string().contains("acme alone"), "{proved}");

        let mut unsigned = fork;
        unsigned.later.signatures[0].1 = unsigned.earlier.signatures[0].1;
        assert!(export_fork(&global, &unsigned).is_err());
    }
    let headers: Vec<_> = ours.blocks.iter().map(|block| block.header.clone()).collect();
    let newest = ours.certificates.last().unwrap();
    for earlier in &ours.certificates {
        assert_eq!(Fork::find(&global.view(ORDERS_0), earlier, &[]), None);
        for from in 0..=headers.len() {
            let slander = Fork { earlier: earlier.clone(), headers: headers[from..].to_vec(), later: newest.clone() };
            assert!(export_fork(&global, &slander).is_err(), "{} and {from}", earlier.checkpoint.height);
        }
    }
}
