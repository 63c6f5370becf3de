//! This module has helpers for databases of derived state.
//!
//! Damage to such a database loses no data: it only costs the time to rebuild it.

use std::fs;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// Runs `open` and turns a panic into an error. sled panics on most kinds of damage.
pub fn open<T, E: From<sled::Error>>(open: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let damaged = || sled::Error::ReportableBug("the database is damaged, and sled panicked".into());
    catching(open).unwrap_or_else(|| Err(damaged().into()))
}

/// The result of `open`, or `None` if it panics.
pub(crate) fn catching<T>(open: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(open)).ok()
}

/// Whether the error means that the database's content is damaged. Otherwise another process may have it open, or the
/// disk may be failing, and the database must stay where it is.
pub fn is_damage(error: &sled::Error) -> bool {
    !matches!(error, sled::Error::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof)
}

/// Renames the directory of a damaged database and returns the new path. Deletes any directory that was put aside
/// earlier.
pub fn put_aside(dir: &Path) -> io::Result<PathBuf> {
    let aside = dir.with_extension("broken");
    crate::files::remove_dir(&aside)?;
    fs::rename(dir, &aside)?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_with_a_flipped_bit_opens_or_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let whole = dir.path().join("whole");
        // Use a separate directory each time: the threads of a database that panicked may still be writing to it.
        let damaged = |eighth: usize| dir.path().join(format!("damaged-{eighth}"));
        let database = sled::open(&whole).unwrap();
        for number in 0..10_000_u32 {
            database.insert(number.to_be_bytes(), vec![number as u8; 300]).unwrap();
        }
        database.flush().unwrap();
        drop(database);
        let bytes = fs::read(whole.join("db")).unwrap();
        let outcomes = (1..=8).map(|eighth| {
            let damaged = damaged(eighth);
            fs::create_dir(&damaged).unwrap();
            fs::copy(whole.join("conf"), damaged.join("conf")).unwrap();
            let at = bytes.len() * eighth / 9;
            let mut bytes = bytes.clone();
            bytes[at] ^= 0x10;
            fs::write(damaged.join("db"), bytes).unwrap();
            open(|| sled::open(&damaged)).map(drop)
        });
        let outcomes: Vec<_> = outcomes.collect();
        let panicked = |outcome: &Result<(), sled::Error>| matches!(outcome, Err(sled::Error::ReportableBug(_)));
        assert!(outcomes.iter().any(panicked), "no bit was one at which sled panics: {outcomes:?}");
        let damaged = damaged(1);
        let aside = put_aside(&damaged).unwrap();
        assert!(aside.exists() && !damaged.exists());
        assert!(sled::open(&damaged).unwrap().is_empty());
        put_aside(&damaged).unwrap();
    }
}
