//! The index records where each payload is, and how much of each segment is still live.
//!
//! The index is derived state, and the journal is the source of truth. Each record's stream id is the start of its
//! commitment, and removals are journalled too, so scanning record headers rebuilds the index. A mark records how far
//! the index is complete.
//!
//! An index that does not match its journal is rebuilt in place. Entries that no record confirms are reported as
//! [lost](Lost).

use super::staged::Staged;
use crate::store::{Census, Label, Labelled, Presence};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use waybill_ledger::keys::trailing_number;
use waybill_storage::journal::{Position, StreamId};
use waybill_storage::table::{Change, Table, TableError};
use waybill_types::Commitment;

/// The first half of a commitment. Finding a collision takes 2^64 tries, and would only make one of the attacker's own
/// payloads unreadable, because the whole commitment is compared after reading.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[display("{}", waybill_types::hex::Hex(_0))]
#[debug("{self}")]
pub(in crate::store) struct Key([u8; 16]);

impl Key {
    pub fn stream(self) -> StreamId {
        StreamId(self.0)
    }

    pub fn to_bytes(self) -> [u8; 16] {
        self.0
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Key)
    }
}

impl From<&Commitment> for Key {
    fn from(commitment: &Commitment) -> Self {
        let mut key = [0; 16];
        key.copy_from_slice(&commitment.0.0[..16]);
        Key(key)
    }
}

impl From<StreamId> for Key {
    fn from(stream: StreamId) -> Self {
        Key(stream.0)
    }
}

/// The position and length of a payload's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Place {
    pub position: Position,
    pub length: u32,
}

impl Place {
    fn to_bytes(self) -> Vec<u8> {
        [&self.position.to_bytes()[..], &self.length.to_be_bytes()].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (position, length) = bytes.split_at_checked(Position::BYTES)?;
        let position = Position::from_bytes(position.try_into().ok()?);
        Some(Place { position, length: u32::from_be_bytes(length.try_into().ok()?) })
    }
}

/// The key of the row that holds the mark. It cannot collide with a payload's key, which is longer.
const MARK: &[u8] = b"indexed";
/// Present during a rebuild, so that a rebuild interrupted by a crash starts again.
const REBUILDING: &[u8] = b"rebuilding";
/// The prefix of the rows that hold each segment's [`Usage`]. The segment's number follows it.
const SEGMENT: &[u8] = b"segment";
/// The prefix of the rows that name the segments with bytes that must be destroyed. The segment's number follows it.
/// See [`Index::condemn`].
const CONDEMNED: &[u8] = b"condemned";
/// The prefix of the rows that record which segments have a payload's bytes, whether or not the payload is removed. The
/// payload's key and the segment's number follow it. The value is the payload's [`Labelled`] for as long as it has one.
///
/// These rows are written without a lookup, yet they find both copies of a payload that was stored twice. Releases up
/// to 0.2 wrote them only on removal.
const REMAINS: &[u8] = b"remains/";
/// The prefix of the rows by which payloads are listed. A [`Labelled`] follows it. A row may outlive its payload.
const LABELLED: &[u8] = b"labelled/";
/// Present once the index has been compared with the bucket that holds full segments.
const COMPARED: &[u8] = b"compared";

/// How many lost payloads are reported by key. The rest are only counted.
const LOST_NAMED_MAX: usize = 16;

/// Rows in one step of a [census](Index::census).
const CENSUS_ROWS: usize = 8192;

/// What the index has of one payload.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct Indexed {
    pub key: Key,
    pub place: Place,
    pub labelled: Option<Labelled>,
}

/// How much of a segment is live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Usage {
    /// Payloads that were not removed.
    pub payloads: u64,
    /// The size of those payloads' records, in bytes.
    pub used_bytes: u64,
    /// Bytes of all records.
    pub bytes: u64,
    /// The length of the object that holds the segment instead of this disk, or 0 if there is none.
    pub object_bytes: u64,
}

impl Usage {
    fn to_bytes(self) -> Vec<u8> {
        [self.payloads, self.used_bytes, self.bytes, self.object_bytes].map(u64::to_be_bytes).concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut numbers = bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes);
        let mut next = || numbers.next();
        Some(Usage { payloads: next()?, used_bytes: next()?, bytes: next()?, object_bytes: next()? })
    }
}

#[derive(Debug)]
pub(in crate::store) struct Index {
    pub(super) rows: Staged,
    state: Mutex<State>,
    memory_limit: u64,
    /// Wakes writers that wait for room in memory.
    flushed: Notify,
    /// Signals the mover task that another segment is full.
    pub filled: Notify,
    /// Set after a disk failure. The mark then stops advancing, so the next start re-indexes what is missing.
    incomplete: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    segments: BTreeMap<u64, Usage>,
    /// Segments whose usage has changed since it was written.
    changed: BTreeSet<u64>,
    /// The last record that is in the index.
    last: Option<Mark>,
    /// Segments with bytes that must be destroyed.
    condemned: BTreeSet<u64>,
    /// For each segment, how many bytes of its removal records are still needed, by the segment of the removed
    /// payloads. This is not stored, so after a restart such records are copied once more.
    needed_removals: BTreeMap<u64, BTreeMap<u64, u64>>,
    flush_claimed: bool,
}

/// Identifies a journal record. The stream id distinguishes it from another record at the same position after damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Mark {
    pub position: Position,
    pub stream: StreamId,
}

/// Payloads that were in the index but are nowhere in the journal.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Lost {
    pub count: u64,
    /// The keys of the first few lost payloads.
    pub named: Vec<Key>,
    /// Where the first and the last of them had been.
    pub between: Option<(Position, Position)>,
}

impl Index {
    /// Loads only the usage of each segment.
    pub fn new(table: Table, memory_limit: u64) -> Result<Self, TableError> {
        let mut segments = BTreeMap::new();
        for row in table.scan(SEGMENT) {
            let (key, usage) = row?;
            let number = key.strip_prefix(SEGMENT).and_then(|number| number.try_into().ok().map(u64::from_be_bytes));
            segments.extend(number.zip(Usage::from_bytes(&usage)));
        }
        let mut condemned = BTreeSet::new();
        for row in table.scan(CONDEMNED) {
            let (key, _) = row?;
            let number = key.strip_prefix(CONDEMNED).and_then(|number| number.try_into().ok().map(u64::from_be_bytes));
            condemned.extend(number);
        }
        let state = Mutex::new(State { segments, condemned, ..State::default() });
        let flushed = Notify::new();
        let filled = Notify::new();
        let incomplete = AtomicBool::new(false);
        let index = Index { rows: Staged::new(table), state, memory_limit, flushed, filled, incomplete };
        index.state.lock().last = index.mark()?;
        Ok(index)
    }

    /// How far the index on disk is complete.
    pub fn mark(&self) -> Result<Option<Mark>, TableError> {
        let row = self.rows.table().get(MARK)?;
        Ok(row.and_then(|row| {
            let (position, stream) = row.split_at_checked(Position::BYTES)?;
            let position = Position::from_bytes(position.try_into().ok()?);
            Some(Mark { position, stream: StreamId(stream.try_into().ok()?) })
        }))
    }

    /// Records a payload that has become durable. Called in journal order, so it must be fast.
    pub fn insert(&self, key: Key, place: Place, labelled: Option<Labelled>) {
        self.insert_instead_of(None, key, place, labelled);
    }

    /// Like `insert`, for a payload that may be a copy of the record at `original`, which then no longer counts.
    pub fn insert_instead_of(&self, original: Option<Place>, key: Key, place: Place, labelled: Option<Labelled>) {
        let mut state = self.state.lock();
        original.into_iter().for_each(|original| state.discount(original));
        let usage = state.touch(Mark { position: place.position, stream: key.stream() }, &self.filled);
        usage.payloads += 1;
        usage.used_bytes += u64::from(place.length);
        usage.bytes += u64::from(place.length);
        let rows = [
            (key.to_bytes().to_vec(), Some(place.to_bytes())),
            (remains_key(key, place.position.segment), Some(labelled.map(Labelled::to_bytes).unwrap_or_default())),
        ];
        self.rows.add(rows.into_iter().chain(labelled.map(|labelled| (labelled_key(labelled), Some(Vec::new())))));
    }

    /// Applies a removal record. Also called in journal order.
    pub fn remove(&self, removed: &[Indexed], said: Mark, length: u32) {
        let mut state = self.state.lock();
        state.touch(said, &self.filled).bytes += u64::from(length);
        removed.iter().for_each(|it| state.discount(it.place));
        let rows = removed.iter().flat_map(|Indexed { key, place, labelled }| {
            let rows = [(key.to_bytes().to_vec(), None), (remains_key(*key, place.position.segment), Some(Vec::new()))];
            rows.into_iter().chain(labelled.map(|labelled| (labelled_key(labelled), None)))
        });
        self.rows.table().write(rows);
    }

    /// Counts removal records in `segment` as live for as long as the segments of their payloads exist. Otherwise a
    /// segment that is full of them would be copied without end. Each item is a payload's segment and a size in bytes.
    pub fn keep_removals(&self, segment: u64, removals: impl Iterator<Item = (u64, u64)>) {
        let mut state = self.state.lock();
        let needed = state.needed_removals.entry(segment).or_default();
        removals.for_each(|(of_segment, bytes)| *needed.entry(of_segment).or_default() += bytes);
    }

    /// Returns the segments that have a payload's bytes. If an earlier release stored the payload, its current segment
    /// may be missing from the list.
    pub fn remains(&self, key: Key) -> Result<Vec<u64>, TableError> {
        let rows = self.rows.table().range(remains_key(key, 0)..=remains_key(key, u64::MAX));
        rows.map(|row| Ok(trailing_number(&row?.0).unwrap_or(0))).collect()
    }

    /// Records that a segment's copies of these payloads are gone.
    pub fn forget_remains(&self, segment: u64, keys: impl Iterator<Item = Key>) {
        self.rows.table().write(keys.map(|key| (remains_key(key, segment), None)));
    }

    /// Where a payload is. Reads from the disk when it is not recent.
    pub fn place(&self, key: Key) -> Result<Option<Place>, TableError> {
        Ok(self.rows.table().get(&key.to_bytes())?.and_then(|place| Place::from_bytes(&place)))
    }

    /// A payload's place and label.
    pub fn find(&self, key: Key) -> Result<Option<Indexed>, TableError> {
        let Some(place) = self.place(key)? else { return Ok(None) };
        let row = self.rows.table().get(&remains_key(key, place.position.segment))?;
        Ok(Some(Indexed { key, place, labelled: row.and_then(|row| Labelled::from_bytes(&row)) }))
    }

    /// Returns whether a payload is stored. The payloads of a segment that has disappeared count as absent, although
    /// the index still has their places.
    pub fn presence(&self, key: Key) -> Result<Presence, TableError> {
        Ok(match self.find(key)? {
            Some(found) if !self.state.lock().segments.contains_key(&found.place.position.segment) => Presence::Absent,
            Some(Indexed { labelled: Some(_), .. }) => Presence::Labelled,
            Some(_) => Presence::Unlabelled,
            None => Presence::Absent,
        })
    }

    /// See [`Store::list`](crate::store::Store::list).
    pub fn list(&self, after: Labelled, limit: usize) -> Result<Vec<Labelled>, TableError> {
        let start = labelled_key(after);
        let end = [&start[..LABELLED.len() + Label::LEDGER_BYTES], &[u8::MAX]].concat();
        let mut listed = Vec::new();
        for row in self.rows.table().range((Bound::Excluded(start), Bound::Excluded(end))) {
            if listed.len() >= limit {
                break;
            }
            if let Some(labelled) = Labelled::from_bytes(&row?.0[LABELLED.len()..])
                && self.place(Key::from(&labelled.key))?.is_some()
            {
                listed.push(labelled);
            }
        }
        Ok(listed)
    }

    /// See [`Store::census`](crate::store::Store::census).
    pub fn census(&self, from: &[u8]) -> Result<Census, TableError> {
        let mut census = Census::default();
        for (count, row) in self.rows.table().range(from.to_vec()..).enumerate() {
            let (key, _) = row?;
            if count == CENSUS_ROWS {
                census.next = Some(Bytes::copy_from_slice(&key));
                break;
            }
            if let Some(key) = Key::from_bytes(&key) {
                census.unlabelled += u64::from(self.presence(key)? == Presence::Unlabelled);
            }
        }
        Ok(census)
    }

    /// Returns true if a [flush](Self::flush) is due and no one has claimed it. The caller must then flush.
    pub fn claim_flush(&self) -> bool {
        if self.rows.memory_bytes() < self.memory_limit / 2 {
            return false;
        }
        !std::mem::replace(&mut self.state.lock().flush_claimed, true)
    }

    /// Whether there is room in memory for another position.
    pub fn has_room(&self) -> bool {
        self.rows.memory_bytes() < self.memory_limit
    }

    /// Resolves at the next flush after this call.
    pub fn flushed(&self) -> Notified<'_> {
        self.flushed.notified()
    }

    /// Writes the in-memory entries and the mark to disk.
    pub fn flush(&self) -> Result<(), TableError> {
        {
            let mut state = self.state.lock();
            let changed = std::mem::take(&mut state.changed);
            let usage = changed.into_iter().map(|number| {
                let row = state.segments.get(&number).map(|usage| usage.to_bytes());
                (segment_key(number), row)
            });
            let mark = state.last.filter(|_| !self.incomplete.load(Ordering::Acquire));
            let mark = mark
                .map(|Mark { position, stream }| (MARK.to_vec(), Some([&position.to_bytes()[..], &stream.0].concat())));
            let rows: Vec<Change> = usage.chain(mark).collect();
            state.flush_claimed = false;
            // Seal under the state lock, so that later entries cannot end up before the mark.
            self.rows.table().seal(rows);
        }
        let flushed = self.rows.table().flush();
        if flushed.is_err() {
            self.incomplete.store(true, Ordering::Release);
        }
        self.flushed.notify_waiters();
        flushed
    }

    /// The full, mostly dead segment with the fewest live bytes. Skips the segments in `beside`, which cannot be
    /// reclaimed.
    pub fn wasteful(&self, beside: &BTreeSet<u64>) -> Option<u64> {
        let state = self.state.lock();
        // The active segment holds the last record, or comes after it.
        let last = state.last?.position.segment;
        let full =
            state.segments.iter().filter(|(number, usage)| **number < last && state.is_wasteful(**number, usage));
        let full = full.filter(|(number, _)| !beside.contains(number));
        full.min_by_key(|(_, usage)| usage.used_bytes).map(|(number, _)| *number)
    }

    /// Marks segments with bytes that must be destroyed, so that a crash cannot make us forget them. The marks are
    /// durable when this returns.
    pub fn condemn(&self, segments: BTreeSet<u64>) -> Result<(), TableError> {
        if segments.is_empty() {
            return Ok(());
        }
        self.rows.table().write(segments.iter().map(|number| (condemned_key(*number), Some(Vec::new()))));
        self.state.lock().condemned.extend(segments);
        self.flush()
    }

    /// The segments that were condemned.
    pub fn condemned(&self) -> BTreeSet<u64> {
        self.state.lock().condemned.clone()
    }

    /// Clears the condemned mark of segments in which nothing is left to destroy.
    pub fn clear_condemned(&self, segments: &BTreeSet<u64>) {
        self.rows.table().write(segments.iter().map(|number| (condemned_key(*number), None)));
        self.state.lock().condemned.retain(|number| !segments.contains(number));
    }

    /// The oldest full segment that is not in an object and not about to be reclaimed. Skips the segments in `beside`,
    /// which cannot be moved.
    pub fn to_move(&self, beside: &BTreeSet<u64>) -> Option<u64> {
        let state = self.state.lock();
        let last = state.last?.position.segment;
        let mut full = state.segments.range(..last).filter(|(number, _)| !beside.contains(number));
        full.find(|(number, usage)| usage.object_bytes == 0 && !state.is_wasteful(**number, usage))
            .map(|(number, _)| *number)
    }

    /// Records the length of the object that holds the segment. 0 means that there is none.
    pub fn set_object(&self, number: u64, object_bytes: u64) {
        let mut state = self.state.lock();
        if let Some(usage) = state.segments.get_mut(&number) {
            usage.object_bytes = object_bytes;
            state.changed.insert(number);
        }
    }

    /// The length of the object that holds the segment, if one does.
    pub fn object(&self, number: u64) -> Option<u64> {
        let bytes = self.state.lock().segments.get(&number)?.object_bytes;
        (bytes > 0).then_some(bytes)
    }

    /// Whether a segment has nothing but payloads that were not removed.
    pub fn is_all_live(&self, number: u64) -> bool {
        self.state.lock().segments.get(&number).is_some_and(|usage| usage.used_bytes == usage.bytes)
    }

    /// Durably counts one dead byte in a payload's segment, so that the segment is no longer [all
    /// live](Self::is_all_live) and is not read in runs.
    pub fn suspect(&self, key: Key) -> Result<(), TableError> {
        let segment = self.place(key)?.map(|place| place.position.segment);
        let Some(number) = segment.filter(|number| self.is_all_live(*number)) else { return Ok(()) };
        let mut state = self.state.lock();
        state.segments.entry(number).and_modify(|usage| usage.bytes += 1);
        state.changed.insert(number);
        drop(state);
        self.flush()
    }

    /// The segments that are in objects.
    pub fn objects(&self) -> Vec<u64> {
        let state = self.state.lock();
        state.segments.iter().filter(|(_, usage)| usage.object_bytes > 0).map(|(number, _)| *number).collect()
    }

    /// The bytes of all records that are only on this disk, and the first segment that has any.
    pub fn only_here(&self) -> (u64, Option<u64>) {
        let state = self.state.lock();
        let mut here = state.segments.iter().filter(|(_, usage)| usage.object_bytes == 0);
        let first = here.clone().next().map(|(number, _)| *number);
        (here.by_ref().map(|(_, usage)| usage.bytes).sum(), first)
    }

    /// Whether the index has ever been compared with the objects.
    pub fn is_compared(&self) -> Result<bool, TableError> {
        Ok(self.rows.table().get(COMPARED)?.is_some())
    }

    /// Records durably that the index has been compared with the objects.
    pub fn set_compared(&self) -> Result<(), TableError> {
        self.rows.table().write([(COMPARED.to_vec(), Some(Vec::new()))]);
        self.flush()
    }

    /// The bytes of a segment's payloads that were not removed.
    pub fn live_bytes(&self, number: u64) -> u64 {
        self.state.lock().segments.get(&number).map_or(0, |usage| usage.used_bytes)
    }

    /// Bytes of payloads that were not removed.
    pub fn used_bytes(&self) -> u64 {
        self.state.lock().segments.values().map(|usage| usage.used_bytes).sum()
    }

    /// Records that a segment's live data has been copied elsewhere.
    pub fn empty_segment(&self, number: u64) {
        let mut state = self.state.lock();
        if let Some(usage) = state.segments.get_mut(&number) {
            usage.payloads = 0;
            usage.used_bytes = 0;
            state.changed.insert(number);
        }
    }

    /// Forgets a segment that is gone, and returns its last usage.
    pub fn forget_segment(&self, number: u64) -> Option<Usage> {
        let mut state = self.state.lock();
        state.changed.insert(number);
        state.needed_removals.remove(&number);
        state.needed_removals.values_mut().for_each(|needed| _ = needed.remove(&number));
        state.segments.remove(&number)
    }

    /// The segments that have records.
    pub fn segments(&self) -> Vec<u64> {
        self.state.lock().segments.keys().copied().collect()
    }

    /// Starts rebuilding an index that does not match its journal. It has no mark until
    /// [`finish_rebuild`](Self::finish_rebuild).
    pub fn begin_rebuild(&self) -> Result<(), TableError> {
        let mut state = self.state.lock();
        let segments = std::mem::take(&mut state.segments);
        let rows = segments.into_keys().map(|number| (segment_key(number), None));
        let rows: Vec<Change> = rows.chain([(REBUILDING.to_vec(), Some(Vec::new())), (MARK.to_vec(), None)]).collect();
        state.last = None;
        self.rows.table().seal(rows);
        self.rows.table().flush()
    }

    /// Whether a rebuild was started and not finished.
    pub fn is_rebuilding(&self) -> Result<bool, TableError> {
        Ok(self.rows.table().get(REBUILDING)?.is_some())
    }

    /// Drops and returns the entries that the journal does not have. All journal records must be indexed by now.
    pub fn finish_rebuild(&self, is_there: impl Fn(Key, Position) -> bool) -> Result<Lost, TableError> {
        let mut lost = Lost::default();
        for row in self.rows.table().scan(&[]) {
            let (key, place) = row?;
            let (Some(key), Some(Place { position, .. })) = (Key::from_bytes(&key), Place::from_bytes(&place)) else {
                continue;
            };
            if is_there(key, position) {
                continue;
            }
            self.rows.table().write([(key.to_bytes().to_vec(), None)]);
            lost.count += 1;
            if lost.named.len() < LOST_NAMED_MAX {
                lost.named.push(key);
            }
            let (first, last) = lost.between.unwrap_or((position, position));
            lost.between = Some((first.min(position), last.max(position)));
        }
        self.rows.table().write([(REBUILDING.to_vec(), None)]);
        self.flush()?;
        Ok(lost)
    }
}

impl State {
    /// Whether it is worth copying a segment's live records so that it can be deleted.
    fn is_wasteful(&self, number: u64, usage: &Usage) -> bool {
        let removal_bytes: u64 = self.needed_removals.get(&number).map_or(0, |needed| needed.values().sum());
        (usage.used_bytes + removal_bytes) * 2 < usage.bytes
    }

    /// Counts the record at this place as dead.
    fn discount(&mut self, place: Place) {
        if let Some(usage) = self.segments.get_mut(&place.position.segment) {
            usage.payloads = usage.payloads.saturating_sub(1);
            usage.used_bytes = usage.used_bytes.saturating_sub(u64::from(place.length));
            self.changed.insert(place.position.segment);
        }
    }

    /// Makes `record` the last one and returns its segment's usage. Notifies `filled` if the previous segment is now
    /// full.
    fn touch(&mut self, record: Mark, filled: &Notify) -> &mut Usage {
        let number = record.position.segment;
        if self.last.is_some_and(|last| last.position.segment < number) {
            filled.notify_one();
        }
        self.last = Some(record);
        self.changed.insert(number);
        self.segments.entry(number).or_default()
    }
}

fn segment_key(number: u64) -> Vec<u8> {
    [SEGMENT, &number.to_be_bytes()].concat()
}

fn remains_key(key: Key, segment: u64) -> Vec<u8> {
    [REMAINS, &key.to_bytes(), &segment.to_be_bytes()].concat()
}

fn labelled_key(labelled: Labelled) -> Vec<u8> {
    [LABELLED, &labelled.to_bytes()].concat()
}

fn condemned_key(number: u64) -> Vec<u8> {
    [CONDEMNED, &number.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use waybill_storage::table::Resources;

    fn place(segment: u64, offset: u32) -> Place {
        Place { position: Position { segment, offset }, length: 100 }
    }

    fn open(dir: &Path) -> Index {
        Index::new(Table::open(dir, &Resources::new(1 << 20)).unwrap(), 16 << 10).unwrap()
    }

    fn key(number: u32) -> Key {
        let mut key = [0; 16];
        key[..4].copy_from_slice(&number.to_be_bytes());
        Key(key)
    }

    fn said(segment: u64, offset: u32) -> Mark {
        Mark { position: Position { segment, offset }, stream: StreamId([7; 16]) }
    }

    #[test]
    fn payloads_are_found_in_memory_and_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let index = open(dir.path());
        let mut number = 0;
        while !index.claim_flush() {
            index.insert(key(number), place(1, number), None);
            number += 1;
        }
        assert!(!index.claim_flush(), "somebody does it");
        index.insert(key(1), place(2, 5), None);
        index.flush().unwrap();
        assert!(index.has_room());
        index.insert(key(9999), place(2, 6), None);
        drop(index);
        let index = open(dir.path());
        assert_eq!(index.mark().unwrap(), Some(Mark { position: place(2, 5).position, stream: key(1).stream() }));
        assert_eq!(index.place(key(0)).unwrap(), Some(place(1, 0)));
        assert_eq!(index.place(key(1)).unwrap(), Some(place(2, 5)), "kept again");
        assert_eq!(index.place(key(9999)).unwrap(), None, "behind the mark: the journal has it");
        assert_eq!(index.used_bytes(), 100 * u64::from(number + 1));
    }

    #[test]
    fn a_segment_is_wasteful_when_less_than_half_of_it_is_of_use() {
        let dir = tempfile::tempdir().unwrap();
        let index = open(dir.path());
        for number in 0..40 {
            index.insert(key(number), place(1 + u64::from(number) / 10, number), None);
        }
        assert_eq!(index.wasteful(&BTreeSet::new()), None);
        let remove = |numbers: std::ops::Range<u32>| {
            let removed: Vec<_> = numbers.map(|number| index.find(key(number)).unwrap().unwrap()).collect();
            index.remove(&removed, said(4, 50 + removed.len() as u32), 8);
        };
        remove(10..15);
        assert_eq!(index.wasteful(&BTreeSet::new()), None, "half of it");
        remove(15..16);
        assert_eq!(index.wasteful(&BTreeSet::new()), Some(2));
        remove(20..30);
        assert_eq!(index.wasteful(&BTreeSet::new()), Some(3), "nothing is left to copy");
        remove(30..40);
        assert_eq!(index.forget_segment(3), Some(Usage { payloads: 0, used_bytes: 0, bytes: 1000, object_bytes: 0 }));
        assert_eq!(index.wasteful(&BTreeSet::new()), Some(2), "not the one that is written");
        index.flush().unwrap();
        drop(index);
        let index = open(dir.path());
        assert_eq!(index.place(key(12)).unwrap(), None);
        assert_eq!(index.segments(), [1, 2, 4]);
        assert_eq!(index.forget_segment(2).map(|usage| usage.payloads), Some(4));
        assert_eq!(index.forget_segment(2), None);
    }

    #[test]
    fn an_index_that_is_rebuilt_tells_what_was_lost_and_forgets_it() {
        let dir = tempfile::tempdir().unwrap();
        let index = open(dir.path());
        (0..40).for_each(|number| index.insert(key(number), place(1, number), None));
        index.flush().unwrap();
        index.begin_rebuild().unwrap();
        assert!(index.is_rebuilding().unwrap());
        assert_eq!(index.mark().unwrap(), None);
        // The journal has 10 to 19, and 30 at another place.
        (10..20)
            .chain([30])
            .for_each(|number| index.insert(key(number), place(1, if number == 30 { 12 } else { number }), None));
        let lost = index.finish_rebuild(|_, position| (10..20).contains(&position.offset)).unwrap();
        assert_eq!((lost.count, lost.between), (29, Some((place(1, 0).position, place(1, 39).position))));
        assert_eq!(lost.named, (0..10).chain(20..26).map(key).collect::<Vec<_>>());
        assert!(!index.is_rebuilding().unwrap());
        let known: Vec<_> = (0..40).filter(|number| index.place(key(*number)).unwrap().is_some()).collect();
        assert_eq!(known, (10..20).chain([30]).collect::<Vec<_>>());
        assert_eq!(index.used_bytes(), 1100);
    }

    #[tokio::test]
    async fn whoever_waits_for_room_is_woken_when_memory_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let index = open(dir.path());
        let mut number = 0;
        while index.has_room() {
            index.insert(key(number), place(1, number), None);
            number += 1;
        }
        let flushed = index.flushed();
        index.flush().unwrap();
        flushed.await;
        assert!(index.has_room());
    }
}
