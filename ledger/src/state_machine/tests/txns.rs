//! Tests how Kafka transactions begin, end and expire on one partition.

use super::super::exchange::{Exchange, Snapshot};
use super::super::{PRODUCER_EXPIRATION_MS, PRODUCERS_PER_ORGANISATION_MAX, TXN_OPEN_MAX_MS};
use super::*;
use crate::fixture::{expired, marker, send_in_txn};
use Rejection::*;
use waybill_types::entry::Producer;
use waybill_types::txn::TxnOutcome::{Abort, Commit};

/// When a transaction expires that began at the time of [`call`].
const DUE_MS: u64 = 1000 + TXN_OPEN_MAX_MS;

/// Who asks what, and why it is rejected.
type Step = (NodeId, LedgerEntry, Option<Rejection>);

struct Run {
    exchange: Exchange,
    next_offset: Offset,
}

impl Run {
    fn of(config: Config, steps: &[Step]) -> Self {
        let mut run = Run { exchange: Exchange::new(Arc::new(config)), next_offset: 0 };
        run.then(steps);
        run
    }

    #[track_caller]
    fn then(&mut self, steps: &[Step]) {
        for (number, (node, entry, rejection)) in steps.iter().enumerate() {
            let expected = match rejection {
                Some(rejection) => Outcome::Rejected(*rejection),
                None if entry.offset_count() == 0 => Outcome::Recorded,
                None => Outcome::Appended { base_offset: self.next_offset },
            };
            assert_eq!(self.exchange.execute(&call(*node, self.next_offset), entry), expected, "step {number}");
            self.next_offset += i64::from(matches!(expected, Outcome::Appended { .. }));
        }
    }

    fn open(&self) -> Vec<(&str, Offset)> {
        self.exchange.pending_txns().open().map(|(txn, first)| (txn.org.as_str(), first)).collect()
    }
}

/// A batch of producer 7.
fn sent(node: NodeId, number: u64, sequence: i32, rejection: Option<Rejection>) -> Step {
    (node, send_in_txn(node.0, 7, number, sequence), rejection)
}

#[test]
fn a_batch_that_comes_after_its_marker_opens_nothing() {
    for ending in [Abort, Commit] {
        let steps = [
            sent(OWNER, 1, 0, None),
            (OWNER, marker(7, 1, ending), None),
            sent(OWNER, 1, 1, Some(TxnNotOpen)),
            (OWNER, marker(7, 1, Abort), Some(TxnNotOpen)),
            (OWNER, marker(7, 1, Commit), Some(TxnNotOpen)),
            (OWNER, marker(7, 3, ending), None),
            sent(OWNER, 3, 1, Some(TxnNotOpen)),
            sent(OWNER, 2, 1, Some(TxnNotOpen)),
        ];
        let mut run = Run::of(config(), &steps);
        assert_eq!(run.exchange.execute(&call(OWNER, 3), &steps[0].1), Outcome::Duplicate { base_offset: 0 });
        assert!(run.open().is_empty());
        run.then(&[sent(OWNER, 4, 1, None), sent(OWNER, 4, 2, None)]);
        assert_eq!(run.open(), [("owner", 3)]);
    }
}

#[test]
fn a_producer_has_one_transaction_at_a_time_and_a_rejected_batch_begins_none() {
    let mut run = Run::of(config(), &[sent(OWNER, 1, 0, None), sent(OWNER, 2, 1, Some(TxnNotOpen))]);
    run.then(&[(OWNER, marker(7, 2, Commit), Some(TxnNotOpen)), (OWNER, marker(7, 1, Commit), None)]);
    run.then(&[sent(OWNER, 2, 5, Some(OutOfOrderSequence))]);
    assert!(run.open().is_empty());
}

#[test]
fn two_organisations_with_one_producer_id_have_a_transaction_each() {
    let mut run = Run::of(config(), &[sent(OWNER, 1, 0, None), sent(WRITER, 1, 0, None)]);
    run.then(&[(OWNER, marker(7, 1, Abort), None), sent(WRITER, 1, 1, None)]);
    assert_eq!(run.open(), [("writer", 1)]);
}

#[test]
fn a_writer_that_lost_its_right_can_only_end_what_it_has_begun() {
    let steps = [
        sent(WRITER, 1, 0, None),
        (OWNER, LedgerEntry::Config(Config { version: 2, writers: Vec::new(), ..config() }), None),
        sent(WRITER, 1, 1, Some(NotAuthorised)),
        (READER, marker(7, 1, Abort), Some(NotAuthorised)),
        (STRANGER, marker(7, 1, Abort), Some(NotAuthorised)),
        (WRITER, marker(7, 1, Commit), None),
        (WRITER, marker(7, 2, Commit), Some(NotAuthorised)),
    ];
    assert!(Run::of(config(), &steps).open().is_empty());
}

#[test]
fn attributes_and_markers_must_make_sense() {
    let producer = Some(Producer { id: 7, epoch: 0, base_sequence: 0, txn_number: Some(1) });
    let with = |attributes| LedgerEntry::Send(SendEntry { attributes, producer, ..batch(OWNER) });
    let invalid = [with(0), with(SendEntry::TRANSACTIONAL | SendEntry::CONTROL), marker(-1, 1, Abort)];
    Run::of(config(), &invalid.map(|entry| (OWNER, entry, Some(Invalid))));
    assert_eq!(exchange().execute(&call(OWNER, Offset::MAX), &marker(7, 1, Abort)), Outcome::Rejected(Invalid));
}

#[test]
fn a_transaction_expires_after_fifteen_minutes_and_only_where_others_read() {
    for (node, reader, expires) in
        [(OWNER, Some("reader"), true), (WRITER, None, true), (OWNER, None, false), (OWNER, Some("owner"), false)]
    {
        let config = Config { readers: Vec::from_iter(reader.map(org)), ..config() };
        let mut run = Run::of(config.clone(), &[sent(node, 1, 0, None)]);
        for (time_ms, count) in [(900_999, 0), (901_000, usize::from(expires))] {
            assert_eq!(run.exchange.pending_txns().overdue(&config, time_ms).count(), count);
            assert_eq!(run.exchange.end_block(time_ms).len(), count, "{node} {reader:?} at {time_ms}");
        }
        assert_eq!(run.open().is_empty(), expires);
        assert!(run.exchange.end_block(u64::MAX).is_empty());
    }
}

#[test]
fn an_expiry_is_recorded_once_and_no_marker_undoes_it() {
    let asks = |node, rejection| (node, expired("writer", 7, 1), rejection);
    let mut run = Run::of(config(), &[sent(WRITER, 1, 0, None), asks(READER, Some(TxnOpen))]);
    assert_eq!(run.exchange.end_block(DUE_MS), [0]);
    assert_eq!(run.exchange.pending_txns().overdue(&config(), DUE_MS).count(), 1);
    run.then(&[asks(WITNESS, Some(NotAuthorised)), asks(READER, None), asks(OWNER, Some(AlreadyRecorded))]);
    assert_eq!(run.exchange.pending_txns().overdue(&config(), DUE_MS).count(), 0);
    run.then(&[
        sent(WRITER, 1, 1, Some(TxnExpired)),
        (WRITER, marker(7, 1, Commit), Some(TxnExpired)),
        (WRITER, marker(7, 1, Commit), Some(TxnNotOpen)),
        sent(WRITER, 2, 1, None),
    ]);
}

#[test]
fn an_organisation_with_too_many_open_transactions_holds_up_no_other() {
    let max = PRODUCERS_PER_ORGANISATION_MAX as i64;
    let begins = |id| (WRITER, send_in_txn(WRITER.0, id, 1, 0), (id == max).then_some(TooManyTxns));
    let mut run = Run::of(config(), &Vec::from_iter((0..=max).map(begins)));
    run.then(&[sent(OWNER, 1, 0, None), (WRITER, marker(0, 1, Abort), None), begins(max + 1)]);
}

#[test]
fn a_transaction_gets_no_second_end_when_its_producer_is_forgotten() {
    let mut run = Run::of(config(), &[sent(OWNER, 5, 0, None), (OWNER, marker(7, 5, Abort), None)]);
    let later = Call { time_ms: 1000 + PRODUCER_EXPIRATION_MS, ..call(OWNER, 2) };
    assert_eq!(run.exchange.execute(&later, &marker(8, 6, Abort)), Outcome::Appended { base_offset: 2 });
    run.next_offset += 1;
    run.then(&[(OWNER, marker(7, 5, Commit), Some(TxnNotOpen)), sent(OWNER, 6, 1, None), sent(WRITER, 5, 0, None)]);
}

#[test]
fn each_phase_has_its_own_root_and_survives_a_snapshot() {
    let mut roots = Vec::new();
    let mut restore = |run: &mut Run| {
        let root = run.exchange.root();
        let bytes = run.exchange.snapshot().to_bytes();
        run.exchange = Exchange::restore(Snapshot::from_bytes(&bytes).unwrap());
        assert_eq!((run.exchange.root(), run.exchange.snapshot().to_bytes()), (root, bytes));
        assert!(!roots.contains(&root), "phase {}", roots.len());
        roots.push(root);
    };
    let mut run = Run::of(config(), &[sent(OWNER, 1, 0, None)]);
    restore(&mut run);
    assert_eq!(run.exchange.end_block(DUE_MS), [0]);
    restore(&mut run);
    for step in [
        (READER, expired("owner", 7, 1), None),
        (OWNER, marker(7, 1, Abort), Some(TxnExpired)),
        (OWNER, marker(7, 2, Abort), None),
    ] {
        run.then(&[step]);
        restore(&mut run);
    }
    run.then(&[sent(OWNER, 2, 1, Some(TxnNotOpen))]);
}

#[test]
fn the_first_rules_allow_none_of_it() {
    for entry in [send_in_txn(1, 7, 1, 0), marker(7, 1, Commit), expired("owner", 7, 1)] {
        assert_eq!([Rules::FIRST, Rules::NEWEST].map(|rules| rules.allow(&entry)), [false, true]);
    }
}

#[test]
fn batches_outside_of_transactions_are_encoded_as_in_the_first_release() {
    let producer = |txn_number| Some(Producer { id: 7, epoch: 2, base_sequence: 3, txn_number });
    let head = [&b"\x01\0\0\0\x01"[..], &[0; 32], b"\0\0\0\x64\0\0\0\x01", &[0; 18]].concat();
    let tails: [(_, &[u8], _); 3] = [
        (None, b"\0", true),
        (producer(None), b"\x01\0\0\0\0\0\0\0\x07\0\x02\0\0\0\x03", true),
        (producer(Some(4)), b"\x02\0\0\0\0\0\0\0\x07\0\x02\0\0\0\x03\0\0\0\0\0\0\0\x04", false),
    ];
    for (producer, tail, is_old) in tails {
        let send = LedgerEntry::Send(SendEntry { producer, ..batch(OWNER) });
        assert_eq!(send.to_bytes(), [&head[..], tail].concat());
        assert_eq!(Rules::FIRST.allow(&send), is_old);
        assert_eq!(LedgerEntry::from_bytes(&send.to_bytes()), Ok(send));
    }
}
