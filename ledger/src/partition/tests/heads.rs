//! Checks that continuing from a snapshot gives the same results as the full history, and that only certified state is
//! accepted.

use super::super::SnapshotError;
use super::fixture::*;
use waybill_storage::archive::Archive;
use waybill_types::entry::Producer;
use waybill_types::*;

/// A ledger with some history and a certificate of its last block.
fn certified() -> (Replica, Bodies) {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let producer = |base_sequence| Producer { id: 3, epoch: 0, base_sequence, txn_number: None };
    replica.execute(&mut bodies, OWNER, vec![send_as(OWNER, 5, producer(0)), send(OWNER, 2)]);
    replica.execute(&mut bodies, READER, vec![receive(0, 4), commit(3)]);
    replica.apply(bodies.body(false, vec![(WITNESS, vec![equivocation(1, 2)])]));
    let checkpoint = replica.apply(bodies.body(true, vec![(OWNER, vec![send_as(OWNER, 1, producer(5))])])).checkpoint;
    replica.partition.certified(&certificate(checkpoint.unwrap())).unwrap();
    (replica, bodies)
}

#[test]
fn a_head_comes_to_the_same_blocks_and_checkpoints_as_the_whole_ledger() {
    let (mut replica, mut bodies) = certified();
    assert!(Replica::started().reader.snapshot().is_none(), "nothing is certified there");
    let newcomer = Replica::open(Archive::temporary(), Default::default());
    let snapshot = replica.reader.snapshot().unwrap();
    let (mut head, certificate) = newcomer.reader.follow(&snapshot, &membership(), INTERVAL).unwrap();
    assert_eq!((head.tip(), certificate.checkpoint.height), (replica.partition.tip(), 5));
    // A duplicate that can only be detected with the producers' state, a commit, and a block with a checkpoint.
    let producer = Producer { id: 3, epoch: 0, base_sequence: 5, txn_number: None };
    for entries in [vec![send_as(OWNER, 1, producer)], vec![commit(2)], vec![send(OWNER, 1)], vec![]] {
        let envelopes = if entries.is_empty() { vec![] } else { vec![(OWNER, entries)] };
        let body = bodies.body(envelopes.is_empty(), envelopes);
        let applied = replica.apply(body.clone());
        let advanced = head.apply(applied.header.height, &body).unwrap();
        assert_eq!((&advanced.header, &advanced.checkpoint), (&applied.header, &applied.checkpoint));
    }
    assert_eq!(head.tip(), replica.partition.tip());
    assert_eq!((head.membership(), head.origins()), (replica.partition.membership(), replica.partition.origins()));
    assert!(head.apply(20, &Default::default()).is_err(), "blocks follow each other");
}

#[test]
fn of_a_snapshot_no_byte_can_be_altered() {
    let (replica, _) = certified();
    let newcomer = Replica::open(Archive::temporary(), Default::default());
    let snapshot = replica.reader.snapshot().unwrap();
    for at in 0..snapshot.len() {
        let mut altered = snapshot.to_vec();
        altered[at] ^= 1 << (at % 8);
        assert!(newcomer.reader.follow(&altered.into(), &membership(), INTERVAL).is_err(), "byte {at}");
    }
    assert!(newcomer.reader.follow(&snapshot.slice(1..), &membership(), INTERVAL).is_err());
}

#[test]
fn a_snapshot_is_certified_by_the_epoch_that_is_asked() {
    let (replica, _) = certified();
    let newcomer = Replica::open(Archive::temporary(), Default::default());
    let snapshot = replica.reader.snapshot().unwrap();
    let later = Membership { epoch: 2, members: members() };
    let refused = newcomer.reader.follow(&snapshot, &later, INTERVAL).unwrap_err();
    assert!(matches!(refused, SnapshotError::Certificate(_)), "{refused}");
}
