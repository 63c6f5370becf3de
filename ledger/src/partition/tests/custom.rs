//! Tests a topic's WebAssembly contract: its verdicts, quarantines and faults, and that every replica gets the same
//! result.

use super::fixture::*;
use super::txns::{certify, upgraded};
use crate::fixture::{advance, send_in_txn};
use crate::partition::Withheld;
use crate::state_machine::{
    Denied, FetchDenied, NoticeKind, QUARANTINED_PER_ORGANISATION_MAX, authorise, authorise_sender,
};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::sync::LazyLock;
use waybill_types::Outcome::{Appended, Duplicate, Recorded, Rejected};
use waybill_types::Rejection::*;
use waybill_types::conditions::{Binding, Conditions, Decide, Declaration, Ruling, Runtime};
use waybill_types::entry::{Config, Producer, Retention, SendEntry};
use waybill_types::{Digest, Height, LedgerEntry, NodeId, Offset, Outcome};

static MODULE: LazyLock<Bytes> =
    LazyLock::new(|| wat::parse_str(include_str!("../../state_machine/tests/by_count.wat")).unwrap().into());
const HOUR_MS: u64 = 3_600_000;

fn bind(version: u32, name: Option<&str>, module: &[u8]) -> LedgerEntry {
    let contract =
        name.map(|name| Binding { name: name.into(), module: waybill_sandbox::hash(module), runtime: Runtime::Wasmi2 });
    LedgerEntry::Config(Config { version, conditions: Conditions { contract, ..Conditions::default() }, ..config() })
}

fn load(module: &Bytes) -> LedgerEntry {
    LedgerEntry::LoadContract(module.clone())
}

fn declared(batch: LedgerEntry, record_count: u32) -> LedgerEntry {
    let LedgerEntry::Send(send) = batch else { unreachable!() };
    let module = waybill_sandbox::hash(&MODULE);
    let declaration = Declaration { module, runtime: Runtime::Wasmi2, principal: Digest::ZERO, input: None };
    LedgerEntry::Send(SendEntry { record_count, declaration: Some(Box::new(declaration)), ..send })
}

fn batch(origin: NodeId, records: u32) -> LedgerEntry {
    declared(send(origin, records), records)
}

fn decide(offset: Offset, ruling: Ruling) -> LedgerEntry {
    LedgerEntry::Decide(Decide { offset, ruling, principal: Digest::ZERO, reason: String::new() })
}

struct Bound(Replica, Bodies);

impl Bound {
    fn new() -> Self {
        let (mut replica, mut bodies) = upgraded();
        let outcomes = replica.execute(&mut bodies, OWNER, vec![bind(2, Some("a"), &MODULE), load(&MODULE)]);
        assert_eq!(outcomes, [Recorded; 2]);
        Bound(replica, bodies)
    }

    fn one(&mut self, origin: NodeId, entry: LedgerEntry) -> Outcome {
        self.0.execute(&mut self.1, origin, vec![entry])[0]
    }

    /// The events and reasons of the last block.
    fn said(&self) -> Vec<String> {
        let notices = self.0.reader.notices(self.0.reader.executed_height()..=Height::MAX).unwrap();
        let text = |kind| match kind {
            NoticeKind::Emitted(event) => event.data,
            NoticeKind::Failed { .. } => "failed".into(),
            NoticeKind::Denied { reason, .. } | NoticeKind::Quarantined { reason, .. } => reason,
            other => format!("{other:?}"),
        };
        notices.into_iter().map(|notice| text(notice.kind)).collect()
    }

    fn withheld(&self) -> Vec<Option<Withheld>> {
        self.0.reader.entries(0, usize::MAX).unwrap().iter().map(|entry| entry.withheld).collect()
    }
}

#[test]
fn no_batch_passes_until_the_named_module_is_loaded() {
    let (replica, bodies) = upgraded();
    let mut it = Bound(replica, bodies);
    assert_eq!(it.one(OWNER, batch(OWNER, 1)), Rejected(ContractChanged), "declared without a contract");
    assert_eq!(it.one(OWNER, load(&MODULE)), Rejected(Invalid));
    let garbage = Bytes::from_static(b"no module");
    assert_eq!(it.one(OWNER, bind(2, Some("a"), &garbage)), Recorded);
    assert_eq!([&garbage, &MODULE].map(|module| it.one(OWNER, load(module))), [Rejected(Invalid); 2]);
    assert_eq!(it.one(OWNER, bind(3, Some("a"), &MODULE)), Recorded);
    assert_eq!([send(OWNER, 1), batch(OWNER, 1)].map(|send| it.one(OWNER, send)), [Rejected(ContractChanged); 2]);
    assert_eq!([WITNESS, OWNER].map(|node| it.one(node, load(&MODULE))), [Recorded, Rejected(AlreadyRecorded)]);
    assert_eq!(it.one(WRITER, send(WRITER, 1)), Rejected(ContractChanged), "undeclared");
    assert_eq!(it.one(WRITER, batch(WRITER, 1)), Appended { base_offset: 0 });
}

#[test]
fn a_denied_batch_takes_no_sequence_and_a_duplicate_is_not_judged_again() {
    let mut it = Bound::new();
    let first = |records| {
        declared(send_as(OWNER, 1, Producer { id: 1, epoch: 0, base_sequence: 0, txn_number: None }), records)
    };
    assert_eq!(it.one(OWNER, first(2)), Rejected(ContractDenied));
    assert_eq!(it.said(), ["1", "not now"]);
    assert_eq!(it.one(OWNER, first(1)), Appended { base_offset: 0 });
    assert_eq!(it.one(OWNER, first(1)), Duplicate { base_offset: 0 });
    assert!(it.said().is_empty());
    assert_eq!(it.one(OWNER, declared(send_in_txn(1, 7, 1, 0), 2)), Rejected(ContractDenied));
    assert_eq!(it.0.reader.pending_txns().open().count(), 0);
}

#[test]
fn a_fault_denies_its_sender_for_one_block_and_leaves_no_state() {
    for faulty in [4, 5, 6] {
        let mut it = Bound::new();
        let body = it.1.body(false, vec![(WRITER, vec![batch(WRITER, faulty); 2]), (OWNER, vec![batch(OWNER, 1)])]);
        assert_eq!(
            it.0.apply(body).outcomes,
            [Rejected(ContractDenied), Rejected(ContractDenied), Appended { base_offset: 0 }]
        );
        let said = it.said();
        assert_eq!(said, ["failed", &said[1], &said[1], "1"]);
        assert_eq!(it.one(WRITER, batch(WRITER, 1)), Appended { base_offset: 1 });
    }
}

#[test]
fn no_contract_refuses_evidence_and_fetches_change_nothing() {
    let mut it = Bound::new();
    it.0.execute(&mut it.1, OWNER, vec![batch(OWNER, 1), batch(OWNER, 8)]);
    let entries = it.0.reader.entries(0, 2).unwrap();
    let allowed: Vec<_> = entries.iter().map(|entry| it.0.reader.may_fetch(&org("reader"), entry, 0)).collect();
    assert_eq!(allowed, [Ok(()), Err(FetchDenied::Because("not now".into()))]);
    assert_eq!((it.one(READER, receive(0, 0)), it.said()), (Recorded, vec!["failed".into()]));
    assert_eq!((it.one(READER, receive(1, 8)), it.said()), (Recorded, vec!["3".into()]));
}

#[test]
fn a_new_version_inherits_the_state_and_another_contract_does_not() {
    let mut it = Bound::new();
    it.one(OWNER, batch(OWNER, 1));
    for (version, name, count) in [(3, "a", "2"), (5, "b", "1")] {
        let changes = vec![
            bind(version, Some(name), b"other"),
            bind(version + 1, Some(name), &MODULE),
            load(&MODULE),
            batch(OWNER, 1),
        ];
        it.0.execute(&mut it.1, OWNER, changes);
        assert_eq!(it.said(), [count]);
    }
}

#[test]
fn the_high_watermark_waits_for_each_quarantine_to_end() {
    let mut it = Bound::new();
    it.0.execute(&mut it.1, WRITER, [1, 3, 3, 3, 1].map(|records| batch(WRITER, records)).to_vec());
    let reader = it.0.reader.clone();
    let quarantined = Some(Withheld::Quarantined);
    let rejected = Some(Withheld::Rejected);
    assert_eq!((reader.last_stable_offset(), reader.high_watermark(), reader.log_end_offset()), (1, 1, 11));
    let config = reader.config().unwrap();
    let entry = reader.entry_at(2).unwrap().unwrap();
    assert_eq!(authorise(&config, &org("owner"), &entry).err(), Some(Denied::Withheld(Withheld::Quarantined)));
    assert!(
        authorise_sender(&config, &org("reader"), &entry).is_err()
            && authorise_sender(&config, &org("writer"), &entry).is_ok()
    );
    assert_eq!(reader.log_start_by(Retention { time_ms: Some(0), bytes: None }, HOUR_MS).unwrap(), 1);
    assert_eq!(it.one(OWNER, advance(2)), Rejected(OffsetOutOfRange));

    assert_eq!(it.one(WRITER, decide(1, Ruling::Release)), Rejected(NotAuthorised));
    assert_eq!(it.one(WITNESS, decide(1, Ruling::Expire)), Rejected(NotHeld));
    assert_eq!(it.one(OWNER, decide(4, Ruling::Reject)), Recorded);
    assert_eq!((reader.high_watermark(), it.withheld()), (1, vec![None, quarantined, rejected, quarantined, None]));
    assert_eq!(it.one(OWNER, decide(4, Ruling::Release)), Rejected(NotHeld));
    assert_eq!(it.one(OWNER, bind(3, None, &[])), Recorded);
    assert_eq!((it.one(OWNER, decide(1, Ruling::Release)), reader.high_watermark()), (Recorded, 7));

    it.1.time_ms += HOUR_MS;
    assert_eq!(it.one(OWNER, decide(7, Ruling::Release)), Rejected(NotHeld));
    assert_eq!((it.one(WITNESS, decide(7, Ruling::Expire)), reader.high_watermark()), (Recorded, 11));
    certify(&mut it.0, &mut it.1);
    assert!(it.0.flush());
    assert_eq!(it.withheld(), [None, None, rejected, rejected, None]);
}

#[test]
fn one_organisation_cannot_use_up_the_quarantine_of_another() {
    let mut it = Bound::new();
    it.0.execute(&mut it.1, WRITER, vec![batch(WRITER, 3); QUARANTINED_PER_ORGANISATION_MAX]);
    assert_eq!(it.one(WRITER, batch(WRITER, 3)), Rejected(ContractDenied));
    assert!(matches!(it.one(OWNER, batch(OWNER, 3)), Appended { .. }));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, rng_seed: RngSeed::Fixed(17), ..ProptestConfig::default() })]

    /// One replica runs on. One restarts between any two blocks, from an archive of any age. One starts each block from
    /// a snapshot.
    #[test]
    fn replicas_agree_wherever_they_restart(blocks in prop::collection::vec((prop::collection::vec(0..16u32, 1..5), any::<bool>()), 30)) {
        let mut steady = Bound::new();
        let mut restarting = Bound::new();
        certify(&mut steady.0, &mut steady.1);
        certify(&mut restarting.0, &mut restarting.1);
        let reader = steady.0.reader.clone();
        let mut restarting = restarting.0;
        for (choices, flushes) in blocks {
            let envelope = |choice| match choice {
                0 => (OWNER, vec![bind(reader.config().unwrap().version + 1, Some(if flushes { "a" } else { "b" }), &MODULE)]),
                9 => (OWNER, vec![decide(reader.high_watermark(), Ruling::Release)]),
                10 => (OWNER, vec![decide(reader.high_watermark(), Ruling::Reject)]),
                11 => (READER, vec![decide(reader.high_watermark(), Ruling::Expire)]),
                12 => (READER, vec![receive(1, 1)]),
                13.. => (WITNESS, vec![load(&MODULE)]),
                records => (WRITER, vec![batch(WRITER, records)]),
            };
            steady.1.time_ms += 100;
            let body = steady.1.body(true, choices.into_iter().map(envelope).collect());
            let (mut head, _) = reader.follow(&reader.snapshot().unwrap(), &reader.membership(), INTERVAL).unwrap();
            let checkpoint = steady.0.apply(body.clone()).checkpoint;
            prop_assert_eq!(&head.apply(reader.executed_height(), &body).unwrap().checkpoint, &checkpoint);
            prop_assert_eq!(&restarting.apply(body).checkpoint, &checkpoint);
            let certificate = certificate(checkpoint.unwrap());
            steady.0.partition.certified(&certificate).unwrap();
            restarting.partition.certified(&certificate).unwrap();
            // The first flush has the end of the first epoch, whose certificate no restart would bring again.
            if flushes || restarting.partition.flushed_height() == 0 {
                restarting.flush();
            }
            restarting = Replica::open(restarting.archive, restarting.journal);
            restarting.recover();
            let [expected, found] = [&reader, &restarting.reader]
                .map(|reader| (reader.quarantine(), reader.entries(0, usize::MAX).unwrap(), reader.notices(0..=Height::MAX).unwrap()));
            prop_assert_eq!(expected, found);
        }
    }
}
