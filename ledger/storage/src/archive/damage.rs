//! This module finds and repairs damage to the archive.
//!
//! Where damage cannot be repaired, it salvages the rows around it.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::Path;

use super::{Archive, CACHE_BYTES, GATHER, Resources};
use crate::parity::{self, Condition, Protected};
use crate::table::{DAMAGED_MARKER, Table, TableError};

impl Archive {
    /// Opens an archive that [`open`](Self::open) refuses, so that its [readable rows](Self::readable_rows) can be
    /// salvaged.
    pub fn open_damaged(dir: &Path) -> Result<Self, TableError> {
        Self::of(Table::open_after(dir, &Resources::new(CACHE_BYTES), || Ok(true))?, dir, GATHER)
    }

    /// Returns whether damage has been found and not repaired. The next attempt to open the archive then fails.
    pub fn is_damaged(&self) -> bool {
        self.0.table.is_damaged()
    }

    /// The files that have rows.
    pub fn files(&self) -> Result<Vec<Protected>, TableError> {
        Ok(self.0.table.with_files(parity::list)?.into_iter().filter(|file| file.has_rows).collect())
    }

    /// Checks and repairs one of the archive's files. Flushes wait until it is done.
    pub fn check(&self, file: &Protected) -> Result<Condition, TableError> {
        self.0.table.with_files(|dir| match file.check(!self.is_damaged())? {
            Condition::Damaged => File::create(dir.join(DAMAGED_MARKER)).map(|_| Condition::Damaged),
            condition => Ok(condition),
        })
    }

    /// Checks and repairs all files at once.
    pub fn repair(&self) -> Result<Condition, TableError> {
        self.0.table.with_files(|dir| repair(dir, true))
    }

    /// Visits every row that can be read, and returns the ranges of keys in which rows may be lost.
    pub fn readable_rows(&self, visit: &mut dyn FnMut(&[u8], &[u8])) -> Vec<Range<Vec<u8>>> {
        let mut holes = Vec::new();
        let mut next = Vec::new();
        loop {
            let mut rows = self.range(next.clone()..);
            loop {
                let Some(row) = rows.next() else { return holes };
                let Ok((key, value)) = row else { break };
                visit(&key, &value);
                next = [&key[..], &[0]].concat();
            }
            // A damaged block does not say which keys it had. Jump further and further ahead until reading works again,
            // and then read backwards from there to find the end of the hole.
            let is_readable = |from: &Vec<u8>| self.range(from.clone()..).next().is_none_or(|row| row.is_ok());
            let resumed = keys_after(&next).find(is_readable);
            let mut hole = next..resumed.clone().unwrap_or_else(|| vec![u8::MAX; 64]);
            for (key, value) in self.range(hole.clone()).rev().map_while(Result::ok) {
                visit(&key, &value);
                hole.end = key.to_vec();
            }
            holes.push(hole);
            let Some(resumed) = resumed else { return holes };
            next = resumed;
        }
    }
}

/// Returns ascending keys after `key`, which share ever shorter prefixes with it and so lie ever further ahead.
fn keys_after(key: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..key.len().max(1)).rev().flat_map(move |length| {
        let bytes = [1, 16, 128].into_iter().filter_map(move |step| key.get(length).unwrap_or(&0).checked_add(step));
        bytes.map(move |byte| [&key[..length], &[byte]].concat())
    })
}

/// Opens the archive's table, repairing its files if necessary. The large files with rows are checked only after a sign
/// of damage, since a check reads them whole.
pub(super) fn open_repairing(dir: &Path) -> Result<Table, TableError> {
    let open = |checks_rows| {
        let is_fit = || repair(dir, checks_rows).map(|_| !dir.join(DAMAGED_MARKER).exists());
        Table::open_after(dir, &Resources::new(CACHE_BYTES), is_fit)
    };
    let table = open(false).or_else(|_| open(true))?;
    update_parity(&table);
    Ok(table)
}

pub(super) fn flush_with_parity(table: &Table) -> Result<(), TableError> {
    table.flush()?;
    // Only log a failure here. The rows are already durable, and a full disk must not make the flush look as if it had
    // failed.
    if let Err(error) = table.shrink() {
        tracing::warn!(%error, "the space of deleted rows cannot be reclaimed yet");
    }
    update_parity(table);
    Ok(())
}

fn update_parity(table: &Table) {
    if let Err(error) = table.with_files(parity::update) {
        tracing::warn!(%error, "some files of the archive have no parity yet");
    }
}

fn repair(dir: &Path, checks_rows: bool) -> io::Result<Condition> {
    let mut worst = Condition::Intact;
    for file in parity::list(dir)?.iter().filter(|file| checks_rows || !file.has_rows) {
        worst = worst.max(file.check(false)?);
    }
    let marker = dir.join(DAMAGED_MARKER);
    match worst {
        Condition::Damaged => drop(File::create(marker)?),
        Condition::Repaired if checks_rows && marker.exists() => fs::remove_file(marker)?,
        Condition::Repaired | Condition::Intact => {}
    }
    Ok(worst)
}
