//! The signatures that we owe: ledger entries for batches that are stored here, until their ledgers have them.
//!
//! They are noted on disk, because the batch may be erased or deleted and the grant revoked before a node is back from
//! a crash. A note has finished entries, and so only offsets and hashes: neither content nor salts, which must go with
//! an erased payload.

use crate::store::{Notes, StoreError};
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::{Codec, LedgerEntry, LedgerId};

/// Names the entries that were made together. Numbers ascend.
pub(super) type RowId = (LedgerId, u64);

/// The rows in memory, and which of them the notes lack.
pub(super) struct Owed {
    notes: Notes,
    rows: BTreeMap<RowId, Vec<LedgerEntry>>,
    /// How many entries each ledger's rows have.
    counts: BTreeMap<LedgerId, usize>,
    unnoted: BTreeSet<RowId>,
    next_number: u64,
}

impl Owed {
    /// Begins with what earlier runs have noted. Calls `on_loss` if some of that is damaged.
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

    /// For notes that cannot be read. Its numbers are far from those of any earlier run, whose rows so stay for the
    /// next start.
    pub fn beside_unreadable(notes: Notes, now_ms: u64) -> Self {
        Owed { next_number: now_ms << 20, ..Owed::empty(notes) }
    }

    fn empty(notes: Notes) -> Self {
        Owed { notes, rows: BTreeMap::new(), counts: BTreeMap::new(), unnoted: BTreeSet::new(), next_number: 0 }
    }

    /// Names a row that has no entries yet.
    pub fn new_row(&mut self, ledger: LedgerId) -> RowId {
        self.next_number += 1;
        (ledger, self.next_number - 1)
    }

    /// Replaces a row's entries in memory.
    pub fn set(&mut self, row: RowId, entries: Vec<LedgerEntry>) {
        let count = self.counts.entry(row.0).or_default();
        *count += entries.len();
        *count -= self.rows.insert(row, entries).map_or(0, |earlier| earlier.len());
        self.unnoted.insert(row);
    }

    /// Forgets a row. Its note need not go durably, since a ledger that gets an entry twice takes no harm.
    pub fn remove(&mut self, row: RowId) -> Vec<LedgerEntry> {
        let entries = self.rows.remove(&row).unwrap_or_default();
        let left = self.count(row.0) - entries.len();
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

    /// The ledgers that are owed any.
    pub fn ledgers(&self) -> Vec<LedgerId> {
        self.counts.keys().copied().collect()
    }

    /// Writes the rows that have changed. Returns the notes if there were any: they are durable once they are flushed.
    pub fn write(&mut self) -> Result<Option<Notes>, StoreError> {
        let has_changed = !self.unnoted.is_empty();
        while let Some(row) = self.unnoted.first().copied() {
            self.notes.write_row(row.0, row.1, self.rows.get(&row).map(Codec::to_bytes).as_deref())?;
            self.unnoted.remove(&row);
        }
        Ok(has_changed.then(|| self.notes.clone()))
    }
}
