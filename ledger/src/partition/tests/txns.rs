//! Tests how readers see Kafka transactions, both in memory and in the archive.

use super::fixture::*;
use super::rules::votes;
use crate::fixture::{expired, marker, send_in_txn};
use crate::state_machine::TXN_OPEN_MAX_MS;
use waybill_types::txn::TxnId;
use waybill_types::txn::TxnOutcome::{Abort, Commit};
use waybill_types::{Offset, Outcome, Rejection, Rules};

pub(super) fn upgraded() -> (Replica, Bodies) {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let checkpoint = replica.apply(bodies.body(true, votes(2, Rules::NEWEST))).checkpoint;
    replica.partition.certified(&certificate(checkpoint.unwrap())).unwrap();
    (replica, bodies)
}

pub(super) fn certify(replica: &mut Replica, bodies: &mut Bodies) {
    let checkpoint = replica.apply(bodies.body(true, Vec::new())).checkpoint;
    replica.partition.certified(&certificate(checkpoint.unwrap())).unwrap();
}

/// A letter for each entry: committed or outside of a transaction, aborted, open. Markers are capitals.
fn letters(replica: &Replica) -> String {
    let entries = replica.reader.entries(0, usize::MAX).unwrap();
    let letters = entries.iter().map(|entry| {
        assert_eq!(replica.reader.entry_at(entry.base_offset).unwrap().as_ref(), Some(entry));
        let letter = match (entry.is_committed(), entry.is_aborted()) {
            (true, _) => 'c',
            (_, true) => 'a',
            _ => 'o',
        };
        if entry.is_marker() { letter.to_ascii_uppercase() } else { letter }
    });
    letters.collect()
}

/// Checks before and after a flush, and after a restart at either point.
#[track_caller]
fn assert_reads(replica: &mut Replica, bodies: &mut Bodies, expected: &str, stable: Offset) {
    let producers = replica.reader.producers().unwrap();
    for is_flushed in [false, true] {
        if is_flushed {
            certify(replica, bodies);
            assert!(replica.flush());
        }
        let mut again = Replica::open(replica.archive.clone(), replica.journal.clone());
        again.recover();
        for replica in [&*replica, &again] {
            let found = (letters(replica), replica.reader.last_stable_offset());
            assert_eq!(found, (expected.to_string(), stable), "flushed: {is_flushed}");
            assert_eq!(replica.reader.producers().unwrap(), producers);
        }
    }
}

#[test]
fn endings_and_the_last_stable_offset_are_the_same_after_a_flush_and_a_restart() {
    let (mut replica, mut bodies) = upgraded();
    for (node, entries, expected, stable) in [
        (OWNER, vec![send(OWNER, 1), send_in_txn(OWNER.0, 7, 1, 0)], "co", 1),
        (WRITER, vec![send_in_txn(WRITER.0, 7, 1, 0), send(WRITER, 1)], "cooc", 1),
        (OWNER, vec![send_in_txn(OWNER.0, 7, 1, 1), marker(7, 1, Abort)], "caocaA", 2),
        (OWNER, vec![send_in_txn(OWNER.0, 7, 2, 2), marker(7, 2, Commit)], "caocaAcC", 2),
        (WRITER, vec![marker(7, 1, Commit)], "caccaAcCC", 9),
        (OWNER, vec![marker(7, 3, Abort), marker(7, 4, Commit)], "caccaAcCCAC", 11),
    ] {
        replica.execute(&mut bodies, node, entries);
        assert_reads(&mut replica, &mut bodies, expected, stable);
    }
    let sequences = replica.reader.producers().unwrap().into_iter().map(|(who, last)| (who, last.last_sequence));
    assert_eq!(Vec::from_iter(sequences), [((7, org("owner")), 2), ((7, org("writer")), 0)]);
}

#[test]
fn a_commit_counts_in_the_block_of_the_expiry_and_is_contradicted_after_it() {
    let (mut replica, mut bodies) = upgraded();
    replica.execute(&mut bodies, OWNER, [7, 8, 9].map(|id| send_in_txn(OWNER.0, id, 1, 0)).to_vec());
    bodies.time_ms += TXN_OPEN_MAX_MS;
    let in_time = vec![(READER, vec![expired("owner", 7, 1)]), (OWNER, vec![marker(7, 1, Commit)])];
    let outcomes = replica.apply(bodies.body(false, in_time)).outcomes;
    assert_eq!(outcomes, [Outcome::Rejected(Rejection::TxnOpen), Outcome::Appended { base_offset: 3 }]);
    assert_reads(&mut replica, &mut bodies, "caaC", 4);
    let late = replica.apply(bodies.body(false, vec![(OWNER, vec![marker(8, 1, Commit), marker(9, 1, Abort)])]));
    assert_eq!(late.contradicted, [TxnId { org: org("owner"), producer_id: 8, number: 1 }]);
    assert_reads(&mut replica, &mut bodies, "caaC", 4);
}

#[test]
fn a_head_ends_and_expires_transactions_as_the_whole_ledger_does() {
    let (mut replica, mut bodies) = upgraded();
    replica.execute(&mut bodies, OWNER, [7, 8].map(|id| send_in_txn(OWNER.0, id, 1, 0)).to_vec());
    certify(&mut replica, &mut bodies);
    let snapshot = replica.reader.snapshot().unwrap();
    let (mut head, _) = replica.reader.follow(&snapshot, replica.partition.membership(), INTERVAL).unwrap();
    bodies.time_ms += TXN_OPEN_MAX_MS;
    for id in [7, 8] {
        let body = bodies.body(true, vec![(OWNER, vec![marker(id, 1, Commit)])]);
        let applied = replica.apply(body.clone());
        assert_eq!(head.apply(applied.header.height, &body).unwrap().checkpoint, applied.checkpoint);
    }
    assert_eq!(letters(&replica), "caC");
}
