//! Rows in sorted files that are searched and never loaded: for what grows with history.
//!
//! A table has no log of its own. What was written since it was last [flushed](Table::flush) is gone after a crash, so whoever writes
//! must be able to write it again, from a journal. Of rows that were written together, all are there then or none.

use crate::derived;
use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, DescriptorTable, Guard, SeqNo, SequenceNumberCounter, Slice};
use parking_lot::{Mutex, RwLock};
use std::fs::{self, File, TryLockError};
use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Files that the tables of a process keep open together.
const OPEN_FILES_MAX: usize = 64;

/// Every fourth flush rewrites the upper level, which is four files: they are small, so that this does not hold up the journal's syncs.
const FILE_BYTES_MIN: u64 = 2 << 20;
/// Opening a table reads a little of each file, so files grow once there are about this many, …
const FILES: u64 = 256;
/// … up to this size.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Merges after one flush. A large table that is out of shape recovers over several flushes.
const MERGES_MAX: usize = 8;

/// Says that a table was found to be damaged: the next opening tells so, too.
const CONDEMNED: &str = "condemned";

/// Why a table has no answer.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The disk fails, or is full.
    #[error("the table in {} cannot be used: {source}", dir.display())]
    Io {
        /// Where the table is.
        dir: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Another process has it open.
    #[error("the table in {} is open in another process", dir.display())]
    Locked {
        /// Where the table is.
        dir: PathBuf,
    },
    /// What is on the disk is not what was written. The table is to be [put aside](derived::put_aside) and built anew.
    #[error("the table in {} is damaged: {what}", dir.display())]
    Damaged {
        /// Where the table is.
        dir: PathBuf,
        /// What is wrong.
        what: String,
    },
}

/// Memory and open files that several tables share.
#[derive(Clone)]
pub struct Resources {
    cache: Arc<Cache>,
    files: Arc<DescriptorTable>,
}

impl Resources {
    /// With so many bytes for what was read last.
    pub fn new(cache_bytes: u64) -> Self {
        let files = Arc::new(DescriptorTable::new(OPEN_FILES_MAX));
        Resources { cache: Arc::new(Cache::with_capacity_bytes(cache_bytes)), files }
    }
}

/// A sorted map on the disk. Its methods may be called from any thread; all but [`Table::write`] read or write the disk.
pub struct Table {
    dir: PathBuf,
    tree: AnyTree,
    numbers: SequenceNumberCounter,
    /// Held exclusively while the rows written so far are set apart to be flushed: none of a batch is left behind.
    writing: RwLock<()>,
    flushing: Mutex<()>,
    _lock: File,
}

/// A row as it is read: its key and its value.
pub type Row = Result<(Slice, Slice), TableError>;

/// A row's key, and its value or none if the row is to go.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

impl Table {
    /// Opens the table in `dir`, which is created if it is missing.
    pub fn open(dir: &Path, resources: &Resources) -> Result<Self, TableError> {
        let failed = |source| TableError::Io { dir: dir.to_owned(), source };
        let damaged = |what: &str| TableError::Damaged { dir: dir.to_owned(), what: what.into() };
        fs::create_dir_all(dir).map_err(failed)?;
        let lock = File::create(dir.join("lock")).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(TableError::Locked { dir: dir.to_owned() }),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        if dir.join(CONDEMNED).exists() {
            return Err(damaged("that was found when it was read"));
        }
        let numbers = SequenceNumberCounter::default();
        let config = Config::new(dir, numbers.clone(), SequenceNumberCounter::default())
            .use_cache(resources.cache.clone())
            .use_descriptor_table(Some(resources.files.clone()))
            // Who asks for a row mostly knows that there is one.
            .expect_point_read_hits(true);
        let opened = derived::catching(|| config.open()).ok_or_else(|| damaged("it cannot be understood"))?;
        let tree = opened.map_err(|error| told(dir, error))?;
        numbers.set(tree.get_highest_persisted_seqno().map_or(0, |last| last + 1));
        let (writing, flushing) = (RwLock::new(()), Mutex::new(()));
        Ok(Table { dir: dir.to_owned(), tree, numbers, writing, flushing, _lock: lock })
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Slice>, TableError> {
        self.read(self.tree.get(key, SeqNo::MAX))
    }

    /// All rows whose keys begin so, in their order.
    pub fn scan<'t>(&'t self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = Row> + use<'t> {
        self.tree.prefix(prefix, SeqNo::MAX, None).map(|row| self.read(row.into_inner()))
    }

    /// The rows of a range of keys, in their order.
    pub fn range(&self, range: impl RangeBounds<Vec<u8>>) -> impl DoubleEndedIterator<Item = Row> + '_ {
        self.tree.range(range, SeqNo::MAX, None).map(|row| self.read(row.into_inner()))
    }

    /// Changes rows together. They are seen at once, and are in memory until the next [flush](Self::flush).
    pub fn write(&self, changes: impl IntoIterator<Item = Change>) {
        let _together = self.writing.read();
        self.insert(changes);
    }

    /// Changes rows, and sets them apart with all that was written before, to be flushed. Quick.
    pub fn seal(&self, changes: impl IntoIterator<Item = Change>) {
        let _alone = self.writing.write();
        self.insert(changes);
        self.tree.rotate_memtable();
    }

    /// Makes durable what was [sealed](Self::seal). On a thread of its own where somebody waits: files may be merged.
    pub fn flush(&self) -> Result<(), TableError> {
        let _one_at_a_time = self.flushing.lock();
        // Nobody reads what rows were before.
        let outdated = self.numbers.get();
        let flushed = self.tree.flush(&self.tree.get_flush_lock(), outdated);
        self.read(flushed)?;
        let file_bytes = (self.tree.disk_space() / FILES).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX);
        let strategy = Arc::new(Leveled::default().with_table_target_size(file_bytes));
        // Each call makes at most one merge, and costs next to nothing if none is due.
        (0..MERGES_MAX).try_for_each(|_| self.read(self.tree.compact(strategy.clone(), outdated)))
    }

    /// Deletes the files that have only rows of this range. Other rows of it stay, and some that were removed may be there again.
    pub fn drop_files(&self, range: impl RangeBounds<Vec<u8>>) -> Result<(), TableError> {
        self.read(self.tree.drop_range(range))
    }

    /// Bytes that wait in memory to be sealed, about.
    pub fn memory_bytes(&self) -> u64 {
        self.tree.active_memtable().size()
    }

    /// Forgets what was written and not sealed.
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

    /// Notes damage where it is met: only the next start can build the table anew.
    fn read<T>(&self, outcome: lsm_tree::Result<T>) -> Result<T, TableError> {
        outcome.map_err(|error| {
            let error = told(&self.dir, error);
            if matches!(error, TableError::Damaged { .. }) {
                match File::create(self.dir.join(CONDEMNED)) {
                    Ok(_) => tracing::error!(%error, "the next start builds the table anew"),
                    Err(source) => tracing::error!(%error, %source, "delete the table, so that it is built anew"),
                }
            }
            error
        })
    }
}

impl std::fmt::Debug for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Table({})", self.dir.display())
    }
}

/// Files that are missing or cut are damage, too: nobody but us removes them.
fn told(dir: &Path, error: lsm_tree::Error) -> TableError {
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
        // As ledgers do, each flush has rows all over the range of keys.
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
        // Later rows count more than those of the run before.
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
                // Filters and what is told of the whole may not have been read.
                Ok(()) => continue,
                Err(other) => panic!("byte {at}: {other}"),
            }
            if dir.path().join(CONDEMNED).exists() {
                fs::write(&file, &whole).unwrap();
                assert!(matches!(open(dir.path()), Err(TableError::Damaged { .. })));
                fs::remove_file(dir.path().join(CONDEMNED)).unwrap();
            }
        }
    }
}
