//! Models a machine's disk. The files are real, and this module remembers what a power cut would take from them.
//!
//! Content is durable once its file is synced. Names and truncations are durable at once.

use super::{c_library, random};
use rustix::fs::{FileType, OFlags, SeekFrom, fcntl_getfl, fstat, seek};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The unit in which unsynced writes reach the disk, or do not.
pub const BLOCK_BYTES: u64 = 4096;
pub const TOTAL_BYTES: u64 = 100 << 30;

#[derive(Default)]
pub struct Disk {
    /// A full disk refuses whatever needs a new block.
    pub is_full: bool,
    /// How much longer each sync of a journal takes.
    pub sync_delay: Duration,
    /// By inode, in the order of their first writes: inode numbers differ between runs.
    unsynced: Vec<(u64, Unsynced)>,
    /// Descriptors that may hold a lock, with their inodes.
    locks: Vec<(RawFd, u64)>,
}

/// A file as it was at its last sync.
struct Unsynced {
    file: File,
    length: u64,
    /// The blocks that have been written since, by offset.
    blocks: BTreeMap<u64, Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Write {
    Allowed,
    NoSpace,
}

impl Disk {
    /// Undoes unsynced writes: all of them, or any of their blocks. Returns how many blocks were lost.
    pub fn lose_unsynced_writes(&mut self) -> usize {
        let loses_all = random(|random| random.below(2) == 0);
        let is_lost = || loses_all || random(|random| random.below(2) == 0);
        let mut lost = 0;
        for (_, Unsynced { file, length, blocks }) in self.unsynced.drain(..) {
            let written_length = file.metadata().expect("an open file").len();
            for (offset, block) in blocks.iter().filter(|_| is_lost()) {
                file.write_all_at(block, *offset).expect("room on the real disk");
                lost += 1;
            }
            file.set_len(if is_lost() { length } else { written_length }).expect("an open file");
        }
        lost
    }

    pub(super) fn before_write(&mut self, fd: BorrowedFd<'_>, offset: Option<u64>, length: u64) -> Write {
        let Some((inode, file_length)) = regular_file(fd).filter(|_| length > 0) else { return Write::Allowed };
        let offset =
            offset.unwrap_or_else(|| match fcntl_getfl(fd).is_ok_and(|flags| flags.contains(OFlags::APPEND)) {
                true => file_length,
                false => seek(fd, SeekFrom::Current(0)).expect("a file's position"),
            });
        if self.is_full && offset + length > file_length.next_multiple_of(BLOCK_BYTES) {
            return Write::NoSpace;
        }
        if self.find(inode).is_none() {
            // The caller's descriptor may be closed soon, and may not allow reading.
            let file = File::options().read(true).write(true).open(format!("/proc/self/fd/{}", fd.as_raw_fd()));
            let file = file.expect("a file that is being written opens again");
            self.unsynced.push((inode, Unsynced { file, length: file_length, blocks: BTreeMap::new() }));
        }
        let Unsynced { file, blocks, .. } = self.find(inode).expect("it was just added");
        for start in (offset / BLOCK_BYTES * BLOCK_BYTES..offset + length).step_by(BLOCK_BYTES as usize) {
            blocks.entry(start).or_insert_with(|| {
                // What lies beyond the end reads as zeros.
                let mut block = vec![0; BLOCK_BYTES as usize];
                file.read_at(&mut block, start).expect("an open file");
                block
            });
        }
        Write::Allowed
    }

    pub(super) fn before_truncation(&mut self, fd: BorrowedFd<'_>, length: u64) {
        let Some(unsynced) = regular_file(fd).and_then(|(inode, _)| self.find(inode)) else { return };
        unsynced.length = length;
        unsynced.blocks.retain(|start, _| *start < length);
        if let Some(last) = unsynced.blocks.get_mut(&(length / BLOCK_BYTES * BLOCK_BYTES)) {
            last[(length % BLOCK_BYTES) as usize..].fill(0);
        }
    }

    pub(super) fn sync(&mut self, fd: BorrowedFd<'_>) {
        super::count(|counts| &counts.syncs);
        if let Some((inode, _)) = regular_file(fd) {
            self.unsynced.retain(|(known, _)| *known != inode);
        }
    }

    pub(super) fn usable_bytes(&self) -> u64 {
        if self.is_full { 0 } else { TOTAL_BYTES / 2 }
    }

    pub(super) fn note_lock(&mut self, fd: BorrowedFd<'_>) {
        self.locks.extend(fstat(fd).map(|status| (fd.as_raw_fd(), status.st_ino)));
    }

    /// The coroutines of a crashed process keep their files open.
    pub(super) fn release_locks(&mut self) {
        self.locks.drain(..).for_each(|(fd, inode)| c_library::unlock(fd, inode));
    }

    fn find(&mut self, inode: u64) -> Option<&mut Unsynced> {
        self.unsynced.iter_mut().find(|(known, _)| *known == inode).map(|(_, unsynced)| unsynced)
    }
}

/// All files below a directory. There are none if it is missing.
pub fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.expect("a directory's entry").path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// The parts of a file that are no holes, with their offsets. A journal's segment is mostly one hole.
pub fn extents(path: &Path) -> Vec<(u64, Vec<u8>)> {
    let file = File::open(path).expect("a file that was listed");
    let mut extents = Vec::new();
    let mut end = 0;
    while let Ok(start) = seek(&file, SeekFrom::Data(end)) {
        end = seek(&file, SeekFrom::Hole(start)).expect("every file ends with a hole");
        let mut bytes = vec![0; (end - start) as usize];
        file.read_exact_at(&mut bytes, start).expect("an open file");
        extents.push((start, bytes));
    }
    extents
}

/// Copies a directory, and keeps the holes in its files.
pub fn copy(from: &Path, to: &Path) {
    for path in files_below(from) {
        let target = to.join(path.strip_prefix(from).expect("a path below it"));
        fs::create_dir_all(target.parent().expect("a file's directory")).expect("room on the real disk");
        let file = File::create(&target).expect("a new file");
        let original = fs::metadata(&path).expect("a listed file");
        file.set_permissions(original.permissions()).and_then(|()| file.set_len(original.len())).expect("a new file");
        for (offset, bytes) in extents(&path) {
            file.write_all_at(&bytes, offset).expect("room on the real disk");
        }
    }
}

pub(super) fn length_of(fd: BorrowedFd<'_>) -> Option<u64> {
    regular_file(fd).map(|(_, length)| length)
}

/// The inode and the length. `None` for pipes, terminals and directories.
fn regular_file(fd: BorrowedFd<'_>) -> Option<(u64, u64)> {
    let status = fstat(fd).ok().filter(|status| FileType::from_raw_mode(status.st_mode) == FileType::RegularFile)?;
    Some((status.st_ino, status.st_size as u64))
}
