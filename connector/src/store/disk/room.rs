//! Disk space that payloads must leave free for the index and for the ledgers, without which the node stops.

use crate::store::StoreError;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use waybill_ledger::files::DiskSpace;

/// How often free space is checked. Payloads written within this interval cannot use up the reserve.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Refuses payloads while free disk space is below the reserve.
#[derive(Debug)]
pub(super) struct Reserve {
    dir: PathBuf,
    bytes: u64,
    looked: Mutex<Option<(Instant, Result<(), StoreError>)>>,
}

impl Reserve {
    pub fn new(dir: &Path, bytes: u64) -> Self {
        Reserve { dir: dir.to_owned(), bytes, looked: Mutex::default() }
    }

    /// Checks whether a payload may be stored.
    pub fn check(&self) -> Result<(), StoreError> {
        let mut looked = self.looked.lock();
        match &*looked {
            Some((at, found)) if at.elapsed() < LOOK_EVERY => found.clone(),
            _ => looked.insert((Instant::now(), self.look())).1.clone(),
        }
    }

    fn look(&self) -> Result<(), StoreError> {
        match DiskSpace::of(&self.dir) {
            Ok(DiskSpace { usable_bytes, .. }) if usable_bytes < self.bytes => {
                let (dir, reserved) = (self.dir.display(), self.bytes);
                let reason =
                    format!("the disk of {dir} is full: {usable_bytes} bytes are left, and {reserved} reserved");
                Err(StoreError::Unavailable(reason))
            }
            Ok(_) => Ok(()),
            // Let the write itself report the problem.
            Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_refused_while_less_is_left_than_reserved() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Reserve::new(dir.path(), 0).check(), Ok(()));
        let Err(StoreError::Unavailable(reason)) = Reserve::new(dir.path(), u64::MAX).check() else {
            panic!("no disk has so much room")
        };
        assert!(reason.contains("is full"), "{reason}");
    }
}
