//! Checks that a destination is still the one that has the node's backup.
//!
//! The folder of a disk that is not mounted is a folder on the system disk. Device numbers and file systems' ids cannot
//! show that, because many change with a reboot, and all with rotating disks. Two things do not change:
//!
//! - **where the folder's file system is mounted,** such as `/mnt/backup`. It becomes `/` when the disk is missing.
//! - **that the destination has a backup.** Each of several rotating disks has one, once the operator has agreed to it.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use waybill_types::calendar::utc;

const REMEDY: &str = "Mount its disk, and run this again. If it is a new disk, or was changed on purpose, run `waybill backup` \
                      for it once with --new-destination";

/// What a node remembers of its last backup in a destination.
#[derive(Clone, Debug)]
pub struct Remembered {
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// Where the folder's file system was mounted. `None` for a bucket, and if release 0.4 wrote the backup.
    pub mount: Option<String>,
}

/// What a destination is like now.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// Whether it has the index of a finished backup, readable or not.
    pub has_backup: bool,
    /// The moment that this backup shows, if its index can be read.
    pub time_ms: Option<u64>,
    /// `None` for a bucket.
    pub mount: Option<String>,
}

/// How a destination differs from the one that the node remembers. The text continues the destination's address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Changed {
    /// The folder is on a file system that is mounted elsewhere.
    #[error("was on the file system at {before}, and is now on that at {now}. {REMEDY}")]
    FileSystem {
        /// The mount point at the last backup.
        before: String,
        /// The mount point now.
        now: String,
    },
    /// The destination lacks the backup of this moment.
    #[error("no longer has the backup of {}. {REMEDY}", utc(*.0))]
    LostBackup(u64),
}

/// Compares a destination with what the node remembers of it.
pub(super) fn compare(remembered: &Remembered, found: &Found) -> Result<(), Changed> {
    match (&remembered.mount, &found.mount) {
        (Some(before), Some(now)) if before != now => {
            Err(Changed::FileSystem { before: before.clone(), now: now.clone() })
        }
        _ if !found.has_backup => Err(Changed::LostBackup(remembered.time_ms)),
        // Release 0.4 noted no mount, and may once have left a backup on the system disk, below the mount point.
        (None, Some(now)) if now == "/" && found.time_ms.is_some_and(|time_ms| time_ms < remembered.time_ms) => {
            Err(Changed::LostBackup(remembered.time_ms))
        }
        _ => Ok(()),
    }
}

/// Returns a folder's absolute path without links. The folder need not exist, as when its disk is not mounted.
pub(super) fn resolve(folder: &Path) -> io::Result<PathBuf> {
    let folder = std::path::absolute(folder)?;
    let existing =
        folder.ancestors().find_map(|above| Some((above.canonicalize().ok()?, folder.strip_prefix(above).ok()?)));
    Ok(existing.map_or_else(|| folder.clone(), |(real, rest)| real.components().chain(rest.components()).collect()))
}

/// Returns the topmost folder that is on the same file system as `folder`. Unlike the list of mounts, that is the same
/// in a shell and in a systemd unit that mounts the folder on itself, as those of release 0.4 do.
pub(super) fn mount_of(folder: &Path) -> io::Result<String> {
    let folder = resolve(folder)?;
    let mut top: Option<(&Path, u64)> = None;
    for above in folder.ancestors() {
        let device = match above.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found?.dev(),
        };
        if top.is_some_and(|(_, below)| below != device) {
            break;
        }
        top = Some((above, device));
    }
    Ok(top.map_or(Path::new("/"), |(top, _)| top).display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_is_refused_if_its_mount_has_changed_or_its_backup_is_gone() {
        let moved = |before: &str, now: &str| Err(Changed::FileSystem { before: before.into(), now: now.into() });
        let lost = || Err(Changed::LostBackup(9));
        for (case, before, now, backup_ms, expected) in [
            ("the same disk", Some("/mnt"), Some("/mnt"), Some(9), Ok(())),
            ("another of the rotating disks", Some("/mnt"), Some("/mnt"), Some(2), Ok(())),
            ("a new disk", Some("/mnt"), Some("/mnt"), None, lost()),
            ("no disk", Some("/mnt"), Some("/"), None, moved("/mnt", "/")),
            ("no disk, and a stray backup", Some("/mnt"), Some("/"), Some(2), moved("/mnt", "/")),
            ("a disk over the folder", Some("/"), Some("/mnt"), Some(2), moved("/", "/mnt")),
            ("after 0.4, the same disk", None, Some("/mnt"), Some(9), Ok(())),
            ("after 0.4, a rotating disk", None, Some("/mnt"), Some(2), Ok(())),
            ("after 0.4, the system disk as before", None, Some("/"), Some(9), Ok(())),
            ("after 0.4, no disk", None, Some("/"), None, lost()),
            ("after 0.4, no disk and a stray backup", None, Some("/"), Some(2), lost()),
            ("a bucket", None, None, Some(9), Ok(())),
            ("an emptied bucket", None, None, None, lost()),
        ] {
            let remembered = Remembered { time_ms: 9, mount: before.map(String::from) };
            let found = Found { has_backup: backup_ms.is_some(), time_ms: backup_ms, mount: now.map(String::from) };
            assert_eq!(compare(&remembered, &found), expected, "{case}");
        }
    }

    #[test]
    fn a_folder_has_the_same_path_and_mount_whether_or_not_it_exists() {
        let dir = tempfile::tempdir().unwrap();
        let real = dir.path().canonicalize().unwrap();
        std::os::unix::fs::symlink(&real, real.join("link")).unwrap();
        let folder = real.join("link/backup/acme/");
        let absent = (resolve(&folder).unwrap().display().to_string(), mount_of(&folder).unwrap());
        std::fs::create_dir_all(&folder).unwrap();
        assert_eq!(absent, (folder.canonicalize().unwrap().display().to_string(), mount_of(&folder).unwrap()));
        assert_eq!(mount_of(Path::new("/proc/sys/absent")).unwrap(), "/proc");
    }
}
