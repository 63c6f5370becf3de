//! This module is the journal's writer, which performs group commit.
//!
//! It takes the queued appends, writes them, syncs once, and runs their callbacks. It normally runs on its own thread.
//! While that thread is idle, a small append that needs no sync is written on the caller's thread, because handing it
//! over would take longer than the write.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::error::fatal;
use super::format::{self, BLOCK_BYTES, FIRST_RECORD, Kind, Position, RECORD_HEADER_BYTES, RecordHeader, StreamId};
use super::group::Group;
use super::memory::LossFreePeriod;
use super::probe::{self, Step};
use super::queue::{BarrierDone, Draft, Entry, ManyDone, OneDone, Queue};
use super::segments::{Segment, Segments};
use super::{Options, SyncMode};

/// The most bytes written between two syncs. This lets early appends complete, and frees queue space, while the rest is
/// written. Disks reach full speed well below this size.
const GROUP_BYTES_MAX: u64 = 16 << 20;

/// A sealed segment is truncated if its unused part exceeds this fraction of [`Options::segment_bytes`].
const UNUSED_FRACTION: u64 = 8;

/// How many bytes of zeros are written ahead of small writes.
///
/// A sync that reaches a new block must also record that the block is in use, which doubles its time. Writing zeros
/// ahead now and then lets the next writes find their blocks already in use.
const ZEROS_AHEAD: u64 = 64 << 10;

/// The average size of a sync above which no zeros are written ahead. Writing each block twice would then cost more
/// than it saves.
const SMALL_SYNC_BYTES: u64 = 8 << 10;

/// Where writing resumes, as found by recovery.
#[derive(Debug)]
pub(super) struct Tail {
    pub segment: Arc<Segment>,
    /// Offset of the next record; all before it is synced.
    pub end: u64,
    /// Length of the file.
    pub capacity: u64,
}

#[derive(derive_more::Debug)]
#[debug("Writer(at {}:{end})", segment.number)]
pub(super) struct Writer {
    segments: Arc<Segments>,
    queue: Arc<Queue>,
    options: Options,
    memory: LossFreePeriod,
    segment: Arc<Segment>,
    /// Offset of the next record.
    end: u64,
    capacity: u64,
    /// Everything before this offset is synced.
    synced: u64,
    /// The blocks before this offset have been written, if only with zeros.
    touched: u64,
    /// The size of recent syncs, as a moving average.
    sync_bytes: u64,
    /// The unwritten part of the current group. It ends at `end`.
    group: Group,
    group_at: u64,
    sync_seconds: metrics::Histogram,
    bytes_total: metrics::Counter,
}

/// A group's callbacks, by when they run.
#[derive(Default)]
struct Completions {
    written: Vec<Completion>,
    synced: Vec<Completion>,
}

enum Completion {
    One(OneDone, Position),
    Many(ManyDone, Vec<Position>),
    Barrier(BarrierDone),
}

impl Writer {
    pub fn new(
        segments: Arc<Segments>,
        queue: Arc<Queue>,
        options: Options,
        tail: Tail,
        memory: LossFreePeriod,
    ) -> Self {
        let label = [metrics::Label::new("journal", options.name.clone())];
        let Tail { segment, end, capacity } = tail;
        debug_assert!(
            FIRST_RECORD <= end && end + RECORD_HEADER_BYTES <= capacity,
            "recovery must leave room for the end mark"
        );
        Self {
            segments,
            queue,
            memory,
            segment,
            end,
            capacity,
            synced: end,
            touched: end,
            sync_bytes: 4 * SMALL_SYNC_BYTES,
            group: Group::default(),
            group_at: end,
            sync_seconds: metrics::histogram!("waybill_journal_sync_seconds", label.iter()),
            bytes_total: metrics::counter!("waybill_journal_bytes_total", label.iter()),
            options,
        }
    }

    /// Runs until the queue is closed and empty. Entries are only taken from the queue while holding the writer's lock,
    /// which preserves their order.
    pub fn run(writer: &Mutex<Self>, queue: &Queue) {
        let mut taken = VecDeque::new();
        let mut group = Completions::default();
        while queue.wait() {
            let mut writer = writer.lock();
            while queue.take(&mut taken) {
                writer.write_group(&mut taken, &mut group);
            }
        }
        debug_assert_eq!(queue.bytes(), 0, "a drained queue must have released all its space");
        writer.lock().mark_clean_end();
    }

    /// Whether an entry fits in the current segment. Starting the next one would need a sync.
    pub fn has_room(&self, entry: &Entry) -> bool {
        self.end + entry.bytes() + RECORD_HEADER_BYTES <= self.capacity
    }

    /// Writes an entry that needs no sync, and runs its callback.
    pub fn write_now(&mut self, entry: Entry) {
        debug_assert!(
            !self.needs_sync(&entry) && self.has_room(&entry),
            "a write on the caller's thread must not need a sync"
        );
        crate::vital::run(|| {
            let completion = self.place_entry(entry);
            self.flush();
            self.report(&mut vec![completion]);
        });
    }

    /// Writes the entries in `taken`, up to [`GROUP_BYTES_MAX`], as one group with at most one final sync, and runs
    /// their callbacks.
    fn write_group(&mut self, taken: &mut VecDeque<Entry>, done: &mut Completions) {
        debug_assert!(
            done.written.is_empty() && done.synced.is_empty(),
            "the previous group's callbacks must have run"
        );
        let mut group_bytes = 0;
        while let Some(entry) = taken.pop_front() {
            group_bytes += entry.bytes();
            let when = if self.needs_sync(&entry) { &mut done.synced } else { &mut done.written };
            when.push(self.place_entry(entry));
            if taken.front().is_some_and(|next| group_bytes + next.bytes() > GROUP_BYTES_MAX) {
                break;
            }
        }
        self.flush();
        self.report(&mut done.written);
        if !done.synced.is_empty() {
            self.sync();
        }
        self.queue.release(group_bytes);
        debug_assert!(done.synced.is_empty() || self.synced == self.end, "records are reported before their sync");
        self.report(&mut done.synced);
    }

    fn report(&self, completions: &mut Vec<Completion>) {
        if completions.is_empty() {
            return;
        }
        debug_assert_eq!(self.group_at, self.end, "records must be written before they are reported");
        if let Err(error) = self.probe(Step::Report) {
            self.fail("report", &self.segment.path, &error);
        }
        completions.drain(..).for_each(complete);
    }

    fn fail(&self, action: &str, path: &Path, error: &io::Error) -> ! {
        self.memory.end();
        fatal(&self.options.name, action, path, error)
    }

    fn probe(&self, step: Step) -> io::Result<()> {
        let Some(probe) = &self.options.probe else { return Ok(()) };
        probe.before(step, probe::Tail { file: &self.segment.path, synced: self.synced, written: self.group_at })
    }

    fn needs_sync(&self, entry: &Entry) -> bool {
        match entry {
            Entry::Record { sync, .. } => *sync && self.options.sync == SyncMode::Always,
            Entry::Batch { .. } => self.options.sync == SyncMode::Always,
            Entry::Barrier { .. } | Entry::Seal { .. } => true,
        }
    }

    fn place_entry(&mut self, entry: Entry) -> Completion {
        match entry {
            Entry::Record { draft, done, .. } => Completion::One(done, self.place(draft)),
            Entry::Batch { drafts, done } => {
                Completion::Many(done, drafts.into_iter().map(|draft| self.place(draft)).collect())
            }
            Entry::Barrier { done } => Completion::Barrier(done),
            Entry::Seal { done } => {
                if self.end > FIRST_RECORD {
                    self.rotate(0);
                }
                Completion::Barrier(done)
            }
        }
    }

    /// Assigns the record its position. Starts a new segment if this one has no room for the record and an end mark.
    fn place(&mut self, draft: Draft) -> Position {
        if self.end + draft.framed_bytes() + RECORD_HEADER_BYTES > self.capacity {
            self.rotate(draft.framed_bytes());
        }
        let position = Position { segment: self.segment.number, offset: offset_u32(self.end) };
        let padding = draft.framed_bytes() - RECORD_HEADER_BYTES - u64::from(draft.length);
        self.push_header(Kind::Record, draft.stream, draft.length, draft.crc);
        for part in draft.parts {
            self.group.push(part);
        }
        self.group.push_copy(&[0; 8][..padding as usize]);
        self.end += u64::from(draft.length) + padding;
        debug_assert!(self.end + RECORD_HEADER_BYTES <= self.capacity, "a record has left no room for the end mark");
        position
    }

    fn push_header(&mut self, kind: Kind, stream: StreamId, length: u32, payload_crc: u32) {
        debug_assert!(self.end.is_multiple_of(8), "a header must be aligned, or a search after damage would miss it");
        let offset = offset_u32(self.end);
        let synced = offset_u32(self.synced);
        let nonce = self.segment.nonce;
        let header = RecordHeader { kind, nonce, stream, length, payload_crc, offset, synced };
        self.group.push_copy(&header.to_bytes());
        self.end += RECORD_HEADER_BYTES;
    }

    fn push_mark(&mut self, kind: Kind) {
        self.push_header(kind, StreamId([0; 16]), 0, 0);
    }

    /// Seals the segment and starts the next, with a sync in between: recovery relies on a segment with a successor
    /// being complete.
    fn rotate(&mut self, record_bytes: u64) {
        self.push_mark(Kind::End);
        self.flush();
        self.sync();
        self.truncate_unused();
        debug_assert_eq!(self.synced, self.end, "a segment gets a successor before it is complete");
        let number = self.segment.number + 1;
        let needed = FIRST_RECORD + record_bytes + RECORD_HEADER_BYTES;
        let capacity = needed.next_multiple_of(BLOCK_BYTES).max(self.options.segment_bytes);
        let reuse = capacity == self.options.segment_bytes;
        let was_full = record_bytes > 0;
        match self.segments.create(number, capacity, reuse, self.options.preallocate || was_full) {
            Ok(segment) => self.segment = segment,
            Err(error) => self.fail("create the next segment", self.segments.dir(), &error),
        }
        if let Some(cold) = number.checked_sub(self.options.cached_segments.saturating_add(1)) {
            self.segments.drop_from_page_cache(cold);
        }
        self.capacity = capacity;
        self.end = FIRST_RECORD;
        self.synced = FIRST_RECORD;
        self.touched = FIRST_RECORD;
        self.group_at = FIRST_RECORD;
    }

    /// Truncates the segment's unused space. This matters with large payloads, where one that did not fit can leave
    /// half a segment empty.
    fn truncate_unused(&self) {
        let used = self.end.next_multiple_of(BLOCK_BYTES);
        let unused = self.capacity.saturating_sub(used);
        if unused > self.options.segment_bytes / UNUSED_FRACTION
            && let Err(error) = self.segment.file.set_len(used)
        {
            self.fail("shorten the sealed segment", &self.segment.path, &error);
        }
    }

    /// Writes the group, padded with zeros to a block boundary. Writing part of a block that is not cached, as in a
    /// reused file, would force a read first.
    fn flush(&mut self) {
        if self.group.is_empty() {
            return;
        }
        debug_assert!(
            self.synced <= self.group_at && self.end <= self.capacity,
            "a write must lie between the synced records and the end of the file"
        );
        debug_assert_eq!(
            self.group_at + self.group.bytes(),
            self.end,
            "a group must fill exactly the positions that it was given"
        );
        let block_end = self.end.next_multiple_of(BLOCK_BYTES).min(self.capacity);
        self.group.push_copy(&[0; BLOCK_BYTES as usize][..block_end.saturating_sub(self.end) as usize]);
        let written = self.probe(Step::Write).and_then(|()| self.group.write_to(&self.segment.file, self.group_at));
        if let Err(error) = written.and_then(|()| self.write_ahead(block_end)) {
            self.fail("write", &self.segment.path, &error);
        }
        self.bytes_total.increment(self.end - self.group_at);
        self.group_at = self.end;
    }

    /// Writes zeros ahead of small writes: see [`ZEROS_AHEAD`]. They are written block by block, because the page cache
    /// would otherwise hold them as one large page and go over all of it in each sync.
    fn write_ahead(&mut self, from: u64) -> io::Result<()> {
        debug_assert!(from >= self.end, "the zeros ahead must not overwrite a record");
        if from <= self.touched || self.sync_bytes > SMALL_SYNC_BYTES {
            return Ok(());
        }
        self.touched = (from + ZEROS_AHEAD).min(self.capacity / BLOCK_BYTES * BLOCK_BYTES);
        let mut blocks = (from..self.touched).step_by(BLOCK_BYTES as usize);
        blocks.try_for_each(|at| self.segment.file.write_all_at(&[0; BLOCK_BYTES as usize], at))
    }

    fn sync(&mut self) {
        debug_assert!(self.group.is_empty(), "a sync would vouch for records that are not written yet");
        if self.synced == self.end {
            return;
        }
        let started = Instant::now();
        if let Err(error) = self.probe(Step::Sync).and_then(|()| self.segment.file.sync_data()) {
            self.fail("sync", &self.segment.path, &error);
        }
        self.sync_seconds.record(started.elapsed());
        self.sync_bytes = (7 * self.sync_bytes + self.end - self.synced) / 8;
        self.synced = self.end;
    }

    /// Writes a mark whose `synced` covers everything, so that nothing is mistaken for a torn tail after an orderly
    /// close.
    fn mark_clean_end(&mut self) {
        self.sync();
        if self.end + 2 * RECORD_HEADER_BYTES <= self.capacity {
            self.push_mark(Kind::Mark);
            self.flush();
            self.sync();
        }
    }
}

/// Catches panics, so that one callback cannot take down the journal and all other callbacks.
fn complete(completion: Completion) {
    let outcome = catch_unwind(AssertUnwindSafe(|| match completion {
        Completion::One(done, position) => done(position),
        Completion::Many(done, positions) => done(&positions),
        Completion::Barrier(done) => done(),
    }));
    if outcome.is_err() {
        tracing::error!("a completion callback of the journal panicked");
    }
}

/// Converts an offset to 32 bits. It always fits, because a segment ends below [`format::SEGMENT_BYTES_MAX`], or after
/// one record of at most [`format::RECORD_BYTES_MAX`].
fn offset_u32(offset: u64) -> u32 {
    debug_assert!(offset <= format::SEGMENT_BYTES_MAX.max(format::RECORD_BYTES_MAX + 2 * FIRST_RECORD));
    offset as u32
}
