//! This module replaces small files atomically, such as keys and the genesis.
//!
//! It also measures the free disk space.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::fault::{Cause, Fault};

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Only its owner.
    Owner,
    /// Everyone, subject to the umask.
    All,
}

/// Replaces a file atomically. On success the new content is durable; on failure the file is unchanged.
pub fn replace(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    replace_checked(path, bytes, readers, |_, _| Ok(()))
}

/// Like `replace`, but only if `check` accepts the new file. `check` is called once that file is synced, and may change
/// its owner and permissions.
pub fn replace_checked(
    path: &Path,
    bytes: &[u8],
    readers: Readers,
    check: impl FnOnce(&File, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut making = path.as_os_str().to_owned();
    making.push(".new");
    // A file left by an earlier attempt may have another owner or other permissions.
    match fs::remove_file(&making) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mode = if readers == Readers::Owner { 0o600 } else { 0o644 };
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&making)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    check(&file, Path::new(&making)).inspect_err(|_| drop(fs::remove_file(&making)))?;
    fs::rename(&making, path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

/// Like [`replace`], for a file that only [`load`] reads. The file holds the content twice, each copy with a checksum,
/// so damage in one place loses nothing.
pub fn store(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, &with_checksum(content).repeat(2), Readers::Owner)
}

/// Reads a whole file. Returns `None` only if there is no such file: any other failure is an error, and does not mean
/// that nothing is stored.
pub fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Reads what [`store`] has written. `None` if there is no such file.
pub fn load(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(bytes) = read_if_present(path)? else { return Ok(None) };
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let content = checked(first).or_else(|| checked(second));
    Ok(Some(content.ok_or_else(|| Fault::new(Cause::FileDamaged, "it is damaged"))?.to_vec()))
}

/// Whether there is anything of this name. Unlike [`Path::exists`], it fails if it cannot tell, and counts a link whose
/// target is missing, as it is on a disk that is not mounted.
pub fn is_present(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Fault::of(error).at(path.display()).into()),
    }
}

/// The content, followed by its CRC-32C.
pub fn with_checksum(content: &[u8]) -> Vec<u8> {
    [content, &crc32c::crc32c(content).to_be_bytes()].concat()
}

/// The content, if its checksum is right.
pub fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (content, sum) = bytes.split_last_chunk()?;
    (crc32c::crc32c(content).to_be_bytes() == *sum).then_some(content)
}

/// Removes a directory with all that is in it, if there is one.
pub fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The total size.
    pub total_bytes: u64,
    /// The space available to users other than root.
    pub usable_bytes: u64,
}

impl DiskSpace {
    /// Measures the file system that contains `dir`.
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
        // Left over from an interrupted attempt.
        fs::write(dir.path().join("root.pk8.new"), b"sec").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"first");
        replace(&path, b"second", Readers::Owner).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        // A directory in the way makes the replacement fail.
        fs::create_dir(dir.path().join("root.pk8.new")).unwrap();
        assert!(replace(&path, b"third", Readers::Owner).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"second");
    }
}
