//! These tests cover journals of independent records.
//!
//! The segments of such a journal may be missing or damaged, and can be removed in any order.

use super::*;

fn independent() -> Options {
    Options { independent: true, scan: Scan::Headers, spare_segments: 0, ..options() }
}

/// The first byte of each payload that is there.
fn numbers(dir: &Path) -> Vec<u8> {
    let (_journal, seen) = open_with(dir, independent()).unwrap();
    seen.iter().map(|(_, _, payload)| payload[0]).collect()
}

/// Six segments of two records each, and the newest with one.
fn filled() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (journal, _) = open_with(dir.path(), independent()).unwrap();
    for number in 0..13_u8 {
        append(&journal, vec![number; 25_000]);
    }
    assert_eq!(journal.segment_numbers(), 1..=7);
    dir
}

#[test]
fn segments_are_listed_and_removed_in_any_order_but_not_the_newest() {
    let dir = filled();
    let (journal, _) = open_with(dir.path(), independent()).unwrap();
    let records = journal.records(3).unwrap();
    assert_eq!(records.iter().map(|record| record.length).collect::<Vec<_>>(), [25_000; 2]);
    assert_eq!(journal.read(records[1].position).unwrap()[0], 5);
    assert!(journal.remove_segment(3).unwrap() && journal.remove_segment(5).unwrap());
    assert!(!journal.remove_segment(7).unwrap() && !journal.remove_segment(3).unwrap());
    assert!(!journal.has_segment(3) && journal.has_segment(4));
    assert!(matches!(journal.read(records[1].position), Err(ReadError::UnknownSegment { .. })));
    drop(journal);
    assert_eq!(numbers(dir.path()), [0, 1, 2, 3, 6, 7, 10, 11, 12]);
    let strict = open(dir.path()).map(drop);
    assert!(matches!(strict, Err(OpenError::MissingSegment { segment: 3, .. })), "{strict:?}");
}

#[test]
fn what_lies_behind_damage_is_passed_over_and_the_journal_goes_on() {
    for (damaged, left) in [(2, vec![0, 1, 4, 5, 6, 7, 8, 9, 10, 11, 12]), (7, (0..12).collect())] {
        let dir = filled();
        let file = &segment_files(dir.path())[damaged - 1];
        let mut bytes = fs::read(file).unwrap();
        // Less damage to a header is made up for.
        bytes[10..28].fill(0xff);
        fs::write(file, bytes).unwrap();
        assert_eq!(numbers(dir.path()), left);
        let (journal, _) = open_with(dir.path(), independent()).unwrap();
        append(&journal, vec![99; 10]);
        drop(journal);
        assert_eq!(numbers(dir.path()), [left, vec![99]].concat());
        assert!(matches!(open(dir.path()).map(drop), Err(OpenError::Corrupt { .. })));
    }
}

#[test]
fn a_full_segment_is_read_whole_and_positions_are_offsets_in_it() {
    let dir = filled();
    let (journal, seen) = open_with(dir.path(), independent()).unwrap();
    let first = *journal.segment_numbers().start();
    let Image { bytes, records } = journal.image(first).unwrap();
    assert_eq!(records, journal.records(first).unwrap());
    for (record, (position, stream, payload)) in records.iter().zip(&seen) {
        assert_eq!((record.position, record.stream), (*position, *stream));
        let framed = bytes.slice(position.offset as usize..);
        assert_eq!(payload_in(&framed, *position).as_ref(), Some(payload));
        let mut damaged = framed.to_vec();
        damaged[RECORD_HEADER_BYTES as usize + 10] ^= 1;
        assert_eq!(payload_in(&Bytes::from(damaged), *position), None);
        assert_eq!(payload_in(&framed.slice(..100), *position), None);
    }
    assert!(journal.image(*journal.segment_numbers().end()).is_err(), "it is being written");
}

#[test]
fn a_new_journal_begins_with_the_number_that_it_is_told() {
    let dir = TempDir::new().unwrap();
    let options = Options { first_segment: 7, ..independent() };
    let (journal, _) = open_with(dir.path(), options.clone()).unwrap();
    assert_eq!(append(&journal, &b"first"[..]).segment, 7);
    drop(journal);
    let (journal, _) = open_with(dir.path(), Options { first_segment: 20, ..options }).unwrap();
    assert_eq!(append(&journal, &b"second"[..]).segment, 7, "it is not new any more");
}
