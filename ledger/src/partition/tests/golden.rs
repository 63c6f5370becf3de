//! Checks that fixed inputs lead to fixed hashes. If a hash here changes, the protocol has changed.

use super::fixture::*;
use waybill_types::entry::{Config, Producer, Refuse};
use waybill_types::*;

/// One of everything, by everyone.
pub fn script(bodies: &mut Bodies) -> Vec<bytes::Bytes> {
    let producer = |base_sequence| Producer { id: 7, epoch: 0, base_sequence, txn_number: None };
    let second = Config { version: 2, log_append_time: true, readers: vec![org("reader"), org("witness")], ..config() };
    let refuse = LedgerEntry::Refuse(Refuse { to: org("witness"), offset: 0, reason: 1 });
    vec![
        first_body().to_bytes(),
        bodies.body(false, vec![(OWNER, vec![send(OWNER, 3), send_as(OWNER, 2, producer(0))])]),
        bytes::Bytes::new(),
        bodies.body(
            false,
            vec![
                (WRITER, vec![send(WRITER, 5), send(OWNER, 1)]),
                (OWNER, vec![send_as(OWNER, 2, producer(0)), send_as(OWNER, 1, producer(2)), retrieve("reader", 0, 4)]),
            ],
        ),
        bodies.body(
            true,
            vec![
                (READER, vec![receive(0, 4), receive(5, 9), commit(5), send(READER, 1)]),
                (OWNER, vec![LedgerEntry::Config(second), refuse]),
                (WITNESS, vec![commit(5)]),
            ],
        ),
    ]
}

#[test]
fn golden_chain() {
    let mut replica = Replica::started();
    let mut checkpoint = None;
    let mut outcomes = Vec::new();
    for body in script(&mut Bodies::default()).into_iter().skip(1) {
        let applied = replica.apply(body);
        checkpoint = applied.checkpoint.or(checkpoint);
        outcomes.extend(applied.outcomes);
    }
    let appended = |base_offset| Outcome::Appended { base_offset };
    assert_eq!(
        outcomes,
        [
            appended(0),
            appended(3),
            appended(5),
            Outcome::Rejected(Rejection::NotAuthorised),
            Outcome::Duplicate { base_offset: 3 },
            appended(10),
            Outcome::Recorded,
            Outcome::Recorded,
            Outcome::Recorded,
            Outcome::Recorded,
            Outcome::Rejected(Rejection::NotAuthorised),
            Outcome::Recorded,
            Outcome::Recorded,
            Outcome::Recorded,
        ]
    );
    let checkpoint = checkpoint.unwrap();
    assert_eq!((checkpoint.height, checkpoint.tree_size), (5, 15));
    let hashes = [checkpoint.head, checkpoint.tree_root, checkpoint.state_root, cluster().0];
    assert_eq!(
        hashes.map(|hash| hash.to_string()),
        [
            "b66e0ca34ae498d47352beb62563700713ff2997586e3385a52f670b0cd4d1d5",
            "8dea9a28420f713eccc84d351528417c22c8bd98bf5052284cace67f25d2822e",
            "0006343b0b7d23f6d7e038baf22f4941eca63c52bf6f1376ebb233e2e5d8259a",
            "b1ff972cc337f0b08847da4f004920693aefcbf62bc335871d4833c02600afcc",
        ]
    );
}

#[test]
fn golden_evidence() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let accused = |replica| equivocation(replica, 2);
    let groups = vec![(WITNESS, vec![accused(2), accused(0)]), (OWNER, vec![accused(2)])];
    let applied = replica.apply(bodies.body(true, groups));
    let recorded_before = Outcome::Rejected(Rejection::AlreadyRecorded);
    assert_eq!(applied.outcomes, [Outcome::Recorded, Outcome::Recorded, recorded_before]);
    let checkpoint = applied.checkpoint.unwrap();
    assert_eq!(
        [checkpoint.tree_root, checkpoint.state_root].map(|hash| hash.to_string()),
        [
            "3d448b2335e50db98cd74ae02f1a0cebf8a694ea6510e8408001bfba092235ec",
            "e321abe95b13d0f8f7d5bb2b7e50634b523029947cabc0e8aa4263e89c5f8324",
        ]
    );
}
