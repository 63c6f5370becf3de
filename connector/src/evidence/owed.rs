//! This module keeps the signatures that we owe for stored batches, until their ledgers have them.
//!
//! The signatures are noted on disk, because the batch may be erased or deleted, and the grant revoked, before a node
//! is back from a crash. A note contains finished ledger entries, and so only offsets and hashes. It has neither
//! content nor salts, which must be destroyed with an erased payload.

use crate::store::{Notes, StoreError};
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::{Codec, LedgerEntry, LedgerId};

/// Identifies a row, which is a list of entries that were made together. Later rows have higher numbers.
pub(super) type RowId = (LedgerId, u64);

/// The owed entries in memory, as rows, and which of the rows have not been written to disk yet.
pub(super) struct Owed {
    notes: Notes,
    rows: BTreeMap<RowId, Vec<LedgerEntry>>,
    /// How many entries each ledger's rows have.
    counts: BTreeMap<LedgerId, usize>,
    unnoted: BTreeSet<RowId>,
    next_number: u64,
}

impl Owed {
    /// Loads the rows that earlier runs have noted. Calls `on_loss` if some of the notes are damaged.
    pub fn open(notes: Notes, on_loss: impl FnOnce()) -> Result<Self, StoreError> {
        let noted = notes.all::<(u64, Vec<LedgerEntry>)>()?;
        if noted.has_losses {
            on_loss();
        }
        let next_number = noted.rows.iter().map(|(_, (number, _))| number + 1).max().unwrap_or(0);
        let mut owed = Owed { next_number, ..Owed::empty(notes) };
        noted.rows.into_iter().for_each(|(ledger, (number, entries))| owed.set((ledger, number), entries));
        owed.unnoted.clear();
        Ok(owed)
    }

    /// Starts with no rows, for use when the notes cannot be read. New rows get numbers far above those of any earlier
    /// run, so the unread rows are not overwritten and remain for the next start.
    pub fn beside_unreadable(notes: Notes, now_ms: u64) -> Self {
        Owed { next_number: now_ms << 20, ..Owed::empty(notes) }
    }

    fn empty(notes: Notes) -> Self {
        Owed { notes, rows: BTreeMap::new(), counts: BTreeMap::new(), unnoted: BTreeSet::new(), next_number: 0 }
    }

    /// Allocates the id of a new row, which has no entries yet.
    pub fn new_row(&mut self, ledger: LedgerId) -> RowId {
        debug_assert!(
            !self.rows.contains_key(&(ledger, self.next_number)),
            "a new row must not replace one that is still owed"
        );
        self.next_number += 1;
        (ledger, self.next_number - 1)
    }

    /// Replaces a row's entries in memory.
    pub fn set(&mut self, row: RowId, entries: Vec<LedgerEntry>) {
        debug_assert!(row.1 < self.next_number, "a row's number must have been allocated");
        let count = self.counts.entry(row.0).or_default();
        *count += entries.len();
        *count -= self.rows.insert(row, entries).map_or(0, |earlier| earlier.len());
        self.unnoted.insert(row);
    }

    /// Forgets a row, and returns its entries. The removal of its note need not be durable, because an entry that is
    /// submitted twice does no harm.
    pub fn remove(&mut self, row: RowId) -> Vec<LedgerEntry> {
        let entries = self.rows.remove(&row).unwrap_or_default();
        let left = self.count(row.0) - entries.len();
        debug_assert_eq!(
            left > 0,
            self.of(row.0).any(|(_, entries)| !entries.is_empty()),
            "a ledger must count as owed exactly while its rows have entries"
        );
        match left {
            0 => self.counts.remove(&row.0),
            _ => self.counts.insert(row.0, left),
        };
        self.unnoted.remove(&row);
        if let Err(error) = self.notes.write_row(row.0, row.1, None) {
            tracing::debug!(ledger = %row.0, %error, "the next start will submit a receipt again");
        }
        entries
    }

    /// A ledger's rows, the oldest first.
    pub fn of(&self, ledger: LedgerId) -> impl Iterator<Item = (RowId, &[LedgerEntry])> {
        self.rows.range((ledger, 0)..=(ledger, u64::MAX)).map(|(row, entries)| (*row, &entries[..]))
    }

    /// How many entries a ledger is owed.
    pub fn count(&self, ledger: LedgerId) -> usize {
        self.counts.get(&ledger).copied().unwrap_or(0)
    }

    /// Returns the ledgers that are owed at least one entry.
    pub fn ledgers(&self) -> Vec<LedgerId> {
        self.counts.keys().copied().collect()
    }

    /// Writes the rows that have changed. If there were any, it returns the notes, which the caller must flush to make
    /// the rows durable.
    pub fn write(&mut self) -> Result<Option<Notes>, StoreError> {
        let has_changed = !self.unnoted.is_empty();
        while let Some(row) = self.unnoted.first().copied() {
            self.notes.write_row(row.0, row.1, self.rows.get(&row).map(Codec::to_bytes).as_deref())?;
            self.unnoted.remove(&row);
        }
        Ok(has_changed.then(|| self.notes.clone()))
    }
}
