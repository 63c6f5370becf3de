//! These tests run the object store against a real server.

use super::azurite::{Azurite, CONTAINER};
use super::disk::{index, segments, small};
use super::*;
use crate::store::disk::{DiskStore, OpenError};
use crate::store::object::listing::{Depth, list_page};
use crate::store::object::{BucketAddress, ObjectOptions, ObjectStore};
use object_store::ObjectStoreExt;
use std::path::PathBuf;
use waybill_storage::table::Resources;
use waybill_test_servers::s3::{BUCKET, Fault, S3};

fn options(s3: &S3) -> ObjectOptions {
    let address = BucketAddress::new(&format!("s3://{BUCKET}/acme"), &|variable| s3.environment(variable)).unwrap();
    ObjectOptions {
        cache_bytes_limit: 4 << 20,
        late_write_limit: Duration::from_millis(50),
        ..ObjectOptions::new(address)
    }
}

async fn try_open(dir: &Path, options: &ObjectOptions) -> Result<ObjectStore, OpenError> {
    let resources = Resources::new(1 << 20);
    ObjectStore::open("test", NodeId(1), &dir.join("store"), &resources, &small(), options, &Tasks::default()).await
}

async fn open(dir: &Path, options: &ObjectOptions) -> ObjectStore {
    try_open(dir, options).await.unwrap()
}

const OBJECTS: &str = "acme/node-1/test";

/// The segments in the bucket, oldest first.
fn moved(s3: &S3) -> Vec<PathBuf> {
    let objects = s3.objects(OBJECTS).into_iter();
    objects.filter(|path| path.extension().is_some_and(|found| found == "segment")).collect()
}

/// Waits until only the newest segment is on the disk.
async fn until_moved(dir: &Path) {
    eventually("all full segments are in the bucket", async || segments(dir).len() == 1).await;
}

/// Whether a segment has the payload: the batches of some are alike, but for their first part.
fn is_in(segment: &[u8], record: &Record) -> bool {
    super::disk::contains(segment, &record.parts.concat())
}

async fn all_are_kept(store: &dyn Store, records: &[Record]) {
    for record in records {
        assert!(is_kept(store, record).await, "{:?}", record.salt);
        assert_eq!(store.salt(record.commitment).await, Ok(Some(record.salt)));
        assert!(!store.vouches(), "reclaiming brings bytes from the bucket to the disk");
    }
}

#[tokio::test]
async fn suite_object() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    run_suite(Arc::new(open(dir.path(), &options(&s3)).await)).await;
    assert!(!moved(&s3).is_empty());
}

#[tokio::test]
async fn suite_object_that_waits_for_the_bucket() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let options = ObjectOptions { wait_for_bucket: true, ..options(&s3) };
    run_suite(Arc::new(open(dir.path(), &options).await)).await;
}

#[tokio::test]
#[ignore = "needs Node.js, and npm with its registry to install Azurite below target (Debian: nodejs npm)"]
async fn suite_object_on_azure() {
    let azurite = Azurite::start().await;
    let dir = tempfile::tempdir().unwrap();
    let address =
        BucketAddress::new(&format!("az://{CONTAINER}/acme"), &|variable| azurite.environment(variable)).unwrap();
    let options =
        ObjectOptions { wait_for_bucket: true, late_write_limit: Duration::ZERO, ..ObjectOptions::new(address) };
    let store = open(dir.path(), &options).await;
    let records = keep_all(&store, 1000..1300).await;
    until_moved(dir.path()).await;
    all_are_kept(&store, &records).await;
    store.remove(records[..250].iter().map(|record| record.commitment).collect()).await.unwrap();
    all_are_kept(&store, &records[250..]).await;
    run_suite(Arc::new(store)).await;

    let (client, _) = options.address.connect_for_files().unwrap();
    for key in ["files/a & b", "files/deeper/c"] {
        client.put(&key.into(), "".into()).await.unwrap();
    }
    let page = list_page(&*client, "files/", Depth::Children, None).await.unwrap();
    assert_eq!(Vec::from_iter(page.objects.into_iter().map(|(key, _)| key)), ["files/a & b"]);
    assert_eq!(page.folders, ["files/deeper/"]);
}

#[tokio::test]
async fn object_full_segments_leave_the_disk_and_are_read_from_the_bucket() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let records = keep_all(&store, 0..300).await;
    until_moved(dir.path()).await;
    assert!(moved(&s3).len() >= 4);
    all_are_kept(&store, &records).await;
    store.close().await;
    drop(store);
    let store = open(dir.path(), &options(&s3)).await;
    assert_eq!(store.lost_payloads(), 0);
    all_are_kept(&store, &records).await;
}

#[tokio::test]
async fn object_after_a_kill_at_any_time_all_that_was_kept_is_there() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let mut records = Vec::new();
    for round in 0..6 {
        records.extend(keep_all(&store, round * 70..(round + 1) * 70).await);
        // While segments are moved: some are in both places, or not noted yet.
        let killed = copy_of(dir.path());
        s3.go_away();
        s3.come_back();
        let again = open(killed.path(), &options(&s3)).await;
        assert_eq!(again.lost_payloads(), 0);
        all_are_kept(&again, &records).await;
        again.close().await;
    }
}

#[tokio::test]
async fn object_without_its_index_or_its_disk_the_store_is_made_anew_from_the_bucket() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let records = keep_all(&store, 0..300).await;
    store.remove(records.iter().step_by(3).map(|record| record.commitment).collect()).await.unwrap();
    // So that the note of it is in the bucket, too.
    let more = keep_all(&store, 300..400).await;
    until_moved(dir.path()).await;
    store.close().await;
    drop(store);
    std::fs::remove_dir_all(index(dir.path())).unwrap();
    let check = async |dir: &Path, lost: &dyn Fn(&Record) -> bool| {
        let store = open(dir, &options(&s3)).await;
        for (number, record) in records.iter().chain(&more).enumerate() {
            let is_removed = number < 300 && number % 3 == 0;
            let is_there = !is_removed && !lost(record);
            assert_eq!(is_kept(&store, record).await, is_there, "{number}");
        }
        let next = keep_all(&store, 900..1000).await;
        all_are_kept(&store, &next).await;
        until_moved(dir).await;
        store.close().await;
    };
    check(dir.path(), &|_| false).await;
    let here = std::fs::read(&segments(dir.path())[0]).unwrap();
    let empty = tempfile::tempdir().unwrap();
    check(empty.path(), &|record| is_in(&here, record)).await;
}

#[tokio::test]
async fn object_while_the_bucket_is_away_the_disk_keeps_as_much_as_it_may() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let options = ObjectOptions { local_bytes_limit: 300_000, ..options(&s3) };
    let store = open(dir.path(), &options).await;
    let old = keep_all(&store, 0..200).await;
    until_moved(dir.path()).await;
    s3.go_away();
    let mut new = Vec::new();
    let refused = loop {
        let record = record(1000 + new.len() as u32, 900);
        match store.keep(record.clone()).await {
            Ok(()) => new.push(record),
            Err(error) => break error,
        }
    };
    assert!(
        matches!(refused, StoreError::Unavailable(_)) && (250..450).contains(&new.len()),
        "{} {refused}",
        new.len()
    );
    all_are_kept(&store, &new).await;
    assert!(matches!(read(&store, &old[0]).await, Err(StoreError::Unavailable(_))), "only that waits");
    store.close().await;
    drop(store);
    let store = open(dir.path(), &options).await;
    all_are_kept(&store, &new).await;
    s3.come_back();
    until_moved(dir.path()).await;
    store.keep(record(5000, 900)).await.unwrap();
    all_are_kept(&store, &old).await;
    all_are_kept(&store, &new).await;
}

#[tokio::test]
async fn object_destroyed_bytes_are_nowhere() {
    for wait_for_bucket in [false, true] {
        let s3 = S3::start();
        let dir = tempfile::tempdir().unwrap();
        let options = ObjectOptions { wait_for_bucket, ..options(&s3) };
        let store = open(dir.path(), &options).await;
        destroyed_bytes_are_nowhere(&store, &[dir.path(), s3.root()]).await;
        store.close().await;
        drop(store);
        if wait_for_bucket {
            // What was copied out of the segments that had to go is in the bucket, too.
            let empty = tempfile::tempdir().unwrap();
            let store = open(empty.path(), &options).await;
            for number in 2000..2300 {
                assert_eq!(
                    is_kept(&store, &record(number, 900)).await,
                    ![2002, 2003, 2299].contains(&number),
                    "{number}"
                );
            }
        }
    }
}

#[tokio::test]
async fn object_an_empty_disk_does_not_start_without_its_bucket() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    s3.go_away();
    let refused = try_open(dir.path(), &options(&s3)).await.unwrap_err();
    assert!(matches!(refused, OpenError::Elsewhere { source: StoreError::Unavailable(_), .. }), "{refused}");
}

#[tokio::test]
async fn object_a_bucket_that_refuses_us_or_is_not_there_is_told_at_the_start() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    open(dir.path(), &options(&s3)).await.close().await;
    let wrong_key = |variable: &str| match variable {
        "AWS_SECRET_ACCESS_KEY" => Some("another secret".to_owned()),
        other => s3.environment(other),
    };
    for (address, environment, told) in [
        ("s3://payloads/acme", &wrong_key as &dyn Fn(&str) -> Option<String>, "it refuses the credentials"),
        ("s3://nowhere/acme", &|variable: &str| s3.environment(variable), "there is no such bucket"),
    ] {
        let options = ObjectOptions::new(BucketAddress::new(address, environment).unwrap());
        let refused = try_open(dir.path(), &options).await.unwrap_err().to_string();
        let begins = format!("payloads cannot be stored in {address}: {told}");
        assert!(refused.starts_with(&begins) && !refused.contains(['<', '\n']), "{refused}");
    }
}

#[tokio::test]
async fn object_what_is_left_of_wasteful_objects_is_copied_together() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let records = keep_all(&store, 0..600).await;
    until_moved(dir.path()).await;
    let before = moved(&s3).len();
    let is_gone = |record: &Record| !record.salt.0[0].is_multiple_of(10);
    store
        .remove(records.iter().filter(|record| is_gone(record)).map(|record| record.commitment).collect())
        .await
        .unwrap();
    eventually("objects are deleted", async || moved(&s3).len() <= before / 3).await;
    until_moved(dir.path()).await;
    store.close().await;
    drop(store);
    for lost_index in [false, true] {
        if lost_index {
            std::fs::remove_dir_all(index(dir.path())).unwrap();
        }
        let store = open(dir.path(), &options(&s3)).await;
        assert_eq!(store.lost_payloads(), 0);
        for record in &records {
            assert_eq!(is_kept(&store, record).await, !is_gone(record), "{:?}", record.salt);
        }
        store.close().await;
    }
}

#[tokio::test]
async fn object_a_damaged_or_missing_object_costs_its_own_payloads_alone() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let records = keep_all(&store, 0..300).await;
    until_moved(dir.path()).await;
    store.close().await;
    drop(store);
    let objects = moved(&s3);
    let missing = std::fs::read(&objects[1]).unwrap();
    std::fs::remove_file(&objects[1]).unwrap();
    let is_missing = |record: &Record| is_in(&missing, record);
    super::disk::damage(objects[0].parent().unwrap(), &records[5].parts[1]);
    let store = open(dir.path(), &options(&s3)).await;
    assert_eq!(store.lost_payloads(), records.iter().filter(|record| is_missing(record)).count() as u64);
    let while_open = std::fs::read(&objects[2]).unwrap();
    std::fs::remove_file(&objects[2]).unwrap();
    for (number, record) in records.iter().enumerate() {
        let is_gone = is_missing(record) || is_in(&while_open, record);
        match read(&store, record).await {
            Err(StoreError::Corrupt(_)) => assert_eq!(number, 5),
            Ok(None) => assert!(is_gone, "{number}"),
            _ => assert!(number != 5 && !is_gone && is_kept(&store, record).await, "{number}"),
        }
    }
}

#[tokio::test]
async fn object_two_nodes_share_a_bucket() {
    let s3 = S3::start();
    let ours = tempfile::tempdir().unwrap();
    let theirs = tempfile::tempdir().unwrap();
    let store = open(ours.path(), &options(&s3)).await;
    let resources = Resources::new(1 << 20);
    let dir = theirs.path().join("store");
    let other = ObjectStore::open("test", NodeId(2), &dir, &resources, &small(), &options(&s3), &Tasks::default())
        .await
        .unwrap();
    let ours_kept = keep_all(&store, 0..200).await;
    let theirs_kept = keep_all(&other, 200..400).await;
    until_moved(ours.path()).await;
    until_moved(theirs.path()).await;
    all_are_kept(&store, &ours_kept).await;
    all_are_kept(&other, &theirs_kept).await;
    assert!(read(&store, &theirs_kept[0]).await.unwrap().is_none());
    assert!(!s3.objects("acme/node-2/test").is_empty());
}

#[tokio::test]
async fn object_what_waited_for_the_bucket_survives_the_loss_of_the_disk() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let options = ObjectOptions { wait_for_bucket: true, ..options(&s3) };
    let store = Arc::new(open(dir.path(), &options).await);
    let records: Vec<_> = (0..200).map(|number| record(number, 900)).collect();
    let kept = records.iter().cloned().map(|record| {
        let store = store.clone();
        tokio::spawn(async move { store.keep(record).await })
    });
    for kept in kept.collect::<Vec<_>>() {
        kept.await.unwrap().unwrap();
    }
    s3.go_away();
    assert!(matches!(store.keep(record(900, 900)).await, Err(StoreError::Unavailable(_))));
    assert!(read(store.as_ref(), &record(900, 900)).await.unwrap().is_none(), "nothing is left of what was refused");
    s3.come_back();
    store.close().await;
    let empty = tempfile::tempdir().unwrap();
    let again = open(empty.path(), &options).await;
    all_are_kept(&again, &records).await;
    keep_all(&again, 300..450).await;
    until_moved(empty.path()).await;
    let copies = async || s3.objects(&format!("{OBJECTS}/recent")).len();
    eventually("copies of what is in segments are deleted", async || copies().await < 80).await;
}

#[tokio::test]
async fn object_a_restored_backup_of_the_disk_is_refused_and_nothing_is_overwritten() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let records = keep_all(&store, 0..100).await;
    let backup = copy_of(dir.path());
    keep_all(&store, 100..300).await;
    until_moved(dir.path()).await;
    store.close().await;
    let refused = try_open(backup.path(), &options(&s3)).await.unwrap_err();
    assert!(matches!(refused, OpenError::Outdated { .. }), "{refused}");
    let empty = tempfile::tempdir().unwrap();
    all_are_kept(&open(empty.path(), &options(&s3)).await, &records).await;
}

#[tokio::test]
async fn object_an_old_disk_that_is_set_aside_is_merged_with_the_bucket() {
    // With later segments in the bucket, with only recent copies there, and with nothing.
    for (wait_for_bucket, later) in [(true, 100..300), (true, 100..102), (false, 0..0)] {
        let s3 = S3::start();
        let dir = tempfile::tempdir().unwrap();
        let parent = tempfile::tempdir().unwrap();
        let options = ObjectOptions { wait_for_bucket, ..options(&s3) };
        let store = open(dir.path(), &options).await;
        let mut records = keep_all(&store, 0..100).await;
        let snapshot = copy_of(dir.path());
        let reset = parent.path().join("store");
        records.extend(keep_all(&store, later).await);
        until_moved(dir.path()).await;
        store.close().await;

        std::fs::rename(snapshot.path().join("store"), &reset).unwrap();
        crate::store::object::inherited::set_aside(&reset).unwrap();
        all_are_kept(&open(parent.path(), &options).await, &records).await;
        assert!(!reset.with_extension("inherited").exists());
    }
}

#[tokio::test]
async fn object_what_was_on_disk_moves_to_the_bucket_and_a_way_through_the_disk_loses_nothing() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let on_disk = || DiskStore::open("test", &dir.path().join("store"), &Resources::new(1 << 20), &small()).unwrap();
    let store = on_disk();
    let mut records = keep_all(&store, 0..200).await;
    store.close().await;
    drop(store);
    let store = open(dir.path(), &options(&s3)).await;
    until_moved(dir.path()).await;
    all_are_kept(&store, &records).await;
    store.close().await;
    drop(store);
    let store = on_disk();
    assert!(store.lost_payloads() > 100, "they are in the bucket, which is nobody's any more");
    records.extend(keep_all(&store, 200..400).await);
    store.close().await;
    drop(store);
    let store = open(dir.path(), &options(&s3)).await;
    assert_eq!(store.lost_payloads(), 0);
    until_moved(dir.path()).await;
    all_are_kept(&store, &records).await;
}

#[tokio::test]
async fn object_somebody_who_uses_the_same_part_of_a_bucket_overwrites_nothing() {
    let s3 = S3::start();
    let ours = tempfile::tempdir().unwrap();
    let theirs = tempfile::tempdir().unwrap();
    // Both begin with an empty bucket, and so with the same numbers.
    let store = open(ours.path(), &options(&s3)).await;
    let other = open(theirs.path(), &options(&s3)).await;
    let ours_kept = keep_all(&store, 0..200).await;
    let theirs_kept = keep_all(&other, 1000..1200).await;
    eventually("some are in the bucket", async || segments(ours.path()).len() + segments(theirs.path()).len() < 8)
        .await;
    store.close().await;
    other.close().await;
    all_are_kept(&store, &ours_kept).await;
    all_are_kept(&other, &theirs_kept).await;
}

/// Repeats a destruction until it succeeds, as the connector's node does.
async fn until_destroyed(store: &dyn Store, record: &Record) {
    eventually("it is destroyed", async || store.destroy(vec![record.commitment]).await.is_ok()).await;
}

#[tokio::test]
async fn object_a_segment_takes_one_upload_and_labels_come_back_from_the_bucket() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let empty = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let records = keep_labelled(&store, 0..200).await;
    // Full, so that all of those before are in the bucket.
    keep_all(&store, 200..270).await;
    until_moved(dir.path()).await;
    assert_eq!(s3.requests("PUT"), moved(&s3).len());
    store.close().await;
    let options = ObjectOptions { wait_for_bucket: true, ..options(&s3) };
    let store = open(empty.path(), &options).await;
    lists_exactly(&store, &records).await;
    let recent = keep_labelled(&store, 300..305).await;
    store.close().await;
    let third = tempfile::tempdir().unwrap();
    lists_exactly(&open(third.path(), &options).await, records.iter().chain(&recent)).await;
}

#[tokio::test]
async fn object_after_a_start_during_an_outage_a_destruction_waits_for_the_bucket() {
    for wait_for_bucket in [false, true] {
        let s3 = S3::start();
        let dir = tempfile::tempdir().unwrap();
        let options = ObjectOptions { wait_for_bucket, ..options(&s3) };
        let store = open(dir.path(), &options).await;
        let records = keep_all(&store, 0..100).await;
        until_moved(dir.path()).await;
        store.close().await;
        drop(store);
        s3.go_away();
        let store = open(dir.path(), &options).await;
        assert!(store.check().await.is_err() && store.destroy(vec![records[99].commitment]).await.is_err());
        s3.come_back();
        for record in [&records[99], &records[0]] {
            until_destroyed(&store, record).await;
            assert!(!is_below(&[dir.path(), s3.root()], record), "waits for the bucket: {wait_for_bucket}");
        }
        all_are_kept(&store, &records[1..99]).await;
    }
}

#[tokio::test]
async fn object_an_upload_that_could_not_be_read_back_is_destroyed_too() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    s3.set_fault(Some(Fault::Refuses(&["GET"])));
    let records = keep_all(&store, 0..100).await;
    eventually("the segment is in the bucket", async || is_below(&[s3.root()], &records[0])).await;
    assert!(store.destroy(vec![records[0].commitment]).await.is_err());
    s3.set_fault(None);
    until_destroyed(&store, &records[0]).await;
    assert!(!is_below(&[dir.path(), s3.root()], &records[0]));
    all_are_kept(&store, &records[1..]).await;
}

#[tokio::test]
async fn object_a_copy_that_an_earlier_process_was_uploading_is_destroyed_too() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let options = ObjectOptions { wait_for_bucket: true, ..options(&s3) };
    let store = open(dir.path(), &options).await;
    let late = labelled(1, 900);
    s3.set_fault(Some(Fault::HoldsWrites));
    tokio::select! {
        kept = store.keep(late.clone()) => panic!("{kept:?}"),
        () = eventually("the upload has begun", async || s3.requests("PUT") > 0) => {}
    }
    let killed = copy_of(dir.path());
    drop(store);
    let store = open(killed.path(), &options).await;
    s3.set_fault(None);
    eventually("the upload has arrived", async || is_below(&[s3.root()], &late)).await;
    until_destroyed(&store, &late).await;
    assert!(!is_below(&[killed.path(), s3.root()], &late));
}

#[tokio::test]
async fn object_copies_go_also_if_their_segment_is_reclaimed_instead_of_moved() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &ObjectOptions { wait_for_bucket: true, ..options(&s3) }).await;
    let mut records = Vec::new();
    while records.first().is_none_or(|first| is_below(&[dir.path()], first)) {
        records.push(record(records.len() as u32, 9000));
        store.keep(records[records.len() - 1].clone()).await.unwrap();
        store.remove(vec![records[records.len() - 1].commitment]).await.unwrap();
    }
    store.destroy(vec![records[0].commitment]).await.unwrap();
    assert!(!is_below(&[s3.root()], &records[0]) && moved(&s3).is_empty());
}

#[tokio::test]
async fn object_a_label_whose_segment_was_reclaimed_before_its_payloads_survives_the_loss_of_the_disk() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let empty = tempfile::tempdir().unwrap();
    let options = ObjectOptions { wait_for_bucket: true, ..options(&s3) };
    let store = open(dir.path(), &options).await;
    // A segment has room for one of them, and for the next one's label. So a label is apart from its payload.
    let [first, second] = [1, 2].map(|number| labelled(number, small().segment_bytes as usize * 2 / 3));
    for record in [&first, &second, &record(3, small().segment_bytes as usize * 2 / 3)] {
        store.keep(record.clone()).await.unwrap();
    }
    until_moved(dir.path()).await;
    until_destroyed(&store, &first).await;
    store.close().await;
    lists_exactly(&open(empty.path(), &options).await, [&second]).await;
}

#[tokio::test]
async fn object_a_failed_destruction_is_finished_before_the_bucket_learns_of_the_removal() {
    let s3 = S3::start();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &options(&s3)).await;
    let records = keep_labelled(&store, 0..100).await;
    until_moved(dir.path()).await;
    s3.go_away();
    assert!(store.destroy(vec![records[0].commitment]).await.is_err());
    s3.come_back();
    // Full, so that the removal is in the bucket. No listing there would show the payload again.
    keep_all(&store, 100..200).await;
    until_moved(dir.path()).await;
    assert!(!is_below(&[dir.path(), s3.root()], &records[0]));
    all_are_kept(&store, &records[1..]).await;
}
