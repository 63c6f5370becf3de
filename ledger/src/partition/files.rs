//! Reads the files of a topic, and finds out which of them have been dropped.
//!
//! Stored batch entries never change, so a file's status is looked up when its batches are read. Uploads are listed in
//! the state machine's state, each dropped file has a row in the archive, and all other files are complete.

use super::{BatchEntry, ReadError, Reader, Withheld};
use crate::keys::Key;
use crate::pages::{PAGE_SIZE, Pages};
use crate::state_machine::{UploadStage, Uploads};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::files::DropReason;
use waybill_types::{Codec, Height, Offset, OrgId, codec_struct};

/// [`Reader::drops_after`] stops reading the archive after the block that brings its result to this many drops.
const DROPS_AT_ONCE: usize = 4096;
/// A search for pieces starts by reading this many entries, and doubles the number with each step. It starts small
/// because most files have only two pieces.
const STEP_MIN: usize = 4;
/// The drops of files that are closer together than this are read in one scan of the archive.
const NEARBY_OFFSETS: Offset = 1024;

/// One file of a recorded [`DropFiles`](waybill_types::files::DropFiles).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// The dropped file, identified by its first offset.
    pub file: Offset,
    /// Why the file was dropped.
    pub reason: DropReason,
    /// The organisation that dropped the file. `None` if that was the topic's owner.
    pub by: Option<OrgId>,
    /// The height of the block that recorded the drop.
    pub height: Height,
    pub(super) leaf_index: u64,
}
codec_struct!(Dropped { file, reason, by, height, leaf_index });

impl Dropped {
    /// Whether the drop applies to a file from `sender`. The owner may drop any file, and other organisations only
    /// their own.
    pub fn counts_for(&self, sender: &OrgId) -> bool {
        self.by.as_ref().is_none_or(|by| by == sender)
    }
}

/// An iterator over the batches of some files, in offset order, a page at a time. A page may be empty.
#[derive(Debug)]
pub struct Pieces {
    reader: Reader,
    /// The files whose manifests the search has not reached yet.
    files: BTreeSet<Offset>,
    pages: Pages<'static>,
    through: Height,
}

impl Iterator for Pieces {
    type Item = Result<Vec<Arc<BatchEntry>>, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pages.skip_to(*self.files.first()?);
        let mut entries = match self.pages.next()? {
            Ok(entries) => entries,
            Err(error) => return Some(Err(error)),
        };
        entries.retain(|entry| entry.height <= self.through);
        if entries.is_empty() {
            return None;
        }
        entries.retain(|entry| {
            if entry.file() != Some(entry.base_offset) {
                // No file begins at this offset, so stop searching for one. A drop can name any offset.
                self.files.remove(&entry.base_offset);
            }
            entry
                .file()
                .is_some_and(|it| if entry.is_manifest() { self.files.remove(&it) } else { self.files.contains(&it) })
        });
        Some(self.reader.as_of_now(entries))
    }
}

impl Reader {
    /// Whether the topic carries files.
    pub fn has_files(&self) -> bool {
        self.shared.overlay.read().config.as_ref().is_some_and(|config| config.has_files)
    }

    /// The files that are not complete.
    pub fn uploads(&self) -> Uploads {
        self.shared.overlay.read().uploads.clone()
    }

    /// Returns the batches that these files had by the end of the block at height `through`.
    pub fn pieces(&self, files: impl IntoIterator<Item = Offset>, through: Height) -> Pieces {
        let pages = self.pages_as_sent(..).growing(STEP_MIN, PAGE_SIZE);
        Pieces { reader: self.clone(), files: files.into_iter().collect(), pages, through }
    }

    /// Returns the next drops recorded above `height`, in order and in whole blocks. The result is empty only if there
    /// are no more drops.
    pub fn drops_after(&self, height: Height) -> Result<Vec<Dropped>, ReadError> {
        // Read memory first, so that a row moving to the archive is not missed.
        let recent: Vec<_> = {
            let overlay = self.shared.overlay.read();
            if overlay.uploads.newest_drop() <= height {
                return Ok(Vec::new());
            }
            overlay.drops.iter().filter(|dropped| dropped.height > height).cloned().collect()
        };
        let mut drops = Vec::<Dropped>::new();
        let key = |height| Key::Drops(self.ledger(), height).encode();
        for row in self.shared.archive.range(key(height + 1)..=key(Height::MAX)) {
            drops.extend(decode::<Vec<_>>(&row?.1)?);
            if drops.len() >= DROPS_AT_ONCE {
                return Ok(drops);
            }
        }
        let stored = drops.last().map_or(0, |last| last.height);
        drops.extend(recent.into_iter().filter(|dropped| dropped.height > stored));
        Ok(drops)
    }

    /// Marks the entries whose files have been dropped, erased, quarantined or rejected.
    pub(super) fn with_files(&self, mut entries: Vec<Arc<BatchEntry>>) -> Result<Vec<Arc<BatchEntry>>, ReadError> {
        if entries.iter().all(|entry| entry.send.piece.is_none()) {
            return Ok(entries);
        }
        let mut drops: BTreeMap<_, _> = entries.iter().filter_map(|entry| Some((entry.file()?, Vec::new()))).collect();
        let files: Vec<_> = drops.keys().copied().collect();
        let mut add = |dropped: &Dropped| _ = drops.get_mut(&dropped.file).map(|of_file| of_file.push(dropped.clone()));
        let (uploads, log_start, has_contract) = {
            let overlay = self.shared.overlay.read();
            overlay.drops.iter().for_each(&mut add);
            let has_contract = overlay.config.as_ref().is_some_and(|config| config.conditions.contract.is_some());
            (overlay.uploads.clone(), overlay.log_start, has_contract)
        };
        if uploads.newest_drop() >= entries[0].height {
            let key = |file, leaf| Key::Dropped(self.ledger(), file, leaf).encode();
            for near in files.chunk_by(|before, after| after - before < NEARBY_OFFSETS) {
                for row in self.shared.archive.range(key(near[0], 0)..=key(near[near.len() - 1], u64::MAX)) {
                    add(&decode(&row?.1)?);
                }
            }
        }
        let erasures = self.erasures();
        for entry in &mut entries {
            let Some(file) = entry.file() else { continue };
            let valid = drops[&file].iter().filter(|dropped| dropped.counts_for(&entry.sender));
            let first = valid.min_by_key(|dropped| (dropped.reason != DropReason::Erased, dropped.leaf_index));
            if let Some(reason) = first.map(|it| it.reason).or((file < log_start).then_some(DropReason::Expired)) {
                Arc::make_mut(entry).dropped = Some(reason);
            }
            if erasures.overlapping(None, entry.base_offset, entry.last_offset()).iter().any(|erasure| erasure.is_own())
            {
                Arc::make_mut(entry).dropped = Some(DropReason::Erased);
            }
            let withheld = match uploads.get(file).map(|upload| upload.stage) {
                _ if entry.is_discarded() => Withheld::Rejected,
                Some(UploadStage::Rejected) => Withheld::Rejected,
                Some(UploadStage::Quarantined(_)) => Withheld::Quarantined,
                Some(UploadStage::Open) if has_contract => Withheld::Quarantined,
                Some(UploadStage::Open) | None => continue,
            };
            Arc::make_mut(entry).withheld = Some(withheld);
        }
        Ok(entries)
    }
}

fn decode<T: Codec>(row: &[u8]) -> Result<T, ReadError> {
    T::from_bytes(&Bytes::copy_from_slice(row)).map_err(|_| ReadError::Corrupt("a dropped file"))
}
