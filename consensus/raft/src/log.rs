//! Implements openraft's log on a stream of the node's journal.
//!
//! All writes go through the journal's single queue, so they reach the disk in order: a crash can only lose a suffix.
//! Votes and entries, which openraft relies on, are synced before it is told. A truncation or purge that is lost in a
//! crash is simply repeated.

use std::fmt::Debug;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use waybill_storage::fault::{Cause, Diagnose};
use waybill_storage::journal::{AppendError, Journal, Position, ReadError, StreamId};
use waybill_types::codec::DecodeError;

use super::index::{Found, Index};
use super::options::Options;
use super::record;
use super::types::{Entry, LogId, StorageError, StorageIOError, TypeConfig, Vote};
use waybill_tasks::spawn_blocking;

/// The delay before retrying when the journal's queue is full.
const FULL_QUEUE_PAUSE: Duration = Duration::from_millis(2);

/// A group's log. Clones share it.
#[derive(Clone, Debug)]
pub struct LogStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    journal: Arc<Journal>,
    stream: StreamId,
    append_bytes_limit: u64,
    /// Only locked briefly. Held while queueing records, so that their order in the journal matches the order of
    /// changes here.
    index: Mutex<Index>,
    first_failure: OnceLock<Cause>,
}

impl LogStore {
    pub(super) fn new(journal: Arc<Journal>, stream: StreamId, index: Index, options: &Options) -> Self {
        let append_bytes_limit = options.append_bytes_limit;
        let index = Mutex::new(index);
        Self { shared: Arc::new(Shared { journal, stream, append_bytes_limit, index, first_failure: OnceLock::new() }) }
    }

    /// Why the first entry that could not be read has failed.
    pub(super) fn first_failure(&self) -> Option<&Cause> {
        self.shared.first_failure.get()
    }

    /// The oldest journal record that this log still needs. It does not need any earlier segment.
    #[cfg(test)]
    pub fn oldest_needed(&self) -> Option<Position> {
        self.shared.index.lock().oldest_position()
    }

    /// The size of the entries in segments before `segment`, which [`move_out_of`](Self::move_out_of) would rewrite.
    pub fn bytes_before(&self, segment: u64) -> u64 {
        self.shared.index.lock().bytes_before(segment)
    }

    /// Rewrites what this log needs from segments before `segment`, so that they can be removed. Otherwise an idle
    /// group would pin the whole node's journal. This blocks on reads. The segments may be removed once it has returned
    /// and the journal has been synced.
    pub fn move_out_of(&self, segment: u64) -> Result<(), MoveError> {
        let shared = &self.shared;
        let stored = {
            let index = shared.index.lock();
            if index.base_at.is_some_and(|at| at.segment < segment) {
                shared.queue_base(&index)?;
            }
            index.stored_before(segment)
        };
        for (log_id, position) in stored {
            let record = match shared.journal.read(position) {
                Ok(record) => record,
                Err(error) if shared.index.lock().contains(&log_id) => return Err(error.into()),
                Err(_) => continue,
            };
            // Hold the lock, so that a truncation of this entry cannot be queued before its copy.
            let index = shared.index.lock();
            if index.contains(&log_id) {
                let settled = Arc::clone(shared);
                shared.journal.append(shared.stream, vec![record], move |position| {
                    settled.index.lock().settle(&log_id, position);
                })?;
            }
            drop(index);
        }
        Ok(())
    }

    /// Whether nothing has ever been written to this log.
    pub(super) fn is_pristine(&self) -> bool {
        let index = self.shared.index.lock();
        index.last_log_id().is_none() && index.base.vote.is_none()
    }

    /// The index of the last purged entry.
    pub(super) fn purged_index(&self) -> Option<u64> {
        self.shared.index.lock().base.purged.map(|purged| purged.index)
    }

    /// Whether a different entry is already committed at this id's index. Entries up to `settled` count as committed
    /// too.
    pub(super) fn contradicts_committed(&self, log_id: &LogId, settled: Option<LogId>) -> bool {
        self.shared.index.lock().contradicts_committed(log_id, settled)
    }

    /// Whether the entry is in the log, or was purged from it.
    pub(super) fn contains_or_purged(&self, log_id: &LogId) -> bool {
        self.shared.index.lock().contains_or_purged(log_id)
    }

    /// Makes `id` start as a candidate if it was the leader. Its log may be an old copy, and in its old term it would
    /// reuse the ids of entries that it has forgotten. Followers would mistake the new entries for the ones that they
    /// already have.
    pub(super) fn resign(&self, id: u64) {
        if let Some(vote) = self.shared.index.lock().base.vote.as_mut().filter(|vote| vote.leader_id.node_id == id) {
            vote.committed = false;
        }
    }

    pub(super) fn last_log_id(&self) -> Option<LogId> {
        self.shared.index.lock().last_log_id()
    }

    /// Bytes of the entries after index `after`, up to `upto`.
    pub(super) fn bytes_between(&self, after: Option<u64>, upto: u64) -> u64 {
        self.shared.index.lock().bytes_between(after, upto)
    }

    /// The index of the last entry that is followed by at least `bytes` of entries.
    pub(super) fn last_beyond(&self, bytes: u64) -> Option<u64> {
        self.shared.index.lock().last_beyond(bytes)
    }

    /// Bytes of entries that are committed and lie after index `applied`.
    pub(super) fn backlog_bytes(&self, applied: Option<u64>) -> u64 {
        let index = self.shared.index.lock();
        index.base.committed.map_or(0, |committed| index.bytes_between(applied, committed.index))
    }

    /// Appends entries; `done` runs when they are synced.
    pub(super) async fn append_entries(
        &self,
        entries: Vec<Entry>,
        done: impl FnOnce() + Send + 'static,
    ) -> Result<(), StorageError> {
        let records: Vec<_> = entries.iter().map(|entry| (self.shared.stream, record::entry(entry))).collect();
        let log_ids: Arc<[LogId]> = entries.iter().map(|entry| entry.log_id).collect();
        self.index_new(entries, &records)?;
        // Share the callback between retries: the journal drops it when its queue is full.
        let done = Arc::new(Mutex::new(Some(done)));
        with_room(|| {
            let shared = Arc::clone(&self.shared);
            let log_ids = Arc::clone(&log_ids);
            let done = Arc::clone(&done);
            let plug = self.shared.journal.append_batch(records.clone(), move |positions| {
                let mut index = shared.index.lock();
                debug_assert_eq!(positions.len(), log_ids.len(), "each appended entry must get a position");
                log_ids.iter().zip(positions).for_each(|(log_id, position)| index.settle(log_id, *position));
                drop(index);
                if let Some(done) = done.lock().take() {
                    done();
                }
            });
            plug.map(drop)
        })
        .await
        .map_err(|error| StorageIOError::write_logs(AnyError::new(&error)).into())
    }

    fn index_new(&self, entries: Vec<Entry>, records: &[(StreamId, Vec<Bytes>)]) -> Result<(), StorageError> {
        let mut index = self.shared.index.lock();
        for (entry, (_, parts)) in entries.into_iter().zip(records) {
            let bytes = parts.iter().map(|part| part.len() as u64).sum();
            let log_id = entry.log_id;
            let pushed = index.push_new(entry, bytes);
            pushed.map_err(|gap| StorageIOError::write_log_entry(log_id, AnyError::new(&gap)))?;
        }
        Ok(())
    }

    /// Reads the entries in `range`, up to `bytes_limit` but at least one.
    async fn read_entries(&self, range: Range<u64>, bytes_limit: u64) -> Result<Vec<Entry>, StorageError> {
        let found = self.shared.index.lock().find(range, bytes_limit);
        if found.iter().all(|found| matches!(found, Found::Cached(_))) {
            return Ok(found.into_iter().filter_map(Found::into_cached).collect());
        }
        let shared = Arc::clone(&self.shared);
        let read = spawn_blocking("raft-storage", move || shared.read_found(found)).await;
        read.map_err(|error| StorageIOError::read_logs(AnyError::new(&error)))?
    }
}

impl Found {
    fn into_cached(self) -> Option<Entry> {
        match self {
            Found::Cached(entry) => Some(entry),
            Found::Stored(..) => None,
        }
    }
}

impl Shared {
    fn read_found(&self, found: Vec<Found>) -> Result<Vec<Entry>, StorageError> {
        let mut entries = Vec::with_capacity(found.len());
        for found in found {
            match found {
                Found::Cached(entry) => entries.push(entry),
                Found::Stored(log_id, position) => match self.read_entry(&log_id, position) {
                    Ok(entry) => entries.push(entry),
                    // The entry was purged in the meantime and its segment removed, and so were the earlier ones.
                    Err(_) if !self.index.lock().contains(&log_id) => return Ok(Vec::new()),
                    Err(error) => {
                        self.first_failure.get_or_init(|| error.diagnose());
                        return Err(StorageIOError::read_log_entry(log_id, AnyError::new(&error)).into());
                    }
                },
            }
        }
        Ok(entries)
    }

    fn read_entry(&self, log_id: &LogId, position: Position) -> Result<Entry, EntryError> {
        let entry = record::decode_entry(&self.journal.read(position)?)?;
        if entry.log_id == *log_id { Ok(entry) } else { Err(EntryError::Another { found: entry.log_id }) }
    }

    /// Queues a base record (vote, committed id and purged id), which supersedes all earlier ones.
    fn queue_base(self: &Arc<Self>, index: &Index) -> Result<(), AppendError> {
        let shared = Arc::clone(self);
        self.journal.append(self.stream, record::base(&index.base), move |position| {
            // If later votes are in flight, this position is merely older than necessary.
            shared.index.lock().base_at = Some(position);
        })
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        self.read_entries(half_open(&range), u64::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.read_entries(start..end, self.shared.append_bytes_limit).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let index = self.shared.index.lock();
        Ok(LogState { last_purged_log_id: index.base.purged, last_log_id: index.last_log_id() })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let write_vote = |error: AnyError| StorageError::from(StorageIOError::write_vote(error));
        self.shared.index.lock().base.vote = Some(*vote);
        let (done, saved) = oneshot::channel();
        let done = Arc::new(Mutex::new(Some(done)));
        with_room(|| {
            let shared = Arc::clone(&self.shared);
            let done = Arc::clone(&done);
            self.shared.journal.append(self.shared.stream, record::vote(vote), move |position| {
                // A vote does not supersede the last base record, so keep the older position.
                shared.index.lock().base_at.get_or_insert(position);
                if let Some(done) = done.lock().take() {
                    let _caller_may_be_gone = done.send(());
                }
            })
        })
        .await
        .map_err(|error| write_vote(AnyError::new(&error)))?;
        saved.await.map_err(|error| write_vote(AnyError::new(&error)))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.shared.index.lock().base.vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.shared.index.lock().base.committed = committed;
        let Some(committed) = committed else { return Ok(()) };
        with_room(|| self.shared.journal.append_lazily(self.shared.stream, record::committed(&committed), |_| {}))
            .await
            .map_err(|error| StorageIOError::write_logs(AnyError::new(&error)).into())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.shared.index.lock().base.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.append_entries(entries, move || callback.log_io_completed(Ok(()))).await
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        with_room(|| {
            let mut index = self.shared.index.lock();
            self.shared.journal.append(self.shared.stream, record::truncated(log_id.index), |_| {})?;
            index.truncate(log_id.index);
            Ok(())
        })
        .await
        .map_err(|error| StorageIOError::write_logs(AnyError::new(&error)).into())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        with_room(|| {
            let mut index = self.shared.index.lock();
            index.purge(log_id);
            self.shared.queue_base(&index)
        })
        .await
        .map_err(|error| StorageIOError::write_logs(AnyError::new(&error)).into())
    }
}

/// Why records cannot be moved.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The journal refused the copy.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The journal cannot read the record.
    #[error(transparent)]
    Read(#[from] ReadError),
}

#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error("entry {found} is there instead")]
    Another { found: LogId },
}

impl Diagnose for EntryError {
    fn diagnose(&self) -> Cause {
        match self {
            EntryError::Read(error) => error.diagnose(),
            EntryError::Malformed(_) => Cause::OtherFormat,
            EntryError::Another { .. } => Cause::Unknown,
        }
    }
}

/// Retries an append while the journal's queue is full. The disk is behind, and this caller can wait.
async fn with_room(mut append: impl FnMut() -> Result<(), AppendError>) -> Result<(), AppendError> {
    loop {
        match append() {
            Err(AppendError::QueueFull { .. }) => tokio::time::sleep(FULL_QUEUE_PAUSE).await,
            done => return done,
        }
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
