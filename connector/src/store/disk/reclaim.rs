//! Removing payloads, and giving back the room that they took.
//!
//! ```text
//! remove  -> a record that names them, synced -> gone from the index
//!         -> of segments that are mostly waste: what is of use is copied to the end, and the file or object is deleted
//! destroy -> the same at once with every segment that has some of them, however little waste is in it
//! ```

use super::closed;
use super::elsewhere::Elsewhere;
use super::index::{Index, Key, Mark, Place};
use crate::store::{Removed, StoreError};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use waybill_ledger::journal::{AppendError, Journal, Listed, Position, ReadError, StreamId};
use waybill_types::Commitment;

/// The stream of records that say what was removed. No commitment begins so: nobody can make one that does.
pub(super) const REMOVALS: StreamId = StreamId(*b"waybill:removals");

/// Payloads that one record removes.
const REMOVALS_PER_RECORD: usize = 1024;
/// Bytes of payloads in memory on their way to another segment, unless a single one has more.
const COPIED_BYTES_MAX: u64 = 8 << 20;

/// Segments, and what is where in them.
#[derive(Debug)]
pub(in crate::store) struct Medium {
    name: String,
    pub journal: Journal,
    pub index: Index,
    /// Where segments are that the disk has no longer.
    elsewhere: Option<Arc<dyn Elsewhere>>,
    /// Held while payloads are removed or copied: a copy must not bring back what was removed meanwhile.
    changing: Mutex<()>,
    reclaiming: AtomicBool,
}

impl Medium {
    pub fn new(name: &str, journal: Journal, index: Index, elsewhere: Option<Arc<dyn Elsewhere>>) -> Self {
        let (changing, reclaiming) = (Mutex::default(), AtomicBool::new(false));
        Medium { name: name.to_owned(), journal, index, elsewhere, changing, reclaiming }
    }

    /// The object store that has the segment, and the object's length.
    fn object(&self, segment: u64) -> Option<(&dyn Elsewhere, u64)> {
        self.elsewhere.as_deref().zip(self.index.object(segment))
    }

    /// Whether a segment is anywhere.
    fn has_segment(&self, segment: u64) -> bool {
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

    /// The segment is in an object now, whole and durably: the disk lets go of it. False if it was given back meanwhile, and the object
    /// is of no use.
    pub fn moved(&self, segment: u64, object_bytes: u64) -> Result<bool, StoreError> {
        let _alone = self.changing.lock();
        if !self.journal.has_segment(segment) {
            return Ok(false);
        }
        self.index.set_object(segment, object_bytes);
        // Before the file goes: else the next start would miss the segment.
        self.index.flush().map_err(|error| StoreError::Unavailable(error.to_string()))?;
        self.journal.remove_segment(segment).map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    /// An object is gone without our doing, and its payloads with it.
    pub fn lost(&self, segment: u64) {
        let _alone = self.changing.lock();
        if self.index.object(segment).is_some()
            && let Some(usage) = self.index.forget_segment(segment)
        {
            tell_lost(&self.name, segment, usage.payloads);
        }
    }

    /// Where a payload is.
    pub fn place(&self, key: Key) -> Result<Option<Place>, StoreError> {
        self.index.place(key).map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    pub fn flush_index(&self) {
        if let Err(error) = self.index.flush() {
            tracing::error!(store = self.name, %error, "the payload index cannot be written; the next start completes it");
        }
    }

    /// Removes those payloads that are here. When this returns, it is durable that they are gone; their bytes go later.
    pub fn remove(self: &Arc<Self>, commitments: &[Commitment]) -> Result<Removed, StoreError> {
        let _alone = self.changing.lock();
        self.remove_found(self.find(commitments)?)
    }

    /// Removes those payloads that are here, and their bytes with them. Returns the newest segment that may have had some. What is
    /// [condemned](Index::condemned) stays so, for the caller to tell when nothing is left of it anywhere. If this fails, the next call goes on.
    pub fn destroy(self: &Arc<Self>, commitments: &[Commitment]) -> Result<(Removed, u64), StoreError> {
        let unavailable = |error: &dyn ToString| StoreError::Unavailable(error.to_string());
        let _alone = self.changing.lock();
        let found = self.find(commitments)?;
        let mut segments: BTreeSet<_> = found.iter().map(|(_, place)| place.position.segment).collect();
        for key in commitments.iter().map(Key::from) {
            let remains = self.index.remains(key).map_err(|error| unavailable(&error))?;
            segments.extend(remains.into_iter().filter(|segment| self.has_segment(*segment)));
        }
        let has_any = !segments.is_empty();
        self.index.condemn(segments).map_err(|error| unavailable(&error))?;
        let condemned = self.index.condemned();
        let newest = *self.journal.segment_numbers().end();
        // A bucket may have copies beside the newest segment: these go with it.
        if condemned.contains(&newest) || has_any && self.elsewhere.is_some() {
            let (sealed, is_sealed) = mpsc::channel();
            let sealing = self.journal.seal(move || {
                let _ = sealed.send(());
            });
            sealing.map_err(|error| unavailable(&error))?;
            is_sealed.recv().map_err(|_| closed())?;
        }
        let sealed = self.journal.segment_numbers().end() - 1;
        let removed = self.remove_found(found)?;
        condemned.into_iter().try_for_each(|segment| self.give_back(segment))?;
        Ok((removed, sealed))
    }

    fn find(&self, commitments: &[Commitment]) -> Result<Vec<(Key, Place)>, StoreError> {
        let mut found = Vec::new();
        for key in commitments.iter().map(Key::from) {
            found.extend(self.place(key)?.map(|place| (key, place)));
        }
        Ok(found)
    }

    fn remove_found(self: &Arc<Self>, found: Vec<(Key, Place)>) -> Result<Removed, StoreError> {
        let mut removed = Removed::default();
        for group in found.chunks(REMOVALS_PER_RECORD) {
            self.note_removed(group.to_vec())?;
            removed.payloads += group.len() as u64;
            removed.bytes += group.iter().map(|(_, place)| u64::from(place.length)).sum::<u64>();
        }
        Ok(removed)
    }

    fn note_removed(self: &Arc<Self>, removed: Vec<(Key, Place)>) -> Result<(), StoreError> {
        let note = encode_removals(removed.iter().map(|(key, place)| (*key, place.position)));
        let length = note.len() as u32;
        let (durable, is_durable) = mpsc::channel();
        let medium = self.clone();
        let appended = self.journal.append(REMOVALS, vec![note], move |position| {
            medium.index.remove(&removed, Mark { position, stream: REMOVALS }, length);
            let _ = durable.send(());
        });
        appended.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        is_durable.recv().map_err(|_| closed())
    }

    /// Whether there are segments to give back, and nobody does. Whoever is told so must do it.
    pub fn claim_reclaim(&self) -> bool {
        self.index.wasteful(&BTreeSet::new()).is_some() && !self.reclaiming.swap(true, Ordering::AcqRel)
    }

    #[cfg(test)]
    pub fn is_reclaiming(&self) -> bool {
        self.reclaiming.load(Ordering::Acquire)
    }

    /// Gives back segments that are mostly of no use.
    pub fn reclaim(self: &Arc<Self>) {
        let mut failed = BTreeSet::new();
        while let Some(segment) = self.index.wasteful(&failed) {
            let alone = self.changing.lock();
            let given_back = self.give_back(segment);
            drop(alone);
            if let Err(error) = given_back {
                tracing::error!(store = self.name, segment, %error, "the room of removed payloads cannot be given back yet");
                // A medium that does not answer would be asked for each of them.
                if matches!(error, StoreError::Unavailable(_)) {
                    break;
                }
                failed.insert(segment);
            }
        }
        self.reclaiming.store(false, Ordering::Release);
    }

    /// Copies what is of use in a full segment to the journal's end, and deletes the segment. The caller holds `changing`.
    fn give_back(self: &Arc<Self>, segment: u64) -> Result<(), StoreError> {
        if !self.has_segment(segment) {
            return Ok(());
        }
        let unavailable = |error: &dyn ToString| StoreError::Unavailable(error.to_string());
        let mut copies = Copies::new(self);
        let (mut removals, mut gone) = (Vec::new(), Vec::new());
        for record in self.records(segment)? {
            if record.stream == REMOVALS {
                removals.extend(self.removals_to_keep(segment, &record)?);
            } else if self.place(Key::from(record.stream))?.is_some_and(|place| place.position == record.position) {
                copies.add(&record)?;
            } else {
                gone.push(record);
            }
        }
        for group in removals.chunks(REMOVALS_PER_RECORD) {
            copies.append(REMOVALS, encode_removals(group.iter().copied()))?;
        }
        let copied_bytes = copies.wait_for_all()?;
        self.index.empty_segment(segment);
        // Else the mark could be in a segment that is gone, and the next start would miss what was copied.
        self.index.flush().map_err(|error| unavailable(&error))?;
        match self.object(segment) {
            Some((elsewhere, _)) => elsewhere.delete(segment)?,
            None => {
                // The file system does not overwrite what it frees.
                if self.index.condemned().contains(&segment) {
                    self.journal.blank(segment, &gone).map_err(unread)?;
                }
                self.journal.remove_segment(segment).map_err(|error| unavailable(&error))?;
            }
        }
        self.index.forget_remains(segment, gone.iter().map(|record| Key::from(record.stream)));
        let usage = self.index.forget_segment(segment).unwrap_or_default();
        tracing::debug!(store = self.name, segment, copied_bytes, bytes = usage.bytes, "a segment was given back");
        metrics::counter!("waybill_connector_reclaimed_bytes_total", "store" => self.name.clone())
            .increment(usage.bytes.saturating_sub(copied_bytes));
        Ok(())
    }

    /// Of what a record says to be removed, that which is still in other segments: without the note it would be there again in a
    /// rebuilt index.
    fn removals_to_keep(&self, segment: u64, record: &Listed) -> Result<Vec<(Key, Position)>, StoreError> {
        let note = match self.read(record) {
            Err(StoreError::Corrupt(_)) => Bytes::new(),
            note => note?,
        };
        let is_there = |at: &Position| at.segment != segment && self.has_segment(at.segment);
        Ok(removals_in(&note).filter(|(_, at)| is_there(at)).collect())
    }
}

/// Records on their way to the journal's end.
struct Copies<'a> {
    medium: &'a Arc<Medium>,
    /// Payloads that the other medium is told of before they leave their old place.
    moved: Vec<Bytes>,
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

    /// Copies a payload. One that is damaged is left out: whoever asks for it hears that it is gone, and looks elsewhere.
    fn add(&mut self, record: &Listed) -> Result<(), StoreError> {
        match self.medium.read(record) {
            Ok(payload) => self.append(record.stream, payload),
            Err(error @ StoreError::Corrupt(_)) => {
                tracing::error!(store = self.medium.name, %error, "a payload is damaged on its medium, and was dropped");
                let place = Place { position: record.position, length: record.length };
                self.medium.note_removed(vec![(Key::from(record.stream), place)])
            }
            Err(error) => Err(error),
        }
    }

    fn append(&mut self, stream: StreamId, payload: Bytes) -> Result<(), StoreError> {
        let length = payload.len() as u32;
        while self.under_way > 0 && self.under_way_bytes + u64::from(length) > COPIED_BYTES_MAX {
            self.wait_for_one()?;
        }
        loop {
            let (medium, durable) = (self.medium.clone(), self.durable.clone());
            let appended = self.medium.journal.append(stream, vec![payload.clone()], move |position| {
                if stream == REMOVALS {
                    medium.index.remove(&[], Mark { position, stream }, length);
                } else {
                    medium.index.insert(Key::from(stream), Place { position, length });
                }
                let _ = durable.send(u64::from(length));
            });
            match appended {
                Ok(()) => break,
                Err(AppendError::QueueFull { .. }) if self.under_way > 0 => self.wait_for_one()?,
                Err(error) => return Err(StoreError::Unavailable(error.to_string())),
            }
        }
        self.under_way += 1;
        self.under_way_bytes += u64::from(length);
        self.total_bytes += u64::from(length);
        if stream != REMOVALS && self.medium.elsewhere.is_some() {
            self.moved_bytes += u64::from(length);
            self.moved.push(payload);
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
            Some(elsewhere) => elsewhere.are_here_alone(moved, *self.medium.journal.segment_numbers().end()),
            None => Ok(()),
        }
    }

    fn wait_for_one(&mut self) -> Result<(), StoreError> {
        let bytes = self.are_durable.recv().map_err(|_| closed())?;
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

fn unread(error: ReadError) -> StoreError {
    match error {
        ReadError::Corrupt { .. } => StoreError::Corrupt(error.to_string()),
        ReadError::UnknownSegment { .. } | ReadError::Io { .. } => StoreError::Unavailable(error.to_string()),
    }
}

/// Says that a segment is gone without our doing.
pub(super) fn tell_lost(store: &str, segment: u64, payloads: u64) {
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

/// The payloads that a record says to be removed, and where they were.
pub(super) fn removals_in(note: &Bytes) -> impl Iterator<Item = (Key, Position)> + '_ {
    note.chunks_exact(REMOVAL_BYTES).filter_map(|removal| {
        let (key, position) = removal.split_at(16);
        Some((Key::from_bytes(key)?, Position::from_bytes(position.try_into().ok()?)))
    })
}
