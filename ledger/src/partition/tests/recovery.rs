//! Checks that a partition arrives at the same chain after flushes and restarts, even if its archive was lost or is out
//! of date.

use super::super::{OpenError, Partition, Reader, applied_heights, forget};
use super::fixture::*;
use crate::keys::{self, Key};
use proptest::prelude::*;
use waybill_storage::archive::Archive;
use waybill_types::entry::Producer;
use waybill_types::*;

/// The ledger entries of one envelope.
type Group = (NodeId, Vec<LedgerEntry>);

/// A random group; not all are accepted.
fn groups() -> impl Strategy<Value = Group> {
    let producer = (0i64..3, 0i16..2, 0i32..4).prop_map(|(id, epoch, base_sequence)| Producer {
        id,
        epoch,
        base_sequence,
        txn_number: None,
    });
    let entry = prop_oneof![
        4 => (1u32..4, 0i64..5000).prop_map(|(count, time)| send_at(OWNER, count, time)),
        2 => (1u32..3, producer).prop_map(|(count, producer)| send_as(OWNER, count, producer)),
        1 => (0i64..40, 0i64..20).prop_map(|(first, length)| receive(first, first + length)),
        1 => (0i64..40, 0i64..20).prop_map(|(first, length)| retrieve("reader", first, first + length)),
        1 => (0i64..60).prop_map(commit),
        1 => (0u8..4, 2u64..4).prop_map(|(replica, sequence)| equivocation(replica, sequence)),
    ];
    let origin = prop_oneof![3 => Just(OWNER), 1 => Just(READER), 1 => Just(WITNESS)];
    (origin, prop::collection::vec(entry, 1..6))
}

fn blocks() -> impl Strategy<Value = Vec<(bool, Vec<Group>)>> {
    prop::collection::vec((any::<bool>(), prop::collection::vec(groups(), 0..4)), 1..30)
}

/// Everything that can be read, as text: two readers that give the same are equal.
fn story(replica: &Replica) -> String {
    let reader = &replica.reader;
    let height = reader.executed_height();
    let tip = replica.partition.tip();
    let headers: Vec<_> = (1..=height).map(|height| reader.block(height).unwrap().unwrap()).collect();
    let entries = reader.entries(0, usize::MAX).unwrap();
    let leaves: Vec<_> = (0..reader.tree_size()).map(|index| reader.leaf(index).unwrap().unwrap().hash()).collect();
    let delivered: Vec<_> = (0..reader.high_watermark())
        .map(|offset| {
            (reader.retrieves(offset).unwrap(), reader.receives(offset).unwrap(), reader.commits(offset).unwrap())
        })
        .collect();
    let size = reader.tree_size();
    let paths: Vec<_> = (0..size).map(|index| reader.inclusion(index, size).unwrap()).collect();
    format!("{tip:?}\n{headers:?}\n{entries:?}\n{leaves:?}\n{delivered:?}\n{paths:?}\n{:?}", reader.config())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn kept_lost_or_old_the_archive_leads_to_the_same_chain(
        blocks in blocks(),
        certify in prop::collection::vec((any::<bool>(), any::<bool>()), 30),
        old_at in 0usize..30,
    ) {
        let mut plain = Replica::started();
        let mut flushing = Replica::started();
        let mut bodies = Bodies::default();
        let mut old = Archive::temporary();
        let mut last_checkpoint = None;
        for (number, ((checkpoint, envelopes), (certified, flushed))) in blocks.into_iter().zip(certify).enumerate() {
            let body = bodies.body(checkpoint, envelopes);
            let applied = flushing.apply(body.clone());
            let same = plain.apply(body);
            prop_assert_eq!(&applied.header, &same.header);
            prop_assert_eq!(&applied.checkpoint, &same.checkpoint);
            last_checkpoint = applied.checkpoint.or(last_checkpoint);
            if certified && let Some(checkpoint) = last_checkpoint.take() {
                flushing.partition.certified(&certificate(checkpoint)).unwrap();
            }
            if flushed {
                flushing.flush();
            }
            if number == old_at {
                old = copy(&flushing.archive);
            }
        }
        let expected = story(&plain);
        prop_assert_eq!(&story(&flushing), &expected, "different flush points");
        let probe = Body { checkpoint: true, ..Body::default() }.to_bytes();
        let root = plain.apply(probe.clone()).checkpoint.map(|checkpoint| checkpoint.state_root);
        for archive in [copy(&flushing.archive), Archive::temporary(), old] {
            let mut recovered = Replica::open(archive, flushing.journal.clone());
            recovered.recover();
            prop_assert_eq!(&story(&recovered), &expected);
            let applied = recovered.partition.apply(recovered.partition.executed_height() + 1, probe.clone());
            prop_assert_eq!(applied.unwrap().checkpoint.map(|checkpoint| checkpoint.state_root), root);
        }
    }
}

pub(super) fn copy(archive: &Archive) -> Archive {
    let copy = Archive::temporary();
    copy.write(archive.scan(&[]).map(|row| row.unwrap()).map(|(key, value)| (key.to_vec(), Some(value.to_vec()))));
    copy
}

/// Blocks 2 to 11, a checkpoint in each.
fn ten_blocks() -> (Replica, Vec<Checkpoint>) {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let blocks = (0..10).map(|_| bodies.body(true, vec![(OWNER, vec![send(OWNER, 2), send(OWNER, 1)])]));
    let checkpoints =
        blocks.collect::<Vec<_>>().into_iter().filter_map(|body| replica.apply(body).checkpoint).collect();
    (replica, checkpoints)
}

#[test]
fn nothing_above_the_stable_height_is_written() {
    let (mut replica, checkpoints) = ten_blocks();
    assert!(!replica.flush(), "nothing is certified");
    replica.partition.certified(&certificate(checkpoints[3].clone())).unwrap();
    assert!(replica.flush());
    assert!(!replica.flush(), "nothing new is certified");
    assert_eq!(replica.partition.flushed_height(), 5);
    assert_eq!(replica.reader.executed_height(), 11);
    let stored = |key: Key| replica.archive.get(key.encode()).unwrap().is_some();
    assert!(stored(Key::Block(LEDGER, 5)) && !stored(Key::Block(LEDGER, 6)));
    assert!(stored(Key::Entries(LEDGER, 0)) && !stored(Key::Entries(LEDGER, 12)));
    assert!(stored(Key::Certificate(LEDGER, 5)));
    let tile = replica.archive.get(Key::Tile(LEDGER, 0, 0).encode()).unwrap().unwrap();
    assert_eq!(tile.len(), 9 * 32, "the configuration and eight batches");
}

#[test]
fn one_flush_at_a_time_and_a_dropped_one_comes_again() {
    let (mut replica, checkpoints) = ten_blocks();
    replica.partition.certified(&certificate(checkpoints[3].clone())).unwrap();
    let flush = replica.partition.take_flush().unwrap();
    assert!(replica.partition.take_flush().is_none(), "one is under way");
    drop(flush);
    let flushed = replica.partition.take_flush().unwrap().write().unwrap();
    assert!(replica.partition.take_flush().is_none(), "it is written, the partition was not told");
    replica.partition.certified(&certificate(checkpoints[5].clone())).unwrap();
    let before = replica.partition.overlay_bytes();
    replica.partition.flushed(flushed);
    assert!(replica.partition.overlay_bytes() < before);
    assert!(replica.flush(), "what was certified meanwhile");
    assert_eq!(replica.partition.flushed_height(), 7);
}

#[test]
fn a_forgotten_ledger_is_empty_and_its_neighbours_are_not() {
    let (mut replica, checkpoints) = ten_blocks();
    replica.partition.certified(&certificate(checkpoints[9].clone())).unwrap();
    replica.flush();
    let neighbour = Key::Block(LedgerId { partition: 1, ..LEDGER }, 1).encode();
    put(&replica.archive, neighbour.clone(), b"x");
    forget(&replica.archive, LEDGER).unwrap();
    assert!(keys::prefixes(LEDGER).all(|prefix| replica.archive.scan(&prefix).next().is_none()));
    assert!(replica.archive.get(neighbour).unwrap().is_some());
}

#[test]
fn a_start_learns_how_far_the_archive_is_and_replays_from_there() {
    let (mut replica, checkpoints) = ten_blocks();
    assert_eq!(applied_heights(&replica.archive).unwrap(), []);
    let expected = story(&replica);
    for checkpoint in checkpoints {
        let height = checkpoint.height;
        replica.partition.certified(&certificate(checkpoint)).unwrap();
        replica.flush();
        assert_eq!(applied_heights(&replica.archive).unwrap(), [(LEDGER, height)]);
        let mut reopened = Replica::open(copy(&replica.archive), replica.journal.clone());
        assert_eq!(reopened.partition.executed_height(), height);
        reopened.recover();
        assert_eq!(story(&reopened), expected, "from height {height}");
    }
}

#[test]
fn heights_are_those_of_the_ledgers_that_would_open() {
    let (mut replica, checkpoints) = ten_blocks();
    replica.partition.certified(&certificate(checkpoints[9].clone())).unwrap();
    replica.flush();
    let row = replica.archive.get(Key::Applied(LEDGER).encode()).unwrap().unwrap();
    let other = |partition| LedgerId { partition, ..LEDGER };
    let put = |ledger, row: &[u8]| self::put(&replica.archive, Key::Applied(ledger).encode(), row);
    put(LedgerId::SYSTEM, &row);
    put(other(1), &[&[255][..], &row[1..]].concat());
    put(other(2), &row[..row.len() - 1]);
    put(other(3), &[]);
    assert_eq!(applied_heights(&replica.archive).unwrap(), [(LEDGER, 11), (LedgerId::SYSTEM, 11)]);
}

#[test]
fn what_another_version_wrote_is_built_anew() {
    let (mut replica, checkpoints) = ten_blocks();
    let expected = story(&replica);
    replica.partition.certified(&certificate(checkpoints[9].clone())).unwrap();
    replica.flush();
    let key = Key::Applied(LEDGER).encode();
    let mut row = replica.archive.get(&key).unwrap().unwrap().to_vec();
    row[0] ^= 1;
    put(&replica.archive, key, row);
    let mut rebuilt = Replica::open(replica.archive.clone(), replica.journal.clone());
    assert_eq!(rebuilt.partition.executed_height(), 0);
    assert!(keys::prefixes(LEDGER).all(|prefix| replica.archive.scan(&prefix).next().is_none()));
    rebuilt.recover();
    assert_eq!(story(&rebuilt), expected);
}

#[test]
fn damaged_state_is_not_opened() {
    let (mut replica, checkpoints) = ten_blocks();
    replica.partition.certified(&certificate(checkpoints[9].clone())).unwrap();
    replica.flush();
    let open = |archive: &Archive, cluster| {
        Partition::open(archive.clone(), network(), LEDGER, cluster, membership(), INTERVAL).map(|_| ())
    };
    assert!(open(&replica.archive, cluster()).is_ok());
    let other = open(&replica.archive, ClusterId(Digest::ZERO));
    assert!(matches!(other, Err(OpenError::OtherCluster)));
    for key in [Key::Applied(LEDGER), Key::StateMachine(LEDGER), Key::Tile(LEDGER, 0, 0)] {
        let archive = copy(&replica.archive);
        let mut row = archive.get(key.encode()).unwrap().unwrap().to_vec();
        row.truncate(row.len() - 32);
        put(&archive, key.encode(), row.clone());
        assert!(matches!(open(&archive, cluster()), Err(OpenError::Corrupt(_))), "{key:?} cut");
        if let Key::Tile(..) = key {
            row.extend([0; 32]);
            put(&archive, key.encode(), row);
            assert!(matches!(open(&archive, cluster()), Err(OpenError::Corrupt(_))), "another hash");
        }
    }
}

#[test]
fn a_damaged_row_is_an_error_or_another_answer_never_a_panic() {
    let (mut replica, checkpoints) = ten_blocks();
    replica.partition.certified(&certificate(checkpoints[9].clone())).unwrap();
    replica.flush();
    let rows: Vec<_> = replica.archive.scan(&[]).map(|row| row.unwrap()).collect();
    let mut refused = 0;
    for (number, (key, value)) in rows.iter().enumerate() {
        for place in (number % 19..value.len()).step_by(19) {
            let mut damaged = value.to_vec();
            damaged[place] ^= 1 << (place % 8);
            put(&replica.archive, key, damaged);
            let open = Partition::open(replica.archive.clone(), network(), LEDGER, cluster(), membership(), INTERVAL);
            match open {
                Ok((_, reader)) => read_everything(&reader),
                Err(_) => refused += 1,
            }
        }
        put(&replica.archive, key, value);
    }
    assert!(refused > 0);
}

fn read_everything(reader: &Reader) {
    let size = reader.tree_size().min(100);
    for number in 0..size {
        let _ = (reader.signed_leaf(number), reader.inclusion(number, size), reader.certificate_covering(number));
        let offset = number as Offset;
        let _ = (reader.entry_at(offset), reader.receives(offset), reader.block(number), reader.leaves(number));
    }
    let _ = (reader.entries(0, 1000), reader.entry_for_timestamp(600));
}
