//! Tests who may submit which entries to a topic's partition, and what those entries may contain.

use super::super::{RECORDS_PER_BATCH_MAX, exchange::Exchange};
use super::*;
use Rejection::*;
use waybill_types::entry::{
    Advance, Commit, Destroy, Erase, Producer, Receive, Refuse, Retention, Retrieve, Rewrite, Rewritten, SystemChange,
};
use waybill_types::request::Request;

fn outcome(origin: NodeId, entry: LedgerEntry) -> Option<Rejection> {
    let mut exchange = exchange();
    // The owner has sent ten offsets.
    for offset in 0..10 {
        let sent = exchange.execute(&call(OWNER, offset), &LedgerEntry::Send(batch(OWNER)));
        assert_eq!(sent, Outcome::Appended { base_offset: offset });
    }
    match exchange.execute(&call(origin, 10), &entry) {
        Outcome::Rejected(rejection) => Some(rejection),
        Outcome::Appended { base_offset } => {
            assert_eq!(base_offset, 10);
            None
        }
        Outcome::Recorded => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn permissions() {
    let send = |node| LedgerEntry::Send(batch(node));
    let retrieve = |_| {
        LedgerEntry::Retrieve(Retrieve {
            receiver: org("reader"),
            first: 0,
            last: 1,
            request: Request::Digest(Digest::ZERO),
        })
    };
    let receive = |_| LedgerEntry::Receive(Receive { first: 0, last: 1, salts: Digest::ZERO, batches: None });
    let commit = |_| LedgerEntry::Commit(Commit { group: Digest::ZERO, offset: 1 });
    let refuse = |_| LedgerEntry::Refuse(Refuse { to: org("witness"), offset: 0, reason: 1 });
    let config = |_| LedgerEntry::Config(Config { version: 2, ..config() });
    let advance = |_| LedgerEntry::Advance(Advance { log_start: 10 });
    let erase = |_| LedgerEntry::Erase(Erase { first: 0, last: 1, reason: "by mistake".into(), records_only: false });
    let system = |_| LedgerEntry::System(SystemChange::DeleteTopic(LEDGER.topic));
    let yes = None;
    let no = Some(NotAuthorised);
    // By owner, reader, writer, witness, stranger.
    type Make<'a> = &'a dyn Fn(NodeId) -> LedgerEntry;
    let table: [(&str, Make, [Option<Rejection>; 5]); 9] = [
        ("send", &send, [yes, no, yes, no, no]),
        ("retrieve: has sent", &retrieve, [yes, no, no, no, no]),
        ("receive", &receive, [yes, yes, no, no, no]),
        ("commit", &commit, [yes, yes, no, no, no]),
        ("refuse", &refuse, [yes, no, yes, no, no]),
        ("config", &config, [yes, no, no, no, no]),
        ("advance", &advance, [yes, no, no, no, no]),
        ("erase", &erase, [yes, no, no, no, no]),
        ("system", &system, [Some(Invalid), Some(Invalid), Some(Invalid), Some(Invalid), no]),
    ];
    for (name, entry, expected) in table {
        for (node, expected) in [OWNER, READER, WRITER, WITNESS, STRANGER].into_iter().zip(expected) {
            assert_eq!(outcome(node, entry(node)), expected, "{name} by {node}");
        }
    }
}

#[test]
fn a_batch_must_make_sense() {
    let producer = |id, epoch, base_sequence| Some(Producer { id, epoch, base_sequence, txn_number: None });
    let good = batch(OWNER);
    let table = [
        ("plain", good.clone(), None),
        ("compressed, LogAppendTime bit", SendEntry { attributes: 0x0c, ..good.clone() }, None),
        ("at the limit", SendEntry { size_bytes: 1000, ..good.clone() }, None),
        ("above the limit", SendEntry { size_bytes: 1001, ..good.clone() }, Some(TooLarge)),
        ("empty", SendEntry { size_bytes: 0, ..good.clone() }, Some(Invalid)),
        ("no records", SendEntry { record_count: 0, ..good.clone() }, Some(Invalid)),
        ("as many records as can be", SendEntry { record_count: RECORDS_PER_BATCH_MAX, ..good.clone() }, None),
        ("too many records", SendEntry { record_count: RECORDS_PER_BATCH_MAX + 1, ..good.clone() }, Some(Invalid)),
        ("more records than a Kafka batch counts", SendEntry { record_count: u32::MAX, ..good.clone() }, Some(Invalid)),
        ("zstd", SendEntry { attributes: 4, ..good.clone() }, None),
        ("no codec of Kafka's", SendEntry { attributes: 5, ..good.clone() }, Some(Invalid)),
        ("all attributes", SendEntry { attributes: -1, ..good.clone() }, Some(Invalid)),
        ("the beginning of time", SendEntry { max_timestamp_ms: i64::MIN, ..good.clone() }, None),
        ("no timestamp", SendEntry { max_timestamp_ms: -1, ..good.clone() }, None),
        ("an hour ahead", SendEntry { max_timestamp_ms: 3_601_000, ..good.clone() }, None),
        ("further ahead", SendEntry { max_timestamp_ms: 3_601_001, ..good.clone() }, Some(InvalidTimestamp)),
        ("the end of time", SendEntry { max_timestamp_ms: i64::MAX, ..good.clone() }, Some(InvalidTimestamp)),
        ("another's connector", SendEntry { connector: WRITER, ..good.clone() }, Some(NotAuthorised)),
        ("transactional", SendEntry { attributes: 0x10, ..good.clone() }, Some(Invalid)),
        ("control", SendEntry { attributes: 0x20, ..good.clone() }, Some(Invalid)),
        ("producer", SendEntry { producer: producer(0, 0, 0), ..good.clone() }, None),
        ("negative producer id", SendEntry { producer: producer(-1, 0, 0), ..good.clone() }, Some(Invalid)),
        ("negative epoch", SendEntry { producer: producer(1, -1, 0), ..good.clone() }, Some(Invalid)),
        ("negative sequence", SendEntry { producer: producer(1, 0, -1), ..good.clone() }, Some(Invalid)),
    ];
    for (name, send, expected) in table {
        assert_eq!(outcome(OWNER, LedgerEntry::Send(send)), expected, "{name}");
    }
}

#[test]
fn where_the_ledgers_time_counts_the_batchs_does_not() {
    let mut exchange = Exchange::new(Arc::new(Config { log_append_time: true, ..config() }));
    let send = LedgerEntry::Send(SendEntry { max_timestamp_ms: i64::MAX, ..batch(OWNER) });
    assert_eq!(exchange.execute(&call(OWNER, 0), &send), Outcome::Appended { base_offset: 0 });
}

#[test]
fn a_topic_can_take_timestamps_that_are_further_ahead() {
    for (after_ms, max_timestamp_ms, is_taken) in
        [(7_200_000, 7_201_000, true), (7_200_000, 7_201_001, false), (i64::MAX as u64, i64::MAX, true)]
    {
        let config = Config { timestamp_after_ms_max: Some(after_ms), ..config() };
        assert_eq!(Config::from_bytes(&config.to_bytes()).as_ref(), Ok(&config));
        let allowed = [Rules::SECOND, Rules::NEWEST].map(|rules| rules.allow(&LedgerEntry::Config(config.clone())));
        assert_eq!(allowed, [false, true]);
        let send = LedgerEntry::Send(SendEntry { max_timestamp_ms, ..batch(OWNER) });
        let outcome = Exchange::new(Arc::new(config)).execute(&call(OWNER, 0), &send);
        assert_eq!(outcome == Outcome::Appended { base_offset: 0 }, is_taken, "{max_timestamp_ms}");
    }
}

#[test]
fn at_the_end_of_time_and_of_offsets_nothing_overflows() {
    let mut exchange = exchange();
    exchange.begin_block(u64::MAX);
    let producer = Some(Producer { id: i64::MAX, epoch: i16::MAX, base_sequence: i32::MAX, txn_number: None });
    let send = |record_count| {
        LedgerEntry::Send(SendEntry { producer, record_count, max_timestamp_ms: i64::MAX, ..batch(OWNER) })
    };
    let at = |next_offset| Call { time_ms: u64::MAX, ..call(OWNER, next_offset) };
    let last = i64::MAX - i64::from(RECORDS_PER_BATCH_MAX);
    assert_eq!(exchange.execute(&at(last + 1), &send(RECORDS_PER_BATCH_MAX)), Outcome::Rejected(Invalid));
    let appended = Outcome::Appended { base_offset: last };
    assert_eq!(exchange.execute(&at(last), &send(RECORDS_PER_BATCH_MAX)), appended);
    assert_eq!(exchange.execute(&at(i64::MAX), &send(1)), Outcome::Rejected(Invalid), "offsets are used up");
    let commit = LedgerEntry::Commit(Commit { group: Digest::ZERO, offset: i64::MAX });
    assert_eq!(exchange.execute(&at(i64::MAX), &commit), Outcome::Recorded);
    let receive = |first, last| LedgerEntry::Receive(Receive { first, last, salts: Digest::ZERO, batches: None });
    assert_eq!(exchange.execute(&at(i64::MAX), &receive(0, i64::MAX - 1)), Outcome::Recorded);
    for (first, last) in [(i64::MIN, i64::MAX), (0, i64::MAX), (i64::MIN, i64::MIN)] {
        assert_eq!(exchange.execute(&at(i64::MAX), &receive(first, last)), Outcome::Rejected(OffsetOutOfRange));
    }
    assert_eq!(exchange.execute(&at(i64::MAX), &receive(i64::MAX - 1, 0)), Outcome::Rejected(Invalid));
}

#[test]
fn a_refusal_is_of_somebody_who_is_there() {
    for (to, expected) in [("witness", None), ("reader", None), ("nobody", Some(Invalid))] {
        let refuse = Refuse { to: org(to), offset: 0, reason: 1 };
        assert_eq!(outcome(OWNER, LedgerEntry::Refuse(refuse)), expected, "{to}");
    }
}

#[test]
fn nobody_takes_another_organisations_producer_ids_away() {
    let mut exchange = exchange();
    let mut send = |origin, id, epoch, next_offset| {
        let producer = Some(Producer { id, epoch, base_sequence: 0, txn_number: None });
        exchange.execute(&call(origin, next_offset), &LedgerEntry::Send(SendEntry { producer, ..batch(origin) }))
    };
    // The writer claims the ids that the owner's ledger will hand out next, with the highest epoch.
    for id in 0..20 {
        assert_eq!(send(WRITER, id, i16::MAX, id), Outcome::Appended { base_offset: id });
    }
    for id in 0..20 {
        assert_eq!(send(OWNER, id, 0, 20 + id), Outcome::Appended { base_offset: 20 + id });
        assert_eq!(send(OWNER, id, 0, 40), Outcome::Duplicate { base_offset: 20 + id });
        assert_eq!(send(WRITER, id, i16::MAX, 40), Outcome::Duplicate { base_offset: id });
    }
}

#[test]
fn ranges_lie_below_the_next_offset() {
    let table =
        [(0, 0, None), (0, 9, None), (9, 9, None), (0, 10, Some(OffsetOutOfRange)), (-1, 3, Some(OffsetOutOfRange))];
    for (first, last, expected) in table.into_iter().chain([(4, 3, Some(Invalid)), (11, 10, Some(OffsetOutOfRange))]) {
        let receive = Receive { first, last, salts: Digest::ZERO, batches: None };
        assert_eq!(outcome(READER, LedgerEntry::Receive(receive)), expected, "{first}..={last}");
        let retrieve = Retrieve { receiver: org("reader"), first, last, request: Request::Digest(Digest::ZERO) };
        assert_eq!(outcome(OWNER, LedgerEntry::Retrieve(retrieve)), expected, "{first}..={last}");
    }
    for (offset, expected) in [(0, None), (10, None), (11, Some(OffsetOutOfRange)), (-1, Some(OffsetOutOfRange))] {
        let commit = Commit { group: Digest::ZERO, offset };
        assert_eq!(outcome(READER, LedgerEntry::Commit(commit)), expected, "{offset}");
    }
    for (offset, expected) in [(9, None), (10, Some(OffsetOutOfRange))] {
        let refuse = Refuse { to: org("witness"), offset, reason: 1 };
        assert_eq!(outcome(OWNER, LedgerEntry::Refuse(refuse)), expected, "{offset}");
    }
}

#[test]
fn what_was_served_goes_to_readers() {
    for (receiver, expected) in [("reader", None), ("owner", None), ("writer", Some(NotAuthorised))] {
        let retrieve = Retrieve { receiver: org(receiver), first: 0, last: 1, request: Request::Digest(Digest::ZERO) };
        assert_eq!(outcome(OWNER, LedgerEntry::Retrieve(retrieve)), expected, "{receiver}");
    }
}

#[test]
fn the_configuration_changes_one_version_at_a_time_and_never_whose_keys_are_whose() {
    let second = || Config { version: 2, ..config() };
    let mut keys = second();
    keys.origins[1].key = PublicKey([66; 32]);
    let mut fewer = second();
    fewer.origins.pop();
    let many = (0..2000).map(|number| org(&format!("org-{number}"))).collect();
    let table = [
        ("next", second(), None),
        ("same", config(), Some(StaleVersion)),
        ("a version left out", Config { version: 3, ..config() }, Some(StaleVersion)),
        ("another key for the reader's node", keys, Some(NotAuthorised)),
        ("a node less", fewer, Some(NotAuthorised)),
        ("another owner", Config { owner: org("writer"), ..second() }, Some(NotAuthorised)),
        ("another ledger", Config { ledger: LedgerId { partition: 1, ..LEDGER }, ..second() }, Some(Invalid)),
        ("another name", Config { topic: "other".into(), ..second() }, Some(Invalid)),
        ("batches that Kafka cannot have", Config { batch_bytes_limit: 1 << 31, ..second() }, Some(Invalid)),
        ("too many readers", Config { readers: many, ..second() }, Some(Invalid)),
    ];
    for (name, config, expected) in table {
        assert_eq!(outcome(OWNER, LedgerEntry::Config(config)), expected, "{name}");
    }
}

#[test]
fn a_writer_that_may_write_no_more_still_reports_what_it_serves() {
    let mut exchange = exchange();
    exchange.execute(&call(WRITER, 0), &LedgerEntry::Send(batch(WRITER)));
    let revoke = Config { version: 2, writers: vec![], ..config() };
    assert_eq!(exchange.execute(&call(OWNER, 1), &LedgerEntry::Config(revoke)), Outcome::Recorded);
    let send = exchange.execute(&call(WRITER, 1), &LedgerEntry::Send(batch(WRITER)));
    assert_eq!(send, Outcome::Rejected(NotAuthorised));
    let retrieve = Retrieve { receiver: org("reader"), first: 0, last: 0, request: Request::Digest(Digest::ZERO) };
    assert_eq!(exchange.execute(&call(WRITER, 1), &LedgerEntry::Retrieve(retrieve)), Outcome::Recorded);
}

#[test]
fn a_reader_that_is_shut_out_still_tells_what_it_got_before() {
    for (rules, expected) in [(Rules::FIRST, Outcome::Rejected(NotAuthorised)), (Rules::NEWEST, Outcome::Recorded)] {
        let first = Config { rules, ..config() };
        let mut exchange = Exchange::new(Arc::new(first.clone()));
        exchange.execute(&call(WRITER, 0), &LedgerEntry::Send(batch(WRITER)));
        let revoke = Config { version: 2, readers: vec![], ..first };
        assert_eq!(exchange.execute(&call(OWNER, 2), &LedgerEntry::Config(revoke.clone())), Outcome::Recorded);
        let mut outcome =
            |node, offset, entry: fn(i64) -> LedgerEntry| exchange.execute(&call(node, 4), &entry(offset));
        let receive = |last| LedgerEntry::Receive(Receive { first: 0, last, salts: Digest::ZERO, batches: None });
        let commit = |offset| LedgerEntry::Commit(Commit { group: Digest::ZERO, offset });
        let retrieve = |last| {
            LedgerEntry::Retrieve(Retrieve {
                receiver: org("reader"),
                first: 0,
                last,
                request: Request::Digest(Digest::ZERO),
            })
        };
        assert_eq!(
            [outcome(READER, 1, receive), outcome(READER, 2, commit), outcome(WRITER, 1, retrieve)],
            [expected; 3]
        );
        outcome(READER, i64::MIN, commit);
        let later = [outcome(READER, 2, receive), outcome(READER, 3, commit), outcome(WRITER, 2, retrieve)];
        assert_eq!(later, [Outcome::Rejected(NotAuthorised); 3], "what came after it is not its business");

        let root = exchange.root();
        let bytes = exchange.snapshot().to_bytes();
        let mut restored = Exchange::restore(Codec::from_bytes(&bytes).unwrap());
        assert_eq!((restored.root(), restored.snapshot().to_bytes()), (root, bytes));
        let again = Config { version: 3, readers: vec![org("reader")], ..revoke };
        assert_eq!(exchange.execute(&call(OWNER, 4), &LedgerEntry::Config(again)), Outcome::Recorded);
        assert_eq!(exchange.execute(&call(READER, 4), &receive(2)), Outcome::Recorded);
    }
}

#[test]
fn the_state_root_tells_every_part_of_the_state() {
    let producer = Some(Producer { id: 1, epoch: 0, base_sequence: 0, txn_number: None });
    let changes: [(NodeId, LedgerEntry); 4] = [
        (OWNER, LedgerEntry::Send(batch(OWNER))),
        (OWNER, LedgerEntry::Send(SendEntry { producer, ..batch(OWNER) })),
        (READER, LedgerEntry::Commit(Commit { group: Digest::ZERO, offset: 1 })),
        (OWNER, LedgerEntry::Config(Config { version: 2, ..config() })),
    ];
    let mut exchange = exchange();
    let mut roots = vec![exchange.root()];
    for (node, entry) in changes {
        exchange.execute(&call(node, 5), &entry);
        roots.push(exchange.root());
        assert_eq!(roots.last(), Some(&exchange.root()), "asking changes nothing");
        let snapshot = exchange.snapshot().to_bytes();
        let restored = super::super::exchange::Snapshot::from_bytes(&snapshot).unwrap();
        assert_eq!(super::super::Exchange::restore(restored).root(), exchange.root());
    }
    let before = roots.len();
    roots.sort();
    roots.dedup();
    assert_eq!(roots.len(), before, "each change is seen");
    exchange.execute(&call(WITNESS, 5), &LedgerEntry::Send(batch(WITNESS)));
    assert!(roots.contains(&exchange.root()), "a rejection changes nothing");
}

#[test]
fn the_owner_deletes_when_it_likes_and_others_what_has_been_due_for_an_hour() {
    const HOUR_MS: u64 = 3_600_000;
    let mut exchange = exchange();
    let at = |origin, next_offset, time_ms| Call { time_ms, ..call(origin, next_offset) };
    let advance = |log_start| LedgerEntry::Advance(Advance { log_start });
    let kept = Config { version: 2, retention: Some(Retention { time_ms: Some(500), bytes: None }), ..config() };
    assert_eq!(exchange.execute(&at(OWNER, 0, 0), &LedgerEntry::Config(kept.clone())), Outcome::Recorded);
    for offset in 0..10 {
        exchange.execute(&at(OWNER, offset, 1000 * offset as u64), &LedgerEntry::Send(batch(OWNER)));
    }
    let begun = exchange.root();
    let restored = Exchange::restore(exchange.snapshot()).root();
    assert_eq!(begun, restored);
    for (origin, log_start, time_ms, expected) in [
        (WITNESS, 1, HOUR_MS, Err(NotAuthorised)),
        (OWNER, 11, 9000, Err(OffsetOutOfRange)),
        (OWNER, -1, 9000, Err(OffsetOutOfRange)),
        (OWNER, 2, 9000, Ok(2)),
        (OWNER, 2, 9000, Err(AlreadyRecorded)),
        (OWNER, 1, 9000, Err(AlreadyRecorded)),
        (WITNESS, 5, HOUR_MS + 4499, Err(NotAuthorised)),
        (WITNESS, 5, HOUR_MS + 4500, Ok(5)),
        (STRANGER, 6, 2 * HOUR_MS, Err(NotAuthorised)),
        (READER, 10, 2 * HOUR_MS, Ok(10)),
    ] {
        let outcome = exchange.execute(&at(origin, 10, time_ms), &advance(log_start));
        assert_eq!(outcome, expected.map_or_else(Outcome::Rejected, |_| Outcome::Recorded), "{origin}: {log_start}");
        assert_eq!(exchange.log_start(), expected.unwrap_or(exchange.log_start()));
    }
    let forever = Config { version: 3, retention: None, ..kept };
    assert_eq!(exchange.execute(&at(OWNER, 10, 3 * HOUR_MS), &LedgerEntry::Config(forever)), Outcome::Recorded);
    assert!(exchange.marks().is_empty());
}

#[test]
fn a_sender_rewrites_batches_after_an_erasure_or_on_a_compacted_topic() {
    let mut exchange = exchange();
    exchange.execute(&call(WRITER, 0), &LedgerEntry::Send(batch(WRITER)));
    let rewrite = |erased_through, batches: &[Offset], size_bytes| {
        let payload = Commitment(Digest::ZERO);
        let batch = |&first: &_| Rewritten { first, last: first + 1, before: payload, after: payload, size_bytes };
        LedgerEntry::Rewrite(Rewrite { erased_through, batches: batches.iter().map(batch).collect() })
    };
    let erase = |records_only| LedgerEntry::Erase(Erase { first: 3, last: 3, reason: String::new(), records_only });
    let compact = LedgerEntry::Config(Config { version: 2, compacted: true, ..exchange.config().as_ref().clone() });
    for (origin, entry, expected) in [
        (WRITER, rewrite(0, &[2], 1), Some(NotAuthorised)),
        (WRITER, erase(false), Some(NotAuthorised)),
        (READER, erase(true), Some(NotAuthorised)),
        (WRITER, erase(true), None),
        (WRITER, rewrite(6, &[2], 1), None),
        (WRITER, rewrite(7, &[2], 1), Some(Invalid)),
        (WRITER, rewrite(0, &[0, 2], 1), Some(NotAuthorised)),
        (OWNER, compact, None),
        (WRITER, rewrite(0, &[0, 2], 1), None),
        (OWNER, rewrite(0, &[0], 1), Some(NotAuthorised)),
        (WRITER, rewrite(0, &[9], 1), Some(OffsetOutOfRange)),
        (WRITER, rewrite(0, &[-1], 1), Some(OffsetOutOfRange)),
        (WRITER, rewrite(0, &[], 1), Some(Invalid)),
        (WRITER, rewrite(0, &[2, 3], 1), Some(Invalid)),
        (WRITER, rewrite(0, &[2], 0), Some(Invalid)),
    ] {
        let expected = expected.map_or(Outcome::Recorded, Outcome::Rejected);
        let at = Call { height: 7, ..call(origin, 10) };
        assert_eq!(exchange.execute(&at, &entry), expected, "{origin}: {entry:?}");
    }
}

#[test]
fn from_the_third_rules_on_an_erasure_is_carried_out_and_answered_behind_the_log_start() {
    use waybill_types::Rules;
    let before = batch(WRITER).commitment;
    let after = batch(WRITER).commitment;
    let rewrite = |first| {
        let batches = vec![Rewritten { first, last: first + 1, before, after, size_bytes: 1 }];
        LedgerEntry::Rewrite(Rewrite { erased_through: 0, batches })
    };
    let destroy = |last| LedgerEntry::Destroy(Destroy { first: 2, last, kept: None });
    for (rules, takes) in [(Rules::SECOND, false), (Rules::NEWEST, true)] {
        let mut exchange = Exchange::new(Config { rules, ..config() }.into());
        let mut is_taken = |origin, entry| !matches!(exchange.execute(&call(origin, 10), &entry), Outcome::Rejected(_));
        assert!(is_taken(WRITER, LedgerEntry::Send(batch(WRITER))));
        assert!(is_taken(
            WRITER,
            LedgerEntry::Erase(Erase { first: 2, last: 2, reason: "".into(), records_only: true })
        ));
        assert!(is_taken(OWNER, LedgerEntry::Advance(Advance { log_start: 3 })));
        assert_eq!([is_taken(WRITER, rewrite(2)), is_taken(READER, destroy(2))], [takes; 2], "{rules}");
        assert!(!is_taken(WRITER, rewrite(3)) && !is_taken(READER, destroy(3)) && !is_taken(WITNESS, destroy(2)));
    }
}

#[test]
fn the_owner_erases_what_there_is_once() {
    let mut exchange = exchange();
    let erase = |first, last, reason: &str| {
        LedgerEntry::Erase(Erase { first, last, reason: reason.into(), records_only: false })
    };
    let at = Call { height: 7, ..call(OWNER, 10) };
    for (entry, expected) in [
        (erase(8, 10, ""), Some(OffsetOutOfRange)),
        (erase(5, 4, ""), Some(Invalid)),
        (erase(2, 4, &"x".repeat(1001)), Some(Invalid)),
        (erase(2, 4, "asked for"), None),
        (erase(4, 5, ""), Some(AlreadyRecorded)),
        (erase(5, 5, ""), None),
    ] {
        let expected = expected.map_or(Outcome::Recorded, Outcome::Rejected);
        assert_eq!(exchange.execute(&at, &entry), expected, "{entry:?}");
    }
    let erased =
        |exchange: &Exchange| exchange.erasures().iter().map(|e| (e.first, e.last, e.height)).collect::<Vec<_>>();
    assert_eq!(erased(&exchange), [(2, 4, 7), (5, 5, 7)]);
    let destroy = |last, kept| LedgerEntry::Destroy(Destroy { first: 2, last, kept });
    for (origin, entry, expected) in [
        (OWNER, destroy(4, None), None),
        (READER, destroy(4, Some("a court wants it".into())), None),
        (WITNESS, destroy(4, None), Some(NotAuthorised)),
        (READER, destroy(3, None), Some(Invalid)),
        (READER, destroy(4, Some("x".repeat(1001))), Some(Invalid)),
    ] {
        let expected = expected.map_or(Outcome::Recorded, Outcome::Rejected);
        assert_eq!(exchange.execute(&call(origin, 10), &entry), expected, "{origin}: {entry:?}");
    }
    let snapshot = super::super::exchange::Snapshot::from_bytes(&exchange.snapshot().to_bytes()).unwrap();
    let mut restored = Exchange::restore(snapshot);
    assert_eq!((restored.root(), erased(&restored)), (exchange.root(), erased(&exchange)));
    assert_eq!(exchange.execute(&at, &LedgerEntry::Advance(Advance { log_start: 5 })), Outcome::Recorded);
    assert_eq!(erased(&exchange), [(5, 5, 7)], "what is deleted is gone anyway");
}

#[test]
fn from_the_fourth_rules_on_deleted_records_can_be_erased() {
    use waybill_types::Rules;
    let erase = LedgerEntry::Erase(Erase { first: 1, last: 2, reason: "".into(), records_only: false });
    let refused = Outcome::Rejected(AlreadyRecorded);
    for (rules, expected) in [(Rules::THIRD, refused), (Rules::NEWEST, Outcome::Recorded)] {
        let mut exchange = Exchange::new(Config { rules, ..config() }.into());
        let mut execute = |entry: &LedgerEntry| exchange.execute(&call(OWNER, 10), entry);
        assert_eq!(execute(&LedgerEntry::Advance(Advance { log_start: 5 })), Outcome::Recorded);
        assert_eq!([execute(&erase), execute(&erase)], [expected, refused], "{rules}");
    }
}
