//! This module is the archive, which stores the rows of all of a node's ledgers in one [table](crate::table).
//!
//! Rows collect in memory and are flushed together within 30 seconds. After a crash the archive is therefore consistent
//! as of some earlier moment. Its writers replay the rest from the journal and the Raft log, which need to keep only
//! what the archive lacks. The archive may hold the only copy of a ledger, so its files have [parity](crate::parity).

mod damage;

use crate::table::{Change, Resources, Row, Table, TableError};
use crate::vital::{Signal, Thread};
use lsm_tree::Slice;
use parking_lot::Mutex;
use std::cell::LazyCell;
use std::ops::{Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The size of the read cache.
const CACHE_BYTES: u64 = 8 << 20;
/// How long rows collect before a flush. Each flush creates a file, and every fourth one merges files.
const GATHER: Duration = Duration::from_secs(30);
/// With this many bytes in memory, the flush starts at once.
const FULL_BYTES: u64 = 4 << 20;
/// With this many bytes in memory, writers block until the flush catches up.
const MEMORY_BYTES_MAX: u64 = 32 << 20;
/// How many rows one write removes.
const REMOVED_AT_ONCE: usize = 1024;
/// The delay before a failed flush is retried.
const PAUSE: Duration = Duration::from_secs(1);

/// Why stored rows cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The archive cannot be read.
    #[error(transparent)]
    Archive(#[from] TableError),
    /// A stored row is damaged.
    #[error("a stored row is damaged: {0}")]
    Corrupt(&'static str),
}

/// A node's rows. Clones share them.
#[derive(Clone, Debug)]
pub struct Archive(Arc<Shared>, Blocking);

/// A function that runs, exactly once, a closure that may wait for the disk. A caller with an async runtime supplies
/// one that keeps its workers free.
pub type Blocking = fn(&mut dyn FnMut());

const INLINE: Blocking = |work| work();

#[derive(Debug)]
struct Shared {
    table: Arc<Table>,
    flushing: Arc<Flushing>,
    /// `None` in a temporary archive, whose rows stay in memory.
    flusher: Option<Thread>,
    #[cfg(feature = "fuzzing")]
    _dir: Option<tempfile::TempDir>,
}

/// State shared between writers and the flusher thread.
#[derive(Debug, Default)]
struct Flushing {
    state: Mutex<State>,
    changed: Signal,
}

#[derive(Debug, Default)]
struct State {
    /// When the oldest unflushed row was written.
    waiting: Option<Instant>,
    stopped: bool,
}

impl Archive {
    /// Opens the archive in `dir`, which is created if it is missing.
    pub fn open(dir: &Path) -> Result<Self, TableError> {
        Self::open_gathering(dir, GATHER)
    }

    fn open_gathering(dir: &Path, gather: Duration) -> Result<Self, TableError> {
        Self::of(damage::open_repairing(dir)?, dir, gather)
    }

    fn of(table: Table, dir: &Path, gather: Duration) -> Result<Self, TableError> {
        let table = Arc::new(table);
        let flushing = Arc::new(Flushing::default());
        let flushed = table.clone();
        let shared = flushing.clone();
        let flusher = Thread::spawn("archive".into(), move || shared.run(&flushed, gather));
        let flusher = flusher.map_err(|source| TableError::Io { dir: dir.to_owned(), source })?;
        Ok(Archive(
            Arc::new(Shared {
                table,
                flushing,
                flusher: Some(flusher),
                #[cfg(feature = "fuzzing")]
                _dir: None,
            }),
            INLINE,
        ))
    }

    /// Returns a handle to the same archive, whose reads run through `blocking`.
    pub fn reading_through(self, blocking: Blocking) -> Self {
        Archive(self.0, blocking)
    }

    /// An archive for tests, deleted with its last clone. Its rows stay in memory. Its few files go to `/dev/shm` if
    /// possible, because they are synced.
    #[cfg(feature = "fuzzing")]
    pub fn temporary() -> Self {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let dir = dir.unwrap_or_else(|error| unreachable!("{error}"));
        let table = Table::open(dir.path(), &Resources::new(1 << 20)).unwrap_or_else(|error| unreachable!("{error}"));
        Archive(
            Arc::new(Shared { table: Arc::new(table), flushing: Arc::default(), flusher: None, _dir: Some(dir) }),
            INLINE,
        )
    }

    /// Empties a [temporary](Self::temporary) archive.
    #[cfg(feature = "fuzzing")]
    pub fn clear(&self) {
        self.0.table.clear_memory();
    }

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Slice>, TableError> {
        wait(self.1, || self.0.table.get(key.as_ref()))
    }

    /// The rows in a range of keys, in key order.
    pub fn range(&self, range: impl RangeBounds<Vec<u8>>) -> impl DoubleEndedIterator<Item = Row> + '_ {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        Rows(LazyCell::new(|| self.0.table.range(range)), self.1)
    }

    /// The rows whose keys start with `prefix`, in key order.
    pub fn scan<'a>(&'a self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = Row> + use<'a> {
        let prefix = prefix.to_vec();
        Rows(LazyCell::new(move || self.0.table.scan(&prefix)), self.1)
    }

    /// Applies changes atomically: after a crash, all or none of them are present. Blocks only if the disk is far
    /// behind.
    pub fn write(&self, changes: impl IntoIterator<Item = Change>) {
        let Shared { table, flushing, .. } = &*self.0;
        table.write(changes);
        let bytes = table.memory_bytes();
        let mut state = flushing.state.lock();
        let begins = state.waiting.is_none();
        state.waiting.get_or_insert_with(Instant::now);
        if begins || bytes >= FULL_BYTES {
            flushing.changed.notify();
        }
        while self.0.flusher.is_some() && !state.stopped && table.memory_bytes() > MEMORY_BYTES_MAX {
            flushing.changed.wait(&mut state, None);
        }
    }

    /// Removes a range of rows, not atomically. Earlier writes become durable no later than the removal.
    pub fn remove(&self, range: Range<Vec<u8>>) -> Result<(), TableError> {
        if range.is_empty() {
            return Ok(());
        }
        let mut bytes = 0;
        let is_large = self.range(range.clone()).map_while(Result::ok).any(|(key, value)| {
            bytes += (key.len() + value.len()) as u64;
            bytes > FULL_BYTES
        });
        // Drop whole files of a large range first, because rows that are removed one by one take up space until their
        // files are merged.
        if is_large {
            self.flush()?;
            self.0.table.drop_files(range.clone())?;
        }
        let mut rows = self.range(range).peekable();
        while rows.peek().is_some() {
            let gone = rows.by_ref().take(REMOVED_AT_ONCE).map(|row| Ok((row?.0.to_vec(), None)));
            self.write(gone.collect::<Result<Vec<_>, TableError>>()?);
        }
        Ok(())
    }

    /// Makes all earlier writes durable.
    pub fn flush(&self) -> Result<(), TableError> {
        self.0.table.seal([]);
        damage::flush_with_parity(&self.0.table)
    }
}

/// An iterator that both seeks and reads its rows through a [`Blocking`].
struct Rows<I, Open>(LazyCell<I, Open>, Blocking);

impl<I: Iterator<Item = Row>, Open: FnOnce() -> I> Iterator for Rows<I, Open> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        wait(self.1, || self.0.next())
    }
}

impl<I: DoubleEndedIterator<Item = Row>, Open: FnOnce() -> I> DoubleEndedIterator for Rows<I, Open> {
    fn next_back(&mut self) -> Option<Row> {
        wait(self.1, || self.0.next_back())
    }
}

fn wait<T>(blocking: Blocking, mut read: impl FnMut() -> T) -> T {
    let mut result = None;
    blocking(&mut || result = Some(read()));
    result.unwrap_or_else(read)
}

impl Flushing {
    /// Flushes rows to disk until the archive is closed.
    fn run(&self, table: &Table, gather: Duration) {
        let mut state = self.state.lock();
        while !state.stopped {
            let Some(since) = state.waiting else {
                self.changed.wait(&mut state, None);
                continue;
            };
            if table.memory_bytes() < FULL_BYTES && since.elapsed() < gather {
                self.changed.wait(&mut state, Some(since + gather));
                continue;
            }
            state.waiting = None;
            drop(state);
            table.seal([]);
            self.changed.notify();
            let flushed = damage::flush_with_parity(table);
            state = self.state.lock();
            if let Err(error) = flushed {
                tracing::error!(%error, "cannot write the ledger archive; after a crash it will be rebuilt");
                state.waiting.get_or_insert_with(Instant::now);
                self.changed.wait(&mut state, Some(Instant::now() + PAUSE));
            }
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.flushing.state.lock().stopped = true;
        self.flushing.changed.notify();
        if let Some(flusher) = &self.flusher {
            flusher.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vital::child;

    fn row(number: u64) -> Change {
        (number.to_be_bytes().to_vec(), Some(vec![number as u8; 100]))
    }

    #[test]
    fn every_read_goes_through_the_callers_function() {
        thread_local!(static READS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
        let archive = Archive::temporary().reading_through(|read| {
            READS.set(READS.get() + 1);
            read();
        });
        archive.write((0..3).map(row));
        let mut range = archive.range(..);
        let mut scan = archive.scan(&[]);
        assert!(archive.get(row(1).0).unwrap().is_some() && range.next_back().is_some() && scan.next().is_some());
        assert_eq!(READS.get(), 3);
    }

    #[test]
    fn rows_come_to_the_disk_by_themselves() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::open_gathering(dir.path(), Duration::from_millis(200)).unwrap();
        archive.write((0..10).map(row));
        let deadline = Instant::now() + Duration::from_secs(60);
        let files = || std::fs::read_dir(dir.path().join("tables")).map_or(0, Iterator::count);
        while files() == 0 {
            assert!(Instant::now() < deadline, "in vain");
            std::thread::sleep(Duration::from_millis(20));
        }
        drop(archive);
        assert_eq!(Archive::open(dir.path()).unwrap().scan(&[]).count(), 10);
    }

    #[test]
    fn a_panic_of_the_flusher_ends_the_process_with_its_name_in_the_log() {
        if let Some((_, dir)) = child::case() {
            // The flusher panics when it adds this to the time of the first row.
            let archive = Archive::open_gathering(&dir, Duration::MAX).unwrap();
            archive.write([row(0)]);
            return std::thread::sleep(Duration::from_secs(60));
        }
        let log = child::aborts("panic", tempfile::tempdir().unwrap().path());
        assert!(log.contains("aborting thread=\"archive\" reason=\"overflow"), "{log}");
    }

    #[test]
    fn an_archive_that_loses_as_many_rows_as_it_gets_stays_small() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::open(dir.path()).unwrap();
        // Each ledger has its own keys, so no file is ever all deleted.
        let key = |ledger: u8, number: u8| vec![ledger, number];
        for number in 0..60 {
            archive.write((0..16).map(|ledger| (key(ledger, number), Some(vec![7; 64 << 10]))));
            (0..16).for_each(|ledger| archive.remove(key(ledger, 0)..key(ledger, number)).unwrap());
            archive.flush().unwrap();
        }
        let files = std::fs::read_dir(dir.path().join("tables")).unwrap();
        let megabytes = files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() >> 20;
        assert!(megabytes < 10, "{megabytes} MB");
        assert_eq!(archive.scan(&[]).count(), 16);
    }

    #[test]
    fn a_large_range_gives_its_room_back_and_takes_nothing_else_along() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::open(dir.path()).unwrap();
        let key = |number: u64| number.to_be_bytes().to_vec();
        for numbers in [0..2, 2..30, 30..32] {
            archive.write(numbers.map(|number| (key(number), Some(vec![7; 1 << 20]))));
            archive.flush().unwrap();
        }
        archive.remove(key(1)..key(31)).unwrap();
        archive.flush().unwrap();
        drop(archive);
        let archive = Archive::open(dir.path()).unwrap();
        assert_eq!(archive.scan(&[]).map(|row| row.unwrap().0.to_vec()).collect::<Vec<_>>(), [key(0), key(31)]);
        let files = std::fs::read_dir(dir.path().join("tables")).unwrap();
        assert!(files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() < 5 << 20);
    }

    #[test]
    fn what_was_flushed_is_there_again_and_ranges_go_both_ways() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::open(dir.path()).unwrap();
        archive.write((0..10).map(row));
        archive.flush().unwrap();
        drop(archive);
        let archive = Archive::open(dir.path()).unwrap();
        archive.write([row(20)]);
        let key = |number: u64| number.to_be_bytes().to_vec();
        let last = archive.range(key(3)..=key(15)).next_back().unwrap().unwrap();
        assert_eq!(&last.0[..], key(9));
        assert_eq!(&archive.range(key(15)..).next().unwrap().unwrap().0[..], key(20));
        assert_eq!(archive.get(key(4)).unwrap().as_deref(), Some(&[4; 100][..]));
    }
}
