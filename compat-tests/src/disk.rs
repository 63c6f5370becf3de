//! Copies and searches nodes' files, and mounts a small disk for a test that runs in its own namespaces (see
//! [`crate::internet`]).

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command;
use crate::wait::LIMIT;

/// A mounted disk.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
    mebibytes: usize,
}

impl Disk {
    /// Mounts an empty disk there.
    pub fn new(path: PathBuf, mebibytes: usize) -> Self {
        std::fs::create_dir_all(&path).expect("a directory of ours");
        mount(&format!("size={mebibytes}m"), &path);
        Disk { path, mebibytes }
    }

    /// Puts a new file system in the disk's place, with a copy of its files. It must not be in use.
    pub fn replace(&self) {
        let aside = self.path.with_extension("aside");
        copy(&self.path, &aside);
        command::run(Command::new("umount").arg(&self.path), b"", LIMIT).expect_success("umount");
        mount(&format!("size={}m", self.mebibytes), &self.path);
        copy(&aside.join("."), &self.path);
        std::fs::remove_dir_all(aside).expect("a directory of ours");
    }

    /// Fills all remaining space with a file.
    pub fn fill(&self) {
        let mut file = File::create(self.other()).expect("a file on the disk");
        let full = loop {
            if let Err(error) = file.write_all(&[b'.'; 1 << 16]) {
                break error;
            }
        };
        assert_eq!(full.kind(), ErrorKind::StorageFull);
    }

    /// Removes that file again.
    pub fn make_room(&self) {
        std::fs::remove_file(self.other()).expect("the file that fills the disk");
    }

    /// Whether the disk can be written to. It must not be in use.
    pub fn set_read_only(&self, read_only: bool) {
        mount(if read_only { "remount,ro" } else { "remount,rw" }, &self.path);
    }

    fn other(&self) -> PathBuf {
        self.path.join("something else")
    }
}

impl Drop for Disk {
    /// Unmounts, since a mount point cannot be deleted.
    fn drop(&mut self) {
        // Lazy, because a failed test may still have files open there.
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}

fn mount(options: &str, at: &Path) {
    let mut mount = Command::new("mount");
    command::run(mount.args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(at), b"", LIMIT).expect_success("mount");
}

/// Copies a file or a directory as `cp -a` does. Runs of zeros, of which segments have hundreds of megabytes, take no
/// room in the copy.
#[track_caller]
pub fn copy(from: &Path, to: &Path) {
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--sparse=always"]).args([from, to]);
    command::run(&mut copy, b"", LIMIT).expect_success("cp");
}

/// The room that a directory takes on its disk, in bytes. Files may come and go meanwhile.
pub fn used_bytes(path: &Path) -> u64 {
    let below = std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| used_bytes(&entry.path()));
    path.metadata().map_or(0, |file| file.blocks() * 512) + below.sum::<u64>()
}

/// All files below a directory. Any other path is returned as it is.
pub fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(path) else { return vec![path.to_owned()] };
    entries.flatten().flat_map(|entry| files(&entry.path())).collect()
}

/// Which of these marks a file has, or some file below a directory.
pub fn found(path: &Path, marks: &[Vec<u8>]) -> BTreeSet<Vec<u8>> {
    const PAGE: [u8; 4096] = [0; 4096];
    let mut found = BTreeSet::new();
    for content in files(path).iter().map(|file| std::fs::read(file).unwrap_or_default()) {
        // Journals are mostly zeros, which a build for tests is slow to search.
        let is_used = |start: &usize| content[*start..content.len().min(start + PAGE.len())] != PAGE;
        for start in (0..content.len()).step_by(PAGE.len()).filter(is_used) {
            let page = &content[start.saturating_sub(64)..content.len().min(start + PAGE.len() + 64)];
            for at in (0..page.len()).filter(|at| page[*at] != 0 || page.get(at + 1) != Some(&0)) {
                found.extend(marks.iter().filter(|mark| mark[0] == page[at] && page[at..].starts_with(mark)).cloned());
            }
        }
    }
    found
}
