//! This module is an on-disk sorted map (an LSM tree) for data that grows with history.
//!
//! Its files are searched, and never loaded whole. A table has no write-ahead log: a crash loses everything since the
//! last [flush](Table::flush), so writers must be able to replay that from a journal. Rows that were written together
//! survive together or not at all.

use crate::derived;
use crate::fault::{Cause, Diagnose, Fault};
use crate::lock::FileLock;
use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, DescriptorTable, Guard, SeqNo, SequenceNumberCounter, Slice};
use parking_lot::{Mutex, RwLock};
use std::fs::{self, File, TryLockError};
use std::io;
use std::ops::{RangeBounds, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How many files all tables of a process keep open.
const OPEN_FILES_MAX: usize = 64;

/// The initial file size. Every fourth flush rewrites the four files of the top level, so they are kept small in order
/// not to delay the journal's syncs.
const FILE_BYTES_MIN: u64 = 2 << 20;
/// The approximate number of files beyond which files grow larger instead of more numerous. Opening a table reads a
/// little of each file.
const FILES: u64 = 256;
/// The size up to which files grow.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The maximum number of merges after one flush. A large backlog is worked off over several flushes.
const MERGES_MAX: usize = 8;

/// The range of sizes in which a table is worth rewriting whole. In a larger table, ordinary merges keep deleted rows
/// to a fraction of it.
const SHRUNK_BYTES: RangeInclusive<u64> = 2 * FILE_BYTES_MIN..=128 << 20;
/// A marker file: the table was found to be damaged, so the next opening fails too.
pub(crate) const DAMAGED_MARKER: &str = "condemned";
const LOCK_FILE: &str = "lock";

/// Why a table operation failed.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The disk fails, or is full.
    #[error("the table in {} cannot be used: {source}", dir.display())]
    Io {
        /// The table's directory.
        dir: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Another process has it open.
    #[error("the table in {} is open in another process", dir.display())]
    Locked {
        /// The table's directory.
        dir: PathBuf,
    },
    /// The data on disk is damaged. The table must be [put aside](derived::put_aside) and rebuilt.
    #[error("the table in {} is damaged: {what}", dir.display())]
    Damaged {
        /// The table's directory.
        dir: PathBuf,
        /// What is wrong.
        what: String,
    },
}

impl Diagnose for TableError {
    fn diagnose(&self) -> Cause {
        match self {
            TableError::Io { source, .. } => source.diagnose(),
            TableError::Locked { .. } => Cause::System,
            TableError::Damaged { .. } => Cause::ArchiveDamaged,
        }
    }
}

impl From<TableError> for Fault {
    fn from(error: TableError) -> Self {
        Fault::of(error)
    }
}

/// Memory and open files that several tables share.
#[derive(Clone)]
pub struct Resources {
    cache: Arc<Cache>,
    files: Arc<DescriptorTable>,
}

impl Resources {
    /// Creates resources with a read cache of this size.
    pub fn new(cache_bytes: u64) -> Self {
        let files = Arc::new(DescriptorTable::new(OPEN_FILES_MAX));
        Resources { cache: Arc::new(Cache::with_capacity_bytes(cache_bytes)), files }
    }
}

/// A sorted map on the disk. Its methods may be called from any thread; all but [`Table::write`] read or write the
/// disk.
#[derive(derive_more::Debug)]
#[debug("Table({})", dir.display())]
pub struct Table {
    dir: PathBuf,
    tree: AnyTree,
    numbers: SequenceNumberCounter,
    /// Held exclusively while sealing, so that no batch is split between two flushes.
    writing: RwLock<()>,
    flushing: Mutex<()>,
    _lock: FileLock,
}

/// A row as it is read: its key and its value.
pub type Row = Result<(Slice, Slice), TableError>;

/// A row's key and its new value, or `None` to delete it.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

impl Table {
    /// Whether anybody has the table in `dir` open. Asking takes its lock for a moment.
    pub fn is_open(dir: &Path) -> bool {
        File::open(dir.join(LOCK_FILE))
            .is_ok_and(|file| matches!(FileLock::acquire(&file), Err(TryLockError::WouldBlock)))
    }

    /// Opens the table in `dir`, which is created if it is missing.
    pub fn open(dir: &Path, resources: &Resources) -> Result<Self, TableError> {
        Self::open_after(dir, resources, || Ok(!dir.join(DAMAGED_MARKER).exists()))
    }

    /// `check` runs once no other process can have the table open, and says whether it is fit for use.
    pub(crate) fn open_after(
        dir: &Path,
        resources: &Resources,
        check: impl FnOnce() -> io::Result<bool>,
    ) -> Result<Self, TableError> {
        let failed = |source| TableError::Io { dir: dir.to_owned(), source };
        let damaged = |what: &str| TableError::Damaged { dir: dir.to_owned(), what: what.into() };
        fs::create_dir_all(dir).map_err(failed)?;
        let file = File::create(dir.join(LOCK_FILE)).map_err(failed)?;
        let lock = FileLock::acquire(&file).map_err(|error| match error {
            TryLockError::WouldBlock => TableError::Locked { dir: dir.to_owned() },
            TryLockError::Error(source) => failed(source),
        })?;
        if !check().map_err(failed)? {
            return Err(damaged("damage was found during an earlier read"));
        }
        let numbers = SequenceNumberCounter::default();
        let config = Config::new(dir, numbers.clone(), SequenceNumberCounter::default())
            .use_cache(resources.cache.clone())
            .use_descriptor_table(Some(resources.files.clone()))
            // Most point lookups are for rows that exist.
            .expect_point_read_hits(true);
        let opened = derived::catching(|| config.open()).ok_or_else(|| damaged("its files cannot be parsed"))?;
        let tree = opened.map_err(|error| classify(dir, error))?;
        numbers.set(tree.get_highest_persisted_seqno().map_or(0, |last| last + 1));
        let writing = RwLock::new(());
        let flushing = Mutex::new(());
        Ok(Table { dir: dir.to_owned(), tree, numbers, writing, flushing, _lock: lock })
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Slice>, TableError> {
        self.read(self.tree.get(key, SeqNo::MAX))
    }

    /// The rows whose keys start with `prefix`, in key order.
    pub fn scan<'t>(&'t self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = Row> + use<'t> {
        self.tree.prefix(prefix, SeqNo::MAX, None).map(|row| self.read(row.into_inner()))
    }

    /// The rows in a range of keys, in key order.
    pub fn range(&self, range: impl RangeBounds<Vec<u8>>) -> impl DoubleEndedIterator<Item = Row> + '_ {
        self.tree.range(range, SeqNo::MAX, None).map(|row| self.read(row.into_inner()))
    }

    /// Applies changes as one batch. They are visible at once, and stay in memory until the next [flush](Self::flush).
    pub fn write(&self, changes: impl IntoIterator<Item = Change>) {
        let _together = self.writing.read();
        self.insert(changes);
    }

    /// Applies changes, then seals them and all earlier writes for the next flush. Fast.
    pub fn seal(&self, changes: impl IntoIterator<Item = Change>) {
        let _alone = self.writing.write();
        self.insert(changes);
        self.tree.rotate_memtable();
    }

    /// Makes [sealed](Self::seal) rows durable. This may merge files, so latency-sensitive callers should run it on
    /// another thread.
    pub fn flush(&self) -> Result<(), TableError> {
        let _one_at_a_time = self.flushing.lock();
        // Old versions of rows are never read.
        let outdated = self.numbers.get();
        let flushed = self.tree.flush(&self.tree.get_flush_lock(), outdated);
        self.read(flushed)?;
        let file_bytes = (self.tree.disk_space() / FILES).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX);
        let strategy = Arc::new(Leveled::default().with_table_target_size(file_bytes));
        // Each call does at most one merge, and is very cheap if none is due.
        (0..MERGES_MAX).try_for_each(|_| self.read(self.tree.compact(strategy.clone(), outdated)))
    }

    /// Rewrites a small table if about half of its rows are deletions or deleted rows. Ordinary merges are triggered by
    /// the sizes of levels, and would leave some 100 MB of such rows. Flushes wait until the rewrite is done.
    pub(crate) fn shrink(&self) -> Result<(), TableError> {
        let _one_at_a_time = self.flushing.lock();
        let is_wasteful = 4 * self.tree.tombstone_count() >= self.tree.approximate_len() as u64;
        if !is_wasteful || !SHRUNK_BYTES.contains(&self.tree.disk_space()) {
            return Ok(());
        }
        self.read(self.tree.major_compact(FILE_BYTES_MIN, self.numbers.get()))
    }

    /// Deletes the files that lie entirely within this range. Other rows in the range stay, and some deleted ones may
    /// reappear.
    pub fn drop_files(&self, range: impl RangeBounds<Vec<u8>>) -> Result<(), TableError> {
        let _one_at_a_time = self.flushing.lock();
        self.read(self.tree.drop_range(range))
    }

    /// Calls `work` with the table's directory, while no file there is being written.
    pub(crate) fn with_files<T>(&self, work: impl FnOnce(&Path) -> io::Result<T>) -> Result<T, TableError> {
        let _one_at_a_time = self.flushing.lock();
        work(&self.dir).map_err(|source| TableError::Io { dir: self.dir.clone(), source })
    }

    /// Whether a read has found damage that is not repaired.
    pub(crate) fn is_damaged(&self) -> bool {
        self.dir.join(DAMAGED_MARKER).exists()
    }

    /// The approximate size of the unsealed rows in memory.
    pub fn memory_bytes(&self) -> u64 {
        self.tree.active_memtable().size()
    }

    /// Discards all unsealed writes.
    #[cfg(feature = "fuzzing")]
    pub(crate) fn clear_memory(&self) {
        self.tree.clear_active_memtable();
    }

    fn insert(&self, changes: impl IntoIterator<Item = Change>) {
        let number = self.numbers.next();
        for (key, value) in changes {
            match value {
                Some(value) => self.tree.insert(key, value, number),
                None => self.tree.remove(key, number),
            };
        }
    }

    /// Converts an error, and leaves a marker if it is damage: only the next start can rebuild the table.
    fn read<T>(&self, outcome: lsm_tree::Result<T>) -> Result<T, TableError> {
        outcome.map_err(|error| {
            let error = classify(&self.dir, error);
            if matches!(error, TableError::Damaged { .. }) {
                match File::create(self.dir.join(DAMAGED_MARKER)) {
                    Ok(_) => tracing::error!(%error, "the table will be repaired, or rebuilt at the next start"),
                    Err(source) => tracing::error!(%error, %source, "the damage cannot be noted for the next start"),
                }
            }
            error
        })
    }
}

/// Classifies an error. Missing or truncated files count as damage, since only we remove them.
fn classify(dir: &Path, error: lsm_tree::Error) -> TableError {
    let dir = dir.to_owned();
    match error {
        lsm_tree::Error::Io(source)
            if !matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) =>
        {
            TableError::Io { dir, source }
        }
        other => TableError::Damaged { dir, what: other.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path) -> Result<Table, TableError> {
        Table::open(dir, &Resources::new(1 << 20))
    }

    fn row(number: u32, value: &str) -> Change {
        (number.to_be_bytes().to_vec(), Some(value.repeat(20).into_bytes()))
    }

    fn value(table: &Table, number: u32) -> Option<String> {
        table.get(&number.to_be_bytes()).unwrap().map(|value| String::from_utf8_lossy(&value[..1]).into_owned())
    }

    #[test]
    fn a_trickle_of_rows_does_not_rewrite_the_history() {
        let dir = tempfile::tempdir().unwrap();
        let table = open(dir.path()).unwrap();
        // As with ledgers, each flush has rows across the whole key range.
        let flush = |round: u8, row_bytes| {
            table.seal((0..64).map(|ledger| (vec![ledger, round], Some(vec![7; row_bytes]))));
            table.flush().unwrap();
        };
        let files = || fs::read_dir(dir.path().join("tables")).unwrap().map(|file| file.unwrap().path());
        (0..12).for_each(|round| flush(round, 64 << 10));
        (12..20).for_each(|round| flush(round, 10));
        let before: Vec<_> = files().collect();
        (20..28).for_each(|round| flush(round, 10));
        let kept: u64 = before.iter().filter_map(|file| Some(fs::metadata(file).ok()?.len())).sum();
        assert!(kept > 32 << 20, "{kept} of 48 MB were left alone");
    }

    #[test]
    fn what_was_flushed_is_there_again_and_what_was_not_is_gone_whole() {
        let dir = tempfile::tempdir().unwrap();
        let table = open(dir.path()).unwrap();
        table.write((0..1000).map(|number| row(number, "a")));
        table.write([(7_u32.to_be_bytes().to_vec(), None), row(8, "b")]);
        assert_eq!([7, 8, 9].map(|number| value(&table, number)), [None, Some("b".into()), Some("a".into())]);
        table.seal([row(5000, "c")]);
        table.write([row(9, "d")]);
        table.flush().unwrap();
        assert_eq!(value(&table, 9), Some("d".into()));
        drop(table);
        let table = open(dir.path()).unwrap();
        assert_eq!([7, 8, 9].map(|number| value(&table, number)), [None, Some("b".into()), Some("a".into())]);
        assert_eq!(value(&table, 5000), Some("c".into()));
        // New rows take precedence over those of the previous run.
        table.write([row(8, "e")]);
        table.seal([]);
        table.flush().unwrap();
        assert_eq!(value(&table, 8), Some("e".into()));
        assert_eq!(table.scan(&[0, 0, 3]).count(), 1000 - 768);
    }

    #[test]
    fn a_table_is_open_once() {
        let dir = tempfile::tempdir().unwrap();
        let _open = open(dir.path()).unwrap();
        assert!(matches!(open(dir.path()), Err(TableError::Locked { .. })));
    }

    #[test]
    fn any_flipped_byte_is_told_when_it_is_met_and_at_the_next_opening() {
        let dir = tempfile::tempdir().unwrap();
        let table = open(dir.path()).unwrap();
        table.seal((0..20_000).map(|number| row(number, "a")));
        table.flush().unwrap();
        drop(table);
        let file = fs::read_dir(dir.path().join("tables")).unwrap().next().unwrap().unwrap().path();
        let whole = fs::read(&file).unwrap();
        for part in 0..16 {
            let mut damaged = whole.clone();
            let at = whole.len() * part / 16;
            damaged[at] ^= 0x10;
            fs::write(&file, &damaged).unwrap();
            let found = open(dir.path()).and_then(|table| {
                (0_u32..20_000).try_for_each(|number| {
                    let value = table.get(&number.to_be_bytes())?;
                    assert_eq!(value.as_deref(), Some(&b"a".repeat(20)[..]), "byte {at}: {number}");
                    Ok(())
                })
            });
            match found {
                Err(TableError::Damaged { .. }) => {}
                // The damage may be in a filter or in metadata that was never read.
                Ok(()) => continue,
                Err(other) => panic!("byte {at}: {other}"),
            }
            if dir.path().join(DAMAGED_MARKER).exists() {
                fs::write(&file, &whole).unwrap();
                assert!(matches!(open(dir.path()), Err(TableError::Damaged { .. })));
                fs::remove_file(dir.path().join(DAMAGED_MARKER)).unwrap();
            }
        }
    }
}
