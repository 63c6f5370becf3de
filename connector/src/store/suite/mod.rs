//! One suite of tests runs against every implementation of [`Store`].
//!
//! Further tests are specific to each store, and cover crashes, damage and an unavailable medium. The tests start real
//! servers. Tests that need more than Rust installed are ignored by default, and run with `--ignored`.

mod adoption;
mod azurite;
pub(crate) mod disk;
mod object;
mod postgres;

use super::memory::MemoryStore;
use super::{Label, Labelled, Origin, Presence, Reading, Record, Removed, Store, StoreError};
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use waybill_tasks::Tasks;
use waybill_types::{Commitment, LedgerId, NodeId, Salt, TopicId};

/// A payload whose bytes are unlike every other's.
fn record(number: u32, size: usize) -> Record {
    let batch: Vec<u8> =
        (0..size as u32).map(|at| (at ^ number.wrapping_mul(2_654_435_761)).to_be_bytes()[3]).collect();
    let salt = Salt([number as u8; 32]);
    let commitment = Commitment::new(&[&number.to_be_bytes(), &batch], &salt);
    Record {
        commitment,
        parts: vec![Bytes::copy_from_slice(&number.to_be_bytes()), Bytes::from(batch)],
        salt,
        label: None,
    }
}

/// The same with a label, on one of three ledgers.
fn labelled(number: u32, size: usize) -> Record {
    let origin = match number % 2 {
        0 => Origin::Ordered { first: number.into(), last: i64::from(number) + 1 },
        _ => Origin::Proposed { node: NodeId(number % 5), after: (number / 7).into(), from: 3 },
    };
    Record { label: Some(Label { ledger: ledger(number % 3), origin }), ..record(number, size) }
}

fn ledger(partition: u32) -> LedgerId {
    LedgerId::new(TopicId([7; 16]), partition)
}

/// Checks that the store lists these payloads in order, and no others.
async fn lists_exactly<'a>(store: &dyn Store, records: impl IntoIterator<Item = &'a Record>) {
    let mut expected: Vec<_> = records.into_iter().filter_map(Record::labelled).collect();
    expected.sort();
    let mut listed: Vec<Labelled> = Vec::new();
    for ledger in (0..3).map(ledger) {
        let mut next = Some(Labelled::start_of(ledger));
        while let Some(after) = next {
            let page = store.list(after, 7).await.unwrap();
            assert!(page.len() <= 7 && page.iter().all(|listed| listed.label.ledger == ledger));
            next = page.last().copied();
            listed.extend(page);
        }
    }
    assert_eq!(listed, expected);
}

async fn unlabelled(store: &dyn Store) -> u64 {
    let mut count = 0;
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let census = store.census(from).await.unwrap();
        count += census.unlabelled;
        next = census.next;
    }
    count
}

async fn read(store: &dyn Store, record: &Record) -> Reading {
    let mut readings = store.read(vec![record.commitment]).await;
    assert_eq!(readings.len(), 1);
    readings.remove(0)
}

async fn is_kept(store: &dyn Store, record: &Record) -> bool {
    let kept = read(store, record).await.unwrap();
    kept.is_some_and(|kept| kept.batch == record.parts.concat() && kept.salt == record.salt)
}

async fn what_is_kept_is_read_back(store: &dyn Store) {
    for (number, size) in [(1, 0), (2, 1), (3, 4000), (4, 4096), (5, 100_000), (6, 3_000_000)] {
        let record = record(number, size);
        assert!(read(store, &record).await.unwrap().is_none());
        assert!(store.salt(record.commitment).await.unwrap().is_none());
        store.keep(record.clone()).await.unwrap();
        assert!(is_kept(store, &record).await, "{size} bytes");
        assert_eq!(store.salt(record.commitment).await.unwrap(), Some(record.salt));
        let absent = waybill_types::Commitment::new(&[b"never kept"], &record.salt);
        assert_eq!(store.salts(vec![absent, record.commitment]).await.unwrap(), [None, Some(record.salt)]);
    }
}

async fn a_payload_may_be_kept_again(store: &dyn Store) {
    let record = record(10, 500);
    store.keep(record.clone()).await.unwrap();
    store.keep(record.clone()).await.unwrap();
    assert!(is_kept(store, &record).await);
}

async fn many_are_kept_at_once(store: Arc<dyn Store>) {
    let records: Vec<_> = (100..600).map(|number| record(number, 300 + number as usize)).collect();
    let tasks: Vec<_> = records
        .iter()
        .cloned()
        .map(|record| {
            let store = store.clone();
            tokio::spawn(async move { store.keep(record).await })
        })
        .collect();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    let mut commitments: Vec<_> = records.iter().map(|record| record.commitment).collect();
    commitments.insert(200, record(99, 0).commitment);
    let mut readings = store.read(commitments).await;
    assert!(readings.remove(200).unwrap().is_none());
    for (reading, record) in readings.into_iter().zip(&records) {
        assert_eq!(reading.unwrap().unwrap().batch, record.parts.concat());
    }
}

async fn what_is_removed_is_gone_and_the_others_stay(store: &dyn Store) {
    let before = store.used_bytes();
    let records: Vec<_> = (700..720).map(|number| record(number, 1000)).collect();
    for record in &records {
        store.keep(record.clone()).await.unwrap();
    }
    let (gone, kept) = records.split_at(15);
    let mut commitments: Vec<_> = gone.iter().map(|record| record.commitment).collect();
    commitments.push(record(99, 0).commitment);
    let removed = store.remove(commitments.clone()).await.unwrap();
    assert_eq!(removed.payloads, 15);
    assert!((15 * 1004..15 * 1200).contains(&removed.bytes), "{removed:?}");
    assert_eq!(store.remove(commitments).await.unwrap(), Removed::default());
    for record in gone {
        assert!(read(store, record).await.unwrap().is_none() && store.salt(record.commitment).await.unwrap().is_none());
    }
    for record in kept {
        assert!(is_kept(store, record).await);
    }
    assert!((5 * 1004..5 * 1200).contains(&(store.used_bytes() - before)));
    store.keep(gone[0].clone()).await.unwrap();
    assert!(is_kept(store, &gone[0]).await, "kept again");
}

async fn what_is_destroyed_is_gone_and_the_others_stay(store: &dyn Store) {
    let records: Vec<_> = (800..810).map(|number| record(number, 1000)).collect();
    for record in &records {
        store.keep(record.clone()).await.unwrap();
    }
    let gone = vec![records[3].commitment, record(99, 0).commitment];
    assert_eq!(store.destroy(gone.clone()).await.unwrap().payloads, 1);
    assert_eq!(store.destroy(gone).await.unwrap(), Removed::default());
    for (number, record) in records.iter().enumerate() {
        assert_eq!(is_kept(store, record).await, number != 3);
    }
}

async fn labels_are_listed_until_their_payloads_go(store: &dyn Store) {
    let before = unlabelled(store).await;
    let plain = record(4000, 10);
    let records: Vec<_> = (4001..4060).map(|number| labelled(number, 900)).collect();
    for record in records.iter().chain([&plain, &records[0]]) {
        store.keep(record.clone()).await.unwrap();
    }
    lists_exactly(store, &records).await;
    assert_eq!(unlabelled(store).await, before + 1);
    let found = store.find(vec![records[0].commitment, record(99, 0).commitment, plain.commitment]).await;
    assert_eq!(found.unwrap(), [Presence::Labelled, Presence::Absent, Presence::Unlabelled]);
    store.remove(records[..10].iter().map(|record| record.commitment).collect()).await.unwrap();
    store.settle().await.unwrap();
    store.destroy(records[50..].iter().map(|record| record.commitment).collect()).await.unwrap();
    lists_exactly(store, &records[10..50]).await;
    store.remove(records.iter().map(|record| record.commitment).collect()).await.unwrap();
    lists_exactly(store, []).await;
    store.check().await.unwrap();
}

/// Whether any file below `dirs` has a payload's bytes. Files may move meanwhile.
fn is_below(dirs: &[&Path], record: &Record) -> bool {
    let needle = record.parts.concat();
    let mut files = dirs.iter().flat_map(|dir| files_below(dir));
    files.any(|file| disk::contains(&fs::read(file).unwrap_or_default(), &needle))
}

/// Destroys an old payload, one that was stored twice and the newest, and checks that no file below `dirs` still has
/// their bytes.
async fn destroyed_bytes_are_nowhere(store: &dyn Store, dirs: &[&Path]) {
    let records = keep_all(store, 2000..2300).await;
    store.keep(records[2].clone()).await.unwrap();
    let gone = [&records[2], &records[3], &records[299]];
    let is_anywhere = |record| is_below(dirs, record);
    assert!(gone.into_iter().all(is_anywhere));
    store.destroy(gone.iter().map(|record| record.commitment).collect()).await.unwrap();
    assert!(!gone.into_iter().any(is_anywhere));
    for record in &records[4..299] {
        assert!(is_kept(store, record).await);
    }
}

fn files_below(dir: &Path) -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

async fn a_closed_store_keeps_nothing_more(store: &dyn Store) {
    let record = record(20, 100);
    store.close().await;
    assert!(matches!(store.keep(record).await, Err(StoreError::Unavailable(_))));
}

async fn run_suite(store: Arc<dyn Store>) {
    what_is_kept_is_read_back(store.as_ref()).await;
    a_payload_may_be_kept_again(store.as_ref()).await;
    many_are_kept_at_once(store.clone()).await;
    what_is_removed_is_gone_and_the_others_stay(store.as_ref()).await;
    what_is_destroyed_is_gone_and_the_others_stay(store.as_ref()).await;
    labels_are_listed_until_their_payloads_go(store.as_ref()).await;
    a_closed_store_keeps_nothing_more(store.as_ref()).await;
}

#[tokio::test]
async fn suite_memory() {
    run_suite(Arc::new(MemoryStore::default())).await;
}

async fn keep_labelled(store: &dyn Store, numbers: std::ops::Range<u32>) -> Vec<Record> {
    let records: Vec<_> = numbers.map(|number| labelled(number, 900)).collect();
    for record in &records {
        store.keep(record.clone()).await.unwrap();
    }
    records
}

async fn keep_all(store: &dyn Store, numbers: std::ops::Range<u32>) -> Vec<Record> {
    let mut records = Vec::new();
    for number in numbers {
        let record = record(number, 900);
        store.keep(record.clone()).await.unwrap();
        records.push(record);
    }
    records
}

/// Copying an open store's files simulates what a killed process leaves behind. The copy is repeated if files come or
/// go meanwhile.
fn copy_of(dir: &Path) -> tempfile::TempDir {
    loop {
        let copy = tempfile::tempdir().unwrap();
        let before = files_below(dir);
        let copied = copy_tree(dir, copy.path());
        if files_below(dir) == before && !copied.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return copied.map(|()| copy).unwrap();
        }
    }
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let path = entry?.path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() { copy_tree(&path, &target)? } else { fs::copy(&path, &target).map(drop)? }
    }
    Ok(())
}

/// Waits until the condition holds.
async fn eventually(what: &str, is_so: impl AsyncFn() -> bool) {
    let started = Instant::now();
    while !is_so().await {
        assert!(started.elapsed() < Duration::from_secs(30), "still not: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
