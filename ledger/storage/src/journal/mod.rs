//! This module is the journal, an append-only log that carries many streams.
//!
//! Each node has one journal for the votes and blocks of all partitions and for its Raft logs. A connector's disk store
//! keeps its payloads in another.
//!
//! The API is synchronous and never awaits. [`append`](Journal::append) queues a record and returns. A writer thread
//! takes everything that is queued, writes it with one vectored call, syncs once, and then runs the callbacks in append
//! order (callbacks that need no sync run before it). All appends that arrive during one sync, from any stream, thus
//! share the next one: group commit.
//!
//! # Files
//! A journal is a directory of consecutively numbered segments, `<number in 16 hex digits>.segment`, of
//! [`Options::segment_bytes`] each. Their blocks are [preallocated](Options::preallocate).
//! A larger record gets a segment of its own size.
//! Files of removed segments can be reused ([`Options::spare_segments`]), which spares the file system from freeing and
//! allocating blocks and from syncing that metadata. Their old content is ignored because it has a different nonce.
//!
//! ```text
//! segment   0      8        16      24    28             4096
//!           | magic | number | nonce | crc | zeros        | record | record | ... | end mark | unused: zeros, or stale
//!           "WAYBJRN1"  random, of this segment
//!
//! record    0       4       8       16                32       36        40       44       48
//!           | magic | crc   | nonce | stream          | length | payload | offset | synced | payload ... | zeros to a
//!           | WBJR  | of    |       | (16 bytes)      |        | crc     |        |        |             | multiple of
//!           8
//!                     header
//! ```
//!
//! Integers are little-endian, and checksums are CRC-32C. Header and payload have separate checksums, since a scan may
//! skip payloads. `nonce` and `offset` tie a record to its position in this use of the file, so neither stale data in a
//! reused file nor journal bytes inside a payload can be mistaken for a record. The magic `WBJM` is a mark, written on
//! an orderly close, and `WBJE` ends a segment. Neither has a payload.
//!
//! # Torn or corrupt?
//! After a machine crash, unsynced writes may have reached the disk partly, *and in any order*: in a group of ten
//! records, the third may be missing while the tenth is there. They were never reported as durable, so they can be
//! truncated. The same pattern among records that *were* synced means that acknowledged data is gone, and truncating
//! those could forget a vote. What follows the last record, zeros or stale data, looks the same in both cases. The
//! `synced` field tells them apart:
//!
//! > `synced = S` in a record means: when it was written, this segment had been synced up to offset S.
//!
//! Recovery scans to the first offset X that holds no valid record, and then searches for valid record *headers* after
//! it. Their payloads do not matter: the header alone shows that the record was written, and when.
//!
//! - If one has `synced > X`, then X had been synced. The journal is **corrupt** and does not open; the error names the
//!   file and offset.
//! - Otherwise they were all written before any sync that covered X, either in the same unsynced group or lazily. The
//!   tail is **torn**: the file is truncated at X, with a warning, and refilled with zeros.
//!
//! A [header scan](Scan::Headers) tolerates more. Its caller stores independent payloads and reads them one at a time,
//! so a damaged payload should only fail its own readers. A record with a valid header is therefore passed to the
//! visitor regardless of its payload, provided that a later header has `synced` beyond the record's end. The damage is
//! logged, counted in `waybill_journal_damaged_payloads_total`, and reported to readers as [`ReadError::Corrupt`]. If
//! that later header is itself in the torn tail, a mark is written in its place first. Damaged headers still count as
//! corruption, because the scan needs them to find the next record. In a [full scan](Scan::Full), as used for votes,
//! any damage counts as corruption.
//!
//! A group number would not work in place of `synced`: if the header at X is destroyed, nothing says whether it was in
//! the last synced group or the first unsynced one. An offset settles that. A segment is synced up to its end mark
//! before its successor is created, so anything invalid in an earlier segment is corruption.
//!
//! Two limits remain, which no format can remove without a second sync per group. First, damage to the *last* group,
//! after it was synced and before another was written, looks like a torn write and is truncated with the warning. (An
//! orderly close avoids this by writing a mark whose `synced` covers the group.) Second, records share disk blocks, so
//! like any packed log we rely on the device not destroying a block's existing bytes when it rewrites them unchanged.
//!
//! Records beyond the highest `synced` are rewritten and synced before the journal opens. They may exist only in the
//! page cache, marked clean by a failed sync.
//!
//! # Failures
//! A write or sync failure at run time, including a full disk when creating a segment, logs one line and aborts the
//! process. So does a panic of the writer, but a panic in a caller's callback is only logged. Damage found while
//! opening is an [`OpenError`], and damage found while reading is a [`ReadError`].
//!
//! # Deliberately absent
//! The journal has no index: callers keep [`Position`]s. A batch is not atomic in a crash: a prefix may survive, so put
//! what must stay together in one record. Single records cannot be removed, and there is no async API.

mod directory;
mod error;
mod format;
mod group;
mod memory;
mod probe;
mod queue;
mod read;
mod recovery;
mod scan;
mod segments;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvError};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

pub use directory::JournalId;
pub use error::{AppendError, OpenError, ReadError};
pub use format::{Position, RECORD_BYTES_MAX, RECORD_HEADER_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, StreamId};
pub use probe::{Probe, Step, Tail};
pub use queue::Plug;
pub use read::{Image, Listed, payload_in};
pub use scan::Visited;

use crate::lock::FileLock;
use crate::vital::Thread;
use memory::LossFreePeriod;
use queue::{Draft, Entry, Queue};
use segments::Segments;
use writer::Writer;

/// The largest record that `append_lazily` writes on the caller's thread. Larger records are always left to the writer
/// thread, so that they do not hold up the caller.
const AT_ONCE_BYTES_MAX: u64 = 64 << 10;

/// When an append counts as done.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// Once it has been synced, so that it survives a power failure.
    Always,
    /// Once it has been written. It then survives a process crash, and a machine crash after the next write-back.
    /// Segments are still synced when full, and by [`Journal::sync`] and [`Journal::close`].
    Os,
}

/// How much of the records [`Journal::open`] reads.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub enum Scan {
    /// Everything, every checksum verified.
    Full,
    /// Only the headers of full segments. Their payloads are verified when they are read. The last segment is still
    /// verified in full to find a torn tail, but a payload in it that was damaged after being synced also only fails
    /// its readers.
    Headers,
}

/// How a journal behaves. [`Options::new`] has the defaults.
#[derive(Clone, Debug)]
pub struct Options {
    /// Names the journal in metrics and messages.
    pub name: String,
    /// Length of a segment's file, [`SEGMENT_BYTES_MIN`] to [`SEGMENT_BYTES_MAX`].
    pub segment_bytes: u64,
    /// Whether a segment's blocks are reserved when it is created, so that it can be written on a full disk. Otherwise
    /// its file is sparse, and takes space as it is written. The successor of a full segment is always reserved.
    pub preallocate: bool,
    /// When an append counts as done.
    pub sync: SyncMode,
    /// How much opening reads.
    pub scan: Scan,
    /// Whether records are useful on their own. If so, segments can be removed in any order, and missing or damaged
    /// ones are logged but do not prevent opening.
    pub independent: bool,
    /// The position of the first record to visit, for a caller that already has the state before it. Earlier full
    /// segments are not read at all. Opening fails if the journal ends before this position.
    pub scan_from: Option<Position>,
    /// The number of a new journal's first segment. The caller may keep lower-numbered segments elsewhere.
    pub first_segment: u64,
    /// Appends are refused while more than this many bytes are queued.
    pub queue_bytes_limit: u64,
    /// How many full segments stay in the page cache, at most. A log that is rarely read should not push out other
    /// files.
    pub cached_segments: u64,
    /// How many files of removed segments to keep for reuse. Use zero if removal must destroy the data: a spare keeps
    /// its bytes until it is overwritten.
    pub spare_segments: usize,
    /// For tests only: observes each step of the writer.
    pub probe: Option<Arc<dyn Probe>>,
}

impl Options {
    /// 64 MiB segments, four of them cached, synced, scanned in full, 256 MiB of queue, two spares.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            segment_bytes: 64 << 20,
            preallocate: true,
            sync: SyncMode::Always,
            scan: Scan::Full,
            independent: false,
            scan_from: None,
            first_segment: 1,
            queue_bytes_limit: 256 << 20,
            cached_segments: 4,
            spare_segments: 2,
            probe: None,
        }
    }
}

/// Called for each record on opening, in append order. An error aborts the opening.
pub type Visitor<'v> = dyn FnMut(Visited<'_>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> + 'v;

/// An open journal. Share it by `Arc`; its methods may be called from any thread. Appending never blocks on the disk;
/// opening, reading, removing and closing do.
#[derive(Debug)]
pub struct Journal {
    id: JournalId,
    memory: LossFreePeriod,
    memory_name: OnceLock<[u8; 16]>,
    queue: Arc<Queue>,
    segments: Arc<Segments>,
    writer: Arc<Mutex<Writer>>,
    thread: Thread,
    appends: AtomicU64,
    _lock: Arc<FileLock>,
}

impl Journal {
    /// Opens the journal in `dir`, creating it if needed, and passes its records to `visit`. On failure, discard
    /// whatever the visitor has built; no record in the files has been modified.
    pub fn open(dir: &Path, options: Options, visit: &mut Visitor<'_>) -> Result<Self, OpenError> {
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&options.segment_bytes) {
            let option = "segment_bytes";
            let value = options.segment_bytes;
            return Err(OpenError::Option { option, value, limits: "8 KiB to 2 GiB" });
        }
        let lock = Arc::new(directory::lock(dir)?);
        let listing = directory::list(dir, options.independent)?;
        // The id is written before the first record, so every journal with records has one.
        let id = match directory::read_id(dir)? {
            Some(id) if !listing.segments.is_empty() => id,
            _ => directory::make_id(dir)?,
        };
        let segments = Segments::new(dir, listing, &options);
        let segments = Arc::new(segments.map_err(OpenError::io("delete spares in", dir))?);
        let memory = LossFreePeriod::of(id);
        // A failed sync can surface here, because the kernel reports it to the next process that opens the file.
        let tail = recovery::recover(&segments, &options, visit).inspect_err(|_| memory.end())?;
        let queue = Arc::new(Queue::new(options.queue_bytes_limit));
        let name = format!("journal-{}", options.name);
        let writer = Writer::new(Arc::clone(&segments), Arc::clone(&queue), options, tail, memory.clone());
        let writer = Arc::new(Mutex::new(writer));
        let held = Arc::clone(&lock);
        let driven = Arc::clone(&writer);
        let waiting = Arc::clone(&queue);
        let spawned = Thread::spawn(name, move || {
            Writer::run(&driven, &waiting);
            drop(held);
        });
        let thread = spawned.map_err(OpenError::io("start the writer thread of", dir))?;
        Ok(Self {
            id,
            memory,
            memory_name: OnceLock::new(),
            queue,
            segments,
            writer,
            thread,
            appends: AtomicU64::new(0),
            _lock: lock,
        })
    }

    /// The journal's id, which is unique and never changes.
    pub fn id(&self) -> JournalId {
        self.id
    }

    /// How many appends have begun since it was opened.
    pub fn appends(&self) -> u64 {
        self.appends.load(Ordering::Relaxed)
    }

    /// Returns the name of the current period in which no written data, synced or not, has been lost. The name differs
    /// at the next opening if the machine has stopped, or a write or sync has failed.
    pub fn memory(&self) -> [u8; 16] {
        *self.memory_name.get_or_init(|| self.memory.name())
    }

    /// The id of the journal in `dir`, or `None` if it has no segments. Changes nothing.
    pub fn id_in(dir: &Path) -> Result<Option<JournalId>, OpenError> {
        match Self::first_segment_in(dir)? {
            Some(_) => directory::read_id(dir),
            None => Ok(None),
        }
    }

    /// The id of the process that has the journal in `dir` open, if there is one. Asking takes the lock for a moment,
    /// so only a process that is about to open the journal should.
    pub fn holder_of(dir: &Path) -> Option<String> {
        directory::holder(dir)
    }

    /// The number of the oldest segment in `dir`, if there is one. Nothing is changed.
    pub fn first_segment_in(dir: &Path) -> Result<Option<u64>, OpenError> {
        if !crate::files::is_present(dir).map_err(OpenError::io("find", dir))? {
            return Ok(None);
        }
        Ok(directory::list(dir, true)?.segments.first().copied())
    }

    /// Appends the concatenation of `parts` as one record, without copying large parts. `done` runs on the writer
    /// thread once the record is as durable as [`Options::sync`] requires. It must return quickly, because it blocks
    /// all other appends.
    pub fn append(
        &self,
        stream: StreamId,
        parts: Vec<Bytes>,
        done: impl FnOnce(Position) + Send + 'static,
    ) -> Result<(), AppendError> {
        let draft = Draft::new(stream, parts)?;
        self.appends.fetch_add(1, Ordering::Relaxed);
        self.queue.push(Entry::Record { draft, sync: true, done: Box::new(done) })
    }

    /// Appends several records contiguously, and passes their positions to `done` in the same order. All or none are
    /// queued. A crash before `done` has run may leave a prefix of them. Drop the result before waiting for `done`.
    pub fn append_batch(
        &self,
        records: Vec<(StreamId, Vec<Bytes>)>,
        done: impl FnOnce(&[Position]) + Send + 'static,
    ) -> Result<Plug<'_>, AppendError> {
        let drafts = records.into_iter().map(|(stream, parts)| Draft::new(stream, parts)).collect::<Result<_, _>>()?;
        self.appends.fetch_add(1, Ordering::Relaxed);
        self.queue.push_plugged(Entry::Batch { drafts, done: Box::new(done) })
    }

    /// Appends a record without triggering a sync. `done` runs once it is written, and the next sync makes it durable.
    /// It stays in order with other appends. If the record is small and the writer is idle, it is written immediately,
    /// and `done` runs on the caller's thread before this returns.
    pub fn append_lazily(
        &self,
        stream: StreamId,
        parts: Vec<Bytes>,
        done: impl FnOnce(Position) + Send + 'static,
    ) -> Result<(), AppendError> {
        let draft = Draft::new(stream, parts)?;
        self.appends.fetch_add(1, Ordering::Relaxed);
        let small = draft.framed_bytes() <= AT_ONCE_BYTES_MAX;
        let entry = Entry::Record { draft, sync: false, done: Box::new(done) };
        if small
            && let Some(mut writer) = self.writer.try_lock()
            && self.queue.is_idle()
            && writer.has_room(&entry)
        {
            writer.write_now(entry);
            return Ok(());
        }
        self.queue.push(entry)
    }

    /// Runs `done` on the writer thread when everything appended before is synced, whatever [`Options::sync`] says.
    pub fn sync(&self, done: impl FnOnce() + Send + 'static) -> Result<(), AppendError> {
        self.queue.push(Entry::Barrier { done: Box::new(done) })
    }

    /// Starts a new segment, unless the current one is empty. `done` runs once all earlier appends are synced.
    pub fn seal(&self, done: impl FnOnce() + Send + 'static) -> Result<(), AppendError> {
        self.queue.push(Entry::Seal { done: Box::new(done) })
    }

    /// Blocks until one of this journal's callbacks has sent a message.
    pub fn receive<T>(&self, messages: &Receiver<T>) -> Result<T, RecvError> {
        self.thread.receive(messages)
    }

    /// Reads the payload of the record at `position` and verifies its checksum. A record is readable once its callback
    /// has run.
    pub fn read(&self, position: Position) -> Result<Bytes, ReadError> {
        read::read(&self.segments, position, read::USUAL_BYTES)
    }

    /// Like `read`, but takes only one system call if the payload has at most `length` bytes.
    pub fn read_sized(&self, position: Position, length: u32) -> Result<Bytes, ReadError> {
        read::read(&self.segments, position, length)
    }

    /// Reads the payloads of the records within `bytes` of a position in one system call. The payloads share one
    /// buffer, and the list stops before the first damaged record.
    pub fn read_run(&self, first: Position, bytes: usize) -> Result<Vec<(StreamId, Bytes)>, ReadError> {
        read::read_run(&self.segments, first, bytes)
    }

    /// Reads up to `length` bytes of a payload, starting at `from`. Returns fewer if the payload ends first. Only the
    /// header is verified, since the checksum covers the whole payload: the caller must verify what it assembles.
    pub fn read_range(&self, position: Position, from: u64, length: usize) -> Result<Bytes, ReadError> {
        read::read_range(&self.segments, position, from, length)
    }

    /// The length of the payload of the record at `position`.
    pub fn payload_bytes(&self, position: Position) -> Result<u32, ReadError> {
        read::length(&self.segments, position)
    }

    /// The stream of the record at `position`.
    pub fn stream(&self, position: Position) -> Result<StreamId, ReadError> {
        read::stream(&self.segments, position)
    }

    /// The number of bytes waiting to be written or synced.
    #[cfg(test)]
    fn queued_bytes(&self) -> u64 {
        self.queue.bytes()
    }

    /// Numbers of the oldest and the newest segment.
    pub fn segment_numbers(&self) -> RangeInclusive<u64> {
        self.segments.numbers_range()
    }

    /// Whether a segment exists.
    pub fn has_segment(&self, number: u64) -> bool {
        self.segments.has(number)
    }

    /// Lists the records of a finished segment.
    pub fn records(&self, segment: u64) -> Result<Vec<Listed>, ReadError> {
        read::records(&self.segments, segment)
    }

    /// Reads a whole finished segment, so that it can be stored elsewhere.
    pub fn image(&self, segment: u64) -> Result<Image, ReadError> {
        read::image(&self.segments, segment)
    }

    /// Visits the records of a finished segment, as opening does. Payloads are verified when they are read.
    pub fn visit(&self, segment: u64, visit: &mut Visitor<'_>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        read::visit(&self.segments, segment, visit)
    }

    /// Overwrites payloads with zeros in a full segment, so that their bytes do not stay on the disk. Their headers
    /// stay, so the segment can still be listed, and opened by a [header scan](Scan::Headers).
    pub fn blank(&self, segment: u64, records: &[Listed]) -> Result<(), ReadError> {
        read::blank(&self.segments, segment, records)
    }

    /// Frees the unused space of a segment that was [sealed](Self::seal) before it was full.
    pub fn trim(&self, segment: u64) -> Result<(), ReadError> {
        read::trim(&self.segments, segment)
    }

    /// Removes a segment of a journal of [independent](Options::independent) records. Returns false for the segment
    /// being written, which is never removed.
    pub fn remove_segment(&self, number: u64) -> io::Result<bool> {
        self.segments.remove(number)
    }

    /// Removes all segments before the one that `position` is in, and returns how many; records before `position` in
    /// that segment stay. The segment that is being written is never removed. Blocks for a few milliseconds per
    /// segment.
    pub fn remove_segments_before(&self, position: Position) -> io::Result<usize> {
        self.segments.remove_before(position.segment)
    }

    /// Stops accepting appends, waits until earlier ones are synced and their callbacks have run, and stops the writer
    /// thread. Reading still works. The directory stays locked until the journal is dropped, which also closes it.
    pub fn close(&self) {
        self.queue.close();
        // A callback may drop the last reference. The writer then finishes the queue, exits and unlocks the directory.
        self.thread.join();
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.close();
    }
}
