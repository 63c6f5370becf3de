//! These tests cover receipts that contain records, and receipts of files.

use super::bundles::told;
use super::vectors::{Draft, check};
use super::*;
use crate::audit;
use crate::receipt::bundle::{Format, FrameReader, FrameWriter, Section};
use crate::receipt::content_fixture::{Stocked, manifest};
use bytes::Bytes;
use waybill_ledger::fixture::rooted;
use waybill_storage::archive::Archive;
use waybill_types::files::{DropFiles, DropReason, Guard, Piece, PieceKind};
use waybill_types::{LedgerEntry, Salt, hex};

/// The receipt with other frames, and correct checksums.
pub(super) fn forged(file: &[u8], change: impl FnOnce(&mut Vec<Bytes>)) -> Vec<u8> {
    let (title, rest) = file.split_at(Format::TITLE_BYTES);
    let mut reader = FrameReader::new(rest);
    let mut writer = FrameWriter::titled(title);
    let mut frames: Vec<_> = std::iter::from_fn(|| reader.read().unwrap()).collect();
    change(&mut frames);
    frames.iter().for_each(|frame| writer.push(frame));
    writer.finish()
}

pub(super) fn edit<T: Codec>(frame: &mut Bytes, change: impl FnOnce(&mut T)) {
    let mut value = T::from_bytes(frame).unwrap();
    change(&mut value);
    *frame = value.to_bytes();
}

#[test]
fn records_are_shown_escaped_and_one_that_looks_like_a_manifest_is_no_file() {
    let file = Stocked::records(Archive::temporary()).export(0..=8, Extent::Exact).unwrap();
    check(&rooted(), "valid.records.v3", &file);
    let stories = told(&file, &rooted()).unwrap();
    assert!(stories.iter().all(|story| story.file().is_none()));
    let shown: Vec<_> = stories.iter().map(|story| story.show_content().unwrap_or("nothing".into())).collect();
    let expected = r#"1 record of partition 0, as sent by acme
  offset 0: key "k", value "40 bolts" [UTF-8 text]
2 records of partition 0, as sent by acme
  offset 1:
    key [not understood: binary], which `receipt verify --save` writes to a file
      | 1b 5b 32 4a 0a
    value [not understood: binary], which `receipt verify --save` writes to a file
      | ff 00
    header "unit" null
  offset 2: key "k", value null [UTF-8 text]
1 record of partition 0, as sent by acme
  offset 3: key "k", value "40 bolts" [UTF-8 text]
1 record of partition 0, as REWRITTEN by acme
  offset 4: key "k", value "40 bolts" [UTF-8 text]
0 records of partition 0, as REWRITTEN by acme
0 records of partition 0, as REWRITTEN by acme
nothing"#;
    assert_eq!(shown[..7].join("\n"), expected);
}

#[test]
fn records_that_were_not_asked_for_need_whole_batches() {
    let stocked = Stocked::records(Archive::temporary());
    assert!(matches!(stocked.export(1..=3, Extent::Exact), Err(ExportError::PartOfBatch { first: 0, last: 2, .. })));
    assert_eq!(stocked.export(1..=1, Extent::WholeBatches).unwrap(), stocked.export(0..=2, Extent::Exact).unwrap());
    assert!(stocked.export(4..=4, Extent::Exact).is_ok(), "its neighbours have gone");
    assert!(matches!(stocked.export(7..=7, Extent::Exact), Err(ExportError::NoContent)));
}

#[test]
fn content_that_its_sender_has_not_signed_is_rejected() {
    let stocked = Stocked::records(Archive::temporary());
    let of = |offset| stocked.export(offset..=offset, Extent::WholeBatches).unwrap();
    let reopened = |name: &str, offset, change: &dyn Fn(&mut Opening)| {
        let change = |opening: &mut Option<Opening>| change(opening.as_mut().unwrap());
        check(&rooted(), name, &forged(&of(offset), |frames| edit(&mut frames[2], change)));
    };
    reopened("content.another-batch.v3", 0, &|opening| *opening = stocked.openings[&4].clone());
    reopened("content.another-salt.v3", 0, &|opening| opening.salt.0[0] ^= 1);
    reopened("content.another-key.v3", 3, &|opening| opening.key = Some([8; 32]));
    reopened("content.without-its-key.v3", 3, &|opening| opening.key = None);
    let unproved = |section: &mut Section| _ = section.claims[1].leaves.pop();
    check(&rooted(), "content.without-its-rewrite.v3", &forged(&of(4), |frames| edit(&mut frames[1], unproved)));
    check(&rooted(), "malformed.batch-left-out.v3", &forged(&of(0), |frames| frames.truncate(2)));
}

#[test]
fn a_files_receipt_has_its_manifest_and_who_checked_it() {
    let file = Stocked::files(Archive::temporary()).export(2..=2, Extent::File).unwrap();
    check(&rooted(), "valid.file.v3", &file);
    let story = told(&file, &rooted()).unwrap().remove(0);
    assert_eq!(story.file(), Some(&manifest()));
    assert_eq!(Vec::from_iter(story.events.iter().map(|event| event.level)), [Level::Sent, Level::Checked]);
    assert!(story.explain().contains("The whole file was checked by globex."));
    assert!(!file.windows(8).any(|bytes| bytes == b"        "), "the padding is left out");
}

#[test]
fn a_check_counts_for_the_manifest_and_a_drop_for_every_piece() {
    let Stocked { global, .. } = Stocked::files(Archive::temporary());
    let file = crate::receipt::content_fixture::bundle(&global, 0..=2);
    check(&rooted(), "valid.pieces.v2", &file);
    let said = |story: &Story| ["checked ", "dropped ", "IN PLACE"].map(|word| story.to_string().contains(word));
    let stories = Vec::from_iter(told(&file, &rooted()).unwrap().iter().map(said));
    assert_eq!(stories, [[false, true, false], [false, true, true], [true; 3]]);
    let system = global.view(LedgerId::SYSTEM);
    let orders = global.view(fixture::ORDERS_0);
    check(&rooted(), "valid.pieces.v1", export(&rooted(), &system, &orders, "orders", 2).unwrap().to_text().as_bytes());

    let mut table = Vec::new();
    audit::write_table(audit::query(&global, &audit::Query::everything()).unwrap(), &mut table).unwrap();
    let count = |words| String::from_utf8_lossy(&table).matches(words).count();
    assert_eq!(["checked whole by globex", "dropped by acme: deleted", "chunk of file 0"].map(count), [1, 3, 1]);

    let misplaced = |Section { claims, .. }: &mut Section| claims[1].leaves[3] = claims[2].leaves[3];
    check(&rooted(), "statement.checked-chunk.v2", &forged(&file, |frames| edit(&mut frames[1], misplaced)));
}

#[test]
fn lying_replicas_cannot_put_files_on_a_topic_of_records() {
    let good = Draft::new(fixture::four_upgraded());
    good.check("statement.manifest-among-records", |Draft { evidence, .. }| {
        evidence.reissue(0, 1, 1, |sent| {
            let LedgerEntry::Send(send) = sent else { unreachable!() };
            let kind = PieceKind::Manifest { guard: Guard { slot: 0, seen: None }, in_place: false };
            send.record_count = 1;
            send.piece = Some(Box::new(Piece { file: None, kind }));
        });
        evidence.certify(&[0, 1, 2]);
    });
    good.check("statement.dropped-record", |Draft { evidence, .. }| {
        let drop = DropFiles { files: vec![20], reason: DropReason::Deleted, guard: None };
        evidence.reissue(3, 1, 1, |last| *last = LedgerEntry::DropFiles(drop));
        evidence.certify(&[0, 1, 2]);
    });
}

#[test]
fn the_specifications_commitments_are_right() {
    let value = |name: &str| {
        let lines = include_str!("../../../../../docs/reference/receipt-format.md").lines();
        let digits = lines.filter_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix(": "));
        hex::decode(digits.collect::<String>()).unwrap()
    };
    let plain = Opening { salt: Salt(value("salt").try_into().unwrap()), key: None, batch: value("batch").into() };
    assert_eq!(plain.commitment().0.0[..], value("commitment"));
    let sealed = Opening { key: value("data_key").try_into().ok(), ..plain };
    assert_eq!(sealed.commitment().0.0[..], value("commitment, sealed"));
    assert_eq!(sealed, Stocked::records(Archive::temporary()).openings[&3]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(3), ..ProptestConfig::with_cases(64) })]

    #[test]
    fn a_batch_survives_the_counting_of_its_spaces(
        start in "[ a]{0,4}",
        spaces in prop_oneof![0..3_usize, 65_533..65_538_usize],
        last in "[ a]",
        key: Option<[u8; 32]>,
    ) {
        let opening = Opening { salt: Salt([1; 32]), key, batch: [start, " ".repeat(spaces), last].concat().into() };
        prop_assert!(opening.to_bytes().len() < 80);
        prop_assert_eq!(Opening::from_bytes(&opening.to_bytes()), Ok(opening));
    }
}
