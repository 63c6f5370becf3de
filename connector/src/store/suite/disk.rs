//! These tests are specific to the disk store, and cover crashes, damage and a lost index.

use super::*;
use crate::store::Disposal;
use crate::store::disk::{DiskOptions, DiskStore};
use std::path::PathBuf;
use waybill_storage::table::Resources;

/// Small segments and early index flushes, so that what is rare in production happens quickly.
pub(super) fn small() -> DiskOptions {
    DiskOptions {
        segment_bytes: 64 << 10,
        queue_bytes_limit: 256 << 10,
        index_bytes_limit: 8 << 10,
        ..DiskOptions::default()
    }
}

fn open(dir: &Path) -> DiskStore {
    open_with(dir, &small())
}

fn open_with(dir: &Path, options: &DiskOptions) -> DiskStore {
    DiskStore::open("test", &dir.join("store"), &Resources::new(1 << 20), options).unwrap()
}

/// Where a store keeps its index.
pub(super) fn index(dir: &Path) -> PathBuf {
    dir.join("store").join("index")
}

#[tokio::test]
async fn suite_disk() {
    let dir = tempfile::tempdir().unwrap();
    run_suite(Arc::new(open(dir.path()))).await;
}

#[tokio::test]
async fn suite_disk_without_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { sync: false, ..DiskOptions::default() };
    run_suite(Arc::new(open_with(dir.path(), &options))).await;
}

#[tokio::test]
async fn disk_after_a_kill_all_that_was_kept_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..300).await;
    let killed = copy_of(dir.path());
    let again = open(killed.path());
    for record in &records {
        assert!(is_kept(&again, record).await);
    }
    let more = keep_all(&again, 300..320).await;
    again.close().await;
    drop(again);
    let third = open(killed.path());
    for record in records.iter().chain(&more) {
        assert!(is_kept(&third, record).await);
    }
}

#[tokio::test]
async fn disk_a_lost_or_foreign_index_is_rebuilt_from_the_segments() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..200).await;
    store.close().await;
    drop(store);
    let other = tempfile::tempdir().unwrap();
    drop(open(other.path()));
    for of_other in [None, Some(index(other.path()))] {
        fs::remove_dir_all(index(dir.path())).unwrap();
        if let Some(of_other) = of_other {
            copy_tree(&of_other, &index(dir.path())).unwrap();
        }
        let store = open(dir.path());
        for record in &records {
            assert!(is_kept(&store, record).await);
        }
    }
}

#[tokio::test]
async fn disk_labels_outlive_a_kill_the_index_and_the_segments_that_they_were_written_to() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_labelled(&store, 0..400).await;
    lists_exactly(&open(copy_of(dir.path()).path()), &records).await;
    let (kept, gone): (Vec<_>, Vec<_>) = records.iter().partition(|record| record.salt.0[0].is_multiple_of(10));
    store.remove(gone.iter().map(|record| record.commitment).collect()).await.unwrap();
    until_reclaimed(&store).await;
    lists_exactly(&store, kept.clone()).await;
    store.close().await;
    drop(store);
    fs::remove_dir_all(index(dir.path())).unwrap();
    lists_exactly(&open(dir.path()), kept).await;
}

/// Checks that the store reports `lost`, serves all other payloads, and reports no loss when reopened.
async fn opens_with_losses(dir: &Path, records: &[Record], lost: impl Fn(&Record) -> bool) {
    let lost_count = records.iter().filter(|record| lost(record)).count();
    for told in [lost_count, 0] {
        let store = open(dir);
        assert_eq!(store.lost_payloads(), told as u64);
        for record in records {
            match lost(record) {
                true => assert!(read(&store, record).await.unwrap().is_none()),
                false => assert!(is_kept(&store, record).await),
            }
        }
        store.close().await;
    }
    let store = open(dir);
    for record in records.iter().filter(|record| lost(record)) {
        store.keep(record.clone()).await.unwrap();
        assert!(is_kept(&store, record).await);
    }
}

#[tokio::test]
async fn disk_without_its_newest_segment_the_store_opens_and_tells_what_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..200).await;
    store.close().await;
    drop(store);
    let newest = segments(dir.path()).pop().unwrap();
    let bytes = fs::read(&newest).unwrap();
    fs::remove_file(newest).unwrap();
    let lost = |record: &Record| contains(&bytes, &record.parts[1]);
    assert!(lost(&records[199]) && !lost(&records[0]));
    opens_with_losses(dir.path(), &records, lost).await;
}

#[tokio::test]
async fn disk_without_the_record_at_the_mark_the_store_opens_and_tells_so() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..20).await;
    store.close().await;
    drop(store);
    let segment = segments(dir.path()).pop().unwrap();
    let bytes = fs::read(&segment).unwrap();
    let last = bytes.windows(900).position(|window| window == records[19].parts[1].as_ref()).unwrap();
    // Its header begins 48 bytes before the payload, of which the first four are another part.
    fs::write(&segment, &bytes[..last - 52]).unwrap();
    opens_with_losses(dir.path(), &records, |record| record.commitment == records[19].commitment).await;
}

#[tokio::test]
async fn disk_without_its_segments_the_store_opens_and_tells_what_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..200).await;
    store.close().await;
    drop(store);
    segments(dir.path()).iter().for_each(|segment| fs::remove_file(segment).unwrap());
    opens_with_losses(dir.path(), &records, |_| true).await;
}

#[tokio::test]
async fn disk_beside_the_index_of_another_store_its_own_payloads_are_there_and_the_others_lost() {
    let ours = tempfile::tempdir().unwrap();
    let theirs = tempfile::tempdir().unwrap();
    let mut records = Vec::new();
    for (dir, numbers) in [(&ours, 0..100), (&theirs, 100..150)] {
        let store = open(dir.path());
        records.extend(keep_all(&store, numbers).await);
        store.close().await;
    }
    fs::remove_dir_all(index(ours.path())).unwrap();
    copy_tree(&index(theirs.path()), &index(ours.path())).unwrap();
    let (own, _) = records.split_at(100);
    let is_own = |record: &Record| own.iter().any(|own| own.commitment == record.commitment);
    opens_with_losses(ours.path(), &records, |record| !is_own(record)).await;
}

#[tokio::test]
async fn disk_without_a_segment_in_the_middle_only_that_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..300).await;
    store.close().await;
    drop(store);
    let missing = &segments(dir.path())[2];
    let bytes = fs::read(missing).unwrap();
    fs::remove_file(missing).unwrap();
    opens_with_losses(dir.path(), &records, |record| contains(&bytes, &record.parts[1])).await;
}

/// Waits until the space of removed payloads is reclaimed.
async fn until_reclaimed(store: &DiskStore) {
    eventually("the room is given back", async || !store.is_reclaiming()).await;
}

#[tokio::test]
async fn disk_room_is_given_back_and_nothing_removed_comes_back_whatever_happens_to_the_index() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..600).await;
    assert!(segments(dir.path()).len() > 8);
    // Nine of ten: what is left is scattered over all segments.
    let is_gone = |record: &Record| !record.salt.0[0].is_multiple_of(10);
    let gone = records.iter().filter(|record| is_gone(record)).map(|record| record.commitment).collect();
    store.remove(gone).await.unwrap();
    until_reclaimed(&store).await;
    assert!(segments(dir.path()).len() <= 4);
    let killed = copy_of(dir.path());
    let without_index = copy_of(dir.path());
    fs::remove_dir_all(index(without_index.path())).unwrap();
    store.close().await;
    drop(store);
    for dir in [dir, killed, without_index] {
        let store = open(dir.path());
        assert_eq!(store.lost_payloads(), 0);
        for record in &records {
            assert_eq!(is_kept(&store, record).await, !is_gone(record), "{:?}", record.salt);
        }
    }
}

#[tokio::test]
async fn disk_destroyed_bytes_are_nowhere() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    destroyed_bytes_are_nowhere(&store, &[dir.path()]).await;
    store.close().await;
    drop(store);
    assert_eq!(open(dir.path()).lost_payloads(), 0);
}

#[tokio::test]
async fn disk_a_destruction_copies_no_other_payload_and_a_rebuilt_index_lists_no_overwritten_one() {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { segment_bytes: 4 << 20, ..DiskOptions::default() };
    let store = open_with(dir.path(), &options);
    // These fill one segment, and half of the newest.
    let records: Vec<_> = (0..60).map(|number| labelled(number, 100_000)).collect();
    for record in records.iter().chain([&records[3]]) {
        store.keep(record.clone()).await.unwrap();
    }
    let (gone, kept): (Vec<_>, Vec<_>) = records.iter().partition(|record| record.salt.0[0] % 10 == 3);
    let places = || Vec::from_iter(kept.iter().map(|it| store.medium().place((&it.commitment).into()).unwrap()));
    let before = places();
    let named_twice = gone.iter().chain(&gone).map(|record| record.commitment).collect();
    assert_eq!(store.destroy(named_twice).await.unwrap().payloads, gone.len() as u64);
    until_reclaimed(&store).await;
    assert_eq!(places(), before);
    assert!(!gone.iter().any(|record| is_below(&[dir.path()], record)));
    assert!(fs::metadata(&segments(dir.path())[1]).unwrap().len() < 3 << 20, "the sealed segment keeps its reserve");

    // The second copy of the payload that was stored twice goes with its segment.
    let (first, second): (Vec<_>, Vec<_>) = kept.iter().copied().partition(|record| record.salt.0[0] < 40);
    store.remove(second.iter().map(|record| record.commitment).collect()).await.unwrap();
    store.medium().seal().unwrap();
    store.reclaim();
    until_reclaimed(&store).await;
    let killed = copy_of(dir.path());
    let without_index = copy_of(dir.path());
    fs::remove_dir_all(index(without_index.path())).unwrap();
    for dir in [killed, without_index] {
        let store = open_with(dir.path(), &options);
        assert_eq!(store.lost_payloads(), 0);
        lists_exactly(&store, first.clone()).await;
    }
}

#[tokio::test]
async fn disk_a_removal_ahead_of_a_destruction_leaves_the_bytes_to_be_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..1).await;
    let removed = Disposal::RemoveAhead.apply(&store, vec![records[0].commitment]).await.unwrap();
    assert!(removed.payloads == 0 && is_kept(&store, &records[0]).await);
}

#[tokio::test]
async fn disk_reclaiming_ends_when_whole_segments_hold_only_removals_that_are_still_needed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), &DiskOptions { sync: false, index_bytes_limit: 8 << 20, ..small() });
    // Every segment stays more than half live, and the removals fill three further ones.
    let records = Vec::from_iter((0..14_000).map(|number| record(number, if number % 2 == 0 { 1 } else { 100 })));
    for group in records.chunks(200) {
        futures_util::future::try_join_all(group.iter().map(|record| store.keep(record.clone()))).await.unwrap();
    }
    let commitments = |first| Vec::from_iter(records.iter().skip(first).step_by(2).map(|record| record.commitment));
    store.remove(commitments(0)).await.unwrap();
    until_reclaimed(&store).await;

    // The removals go with the segments that they refer to.
    store.remove(commitments(1)).await.unwrap();
    eventually("the room is given back", async || {
        store.reclaim();
        segments(dir.path()).len() <= 3
    })
    .await;
}

#[tokio::test]
async fn disk_destruction_that_a_crash_has_interrupted_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..200).await;
    let place = store.medium().place((&records[3].commitment).into()).unwrap().unwrap();
    store.medium().index.condemn([place.position.segment].into()).unwrap();
    store.remove(vec![records[3].commitment]).await.unwrap();
    let killed = copy_of(dir.path());
    let store = open(killed.path());
    assert!(segments(killed.path()).iter().any(|file| contains(&fs::read(file).unwrap(), &records[3].parts.concat())));
    store.destroy(vec![records[3].commitment]).await.unwrap();
    assert!(!segments(killed.path()).iter().any(|file| contains(&fs::read(file).unwrap(), &records[3].parts.concat())));
    for (number, record) in records.iter().enumerate() {
        assert_eq!(is_kept(&store, record).await, number != 3);
    }
}

#[tokio::test]
async fn disk_the_bytes_of_a_removed_payload_can_still_be_destroyed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..60).await;
    let is_on_disk =
        || segments(dir.path()).iter().any(|file| contains(&fs::read(file).unwrap(), &records[3].parts.concat()));
    store.remove(vec![records[3].commitment]).await.unwrap();
    assert!(is_on_disk(), "its segment is mostly alive");
    store.destroy(vec![records[3].commitment]).await.unwrap();
    assert!(!is_on_disk() && is_kept(&store, &records[4]).await);
}

#[tokio::test]
async fn disk_readers_find_what_is_copied_while_they_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(dir.path()));
    let records = Arc::new(keep_all(store.as_ref(), 0..600).await);
    let reader = store.clone();
    let read = records.clone();
    let reading = tokio::spawn(async move {
        for _ in 0..20 {
            for record in read.iter().step_by(10) {
                assert!(is_kept(reader.as_ref(), record).await);
            }
        }
    });
    for tenth in 1..10 {
        store.remove(records.iter().skip(tenth).step_by(10).map(|record| record.commitment).collect()).await.unwrap();
    }
    reading.await.unwrap();
    until_reclaimed(&store).await;
    assert!(segments(dir.path()).len() <= 4);
}

/// The segment files, oldest first.
pub(super) fn segments(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join("store")).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|found| found == "segment")).collect();
    paths.sort();
    paths
}

pub(super) fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Flips a bit of the record's first long part wherever it is in the store's files.
pub(crate) fn damage(dir: &Path, batch: &[u8]) -> PathBuf {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let Ok(mut bytes) = fs::read(&path) else { continue };
        let found = bytes.windows(batch.len()).position(|window| window == batch);
        if let Some(at) = found {
            bytes[at + batch.len() / 2] ^= 0x10;
            fs::write(&path, bytes).unwrap();
            return path;
        }
    }
    panic!("the payload is in no file of {}", dir.display());
}

#[tokio::test]
async fn disk_a_flipped_byte_is_found_and_its_neighbours_are_whole() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..100).await;
    damage(&dir.path().join("store"), &records[50].parts[1]);
    for (number, record) in records.iter().enumerate() {
        match read(&store, record).await {
            Err(StoreError::Corrupt(_)) => assert_eq!(number, 50),
            _ => assert!(number != 50 && is_kept(&store, record).await),
        }
    }
    store.keep(records[50].clone()).await.unwrap();
    assert!(is_kept(&store, &records[50]).await, "kept again, it is whole again");
}

#[tokio::test]
async fn disk_with_damage_in_a_full_segment_the_store_still_opens() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..200).await;
    store.close().await;
    drop(store);
    fs::remove_dir_all(index(dir.path())).unwrap();
    damage(&dir.path().join("store"), &records[10].parts[1]);
    let store = open(dir.path());
    assert!(matches!(read(&store, &records[10]).await, Err(StoreError::Corrupt(_))));
    assert!(is_kept(&store, &records[9]).await && is_kept(&store, &records[11]).await);
}

#[tokio::test]
async fn disk_with_damage_in_the_last_segment_the_store_still_opens() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = keep_all(&store, 0..10).await;
    let killed = copy_of(dir.path());
    store.close().await;
    drop(store);
    for dir in [dir, killed] {
        damage(&dir.path().join("store"), &records[5].parts[1]);
        let store = open(dir.path());
        assert_eq!(store.lost_payloads(), 0, "it is there, and its reader will see");
        assert!(matches!(read(&store, &records[5]).await, Err(StoreError::Corrupt(_))));
        for record in records[..5].iter().chain(&records[6..]) {
            assert!(is_kept(&store, record).await);
        }
    }
}

async fn read_as_run(store: &DiskStore, records: &[Record]) -> Vec<Reading> {
    let commitments: Vec<_> = records.iter().map(|record| record.commitment).collect();
    let run = store.read_run(commitments.clone(), records.iter().map(Record::size_bytes).sum()).await;
    let plain = |read: Reading| read.map(|kept| kept.map(|kept| (kept.batch, kept.salt)));
    assert!(run.iter().cloned().map(plain).eq(store.read(commitments).await.into_iter().map(plain)));
    run
}

#[tokio::test]
async fn disk_a_run_is_read_into_one_buffer_and_gives_what_single_reads_give() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut records: Vec<_> = (0..50).map(|number| labelled(number, 2000)).collect();
    for record in &records {
        store.keep(record.clone()).await.unwrap();
    }
    let run = read_as_run(&store, &records[..8]).await;
    assert!(run.iter().all(|read| !read.as_ref().unwrap().as_ref().unwrap().batch.is_unique()));
    // Over two segments, out of order, and with one that lies elsewhere.
    read_as_run(&store, &records).await;
    records.swap(2, 5);
    records.swap(3, 45);
    read_as_run(&store, &records[..8]).await;

    damage(segments(dir.path())[0].parent().unwrap(), &records[4].parts.concat());
    assert!(matches!(read_as_run(&store, &records[..8]).await[4], Err(StoreError::Corrupt(_))));
    store.remove(vec![records[1].commitment]).await.unwrap();
    assert!(matches!(read_as_run(&store, &records[..8]).await[1], Ok(None)));
}

#[tokio::test]
async fn disk_no_run_brings_back_a_replaced_payload_whose_damage_passes_its_checksum() {
    for is_of_earlier_release in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let make = if is_of_earlier_release { record } else { labelled };
        let records: Vec<_> = (0..8).map(|number| make(number, 2000)).collect();
        let mut stored = records.clone();
        stored[3].parts[0] = "flaw".into();
        for record in stored {
            store.keep(record).await.unwrap();
        }
        if !is_of_earlier_release {
            store.suspect(records[3].commitment).await.unwrap();
        }
        store.keep(records[3].clone()).await.unwrap();
        let killed = copy_of(dir.path());
        let without_index = copy_of(dir.path());
        fs::remove_dir_all(index(without_index.path())).unwrap();
        for store in [store, open(killed.path()), open(without_index.path())] {
            let read = read_as_run(&store, &records).await.remove(3);
            assert_eq!(read.unwrap().unwrap().batch, records[3].parts.concat());
        }
    }
}
