//! Small files that are what they were or what they are to be, whenever the machine stops: keys, notes, agreements. And the room on
//! the disk for the large ones.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Its owner alone.
    Owner,
    /// Whoever the system lets.
    All,
}

/// Writes a file anew. When this returns, it is durable; if it fails, the file is as it was.
pub fn replace(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    let mut making = path.as_os_str().to_owned();
    making.push(".new");
    // One that is left of an earlier attempt may be another user's, or have other rights.
    match fs::remove_file(&making) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mode = if readers == Readers::Owner { 0o600 } else { 0o644 };
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&making)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&making, path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

/// The room on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// What the disk holds in all.
    pub total_bytes: u64,
    /// What may still be written, by who is not root.
    pub usable_bytes: u64,
}

impl DiskSpace {
    /// On the disk that has this directory.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Ok(DiskSpace { total_bytes: bytes(disk.f_blocks), usable_bytes: bytes(disk.f_bavail) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_is_replaced_as_a_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("root.pk8");
        replace(&path, b"first", Readers::Owner).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        // Of an attempt that was interrupted.
        fs::write(dir.path().join("root.pk8.new"), b"sec").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"first");
        replace(&path, b"second", Readers::Owner).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        // What stands in the way cannot be replaced.
        fs::create_dir(dir.path().join("root.pk8.new")).unwrap();
        assert!(replace(&path, b"third", Readers::Owner).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"second");
    }
}
