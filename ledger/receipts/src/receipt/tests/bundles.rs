//! These tests export bundles from the global ledger, and check the levels and times that they show.

use super::*;
use crate::audit;
use crate::receipt::bundle::{Format, FrameReader, FrameWriter, Section};
use crate::receipt::content_fixture::bundle;
use bytes::Bytes;
use std::ops::RangeInclusive;
use waybill_ledger::fixture::{ORDERS, ORDERS_0, anchored, commit, four_upgraded, marker, send_in_txn};
use waybill_ledger::global::{CutLimits, GlobalLedger};
use waybill_ledger::state_machine::{RefuseReason, TXN_OPEN_MAX_MS};
use waybill_storage::archive::Archive;
use waybill_types::claims::{Answer, Demand, Dispute, NotServed};
use waybill_types::conditions::{Decide, Declaration, InstallContract, Ruling, Runtime};
use waybill_types::entry::{Destroy, Erase, Refuse, Rewrite, Rewritten, SendEntry, SystemChange};
use waybill_types::txn::TxnOutcome;
use waybill_types::{Commitment, Digest, LedgerEntry};

const QUARANTINES_PAIRS: &str = r#"(module
    (import "waybill" "number" (func $number (param i32) (result i64)))
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1)
    (data (i32.const 0) "a pair")
    (func (export "on_produce")
        (if (i64.eq (call $number (i32.const 3)) (i64.const 2)) (then (call $hold (i32.const 0) (i32.const 6) (i64.const 5000))))))"#;

/// A sealed topic with a contract and a deadline, on which every level occurs. All but its last batch is deleted in the
/// end.
pub(super) fn eventful() -> GlobalLedger {
    let genesis = four_upgraded();
    let wasm = Bytes::from(wat::parse_str(QUARANTINES_PAIRS).unwrap());
    let module = waybill_sandbox::hash(&wasm);
    let mut create = fixture::create_orders(&[1, 2, 3, 4]);
    if let LedgerEntry::System(SystemChange::CreateTopic(create)) = &mut create {
        let settings = [
            ("waybill.contract", &format!("pairs@{module}")[..]),
            ("waybill.sealing", "key-on-pull"),
            ("waybill.delivery.deadline.ms", "1000"),
            ("max.message.bytes", "5000"),
            ("message.timestamp.type", "LogAppendTime"),
        ];
        create.settings = settings.map(|(name, value)| (name.into(), value.into())).into();
    }
    let install = SystemChange::InstallContract(InstallContract { name: "pairs".into(), module: wasm.clone() });
    let mut system = Chain::system(&genesis);
    system.execute(START_MS, vec![(1, vec![LedgerEntry::System(install), create])]);
    system.certify(&[0, 1, 2]);

    let digest = Digest([2; 32]);
    let commitment = Commitment(Digest([6; 32]));
    let declared = |entry| {
        let LedgerEntry::Send(send) = entry else { unreachable!() };
        let declaration = Declaration { module, runtime: Runtime::Wasmi2, principal: digest, input: Some(commitment) };
        LedgerEntry::Send(SendEntry {
            attributes: send.attributes | SendEntry::SEALED,
            declaration: Some(declaration.into()),
            ..send
        })
    };
    let decide = |offset, ruling, reason: &str| {
        LedgerEntry::Decide(Decide { offset, ruling, principal: digest, reason: reason.into() })
    };
    let destroy = |kept| LedgerEntry::Destroy(Destroy { first: 2, last: 2, kept });
    let claim = NotServed { first: 4, last: 4, demanded_ms: START_MS + 2_000, deadline_ms: 1_000 };
    let answer = Answer { reader: org("globex"), first: 4, last: 4, text: "our disk\nwas full".into() };
    let failed = Refuse { to: org("globex"), offset: 5, reason: RefuseReason::FailedCheck as u16 };
    let rewritten = Rewritten { first: 0, last: 2, before: commitment, after: commitment, size_bytes: 200 };
    let late = 20 + TXN_OPEN_MAX_MS / 1000;
    let blocks = [
        (0, 1, vec![LedgerEntry::LoadContract(wasm)]),
        (1, 1, [3, 1, 1, 2, 2, 2].map(|records| declared(send(1, records))).into()),
        (1, 1, vec![decide(5, Ruling::Release, "checked"), decide(7, Ruling::Reject, "wrong price")]),
        (2, 2, vec![LedgerEntry::Demand(Demand { first: 4, last: 4 }), commit(1)]),
        (3, 2, vec![receive(0, 2), receive(3, 3), LedgerEntry::NotServed(claim), LedgerEntry::Refuse(failed)]),
        (4, 1, vec![retrieve("globex", 0, 3), LedgerEntry::Answer(answer), fixture::refuse("initech", 4)]),
        (5, 1, vec![LedgerEntry::Dispute(Dispute { receiver: org("globex"), first: 3, last: 3, salts: digest })]),
        (6, 3, vec![decide(9, Ruling::Expire, "")]),
        (7, 1, vec![LedgerEntry::Erase(Erase { first: 2, last: 2, reason: "request 7".into(), records_only: true })]),
        (8, 1, vec![LedgerEntry::Rewrite(Rewrite { erased_through: 10, batches: vec![rewritten] }), destroy(None)]),
        (9, 2, vec![destroy(Some("a court wants it".into()))]),
        (
            10,
            1,
            vec![
                declared(send_in_txn(1, 1, 1, 0)),
                marker(1, 1, TxnOutcome::Commit),
                declared(send_in_txn(1, 2, 1, 0)),
            ],
        ),
        (late, 2, vec![commit(1)]),
        (late, 2, vec![fixture::expired("acme", 2, 1)]),
        (late, 1, vec![marker(2, 1, TxnOutcome::Commit), fixture::advance(14)]),
        (late, 1, vec![declared(send(1, 1))]),
    ];
    let mut orders = Chain::partition(&genesis, &system, ORDERS_0);
    for (second, node, entries) in blocks {
        orders.execute(START_MS + 1000 * second, vec![(node, entries)]);
        orders.certify(&[0, 1, 2]);
    }
    anchored(Archive::temporary(), &[&system, &orders])
}

pub(super) fn told(file: &[u8], genesis: &Genesis) -> Result<Vec<Story>, VerifyError> {
    stories(file, genesis)?.reading(content_fixture::read).collect()
}

/// Each story's offsets and what followed the sending, with the second by which it had happened.
fn outline(stories: &[Story]) -> Vec<String> {
    let event = |event: &Event| match (event.time_ms - START_MS) / 1000 {
        second @ ..20 => format!("{} {} {second}", event.level, event.org),
        _ => format!("{} {} late", event.level, event.org),
    };
    let events = |story: &Story| story.events[1..].iter().map(event).collect::<Vec<_>>().join(", ");
    stories.iter().map(|story| format!("{}-{}: {}", story.offset, story.last_offset, events(story))).collect()
}

#[test]
fn every_level_is_shown_with_consistent_times_in_both_formats_also_after_a_cut() {
    let global = eventful();
    for is_cut in [false, true] {
        let all = CutLimits { time_ms: u64::MAX, offset: Offset::MAX };
        while is_cut && global.cut(ORDERS_0, &org("acme"), all).unwrap() {}
        assert_eq!(global.cut_at(ORDERS_0).next_offset, if is_cut { 14 } else { 0 });
        let stories = told(&bundle(&global, 0..=13), global.genesis()).unwrap();
        let expected = [
            // Recorded in reverse: committed at 2, received at 3, retrieved at 4.
            "0-0: retrieved globex 3, received globex 3, committed globex 3, rewritten acme 8",
            "1-1: retrieved globex 3, received globex 3, rewritten acme 8",
            "2-2: retrieved globex 3, received globex 3, erased acme 7, destroyed acme 8, kept globex 9, rewritten acme 8",
            "3-3: retrieved globex 4, received globex 4, disputed globex 5",
            "4-4: refused initech 4, not-served globex 3, answered globex 4",
            "5-6: failed-check globex 3, released acme 1",
            "7-8: rejected acme 1",
            "9-10: rejected initech 6",
            "11-11: txn-committed acme 10",
            "13-13: txn-aborted acme late, txn-contradicted acme late",
        ];
        assert_eq!(outline(&stories), expected);
        for story in stories {
            let system = global.view(LedgerId::SYSTEM);
            let orders = global.view(ORDERS_0);
            let text = export(global.genesis(), &system, &orders, "orders", story.last_offset).unwrap().to_text();
            assert_eq!(told(text.as_bytes(), global.genesis()).unwrap()[0].events, story.events);
        }
    }
}

#[test]
fn a_bundle_has_exactly_the_listed_ranges_or_fails() {
    let global = eventful();
    let listed = |only: &[(u32, std::ops::RangeInclusive<Offset>)]| {
        let topic = "orders".into();
        let only = Some(only.to_vec());
        let selection = Selection { topic, partition: None, offsets: 0..=Offset::MAX, receiver: None, only };
        let mut file = Vec::new();
        export_bundle(&global, &selection, |piece| {
            file.extend(piece);
            Ok(())
        })?;
        let stories = told(&file, global.genesis()).unwrap();
        Ok::<_, ExportError>(Vec::from_iter(stories.iter().map(|story| (story.offset, story.last_offset))))
    };
    let scattered = [(0, 13..=13), (0, 0..=0), (0, 2..=2), (0, 6..=7), (0, 5..=6)];
    assert_eq!(listed(&scattered).unwrap(), [(0, 0), (2, 2), (5, 6), (7, 7), (13, 13)]);
    assert!(matches!(listed(&[(0, 0..=0), (0, 99..=99)]), Err(ExportError::UnknownOffset(99))));
    assert!(matches!(listed(&[(0, 0..=0), (9, 0..=0)]), Err(ExportError::UnknownPartition { partition: 9, .. })));
    assert!(matches!(listed(&[]), Err(ExportError::Empty(_))));
}

#[test]
fn stories_explanations_summaries_and_audits_tell_of_claims_quarantine_and_contracts() {
    let global = eventful();
    let mut words = String::new();
    let mut summary = Summary::default();
    let mut table = Vec::new();
    for story in told(&bundle(&global, 0..=13), global.genesis()).unwrap() {
        write!(words, "{story}{}", story.explain()).unwrap();
        summary.add(story);
    }
    audit::write_table(audit::query(&global, &audit::Query::topic("orders")).unwrap(), &mut table).unwrap();
    write!(words, "{summary}{}", String::from_utf8(table).unwrap()).unwrap();
    for said in [
        "served by acme (node 1) on the signed request of node 2",
        ", sealed\n",
        "transformed from 0606",
        r#"to globex, by acme (node 1): "our disk\nwas full""#,
        "globex had claimed that it was not served in time.",
        "globex had refused it, because it fails the check",
        r#"acme had rejected it, after the topic's contract quarantined it: "wrong price"."#,
        "partition 0: offsets 0 to 13, WITHOUT 1 of them",
        "received                     4  globex",
        "22:13:23.000Z  retrieved by globex",
        "not served in time, claims globex",
        "the sender denies that it was received by globex",
        "released by acme",
    ] {
        assert!(words.contains(said), "{said} is not in\n{words}");
    }
}

#[test]
fn a_batch_that_spans_sections_is_kept_or_left_out_whole() {
    let genesis = four_upgraded();
    let (system, mut orders) = fixture::story(&genesis);
    // The story ends at offset 15. Each record of the large batch is signed for by itself, and so needs its own claim.
    orders.execute(START_MS + 5_000, vec![(1, vec![send(1, 300), send(1, 1)])]);
    orders.execute(START_MS + 6_000, vec![(2, (16..316).map(|offset| receive(offset, offset)).collect())]);
    orders.certify(&[0, 1, 2]);
    let file = bundle(&anchored(Archive::temporary(), &[&system, &orders]), 16..=Offset::MAX);
    let mut reader = FrameReader::new(&file[Format::TITLE_BYTES..]);
    assert_eq!(std::iter::from_fn(|| reader.read().unwrap()).count(), 3, "a head and two sections");

    let stories = told(&file, &genesis).unwrap();
    for (offset, expected) in [(16, &stories[..300]), (315, &stories[..300]), (316, &stories[300..])] {
        let has_offset = |batch: &[Story]| batch.iter().any(|story| story.offset == offset);
        let part = narrow(&file[..], &genesis, &[], content_fixture::read, has_offset).unwrap();
        assert!(told(&part, &genesis).unwrap() == expected, "offset {offset}");
    }
}

#[test]
fn a_topic_is_bundled_section_by_section_across_epochs_and_partitions() {
    let genesis = four_upgraded();
    let (system, mut first) = fixture::story(&genesis);
    first.execute(START_MS + 5_000, vec![(1, vec![send(1, 1); 600])]);
    let mut members = first.membership.members.clone();
    members[3] = fixture::member(5, "newcomer");
    first.certify(&[0, 1, 2]);
    first.vote(START_MS + 6_000, &[1, 2, 3], &members);
    first.certify(&[0, 1, 2]);
    // Only the middle section has evidence of the second epoch.
    first.execute(START_MS + 7_000, vec![(2, vec![receive(300, 310)])]);
    first.certify(&[1, 2, 3]);
    let mut second = Chain::partition(&genesis, &system, LedgerId::new(ORDERS, 1));
    second.execute(START_MS + 2_000, vec![(1, vec![send(1, 3)])]);
    second.certify(&[0, 1, 2]);
    let file = bundle(&anchored(Archive::temporary(), &[&system, &first, &second]), 2..=Offset::MAX);

    let stories = told(&file, &genesis).unwrap();
    let places =
        stories.iter().flat_map(|story| (story.offset..=story.last_offset).map(|offset| (story.partition, offset)));
    assert!(places.eq((2..616).map(|offset| (0, offset)).chain([(1, 2)])));
    assert!(file.len() < 130 * stories.len(), "{} bytes", file.len());

    // Offset 615 needs the step of the middle section, which is left out.
    for kept in [&[(0, 305)][..], &[(0, 20), (0, 21), (0, 400)], &[(0, 615), (1, 2)], &[(1, 2)]] {
        let is_kept =
            |partition, batch: RangeInclusive<Offset>| kept.iter().any(|it| it.0 == partition && batch.contains(&it.1));
        let expected = stories.iter().filter(|story| is_kept(story.partition, story.batch()));
        let has_kept = |batch: &[Story]| is_kept(batch[0].partition, batch[0].batch());
        let part = narrow(&file[..], &genesis, &[], content_fixture::read, has_kept).unwrap();
        assert!(told(&part, &genesis).unwrap().iter().eq(expected), "{kept:?}");
        assert!(part.len() < file.len() / 8, "{} bytes for {kept:?}", part.len());
    }

    let mut reader = FrameReader::new(&file[Format::TITLE_BYTES..]);
    let frames: Vec<_> = std::iter::from_fn(|| reader.read().unwrap()).collect();
    assert!(frames[1..].iter().map(|frame| Section::from_bytes(frame).unwrap().evidence.epoch).eq([1, 2, 2, 1]));
    for (order, reason) in
        [(&[0, 1, 1][..], "malformed"), (&[0, 4, 1], "malformed"), (&[0, 3], "epoch"), (&[0], "malformed")]
    {
        let mut writer = FrameWriter::new();
        order.iter().for_each(|index: &usize| writer.push(&frames[*index]));
        assert_eq!(told(&writer.finish(), &genesis).unwrap_err().code(), reason, "{order:?}");
    }
}

#[test]
fn no_altered_byte_proves_anything_else_even_with_fitting_checksums() {
    let genesis = four_upgraded();
    let (system, orders) = story(&genesis);
    let file = bundle(&anchored(Archive::temporary(), &[&system, &orders]), 5..=5);
    assert_eq!(told(&with_checksums(&file), &genesis).unwrap()[0].events.len(), 5);
    for at in 0..file.len() {
        let mut altered = file.clone();
        altered[at] ^= 1 << (at % 8);
        assert!(told(&altered, &genesis).is_err() && told(&file[..at], &genesis).is_err(), "byte {at}");
        let forged = with_checksums(&altered);
        assert!(forged == file || told(&forged, &genesis).is_err(), "byte {at}");
    }
}
