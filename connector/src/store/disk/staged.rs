//! `Staged` is a table whose new rows wait in a list until the table is next used.
//!
//! Producers wait while the journal's thread indexes their payloads. Inserting a row into the table's skip list takes
//! several microseconds, but less when many rows are inserted together in sorted order.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_storage::table::{Change, Table};

/// The number of waiting rows that justifies a background task. Inserting them takes about a millisecond.
const ROWS_DUE: usize = 384;
/// The number of waiting rows at which the caller that adds more must write them to the table itself.
const ROWS_MAX: usize = 16_384;
/// About what a row of the index takes in memory.
const ROW_BYTES: u64 = 128;

#[derive(Debug)]
pub(super) struct Staged {
    table: Table,
    waiting: Mutex<Vec<Change>>,
    /// Held while rows are on their way from the list to the table.
    writing: Mutex<()>,
    is_claimed: AtomicBool,
}

impl Staged {
    pub fn new(table: Table) -> Self {
        Staged { table, waiting: Mutex::default(), writing: Mutex::default(), is_claimed: AtomicBool::new(false) }
    }

    /// Adds rows, which every later use of the [table](Self::table) sees.
    pub fn add(&self, rows: impl IntoIterator<Item = Change>) {
        let mut waiting = self.waiting.lock();
        waiting.extend(rows);
        if waiting.len() >= ROWS_MAX {
            drop(waiting);
            self.table();
        }
    }

    /// Returns true, to one caller only, when enough rows are waiting. That caller should then arrange for
    /// [table](Self::table) to be called, which writes them.
    pub fn claim(&self) -> bool {
        self.waiting.lock().len() >= ROWS_DUE && !self.is_claimed.swap(true, Ordering::Relaxed)
    }

    /// Writes all waiting rows to the table, and returns the table.
    pub fn table(&self) -> &Table {
        let _alone = self.writing.lock();
        let mut rows = std::mem::take(&mut *self.waiting.lock());
        self.is_claimed.store(false, Ordering::Relaxed);
        if !rows.is_empty() {
            // If a key has several rows, keep only the newest.
            rows.reverse();
            rows.sort_by(|left, right| left.0.cmp(&right.0));
            rows.dedup_by(|older, newer| older.0 == newer.0);
            self.table.write(rows);
        }
        &self.table
    }

    /// Like [`Table::memory_bytes`], with the rows that wait.
    pub fn memory_bytes(&self) -> u64 {
        self.table.memory_bytes() + self.waiting.lock().len() as u64 * ROW_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_storage::table::Resources;

    #[test]
    fn rows_take_effect_in_the_order_in_which_they_were_added_or_written() {
        let dir = tempfile::tempdir().unwrap();
        let staged = Staged::new(Table::open(dir.path(), &Resources::new(1 << 20)).unwrap());
        staged.add([(2, 1), (1, 1), (2, 2), (3, 1)].map(|(key, value)| (vec![key], Some(vec![value]))));
        assert!(staged.memory_bytes() > 0);
        staged.table().write([(vec![1], None), (vec![3], None)]);
        staged.add([(vec![3], Some(vec![3]))]);
        let values = [1, 2, 3].map(|key| staged.table().get(&[key]).unwrap().map(|value| value[0]));
        assert_eq!(values, [None, Some(2), Some(3)]);
    }
}
