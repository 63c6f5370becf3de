//! This module keeps disk space free for the index and the ledgers, without which the node stops.
//!
//! Copies of partners' batches must leave more space free than the organisation's own payloads, so they are refused
//! well before its own writes are.

use crate::store::StoreError;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use waybill_storage::files::DiskSpace;

/// How often free space is checked. Payloads written within this interval cannot use up the reserve.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Partners' copies leave a tenth of the disk free for our own writes, within these bounds. The lower bound is three
/// segments.
const OWN_BYTES_MIN: u64 = 192 << 20;
const OWN_BYTES_MAX: u64 = 2 << 30;
/// A partner must also leave free a quarter of the bytes that it already has here. The largest partner is therefore
/// stopped first, and the others can continue.
const LEFT_FREE_FRACTION: u64 = 4;

/// Refuses payloads while free disk space is below the reserve.
#[derive(Debug)]
pub(super) struct Reserve {
    dir: PathBuf,
    bytes: u64,
    looked: Mutex<Option<(Instant, Option<DiskSpace>)>>,
}

impl Reserve {
    pub fn new(dir: &Path, bytes: u64) -> Self {
        Reserve { dir: dir.to_owned(), bytes, looked: Mutex::default() }
    }

    /// Checks whether a payload may be stored.
    pub fn check(&self) -> Result<(), StoreError> {
        match self.space() {
            Some(DiskSpace { usable_bytes, .. }) if usable_bytes < self.bytes => {
                let dir = self.dir.display();
                let reserved = self.bytes;
                let reason =
                    format!("the disk of {dir} is full: {usable_bytes} bytes are left, and {reserved} reserved");
                Err(StoreError::Unavailable(reason))
            }
            _ => Ok(()),
        }
    }

    /// See [`Store::room_for_copies`](crate::store::Store::room_for_copies).
    pub fn room_for_copies(&self, stored_bytes: u64) -> u64 {
        self.space().map_or(u64::MAX, |space| room_for_copies(space, self.bytes, stored_bytes))
    }

    /// Returns the disk's free space, or `None` if it cannot be measured. The write itself then reports the problem.
    fn space(&self) -> Option<DiskSpace> {
        let mut looked = self.looked.lock();
        looked.take_if(|(at, _)| at.elapsed() >= LOOK_EVERY);
        looked.get_or_insert_with(|| (Instant::now(), DiskSpace::of(&self.dir).ok())).1
    }
}

fn room_for_copies(space: DiskSpace, reserved_bytes: u64, stored_bytes: u64) -> u64 {
    let own_bytes = (space.total_bytes / 10).clamp(OWN_BYTES_MIN, OWN_BYTES_MAX);
    space.usable_bytes.saturating_sub(reserved_bytes).saturating_sub(own_bytes + stored_bytes / LEFT_FREE_FRACTION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_partner_stops_first_and_all_stop_before_our_own_writes() {
        let room = |free_gib: u64, stored_gib: u64| {
            room_for_copies(
                DiskSpace { total_bytes: 100 << 30, usable_bytes: free_gib << 30 },
                1 << 30,
                stored_gib << 30,
            ) >> 30
        };
        assert_eq!([room(100, 0), room(20, 76), room(20, 4), room(3, 0)], [97, 0, 16, 0]);
    }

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
