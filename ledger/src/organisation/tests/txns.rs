//! These tests cover the transaction coordinator's decisions in both versions of the transaction protocol.

use super::*;
use TxnError::{Fenced, Full, InvalidState, Prepared, UnknownProducer};
use TxnPhase::{Complete, Empty, Ongoing, Prepare};
use waybill_types::LedgerId;
use waybill_types::txn::TxnOutcome::{self, Abort, Commit};

/// The first producer id of [`organisation`].
const ID: i64 = 3 << 48;
const TIMEOUT_MS: u64 = 1000;
const LEDGER: LedgerId = LedgerId::new(TOPIC, 0);

fn at(epoch: i16) -> ProducerEpoch {
    ProducerEpoch { id: ID, epoch }
}

fn init(current: Option<i16>) -> TxnStep {
    TxnStep::Init(InitTxn { timeout_ms: TIMEOUT_MS as u32, current: current.map(at) })
}

fn adding(epoch: i16) -> AddToTxn {
    AddToTxn { producer: at(epoch), may_begin: true, partitions: vec![LEDGER], offsets: None }
}

fn add(epoch: i16) -> TxnStep {
    TxnStep::Add(adding(epoch))
}

fn add_offsets(entries: Vec<OffsetCommit>) -> TxnStep {
    TxnStep::Add(AddToTxn { offsets: Some(CommitOffsets { group: "g".into(), entries }), ..adding(0) })
}

fn end(protocol: u8, epoch: i16, ending: TxnOutcome) -> TxnStep {
    TxnStep::End(EndTxn { producer: at(epoch), ending, bumps_epoch: protocol == 2 })
}

/// An organisation with one transactional id.
struct Coordinator(Organisation);

impl Coordinator {
    fn after(steps: &[TxnStep]) -> Self {
        let coordinator = Coordinator(organisation());
        assert_eq!(coordinator.step(init(None)), Ok(at(0)));
        for step in steps {
            coordinator.step(step.clone()).unwrap();
        }
        coordinator
    }

    fn step(&self, step: TxnStep) -> Result<ProducerEpoch, TxnError> {
        self.step_at(0, step)
    }

    fn step_at(&self, time_ms: u64, step: TxnStep) -> Result<ProducerEpoch, TxnError> {
        match ask(&self.0, Command::Txn(TxnCommand { id: "t".into(), time_ms, step })) {
            Answer::Txn(producer) => Ok(producer),
            Answer::TxnRefused(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    fn txn(&self) -> Txn {
        self.0.txns(|txns| txns.get("t").cloned()).unwrap()
    }

    fn completed(self) -> Self {
        self.step(TxnStep::Complete(self.txn().marker)).unwrap();
        self
    }

    /// Takes each step on a copy made from a snapshot, and checks the epoch that is answered and the next phase.
    #[track_caller]
    fn answers(&self, table: &[(TxnStep, Result<i16, TxnError>, TxnPhase)]) {
        for (step, answer, phase) in table {
            let copy = Coordinator(organisation());
            copy.0.install(&self.0.snapshot()).unwrap();
            copy.0.txns(|copied| self.0.txns(|txns| assert_eq!(copied, txns)));
            assert_eq!((copy.step(step.clone()), copy.txn().phase), (answer.map(at), *phase), "{step:?}");
            assert_eq!(copy.0.txns(|txns| txns.active().count()), usize::from(matches!(phase, Ongoing | Prepare)));
        }
    }
}

#[test]
fn before_a_transaction_only_the_second_protocol_can_abort() {
    assert_eq!(Coordinator(organisation()).step(add(0)), Err(UnknownProducer));
    let stranger = AddToTxn { producer: ProducerEpoch { id: 5, epoch: 0 }, ..adding(0) };
    Coordinator::after(&[]).answers(&[
        (init(None), Ok(1), Empty),
        (init(Some(0)), Ok(1), Empty),
        (init(Some(1)), Err(Fenced), Empty),
        (add(0), Ok(0), Ongoing),
        (add(1), Err(Fenced), Empty),
        (TxnStep::Add(stranger), Err(UnknownProducer), Empty),
        (TxnStep::Add(AddToTxn { may_begin: false, ..adding(0) }), Err(InvalidState), Empty),
        (end(1, 0, Commit), Err(InvalidState), Empty),
        (end(1, 0, Abort), Err(InvalidState), Empty),
        (end(2, 0, Commit), Err(InvalidState), Empty),
        (end(2, 0, Abort), Ok(1), Prepare),
    ]);
}

#[test]
fn an_open_transaction_grows_until_its_producer_ends_it() {
    let open = Coordinator::after(&[add(0)]);
    open.answers(&[
        (TxnStep::Add(AddToTxn { may_begin: false, ..adding(0) }), Ok(0), Ongoing),
        (TxnStep::Complete(open.txn().marker), Ok(0), Ongoing),
        (init(Some(1)), Err(Fenced), Ongoing),
        (end(1, 1, Commit), Err(Fenced), Ongoing),
        (end(1, 0, Commit), Ok(0), Prepare),
        (end(2, 0, Commit), Ok(1), Prepare),
    ]);
}

#[test]
fn an_end_can_be_repeated_but_not_changed() {
    for (protocol, next) in [(1, 0), (2, 1)] {
        for (ending, other) in [(Commit, Abort), (Abort, Commit)] {
            let ended = Coordinator::after(&[add(0), end(protocol, 0, ending)]);
            ended.answers(&[
                (end(protocol, 0, ending), Ok(next), Prepare),
                (add(next), Err(Prepared), Prepare),
                (init(None), Err(Prepared), Prepare),
            ]);
            assert!(ended.step(end(protocol, 0, other)).is_err());
            let ended = ended.completed();
            assert!(ended.step(end(protocol, 0, other)).is_err());
            assert_eq!((ended.txn().marker.ending, ended.txn().partitions.len()), (ending, 0));
            ended.answers(&[
                (end(protocol, 0, ending), Ok(next), Complete),
                (add(next), Ok(next), Ongoing),
                (init(None), Ok(next + 1), Empty),
            ]);
        }
    }
}

#[test]
fn late_steps_of_one_transaction_do_not_touch_the_next() {
    let coordinator = Coordinator::after(&[add(0), end(2, 0, Commit)]).completed();
    let first = coordinator.txn().marker;
    coordinator.answers(&[(add(0), Err(Fenced), Complete), (end(2, 1, Commit), Err(InvalidState), Complete)]);
    coordinator.step(add(1)).unwrap();
    assert!(coordinator.txn().marker.number > first.number);
    coordinator.answers(&[(end(2, 0, Commit), Err(Fenced), Ongoing)]);
    coordinator.step(end(2, 1, Commit)).unwrap();
    coordinator.answers(&[(TxnStep::Complete(first), Ok(2), Prepare)]);
}

#[test]
fn a_new_instance_aborts_the_open_transaction_and_fences_the_old_one() {
    let coordinator = Coordinator::after(&[add(0)]);
    assert_eq!((coordinator.step(init(None)), coordinator.txn().marker.ending), (Err(Prepared), Abort));
    let old = [add(0), end(1, 0, Commit), end(2, 0, Commit), end(2, 0, Abort), init(Some(0))];
    coordinator.answers(&old.clone().map(|step| (step, Err(Fenced), Prepare)));
    let coordinator = coordinator.completed();
    assert_eq!(coordinator.step(init(None)), Ok(at(2)));
    coordinator.answers(&old.map(|step| (step, Err(Fenced), Empty)));
}

#[test]
fn a_producer_that_asks_twice_for_a_new_epoch_gets_the_same() {
    Coordinator::after(&[init(Some(0))]).answers(&[(init(Some(0)), Ok(1), Empty), (init(Some(1)), Ok(2), Empty)]);
}

#[test]
fn a_transaction_times_out_from_its_beginning_and_its_producer_can_recover() {
    let coordinator = Coordinator::after(&[]);
    for (time_ms, step, phase) in [
        (500, add(0), Ongoing),
        (900, add(0), Ongoing),
        (500 + TIMEOUT_MS, TxnStep::Expire(at(0)), Ongoing),
        (501 + TIMEOUT_MS, TxnStep::Expire(at(1)), Ongoing),
        (501 + TIMEOUT_MS, TxnStep::Expire(at(0)), Prepare),
    ] {
        coordinator.step_at(time_ms, step).unwrap();
        assert_eq!(coordinator.txn().phase, phase, "{time_ms}");
    }
    assert_eq!(coordinator.txn().marker.ending, Abort);
    assert!([1, 2].iter().all(|protocol| coordinator.step(end(*protocol, 0, Commit)).is_err()));
    coordinator.completed().answers(&[(end(2, 0, Abort), Ok(1), Complete), (init(Some(0)), Ok(1), Empty)]);
}

#[test]
fn an_unused_id_is_forgotten_but_never_a_decided_commit() {
    let coordinator = Coordinator::after(&[add(0), end(1, 0, Commit)]);
    coordinator.step_at(u64::MAX, TxnStep::Expire(at(0))).unwrap();
    assert_eq!((coordinator.txn().phase, coordinator.txn().marker.ending), (Prepare, Commit));
    let coordinator = coordinator.completed();
    for (later_ms, ids, snapshot_version) in [(0, 1, 6), (TIMEOUT_MS + 1, 0, 3)] {
        coordinator.step_at(TRANSACTIONAL_ID_EXPIRATION_MS + later_ms, TxnStep::Expire(at(0))).unwrap();
        assert_eq!(
            (coordinator.0.txns(|txns| txns.iter().count()), coordinator.0.snapshot()[7]),
            (ids, snapshot_version)
        );
    }
    assert_eq!(coordinator.step(init(None)), Ok(ProducerEpoch { id: ID + 1, epoch: 0 }));
}

#[test]
fn after_the_last_epoch_comes_a_new_id_and_the_marker_keeps_the_old_one() {
    let last = i16::MAX - 1;
    let renewed = ProducerEpoch { id: ID + 1, epoch: 0 };
    let coordinator = Coordinator::after(&vec![init(None); last as usize]);
    assert_eq!(coordinator.step(add(last)), Ok(at(last)));
    assert_eq!((coordinator.step(end(2, last, Commit)), coordinator.txn().marker.producer_id), (Ok(renewed), ID));
    let coordinator = coordinator.completed();
    assert_eq!((coordinator.step(end(2, last, Commit)), coordinator.step(add(last))), (Ok(renewed), Err(Fenced)));
    assert_eq!(coordinator.step(TxnStep::Add(AddToTxn { producer: renewed, ..adding(0) })), Ok(renewed));
    assert_eq!(coordinator.txn().marker.producer_id, renewed.id);
}

#[test]
fn offsets_are_unstable_until_the_markers_are_written_and_only_a_commit_stores_them() {
    let seen = |Coordinator(ledger): &Coordinator| {
        let stored = ledger.committed("g", TOPIC, 0).map(|committed| committed.offset);
        (stored, ["g", "other"].map(|group| ledger.txns(|txns| txns.unstable(group).contains(&LEDGER))))
    };
    for (ending, stored) in [(Commit, Some(6)), (Abort, None)] {
        let coordinator = Coordinator::after(&[]);
        for step in [add_offsets(vec![offset(0, 5, "")]), add_offsets(vec![offset(0, 6, "")]), end(1, 0, ending)] {
            coordinator.step(step).unwrap();
            coordinator.0.install(&coordinator.0.snapshot()).unwrap();
            assert_eq!(seen(&coordinator), (None, [true, false]));
        }
        assert_eq!(seen(&coordinator.completed()), (stored, [false; 2]));
    }
}

#[test]
fn offsets_of_transactions_count_towards_the_limit() {
    let partitions = |count: u32| add_offsets((0..count).map(|partition| offset(partition, 1, "")).collect());
    let full = Coordinator::after(&[partitions(3), end(1, 0, Commit)]).completed();
    assert_eq!((full.step(partitions(4)), full.step(partitions(3))), (Err(Full), Ok(at(0))));
}

#[test]
fn what_is_committed_or_deleted_later_wins_over_the_offsets_of_an_open_transaction() {
    for (later, stored) in [
        (commit("g", vec![offset(0, 9, "")]), Some(9)),
        (commit("g", vec![offset(1, 9, "")]), Some(5)),
        (Command::DeleteOffsets(DeleteOffsets { group: "g".into(), partitions: vec![(TOPIC, 0)] }), None),
        (Command::DeleteGroup("g".into()), None),
        (Command::ForgetTopic(TOPIC), None),
    ] {
        let coordinator = Coordinator::after(&[add_offsets(vec![offset(0, 5, "")])]);
        ask(&coordinator.0, later.clone());
        coordinator.step(end(1, 0, Commit)).unwrap();
        let Coordinator(ledger) = coordinator.completed();
        assert_eq!(ledger.committed("g", TOPIC, 0).map(|committed| committed.offset), stored, "{later:?}");
        assert_eq!(ledger.groups().is_empty(), stored.is_none(), "{later:?}");
    }
}
