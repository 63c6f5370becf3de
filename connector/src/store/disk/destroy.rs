//! This module destroys payloads' bytes in the disk store's segments.
//!
//! ```text
//! condemn their segments -> remove the payloads -> on the disk: overwrite them where they are
//!                                               -> with a bucket: reclaim the segments, however much of them is live
//! ```
//!
//! All partitions share the segments. If each destruction copied the live records, deleting a topic would copy the
//! store once for every partition. Only a bucket needs that, because an object cannot be changed in part.

use super::index::{Indexed, Key};
use super::reclaim::{Medium, unread};
use crate::store::{Removed, StoreError, unavailable};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use waybill_storage::journal::Listed;
use waybill_types::Commitment;

/// A segment that is sealed for a destruction is reclaimed if it has at most this many live bytes. Otherwise frequent
/// erasures would leave many tiny files.
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;

/// What a destruction has done.
pub(in crate::store) struct Destroyed {
    pub removed: Removed,
    /// The condemned segments, which are gone now.
    pub segments: BTreeSet<u64>,
    /// The newest segment that may have held any of the payloads.
    pub newest: u64,
}

impl Medium {
    /// Removes any of these payloads that are stored, and overwrites their bytes. The store must have no other medium.
    /// After a failure or a crash, the next call finishes the work.
    pub fn overwrite(self: &Arc<Self>, commitments: &[Commitment]) -> Result<Removed, StoreError> {
        debug_assert!(!self.has_other_medium(), "an object may have a copy of the bytes");
        let _alone = self.changing.lock();
        // We do not know which payloads an interrupted destruction was after, so its segments go whole.
        let mut reclaimed = self.index.condemned();
        let found = self.find(commitments)?;
        self.condemn(commitments, &found)?;
        let condemned = self.index.condemned();
        let newest = *self.journal.segment_numbers().end();
        // Recovery would take an overwritten record in the newest segment for damage.
        if condemned.contains(&newest) {
            self.seal()?;
        }
        let removed = self.remove_found(found)?;
        for sealed in condemned.range(newest..) {
            match self.index.live_bytes(*sealed) <= SMALL_SEGMENT_BYTES {
                true => _ = reclaimed.insert(*sealed),
                false => self.journal.trim(*sealed).map_err(unread)?,
            }
        }
        let keys = commitments.iter().map(Key::from).collect();
        for segment in &condemned {
            match reclaimed.contains(segment) {
                true => self.reclaim_segment(*segment)?,
                false => self.overwrite_in(*segment, &keys)?,
            }
        }
        self.index.clear_condemned(&condemned);
        Ok(removed)
    }

    /// Overwrites a full segment's copies of these removed payloads.
    fn overwrite_in(self: &Arc<Self>, segment: u64, keys: &HashSet<Key>) -> Result<(), StoreError> {
        if !self.has_segment(segment) {
            return Ok(());
        }
        let mut dead = Vec::new();
        let mut stored_again = HashSet::new();
        for record in self.journal.records(segment).map_err(unread)? {
            let key = Key::from(record.stream);
            // The bytes behind a damaged header may be those of any payload.
            if !keys.contains(&key) && !record.is_unreadable() {
                continue;
            }
            match self.place(key)? {
                Some(place) if place.position == record.position => _ = stored_again.insert(key),
                _ => dead.push(record),
            }
        }
        // No removal record names the first copy of a payload that was stored twice, so a rebuilt index could list it.
        self.note_dead(&dead)?;
        self.journal.blank(segment, &dead).map_err(unread)?;
        let key_of = |record: &Listed| Key::from(record.stream);
        self.index.forget_remains(segment, dead.iter().map(key_of).filter(|key| !stored_again.contains(key)));
        Ok(())
    }

    /// Removes any of these payloads that are stored, and reclaims every segment that has their bytes. Segments stay
    /// [condemned](super::index::Index::condemned) until the caller confirms that no copy is left. After a failure, the
    /// next call continues the work. If `seals` is set, the newest segment is sealed even if it holds none of the
    /// payloads.
    pub fn destroy(self: &Arc<Self>, commitments: &[Commitment], seals: bool) -> Result<Destroyed, StoreError> {
        let _alone = self.changing.lock();
        let found = self.find(commitments)?;
        let has_any = self.condemn(commitments, &found)?;
        let condemned = self.index.condemned();
        // A bucket may hold recent copies of the newest segment's payloads. They are deleted once it is sealed and
        // moved.
        if seals || has_any || condemned.contains(self.journal.segment_numbers().end()) {
            self.seal()?;
        }
        let newest = self.journal.segment_numbers().end() - 1;
        let removed = self.remove_found(found)?;
        condemned.iter().try_for_each(|segment| self.reclaim_segment(*segment))?;
        Ok(Destroyed { removed, segments: condemned, newest })
    }

    /// Continues failed destructions in the segments that have left the disk. The segments stay condemned until a
    /// destruction is confirmed.
    pub fn reclaim_condemned_objects(self: &Arc<Self>) -> Result<(), StoreError> {
        let _alone = self.changing.lock();
        let mut objects = self.index.condemned().into_iter().filter(|segment| self.index.object(*segment).is_some());
        objects.try_for_each(|segment| self.reclaim_segment(segment))
    }

    /// Condemns the segments that have bytes of these payloads, and returns whether there are any.
    fn condemn(&self, commitments: &[Commitment], found: &[Indexed]) -> Result<bool, StoreError> {
        let mut segments: BTreeSet<_> = found.iter().map(|found| found.place.position.segment).collect();
        for key in commitments.iter().map(Key::from) {
            let remains = self.index.remains(key).map_err(unavailable)?;
            segments.extend(remains.into_iter().filter(|segment| self.has_segment(*segment)));
        }
        let has_any = !segments.is_empty();
        self.index.condemn(segments).map_err(unavailable)?;
        Ok(has_any)
    }
}
