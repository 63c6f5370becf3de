//! Tests what readers see: batches by offset and by time, leaves with their proofs, and deliveries.

use super::super::{BatchEntry, BlockRow, Reader};
use super::fixture::*;
use crate::keys::Key;
use crate::state_machine::{Denied, authorise};
use proptest::prelude::*;
use std::collections::BTreeMap;
use waybill_types::entry::{Advance, Config, Retention, Rewrite, Rewritten};
use waybill_types::*;

/// Many entries, most of them flushed and out of memory. Every seventh bears an old timestamp.
fn long_log() -> Replica {
    write_long_log(&mut Bodies::default())
}

fn write_long_log(bodies: &mut Bodies) -> Replica {
    let mut replica = Replica::started();
    for number in 0..40i64 {
        let sends = (0..50).map(|place| {
            let at = number * 50 + place;
            send_at(OWNER, 1 + (place % 3) as u32, if at % 7 == 3 { 5 * at } else { 10 * at })
        });
        let applied = replica.apply(bodies.body(true, vec![(OWNER, sends.collect())]));
        if number % 9 == 8 {
            replica.partition.certified(&certificate(applied.checkpoint.unwrap())).unwrap();
            replica.flush();
        }
    }
    replica
}

#[test]
fn batches_are_found_by_any_of_their_offsets_in_memory_and_in_sled() {
    let replica = long_log();
    let reader = &replica.reader;
    let all = reader.entries(0, usize::MAX).unwrap();
    assert_eq!(all.len(), 2000);
    let mut next = 0;
    for entry in &all {
        assert_eq!(entry.base_offset, next);
        next = entry.last_offset() + 1;
        for offset in entry.base_offset..=entry.last_offset() {
            assert_eq!(reader.entry_at(offset).unwrap().as_ref(), Some(entry));
        }
    }
    assert_eq!(reader.high_watermark(), next);
    assert_eq!(reader.entry_at(next).unwrap(), None);
    assert_eq!(reader.entry_at(-5).unwrap().as_ref(), all.first());
    let middle = &all[700];
    assert_eq!(reader.entries(middle.last_offset(), 900).unwrap(), all[700..1600]);
    assert_eq!(reader.entries(middle.base_offset, 0).unwrap(), []);
    assert_eq!(reader.entries(next, 10).unwrap(), []);
}

#[test]
fn batches_are_found_by_time() {
    let replica = long_log();
    let reader = &replica.reader;
    let all = reader.entries(0, usize::MAX).unwrap();
    for timestamp in [i64::MIN, 0, 1, 10, 11, 25, 30, 31, 9995, 10_000, 10_001, 19_989, 19_990] {
        let plain = all.iter().find(|entry| entry.max_timestamp_ms() >= timestamp);
        assert_eq!(reader.entry_for_timestamp(timestamp).unwrap().as_ref(), plain, "{timestamp}");
    }
    assert_eq!(reader.entry_for_timestamp(19991).unwrap(), None);
    assert_eq!(reader.max_timestamp_ms(), Some(19990));
    assert_eq!(Replica::started().reader.entry_for_timestamp(0).unwrap(), None);
}

#[test]
fn log_append_time_is_the_blocks_time() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let second = Config { version: 2, log_append_time: true, ..config() };
    let entries = vec![send_at(OWNER, 1, 99), LedgerEntry::Config(second), send_at(OWNER, 1, 99)];
    replica.execute(&mut bodies, OWNER, entries);
    let entries = replica.reader.entries(0, 9).unwrap();
    assert_eq!(entries.iter().map(|entry| entry.max_timestamp_ms()).collect::<Vec<_>>(), [99, 1001]);
    assert_eq!(replica.reader.entry_for_timestamp(100).unwrap().as_ref(), Some(&entries[1]));
}

#[test]
fn a_log_is_kept_from_the_first_batch_that_is_young_enough_and_fits() {
    let mut bodies = Bodies::default();
    let mut replica = write_long_log(&mut bodies);
    let all = replica.reader.entries(0, usize::MAX).unwrap();
    let begin = |place: usize| all.get(place).map_or(replica.reader.high_watermark(), |entry| entry.base_offset);
    let start_by = |time_ms, bytes| replica.reader.log_start_by(Retention { time_ms, bytes }, 20_000).unwrap();
    for kept_ms in [0, 9, 10, 11, 5000, 19_999, 20_000, 30_000] {
        let young = all.iter().position(|entry| entry.max_timestamp_ms() + kept_ms as i64 >= 20_000);
        assert_eq!(start_by(Some(kept_ms), None), begin(young.unwrap_or(all.len())), "{kept_ms} ms");
    }
    for (kept, place) in [(0, 2000), (1, 1999), (100, 1999), (101, 1998), (150_000, 500), (200_000, 0), (300_000, 0)] {
        assert_eq!(start_by(None, Some(kept)), begin(place), "{kept} bytes");
    }
    assert_eq!(start_by(Some(5000), Some(100)), begin(1999), "whichever is further");

    assert_eq!(replica.reader.log_bytes().unwrap(), 200_000);
    let within = all[502].base_offset + 1;
    assert_eq!(all[502].send.record_count, 3);
    let advance = LedgerEntry::Advance(Advance { log_start: within });
    assert_eq!(replica.execute(&mut bodies, OWNER, vec![advance]), [Outcome::Recorded]);
    assert_eq!((replica.reader.log_start_offset(), replica.reader.log_bytes().unwrap()), (within, 149_800));
    assert_eq!(replica.reader.log_start_by(Retention { time_ms: None, bytes: Some(180_000) }, 0).unwrap(), within);
}

#[test]
fn a_batch_without_timestamps_is_as_old_as_its_block() {
    for largest_ms in [-1, 0] {
        let mut replica = Replica::started();
        let mut bodies = Bodies::default();
        let mut untimed = send_at(OWNER, 1, largest_ms);
        let LedgerEntry::Send(send) = &mut untimed else { unreachable!() };
        send.base_timestamp_ms = -1;
        replica.execute(&mut bodies, OWNER, vec![send_at(OWNER, 1, 0), untimed, send_at(OWNER, 1, 5)]);
        let reader = &replica.reader;
        let week = Retention { time_ms: Some(604_800_000), bytes: None };
        let expires_ms = reader.entry_at(1).unwrap().unwrap().time_ms + 604_800_000;
        assert_eq!([expires_ms, expires_ms + 1].map(|now_ms| reader.log_start_by(week, now_ms).unwrap()), [1, 3]);
    }
}

/// One batch is rewritten twice. Claims by another sender, or about a payload that is not current, change nothing.
#[test]
fn a_batch_has_the_payload_that_its_sender_named_last() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let payload = |number| Commitment(digest_of(number));
    let compact = LedgerEntry::Config(Config { version: 2, compacted: true, ..config() });
    let sends = vec![compact, send(OWNER, 3), send(OWNER, 2), send(OWNER, 1)];
    replica.execute(&mut bodies, OWNER, sends);
    replica.execute(&mut bodies, WRITER, vec![send(WRITER, 1)]);
    let sent = replica.reader.entries(0, 9).unwrap();
    assert!(!replica.reader.is_rewritten());
    let rewrite = |batches: &[(Offset, Commitment, u64)]| {
        let last = |first| sent.iter().find(|entry| entry.base_offset == first).unwrap().last_offset();
        let batch = |&(first, before, after): &_| Rewritten {
            first,
            last: last(first),
            before,
            after: payload(after),
            size_bytes: 40,
        };
        LedgerEntry::Rewrite(Rewrite { erased_through: 0, batches: batches.iter().map(batch).collect() })
    };
    let first = rewrite(&[(0, sent[0].send.commitment, 901), (3, sent[1].send.commitment, 902)]);
    assert_eq!(replica.execute(&mut bodies, OWNER, vec![first]), [Outcome::Recorded]);
    let after_first = replica.reader.tree_size();
    let others = rewrite(&[(5, sent[2].send.commitment, 903)]);
    assert_eq!(replica.execute(&mut bodies, WRITER, vec![others]), [Outcome::Recorded]);
    let again = [rewrite(&[(0, payload(901), 904)]), rewrite(&[(3, payload(999), 905)])];
    assert_eq!(replica.execute(&mut bodies, OWNER, again.to_vec()), [Outcome::Recorded; 2]);

    let check = |reader: &Reader, when: &str| {
        let now = reader.entries(0, 9).unwrap();
        let payloads: Vec<_> = now.iter().map(|entry| entry.send.commitment).collect();
        assert_eq!(payloads, [payload(904), payload(902), sent[2].send.commitment, sent[3].send.commitment], "{when}");
        let former = |entry: &BatchEntry| -> Vec<Commitment> {
            entry.former().iter().map(|version| version.commitment).collect()
        };
        assert_eq!(former(&now[0]), [sent[0].send.commitment, payload(901)], "{when}");
        assert_eq!((former(&now[2]), now[3].versions.as_ref()), (vec![], None), "{when}");
        assert_eq!((now[0].base_offset, now[0].last_offset(), now[0].send.size_bytes), (0, 2, 40));
        assert_eq!(reader.entry_at(1).unwrap().as_ref(), Some(&now[0]), "{when}");
        assert_eq!(reader.log_bytes().unwrap(), 40 + 40 + 100 + 100, "{when}");
        let kept = |bytes| reader.log_start_by(Retention { time_ms: None, bytes: Some(bytes) }, 0).unwrap();
        assert_eq!([280, 279, 240, 239, 100, 0].map(kept), [0, 0, 3, 3, 6, 7], "{when}");
        let (named, next) = reader.rewritten_since(0).unwrap();
        assert_eq!(named, [(0, 2), (3, 2), (5, 1)].into(), "{when}");
        assert_eq!(reader.rewritten_since(after_first + 2).unwrap().0, [(3, 1)].into(), "{when}");
        assert!(reader.rewritten_since(next).unwrap().0.is_empty(), "{when}");
    };
    check(&replica.reader, "in memory");
    let applied = replica.apply(bodies.body(true, vec![(OWNER, vec![commit(0)])]));
    replica.partition.certified(&certificate(applied.checkpoint.unwrap())).unwrap();
    assert!(replica.flush());
    check(&replica.reader, "in the archive");
    check(&Replica::open(replica.archive.clone(), replica.journal.clone()).reader, "after a restart");
}

#[test]
fn every_leaf_is_proved_and_signed() {
    let mut replica = long_log();
    let mut bodies = Bodies::default();
    let reader = replica.reader.clone();
    let members = members();
    let size = replica.partition.tip().tree.size();
    let root = replica.partition.tip().tree.root();
    for index in [0, 1, 50, 51, 255, 256, 1023, 1500, 1800, 1801, size - 1] {
        let signed = reader.signed_leaf(index).unwrap().unwrap();
        let path = reader.inclusion(index, size).unwrap().unwrap();
        assert!(merkle::verify_inclusion(&signed.leaf.hash(), index, size, &path, &root), "{index}");
        let Some((header, place)) = signed.leaf.origin else {
            assert_eq!((index, signed.signed), (0, None));
            continue;
        };
        let (signature, path) = signed.signed.unwrap();
        let member = members.iter().find(|member| member.node == header.origin).unwrap();
        assert!(member.key.verifies(&header.preimage(), &signature));
        let hash = merkle::leaf_hash(&signed.leaf.entry.to_bytes());
        let count = u64::from(header.count);
        assert!(merkle::verify_inclusion(&hash, u64::from(place), count, &path, &header.root));
    }
    assert_eq!(reader.leaf(size).unwrap(), None);
    assert_eq!(reader.inclusion(size, size).unwrap(), None);
    assert_eq!(reader.inclusion(0, size + 1).unwrap(), None);
    bodies.time_ms = 9000;
    replica.apply(bodies.body(false, vec![]));
    assert_eq!(reader.height_of_leaf(size - 1).unwrap(), Some(41));
}

#[test]
fn the_first_certificate_above_a_leaf_covers_it_before_and_after_its_flush() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let mut heights = Vec::new();
    for number in 0..12 {
        let applied = replica.apply(bodies.body(true, vec![(OWNER, vec![send(OWNER, 1)])]));
        if number % 3 == 0 {
            let certificate = certificate(applied.checkpoint.unwrap());
            replica.partition.certified(&certificate).unwrap();
            heights.push(certificate.checkpoint.height);
        }
        if number == 6 {
            replica.flush();
        }
    }
    assert_eq!(heights, [2, 5, 8, 11]);
    for (height, covered_at) in [(1, Some(2)), (2, Some(2)), (3, Some(5)), (8, Some(8)), (9, Some(11)), (12, None)] {
        let covering = replica.reader.certificate_covering(height).unwrap();
        assert_eq!(covering.map(|certificate| certificate.checkpoint.height), covered_at, "{height}");
    }
    let of_leaf = replica.reader.certificate_covering_leaf(2).unwrap().unwrap();
    assert_eq!(of_leaf.checkpoint.height, 5);
    let reopened = Replica::open(replica.archive.clone(), replica.journal.clone());
    assert_eq!(reopened.reader.latest_certificate().unwrap().checkpoint.height, 8);
}

#[test]
fn blocks_come_in_ranges_bounded_by_bytes() {
    let replica = long_log();
    let some = replica.reader.blocks(1, 41, 30_000).unwrap();
    assert!((2..10).contains(&some.len()), "{}", some.len());
    assert_eq!(replica.reader.blocks(30, 90, 0).unwrap().len(), 1);
    assert_eq!(replica.reader.blocks(30, 90, usize::MAX).unwrap().len(), 12);
    assert_eq!(replica.reader.blocks(42, 90, usize::MAX).unwrap(), []);
    for block in replica.reader.blocks(1, 41, usize::MAX).unwrap() {
        assert_eq!(Body::digest(&block.body), block.header.body);
    }
}

#[test]
fn a_body_that_is_not_the_blocks_is_not_handed_on_as_leaves() {
    let replica = long_log();
    let mut altered = BlockRow { block: replica.reader.block(3).unwrap().unwrap(), skipped: Vec::new() };
    altered.block.body = Body::default().to_bytes();
    put(&replica.archive, Key::Block(LEDGER, 3).encode(), altered.to_bytes());
    let error = replica.reader.leaves(3).unwrap_err().to_string();
    assert!(error.contains("another block's body"), "{error}");
}

/// Rows move from memory to the archive while readers read them.
#[test]
fn readers_see_no_gap_while_blocks_are_applied_and_flushed() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    let blocks: Vec<_> = (0..150)
        .map(|_| bodies.body(true, vec![(OWNER, (0..20).map(|_| send(OWNER, 2)).collect()), (READER, vec![commit(0)])]))
        .collect();
    let done = std::sync::atomic::AtomicBool::new(false);
    let reader = replica.reader.clone();
    let read = || {
        let mut checked = 0u64;
        while !done.load(std::sync::atomic::Ordering::Relaxed) {
            let header = reader.header(reader.executed_height()).unwrap().unwrap();
            for part in 1..8 {
                let offset = header.next_offset * part / 8;
                if offset < header.next_offset {
                    let entry = reader.entry_at(offset).unwrap().unwrap();
                    assert!((entry.base_offset..=entry.last_offset()).contains(&offset));
                    let entries = reader.entries(offset, 400).unwrap();
                    assert!(entries.windows(2).all(|pair| pair[0].last_offset() + 1 == pair[1].base_offset));
                    let expected = (header.next_offset - entry.base_offset) / 2;
                    assert!(entries.len() as i64 >= expected.min(400), "{} of {expected}", entries.len());
                }
                let index = header.tree_size * part as u64 / 8;
                let leaf = reader.leaf(index).unwrap().unwrap();
                let path = reader.inclusion(index, header.tree_size).unwrap().unwrap();
                assert!(merkle::verify_inclusion(&leaf.hash(), index, header.tree_size, &path, &header.tree_root));
                checked += 1;
            }
        }
        checked
    };
    std::thread::scope(|scope| {
        let readers = [scope.spawn(read), scope.spawn(read)];
        for body in blocks {
            let applied = replica.apply(body);
            if applied.header.height.is_multiple_of(3) {
                replica.partition.certified(&certificate(applied.checkpoint.unwrap())).unwrap();
                replica.flush();
            }
        }
        done.store(true, std::sync::atomic::Ordering::Relaxed);
        assert!(readers.into_iter().all(|reader| reader.join().unwrap() > 0));
    });
}

#[test]
fn only_readers_get_permits() {
    let replica = long_log();
    let entry = replica.reader.entry_at(0).unwrap().unwrap();
    let config = replica.reader.config().unwrap();
    for (name, allowed) in [("owner", true), ("reader", true), ("writer", false), ("witness", false)] {
        let permitted = authorise(&config, &org(name), &entry);
        assert_eq!(permitted.as_ref().err().copied(), (!allowed).then_some(Denied::NotAReader), "{name}");
        if let Ok(permit) = permitted {
            assert_eq!((permit.reader(), permit.entry()), (&org(name), &entry));
        }
    }
    let other = Config { ledger: LedgerId { partition: 1, ..LEDGER }, ..(*config).clone() };
    assert_eq!(authorise(&other, &org("owner"), &entry).unwrap_err(), Denied::OtherLedger);
}

/// Reports of one kind: by whom, from where to where.
fn reports() -> impl Strategy<Value = Vec<(bool, i64, i64, bool)>> {
    prop::collection::vec((any::<bool>(), 0i64..100, 0i64..100, prop::bool::weighted(0.2)), 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// However ranges overlap, and wherever flushes fall: the first leaf that covers an offset is the one shown.
    #[test]
    fn deliveries_are_those_of_a_plain_list(reports in reports()) {
        let mut replica = Replica::started();
        let mut bodies = Bodies::default();
        replica.execute(&mut bodies, OWNER, vec![send(OWNER, 100)]);
        replica.execute(&mut bodies, WRITER, vec![send(WRITER, 1)]);
        let mut model: [BTreeMap<(i64, &str), u64>; 3] = Default::default();
        for (by_owner, one, other, flush) in reports {
            let first = one.min(other);
            let last = one.max(other);
            let (node, name) = if by_owner { (OWNER, "owner") } else { (READER, "reader") };
            let leaf = replica.reader.tree_size();
            let entries = vec![receive(first, last), commit(last)];
            // The writer says first what only the owner, who sent these, can say.
            let retrieve = |node| (node, vec![retrieve(name, first, last)]);
            let body = bodies.body(true, vec![retrieve(WRITER), (node, entries), retrieve(OWNER)]);
            let applied = replica.apply(body);
            prop_assert_eq!(&applied.outcomes, &[Outcome::Recorded; 4]);
            for offset in first..=last {
                model[1].entry((offset, name)).or_insert(leaf + 1);
                model[0].entry((offset, name)).or_insert(leaf + 3);
            }
            for offset in 0..last {
                model[2].entry((offset, name)).or_insert(leaf + 2);
            }
            if flush {
                replica.partition.certified(&certificate(applied.checkpoint.unwrap())).unwrap();
                replica.flush();
            }
        }
        for offset in 0..100 {
            let reader = &replica.reader;
            let found = [reader.retrieves(offset), reader.receives(offset), reader.commits(offset)];
            for (found, model) in found.into_iter().zip(&model) {
                let expected = model.range((offset, "")..(offset + 1, "")).map(|((_, name), leaf)| (org(name), *leaf));
                prop_assert_eq!(found.unwrap(), expected.collect());
            }
        }
    }
}
