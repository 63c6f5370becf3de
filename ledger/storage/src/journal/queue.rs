//! This module is the bounded queue in which appends wait for the writer thread.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::error::AppendError;
use super::format::{self, Position, RECORD_BYTES_MAX, RECORD_HEADER_BYTES, StreamId};
use crate::vital::Signal;

/// A record on its way to the disk.
pub(super) struct Draft {
    pub stream: StreamId,
    pub parts: Vec<Bytes>,
    pub length: u32,
    pub crc: u32,
}

impl Draft {
    /// Checksums the parts on the caller's thread, to keep that work off the single writer thread.
    pub fn new(stream: StreamId, parts: Vec<Bytes>) -> Result<Self, AppendError> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        let length = u32::try_from(bytes).ok().filter(|_| bytes <= RECORD_BYTES_MAX);
        let Some(length) = length else { return Err(AppendError::RecordTooLarge { bytes }) };
        let crc = parts.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part));
        Ok(Self { stream, parts, length, crc })
    }

    pub fn framed_bytes(&self) -> u64 {
        format::framed_bytes(u64::from(self.length))
    }
}

pub(super) type OneDone = Box<dyn FnOnce(Position) + Send>;
pub(super) type ManyDone = Box<dyn FnOnce(&[Position]) + Send>;
pub(super) type BarrierDone = Box<dyn FnOnce() + Send>;

/// One queued operation.
pub(super) enum Entry {
    Record { draft: Draft, sync: bool, done: OneDone },
    Batch { drafts: Vec<Draft>, done: ManyDone },
    Barrier { done: BarrierDone },
    Seal { done: BarrierDone },
}

impl Entry {
    /// The bytes that it will take in the segment. An entry that takes none counts as one header, so that the byte
    /// limit also bounds the queue's length.
    pub fn bytes(&self) -> u64 {
        let bytes = match self {
            Entry::Record { draft, .. } => draft.framed_bytes(),
            Entry::Batch { drafts, .. } => drafts.iter().map(Draft::framed_bytes).sum(),
            Entry::Barrier { .. } | Entry::Seal { .. } => 0,
        };
        bytes.max(RECORD_HEADER_BYTES)
    }
}

#[derive(derive_more::Debug)]
#[debug("Queue({} of {bytes_limit} bytes)", self.bytes())]
pub(super) struct Queue {
    state: Mutex<State>,
    filled: Signal,
    /// The size of the entries that are queued or being written. Only increased under the lock, so the limit is exact.
    bytes: AtomicU64,
    bytes_limit: u64,
}

/// A guard that delays waking the idle writer for an append until the guard is dropped.
///
/// Appends that are made in the meantime share that append's sync. The guard does not delay any other append, which
/// wakes the writer as usual.
#[derive(Debug)]
pub struct Plug<'a>(Option<&'a Queue>);

impl Plug<'_> {
    /// Returns whether this guard is holding back a wake-up. It is false if the writer was busy, and will take the
    /// append without being woken.
    pub fn holds(&self) -> bool {
        self.0.is_some()
    }
}

impl Drop for Plug<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.0.filter(|queue| std::mem::take(&mut queue.state.lock().writer_waits)) {
            queue.filled.notify();
        }
    }
}

#[derive(Default)]
struct State {
    entries: VecDeque<Entry>,
    closed: bool,
    writer_waits: bool,
}

impl Queue {
    pub fn new(bytes_limit: u64) -> Self {
        Self { state: Mutex::default(), filled: Signal::default(), bytes: AtomicU64::new(0), bytes_limit }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds an entry unless that exceeds the limit. An oversized entry is accepted when the queue is empty, since it
    /// could never be written otherwise.
    pub fn push(&self, entry: Entry) -> Result<(), AppendError> {
        self.push_plugged(entry).map(drop)
    }

    /// Like `push`, but does not wake an idle writer until the returned `Plug` is dropped.
    pub fn push_plugged(&self, entry: Entry) -> Result<Plug<'_>, AppendError> {
        let entry_bytes = entry.bytes();
        let mut state = self.state.lock();
        if state.closed {
            return Err(AppendError::Closed);
        }
        let queued_bytes = self.bytes();
        if queued_bytes > 0 && queued_bytes + entry_bytes > self.bytes_limit {
            return Err(AppendError::QueueFull { queued_bytes, limit: self.bytes_limit });
        }
        self.bytes.fetch_add(entry_bytes, Ordering::Relaxed);
        state.entries.push_back(entry);
        Ok(Plug(state.writer_waits.then_some(self)))
    }

    /// Blocks until an entry is queued. Returns false once the queue is closed and empty.
    pub fn wait(&self) -> bool {
        let mut state = self.state.lock();
        while state.entries.is_empty() {
            if state.closed {
                return false;
            }
            state.writer_waits = true;
            self.filled.wait(&mut state, None);
        }
        true
    }

    /// Moves all queued entries into `taken`, and returns whether that is now non-empty. Only the holder of the writer
    /// may call this, or the order is lost.
    pub fn take(&self, taken: &mut VecDeque<Entry>) -> bool {
        let mut state = self.state.lock();
        if taken.is_empty() {
            std::mem::swap(&mut state.entries, taken);
        } else {
            taken.append(&mut state.entries);
        }
        !taken.is_empty()
    }

    /// Whether the queue is open and empty, so that the holder of the writer can write an entry directly.
    pub fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.entries.is_empty() && !state.closed
    }

    /// Releases the queue space of finished entries.
    pub fn release(&self, bytes: u64) {
        let queued_bytes = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        debug_assert!(bytes <= queued_bytes, "more space is released than was taken");
    }

    /// Refuses further entries. Those already queued are still written.
    pub fn close(&self) {
        self.state.lock().closed = true;
        self.filled.notify();
    }
}
