//! This module removes payloads from the disk store and reclaims their space.
//!
//! ```text
//! remove  -> a removal record, synced -> dropped from the index
//!         -> mostly dead segments: live records are copied to the end, and the file or object is deleted
//! ```

use super::elsewhere::Elsewhere;
use super::index::{Index, Indexed, Key, Mark, Place};
use crate::store::{Labelled, Record, Removed, StoreError, closed, unavailable};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use waybill_storage::journal::{AppendError, Journal, Listed, Plug, Position, ReadError, StreamId};
use waybill_types::Commitment;

/// The stream id of removal records. Finding a commitment with this prefix is infeasible.
pub(in crate::store) const REMOVALS: StreamId = StreamId(*b"waybill:removals");
/// The stream id of labels.
pub(in crate::store) const LABELS: StreamId = StreamId(*b"waybill:labelled");

/// Payloads that one record removes.
const REMOVALS_PER_RECORD: usize = 1024;
/// Payload bytes held in memory while copying to another segment. A single payload may exceed it.
const COPIED_BYTES_MAX: u64 = 8 << 20;

/// The segments and their index.
#[derive(Debug)]
pub(in crate::store) struct Medium {
    name: String,
    pub journal: Journal,
    pub index: Index,
    /// Holds the segments that have left the disk.
    elsewhere: Option<Arc<dyn Elsewhere>>,
    /// Held while payloads are removed or copied, so that a copy cannot bring back a payload that is removed at the
    /// same time.
    pub(super) changing: Mutex<()>,
    reclaiming: AtomicBool,
}

impl Medium {
    pub fn new(name: &str, journal: Journal, index: Index, elsewhere: Option<Arc<dyn Elsewhere>>) -> Self {
        let changing = Mutex::default();
        let reclaiming = AtomicBool::new(false);
        Medium { name: name.to_owned(), journal, index, elsewhere, changing, reclaiming }
    }

    /// Appends a payload of this length after its label. `done` runs once it is durable and indexed. `original`
    /// is the payload's present place if it is being copied.
    pub fn append(
        self: &Arc<Self>,
        key: Key,
        labelled: Option<Labelled>,
        parts: Vec<Bytes>,
        length: u32,
        original: Option<Place>,
        done: impl FnOnce(Position) + Send + 'static,
    ) -> Result<Plug<'_>, AppendError> {
        let label = labelled.map(|labelled| (LABELS, vec![labelled.to_bytes().into()]));
        let medium = self.clone();
        self.journal.append_batch(label.into_iter().chain([(key.stream(), parts)]).collect(), move |positions| {
            let Some(&position) = positions.last() else { return };
            medium.index.insert_instead_of(original, key, Place { position, length }, labelled);
            done(position);
        })
    }

    /// Calls `begin` if the segment is still on the disk, and returns whether it did. The segment cannot be reclaimed
    /// during the call.
    pub fn begin_move(&self, segment: u64, begin: impl FnOnce()) -> bool {
        let _alone = self.changing.lock();
        self.journal.has_segment(segment).then(begin).is_some()
    }

    /// The object store that has the segment, and the object's length.
    fn object(&self, segment: u64) -> Option<(&dyn Elsewhere, u64)> {
        self.elsewhere.as_deref().zip(self.index.object(segment))
    }

    /// Whether full segments move to another medium.
    pub(super) fn has_other_medium(&self) -> bool {
        self.elsewhere.is_some()
    }

    /// Whether a segment exists, on the disk or on the other medium.
    pub fn has_segment(&self, segment: u64) -> bool {
        self.journal.has_segment(segment) || self.index.object(segment).is_some()
    }

    fn records(&self, segment: u64) -> Result<Vec<Listed>, StoreError> {
        match self.object(segment) {
            Some((elsewhere, object_bytes)) => elsewhere.records(segment, object_bytes),
            None => self.journal.records(segment).map_err(unread),
        }
    }

    fn read(&self, record: &Listed) -> Result<Bytes, StoreError> {
        match self.object(record.position.segment) {
            Some((elsewhere, object_bytes)) => elsewhere.read(record, object_bytes),
            None => self.journal.read(record.position).map_err(unread),
        }
    }

    /// The payloads of a full segment that are neither removed nor damaged.
    pub fn live_payloads(&self, segment: u64) -> Result<Vec<Record>, StoreError> {
        if !self.has_segment(segment) {
            return Ok(Vec::new());
        }
        let mut live = Vec::new();
        for record in self.records(segment)? {
            let found = self.index.find(Key::from(record.stream)).map_err(unavailable)?;
            let Some(found) = found.filter(|found| found.place.position == record.position) else { continue };
            let bytes = match self.read(&record) {
                Err(StoreError::Corrupt(_)) => continue,
                read => read?,
            };
            let label = found.labelled.map(|it| it.label);
            live.extend(super::payload_in(bytes).map(|payload| Record { label, ..payload }));
        }
        Ok(live)
    }

    /// Deletes the local file of a segment that is now durable in an object.
    pub fn moved(&self, segment: u64, object_bytes: u64) -> Result<(), StoreError> {
        let _alone = self.changing.lock();
        self.index.set_object(segment, object_bytes);
        // Flush before deleting the file, or the next start would report the segment as lost.
        self.index.flush().map_err(unavailable)?;
        self.journal.remove_segment(segment).map(drop).map_err(unavailable)
    }

    /// Records that an object, and the payloads in it, disappeared without us deleting it.
    pub fn lost(&self, segment: u64) {
        let _alone = self.changing.lock();
        if self.index.object(segment).is_some()
            && let Some(usage) = self.index.forget_segment(segment)
        {
            report_lost(&self.name, segment, usage.payloads);
        }
    }

    /// Where a payload is.
    pub fn place(&self, key: Key) -> Result<Option<Place>, StoreError> {
        self.index.place(key).map_err(unavailable)
    }

    pub fn flush_index(&self) {
        if let Err(error) = self.index.flush() {
            tracing::error!(store = self.name, %error, "the payload index cannot be written; the next start completes it");
        }
    }

    /// Removes any of these payloads that are stored. The removal is durable on return, and the bytes are deleted
    /// later.
    pub fn remove(self: &Arc<Self>, commitments: &[Commitment]) -> Result<Removed, StoreError> {
        let _alone = self.changing.lock();
        self.remove_found(self.find(commitments)?)
    }

    /// Seals the newest segment. The journal does not seal an empty segment, and the index treats a segment as full
    /// only once the next one has a record. An empty removal record is therefore written before the seal and another
    /// after it.
    pub fn seal(self: &Arc<Self>) -> Result<(), StoreError> {
        self.note_removed(Vec::new())?;
        self.journal.seal(|| {}).map_err(unavailable)?;
        self.note_removed(Vec::new())
    }

    /// Returns the payload that `record` labels, if the record is a label and can be read.
    fn labelled_by(&self, record: Option<&Listed>) -> Result<Option<Indexed>, StoreError> {
        let label = match record.filter(|record| record.stream == LABELS).map(|record| self.read(record)) {
            None | Some(Err(StoreError::Corrupt(_))) => None,
            Some(label) => Labelled::from_bytes(&label?),
        };
        Ok(self.find(label.map(|label| label.key).as_slice())?.pop())
    }

    /// Returns those of the payloads that are stored. Each comes once, or its removal would be counted twice.
    pub(super) fn find(&self, commitments: &[Commitment]) -> Result<Vec<Indexed>, StoreError> {
        let mut found = Vec::new();
        for key in BTreeSet::from_iter(commitments.iter().map(Key::from)) {
            found.extend(self.index.find(key).map_err(unavailable)?);
        }
        Ok(found)
    }

    pub(super) fn remove_found(self: &Arc<Self>, found: Vec<Indexed>) -> Result<Removed, StoreError> {
        debug_assert!(self.changing.is_locked(), "payloads are removed while they may be copied");
        let mut removed = Removed::default();
        for group in found.chunks(REMOVALS_PER_RECORD) {
            self.note_removed(group.to_vec())?;
            removed.payloads += group.len() as u64;
            removed.bytes += group.iter().map(|found| u64::from(found.place.length)).sum::<u64>();
        }
        Ok(removed)
    }

    /// Writes removal records for records that the index does not list.
    pub(super) fn note_dead(self: &Arc<Self>, dead: &[Listed]) -> Result<(), StoreError> {
        let mut notes = Copies::new(self);
        for group in dead.chunks(REMOVALS_PER_RECORD) {
            notes.append(None, encode_removals(group.iter().map(|it| (Key::from(it.stream), it.position))))?;
        }
        notes.wait_for_all().map(drop)
    }

    fn note_removed(self: &Arc<Self>, removed: Vec<Indexed>) -> Result<(), StoreError> {
        let note = encode_removals(removed.iter().map(|found| (found.key, found.place.position)));
        // An empty record counts too, so that a segment with nothing else is reclaimed.
        let length = note.len().max(1) as u32;
        let (durable, is_durable) = mpsc::channel();
        let medium = self.clone();
        let appended = self.journal.append(REMOVALS, vec![note], move |position| {
            medium.index.remove(&removed, Mark { position, stream: REMOVALS }, length);
            let _ = durable.send(());
        });
        appended.map_err(unavailable)?;
        self.journal.receive(&is_durable).map_err(|_| closed())
    }

    /// Returns true if there are segments to reclaim and no one has claimed the work. The caller must then reclaim.
    pub fn claim_reclaim(&self) -> bool {
        self.index.wasteful(&BTreeSet::new()).is_some() && !self.reclaiming.swap(true, Ordering::AcqRel)
    }

    #[cfg(test)]
    pub fn is_reclaiming(&self) -> bool {
        self.reclaiming.load(Ordering::Acquire)
    }

    /// Reclaims mostly dead segments.
    pub fn reclaim(self: &Arc<Self>) {
        let mut failed = BTreeSet::new();
        while let Some(segment) = self.index.wasteful(&failed) {
            let alone = self.changing.lock();
            let reclaimed = self.reclaim_segment(segment);
            drop(alone);
            if let Err(error) = reclaimed {
                tracing::error!(store = self.name, segment, %error, "the space of removed payloads cannot be reclaimed yet");
                // An unavailable medium would fail for every other segment too.
                if matches!(error, StoreError::Unavailable(_)) {
                    break;
                }
                failed.insert(segment);
            }
        }
        self.reclaiming.store(false, Ordering::Release);
    }

    /// Copies a full segment's live records to the end of the journal, and deletes the segment. The caller holds
    /// `changing`.
    pub(super) fn reclaim_segment(self: &Arc<Self>, segment: u64) -> Result<(), StoreError> {
        debug_assert!(self.changing.is_locked(), "a copy could bring back what is removed meanwhile");
        if !self.has_segment(segment) {
            return Ok(());
        }
        // An upload that failed, or that a crash interrupted, may have left an object.
        if let Some(elsewhere) = self.elsewhere.as_ref().filter(|_| self.index.object(segment).is_none()) {
            elsewhere.delete(segment)?;
        }
        let mut copies = Copies::new(self);
        let mut removals = Vec::new();
        let mut gone = Vec::new();
        let records = self.records(segment)?;
        for record in records.iter().filter(|record| record.stream != LABELS) {
            if record.stream == REMOVALS {
                removals.extend(self.removals_to_keep(segment, record)?);
                continue;
            }
            match self.index.find(Key::from(record.stream)).map_err(unavailable)? {
                Some(found) if found.place.position == record.position => copies.add(record, found)?,
                _ => gone.push(*record),
            }
        }
        if let Some(found) =
            self.labelled_by(records.last())?.filter(|found| found.place.position.segment == segment + 1)
        {
            let Place { position, length } = found.place;
            copies.add(&Listed { position, stream: found.key.stream(), length }, found)?;
        }
        for group in removals.chunks(REMOVALS_PER_RECORD) {
            copies.append(None, encode_removals(group.iter().copied()))?;
        }
        let copied_bytes = copies.wait_for_all()?;
        self.index.empty_segment(segment);
        // Flush first, or the mark could point into a deleted segment and the next start would miss the copies.
        self.index.flush().map_err(unavailable)?;
        match self.object(segment) {
            Some((elsewhere, _)) => elsewhere.delete(segment)?,
            None => {
                // Overwrite the removed payloads first, because the file system does not overwrite the blocks that it
                // frees.
                if self.index.condemned().contains(&segment) {
                    self.journal.blank(segment, &gone).map_err(unread)?;
                }
                self.journal.remove_segment(segment).map_err(unavailable)?;
            }
        }
        self.index.forget_remains(segment, records.iter().map(|record| Key::from(record.stream)));
        let usage = self.index.forget_segment(segment).unwrap_or_default();
        tracing::debug!(store = self.name, segment, copied_bytes, bytes = usage.bytes, "reclaimed a segment");
        metrics::counter!("waybill_connector_reclaimed_bytes_total", "store" => self.name.clone())
            .increment(usage.bytes.saturating_sub(copied_bytes));
        Ok(())
    }

    /// The entries of a removal record whose payloads are still in other segments. They must be carried over, or a
    /// rebuilt index would bring those payloads back.
    fn removals_to_keep(&self, segment: u64, record: &Listed) -> Result<Vec<(Key, Position)>, StoreError> {
        let note = match self.read(record) {
            Err(StoreError::Corrupt(_)) => Bytes::new(),
            note => note?,
        };
        let is_there = |at: &Position| at.segment != segment && self.has_segment(at.segment);
        Ok(removals_in(&note).filter(|(_, at)| is_there(at)).collect())
    }
}

/// Records being copied to the end of the journal.
struct Copies<'a> {
    medium: &'a Arc<Medium>,
    /// Payloads to pass to the other medium before their old location is deleted.
    moved: Vec<(Option<Labelled>, Bytes)>,
    moved_bytes: u64,
    durable: mpsc::Sender<u64>,
    are_durable: mpsc::Receiver<u64>,
    under_way_bytes: u64,
    under_way: usize,
    total_bytes: u64,
}

impl<'a> Copies<'a> {
    fn new(medium: &'a Arc<Medium>) -> Self {
        let (durable, are_durable) = mpsc::channel();
        let moved = Vec::new();
        Copies { medium, moved, moved_bytes: 0, durable, are_durable, under_way_bytes: 0, under_way: 0, total_bytes: 0 }
    }

    /// Copies a payload. A damaged one is dropped, so readers see it as missing and look for another copy.
    fn add(&mut self, record: &Listed, found: Indexed) -> Result<(), StoreError> {
        match self.medium.read(record) {
            Ok(payload) => self.append(Some(found), payload),
            Err(error @ StoreError::Corrupt(_)) => {
                tracing::error!(store = self.medium.name, %error, "a payload is damaged in storage, and was dropped");
                self.medium.note_removed(vec![found])
            }
            Err(error) => Err(error),
        }
    }

    /// Appends a payload, or a removal record if `of` is `None`. It waits for a sync only if too many bytes are already
    /// in flight.
    fn append(&mut self, of: Option<Indexed>, payload: Bytes) -> Result<(), StoreError> {
        let length = payload.len() as u32;
        while self.under_way > 0 && self.under_way_bytes + u64::from(length) > COPIED_BYTES_MAX {
            self.wait_for_one()?;
        }
        loop {
            let medium = self.medium.clone();
            let durable = self.durable.clone();
            let parts = vec![payload.clone()];
            let done = move |_| _ = durable.send(u64::from(length));
            let appended = match of {
                Some(Indexed { key, labelled, place }) => {
                    medium.append(key, labelled, parts, length, Some(place), done).map(drop)
                }
                // These removals are already applied. Only the mark and the segment usage change.
                None => {
                    let note = payload.clone();
                    self.medium.journal.append(REMOVALS, parts, move |position| {
                        let removals = removals_in(&note).map(|(_, at)| (at.segment, REMOVAL_BYTES as u64));
                        medium.index.keep_removals(position.segment, removals);
                        medium.index.remove(&[], Mark { position, stream: REMOVALS }, length);
                        done(position);
                    })
                }
            };
            match appended {
                Ok(()) => break,
                Err(AppendError::QueueFull { .. }) if self.under_way > 0 => self.wait_for_one()?,
                Err(error) => return Err(StoreError::Unavailable(error.to_string())),
            }
        }
        self.under_way += 1;
        self.under_way_bytes += u64::from(length);
        self.total_bytes += u64::from(length);
        if let Some(found) = of.filter(|_| self.medium.elsewhere.is_some()) {
            self.moved_bytes += u64::from(length);
            self.moved.push((found.labelled, payload));
            if self.moved_bytes > COPIED_BYTES_MAX {
                self.tell_moved()?;
            }
        }
        Ok(())
    }

    fn tell_moved(&mut self) -> Result<(), StoreError> {
        while self.under_way > 0 {
            self.wait_for_one()?;
        }
        self.moved_bytes = 0;
        let moved = std::mem::take(&mut self.moved);
        match self.medium.elsewhere.as_deref().filter(|_| !moved.is_empty()) {
            Some(elsewhere) => elsewhere.on_relocated(moved, *self.medium.journal.segment_numbers().end()),
            None => Ok(()),
        }
    }

    fn wait_for_one(&mut self) -> Result<(), StoreError> {
        let bytes = self.medium.journal.receive(&self.are_durable).map_err(|_| closed())?;
        self.under_way -= 1;
        self.under_way_bytes -= bytes;
        Ok(())
    }

    /// Returns how many bytes were copied.
    fn wait_for_all(mut self) -> Result<u64, StoreError> {
        while self.under_way > 0 {
            self.wait_for_one()?;
        }
        self.tell_moved()?;
        Ok(self.total_bytes)
    }
}

pub(super) fn unread(error: ReadError) -> StoreError {
    match error {
        ReadError::Corrupt { .. } => StoreError::Corrupt(error.to_string()),
        ReadError::UnknownSegment { .. } | ReadError::Io { .. } => StoreError::Unavailable(error.to_string()),
    }
}

/// Reports a segment that disappeared without us deleting it.
pub(super) fn report_lost(store: &str, segment: u64, payloads: u64) {
    tracing::error!(store, segment, payloads, "a segment is gone, and cannot be served: others may have copies");
    metrics::counter!("waybill_connector_lost_payloads_total", "store" => store.to_owned()).increment(payloads);
}

const REMOVAL_BYTES: usize = 16 + Position::BYTES;

fn encode_removals(removed: impl Iterator<Item = (Key, Position)>) -> Bytes {
    let mut note = BytesMut::new();
    for (key, position) in removed {
        note.extend_from_slice(&key.to_bytes());
        note.extend_from_slice(&position.to_bytes());
    }
    note.freeze()
}

/// The payloads listed in a removal record, and their positions.
pub(in crate::store) fn removals_in(note: &Bytes) -> impl Iterator<Item = (Key, Position)> + '_ {
    note.as_chunks::<REMOVAL_BYTES>().0.iter().filter_map(|removal| {
        let (key, position) = removal.split_at(16);
        Some((Key::from_bytes(key)?, Position::from_bytes(position.try_into().ok()?)))
    })
}
