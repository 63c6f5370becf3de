//! These tests cover receipts of format 4, which show chosen records of a batch and no others.

use super::bundles::told;
use super::content::{edit, forged};
use super::signatures::{batch, network_of, order, receive_again, receive_batches, signed_by_founders};
use super::vectors::record;
use super::*;
use crate::receipt::bundle::{Format, Section};
use crate::receipt::content::Disclosure;
use crate::receipt::content_fixture::{Stocked, bundle, itemised, opening, orders, read, sent, with_record_roots};
use std::collections::BTreeSet;
use waybill_ledger::evidence::{ChosenRecords, RecordTree};
use waybill_ledger::fixture::{ORDERS, anchored};
use waybill_storage::archive::Archive;
use waybill_types::content::Opening;
use waybill_types::entry::{Erase, RecordRoots, Rewrite, Rewritten};
use waybill_types::{Digest, LedgerEntry, Salt};

const ACME: u32 = 1;
const GLOBEX: u32 = 2;

type Blocks = Vec<(u32, Vec<LedgerEntry>)>;

fn five() -> Opening {
    opening(&orders(&[0, 1, 2, 3, 4]))
}

/// What is left of [`five`] once its third record is erased.
fn four_left() -> Opening {
    Opening { salt: Salt([8; 32]), ..opening(&orders(&[0, 1, 3, 4])) }
}

/// acme sends a payload at offsets 0 to 4 and signs its root, and globex signs for the payload.
fn delivered(payload: &Opening) -> Blocks {
    let by_acme = vec![sent(payload, 5, None), itemised(0..=4, 0, payload)];
    vec![(ACME, by_acme), (GLOBEX, vec![receive_batches(0, &[batch(0, 4, payload)])])]
}

/// Like [`delivered`], and globex signs the root too.
fn signed_by_both(payload: &Opening) -> Blocks {
    [delivered(payload), vec![(GLOBEX, vec![itemised(0..=4, 0, payload)])]].concat()
}

/// Like [`signed_by_both`]. Then acme erases offset 2, and both sign again.
fn rewritten() -> Blocks {
    let erase = Erase { first: 2, last: 2, reason: "asked".into(), records_only: true };
    let size_bytes = four_left().batch.len() as u32;
    let batches =
        vec![Rewritten { first: 0, last: 4, before: five().commitment(), after: four_left().commitment(), size_bytes }];
    let roots = itemised(0..=4, 1, &four_left());
    let later = vec![
        (ACME, vec![LedgerEntry::Erase(erase)]),
        (ACME, vec![LedgerEntry::Rewrite(Rewrite { erased_through: 5, batches }), roots.clone()]),
        (GLOBEX, vec![receive_again(1, &batch(0, 4, &four_left())), roots]),
    ];
    [signed_by_both(&five()), later].concat()
}

/// A node whose ledger has these blocks, and that has these payloads at offsets 0, 5 and so on.
fn stocked(blocks: Blocks, payloads: &[Opening]) -> Stocked {
    let (system, mut orders) = network_of(&with_record_roots(), "records");
    order(&mut orders, blocks);
    let openings = (0..).step_by(5).zip(payloads.iter().cloned()).collect();
    Stocked { global: anchored(Archive::temporary(), &[&system, &orders]), openings }
}

fn selection(offsets: &[Offset]) -> Selection {
    let only = Some(offsets.iter().map(|offset| (0, *offset..=*offset)).collect());
    Selection { topic: "orders".into(), partition: None, offsets: 0..=Offset::MAX, receiver: None, only }
}

/// A vector's name starts with its verdict.
fn check(name: &str, file: &[u8]) -> Vec<Story> {
    let genesis = with_record_roots();
    let told = told(file, &genesis);
    assert_eq!(
        name.split('.').next(),
        Some(told.as_ref().map_or_else(VerifyError::code, |_| "valid")),
        "{name}: {told:?}"
    );
    record(&genesis.name, name, file, |path| signed_by_founders(&genesis).save(path).unwrap());
    told.unwrap_or_default()
}

/// The offsets of the records that a receipt shows.
fn shown(file: &[u8]) -> Vec<Offset> {
    let stories = told(file, &with_record_roots()).unwrap();
    let records = stories.into_iter().flat_map(|story| match story.content {
        Some(Content::Sent(records) | Content::Rewritten(records)) => records,
        _ => Vec::new(),
    });
    records.map(|record| record.offset).collect()
}

fn contains(file: &[u8], bytes: &[u8]) -> bool {
    file.windows(bytes.len()).any(|window| window == bytes)
}

/// The receipt of one batch, with other chosen records.
fn with_records(file: &[u8], change: impl FnOnce(&mut ChosenRecords)) -> Vec<u8> {
    forged(file, |frames| {
        edit(&mut frames[2], |disclosure: &mut Disclosure| match disclosure {
            Disclosure::Records(chosen) => change(chosen),
            other => panic!("the receipt discloses {other:?}"),
        })
    })
}

/// What a forger makes of a node's true evidence about a batch: a receipt for offset 1 with this proof.
fn with_any_evidence(node: &Stocked, proof: ChosenRecords) -> Vec<u8> {
    let (roots, _) = export_record_roots(&node.global, ORDERS, &selection(&[1])).unwrap().unwrap();
    forged(&roots, |frames| frames[2] = Disclosure::Records(proof).to_bytes())
}

fn proof_of_second(payload: &Opening, records: &[waybill_types::content::Record]) -> ChosenRecords {
    RecordTree::new(payload, records).choose(payload.commitment(), |offset| offset == 1)
}

fn obstacle(outcome: Result<Vec<u8>, ExportError>) -> (Obstacle, u64) {
    match outcome {
        Err(ExportError::PartOfBatch { obstacle, others, .. }) => (obstacle, others),
        other => panic!("the export was not refused: {:?}", other.map(|file| file.len())),
    }
}

#[test]
fn a_receipt_has_the_chosen_records_and_nothing_of_their_neighbours() {
    let sealed = Opening { key: Some([9; 32]), ..five() };
    for (name, payload) in [("valid.one-record.v4", five()), ("valid.sealed-record.v4", sealed)] {
        let file =
            stocked(signed_by_both(&payload), std::slice::from_ref(&payload)).export(1..=1, Extent::Exact).unwrap();
        let [story] = &check(name, &file)[..] else { panic!("there is one story") };
        assert_eq!((shown(&file), story.chosen_from), (vec![1], Some(5)));
        assert!(story.has_both_signatures(&org("globex")));
        assert!(story.warnings().all(|warning| !warning.contains("CIPHERTEXT")), "a root needs the plain records");
        for secret in [&b"customer 0"[..], b"4712", &payload.salt.0, &[9; 32]] {
            assert!(!contains(&file, secret), "{name} has {secret:?}");
        }
    }
}

#[test]
fn format_4_is_used_only_where_a_whole_batch_would_disclose_more() {
    let second = Opening { salt: Salt([6; 32]), ..five() };
    let later = vec![(ACME, vec![sent(&second, 5, None)])];
    let node = stocked([signed_by_both(&five()), later].concat(), &[five(), second]);
    for file in
        [node.export(0..=9, Extent::Exact), node.export(1..=1, Extent::WholeBatches), Ok(bundle(&node.global, 0..=9))]
    {
        let file = file.unwrap();
        assert_ne!(Format::of_title(&file[..Format::TITLE_BYTES]), Some(Format::Records));
        let stories = told(&file, &with_record_roots()).unwrap();
        assert!(stories.iter().flat_map(|story| &story.events).all(|event| !event.level.is_of_record_roots()));
    }
    let mixed = node.export_selection(&selection(&[0, 3, 4, 5, 6, 7, 8, 9]), Extent::Exact).unwrap();
    check("valid.records-and-a-batch.v4", &mixed);
    assert_eq!(shown(&mixed), [0, 3, 4, 5, 6, 7, 8, 9]);
}

#[test]
fn records_of_a_rewritten_batch_are_proved_by_the_roots_over_what_is_left() {
    let file = stocked(rewritten(), &[four_left()]).export(1..=3, Extent::Exact).unwrap();
    let stories = check("valid.rewritten-records.v4", &file);
    assert_eq!(shown(&file), [1, 3]);
    assert!(stories.iter().all(|story| story.offset == story.last_offset && story.has_both_signatures(&org("globex"))));

    let mut unconfirmed = rewritten();
    unconfirmed.pop();
    let refused = stocked(unconfirmed, &[four_left()]).export(1..=1, Extent::Exact);
    assert_eq!(obstacle(refused), (Obstacle::Unsigned(org("globex")), 3));
}

#[test]
fn an_export_names_the_party_whose_root_is_missing_or_differs() {
    let unsigned = stocked(delivered(&five()), &[five()]);
    assert_eq!(obstacle(unsigned.export(1..=2, Extent::Exact)), (Obstacle::Unsigned(org("globex")), 3));
    assert_eq!(shown(&unsigned.export(1..=2, Extent::WholeBatches).unwrap()), [0, 1, 2, 3, 4]);

    let false_root = RecordRoots { first: 0, last: 4, revision: 0, digests: vec![Digest([5; 32])] };
    let by_globex = vec![(GLOBEX, vec![LedgerEntry::RecordRoots(false_root)])];
    let node = stocked([delivered(&five()), by_globex].concat(), &[five()]);
    assert_eq!(obstacle(node.export(1..=1, Extent::Exact)), (Obstacle::Differs(org("globex")), 4));
    let for_another_reader = Selection { receiver: Some(org("initech")), ..selection(&[1]) };
    assert_eq!(shown(&node.export_selection(&for_another_reader, Extent::Exact).unwrap()), [1]);
}

#[test]
fn each_forgery_of_a_chosen_record_is_refused() {
    let node = stocked(signed_by_both(&five()), &[five()]);
    let file = node.export(1..=1, Extent::Exact).unwrap();
    check("records.wrong-position.v4", &with_records(&file, |chosen| chosen.records[0].place = 0));
    check(
        "records.foreign-record.v4",
        &with_records(&file, |chosen| chosen.records[0].record.value = Some("90 bolts".into())),
    );
    check("records.forged-path.v4", &with_records(&file, |chosen| chosen.path[1].0[0] ^= 1));
    check("records.another-count.v4", &with_records(&file, |chosen| chosen.count = 6));
    let claiming = |first, last| {
        forged(&file, |frames| {
            edit(&mut frames[1], |it: &mut Section| (it.claims[0].first, it.claims[0].last) = (first, last))
        })
    };
    check("records.another-offset.v4", &claiming(2, 2));
    check("records.offset-without-record.v4", &claiming(1, 2));
    check("malformed.records-in-format-3.v3", &[Format::Batches.title(), &file[Format::TITLE_BYTES..]].concat());
}

#[test]
fn a_sender_cannot_invent_a_record_that_was_received() {
    let mut invented = orders(&[0, 1, 2, 3, 4]);
    invented[1].value = Some("90 bolts".into());
    let digest = RecordTree::new(&five(), &invented).digest(&batch(0, 4, &five()));
    let false_root = LedgerEntry::RecordRoots(RecordRoots { first: 0, last: 4, revision: 0, digests: vec![digest] });
    for (name, mut blocks) in [
        ("records.only-the-sender-has-signed.v4", delivered(&five())),
        ("records.the-receiver-has-signed-another.v4", signed_by_both(&five())),
    ] {
        blocks[0].1[1] = false_root.clone();
        check(name, &with_any_evidence(&stocked(blocks, &[]), proof_of_second(&five(), &invented)));
    }
}

#[test]
fn a_receiver_cannot_invent_a_record_that_was_sent() {
    let mut blocks = signed_by_both(&five());
    blocks[0].1.pop();
    let proof = proof_of_second(&five(), &orders(&[0, 1, 2, 3, 4]));
    check("records.only-the-receiver-has-signed.v4", &with_any_evidence(&stocked(blocks, &[]), proof));
}

#[test]
fn an_archived_batch_is_cut_with_the_file_of_its_roots() {
    let cut = |receipt: &[u8], roots: &[Vec<u8>], offsets: &[Offset]| {
        let chosen: BTreeSet<_> = offsets.iter().map(|offset| (0, *offset)).collect();
        cut_to_records(receipt, roots, &chosen, &with_record_roots(), &[], read)
    };
    let roots_of = |blocks| {
        let node = stocked(blocks, &[]);
        export_record_roots(&node.global, ORDERS, &selection(&[0, 1, 2, 3, 4])).unwrap().unwrap().0
    };
    let whole = stocked(delivered(&five()), &[five()]).export(0..=4, Extent::Exact).unwrap();
    let early = roots_of(delivered(&five()));
    assert_eq!(obstacle(cut(&whole, &[], &[1])), (Obstacle::Unsigned(org("acme")), 4));
    assert_eq!(obstacle(cut(&whole, std::slice::from_ref(&early), &[1])), (Obstacle::Unsigned(org("globex")), 4));
    let before_delivery = roots_of(delivered(&five())[..1].to_vec());
    assert!(cut(&whole, &[before_delivery], &[1]).is_err(), "the receiver's signature must not be lost by cutting");

    // The latest file also has the roots of a rewrite, which say nothing about the archived form.
    let latest = roots_of(rewritten());
    check("valid.roots-without-content.v4", &latest);
    let two = cut(&whole, &[early, latest.clone()], &[1, 3]).unwrap();
    assert_eq!(shown(&two), [1, 3]);
    assert!(!contains(&two, b"customer 2") && !contains(&two, &five().salt.0));
    assert_eq!(shown(&cut(&two, &[], &[3]).unwrap()), [3], "a cut receipt can be cut further");

    let later_form = stocked(rewritten(), &[four_left()]).export(0..=4, Extent::Exact).unwrap();
    assert_eq!(shown(&cut(&later_form, &[latest], &[4]).unwrap()), [4]);
}

#[test]
fn matches_in_batches_with_separate_files_of_roots_make_one_receipt() {
    let second = Opening { salt: Salt([6; 32]), ..five() };
    let roots = itemised(5..=9, 0, &second);
    let later = vec![
        (ACME, vec![sent(&second, 5, None), roots.clone()]),
        (GLOBEX, vec![receive_batches(0, &[batch(5, 9, &second)]), roots]),
    ];
    let node = stocked([signed_by_both(&five()), later].concat(), &[five(), second]);
    let whole = node.export(0..=9, Extent::Exact).unwrap();
    let files = [0..=4, 5..=9].map(|offsets| {
        let selection = Selection { offsets, only: None, ..selection(&[]) };
        export_record_roots(&node.global, ORDERS, &selection).unwrap().unwrap().0
    });
    let chosen = BTreeSet::from([(0, 4), (0, 5)]);
    assert_eq!(shown(&cut_to_records(&whole, &files, &chosen, &with_record_roots(), &[], read).unwrap()), [4, 5]);
}
