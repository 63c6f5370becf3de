//! This module appends to `audit.log`, rotates it, and deletes the oldest rotated files.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use waybill_types::calendar::utc;

const CURRENT: &str = "audit.log";
/// The prefix and suffix of a rotated file's name. The time of the rotation goes between them, so names sort by age.
const EARLIER: (&str, &str) = ("audit-", "Z.log");

pub(super) struct RotatedFile {
    dir: PathBuf,
    segment_bytes: u64,
    file: Arc<File>,
    /// The time in the name of the most recently rotated file.
    rotated_ms: u64,
    unsynced: Vec<Arc<File>>,
    has_new_file: bool,
}

/// The syncing and pruning that is due. It blocks on the disk, so it runs outside the log's lock.
pub(super) struct Upkeep {
    files: Vec<Arc<File>>,
    /// The directory, if its entries have changed, and the limit in bytes on its rotated files.
    dir: Option<(PathBuf, u64)>,
}

impl RotatedFile {
    pub fn open(dir: PathBuf, segment_bytes: u64) -> io::Result<Self> {
        let file = open(&dir).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", dir.display())))?;
        Ok(RotatedFile { dir, segment_bytes, file, rotated_ms: 0, unsynced: Vec::new(), has_new_file: true })
    }

    /// Adds a line whole, or not at all.
    pub fn append(&mut self, line: &str, now_ms: u64) -> io::Result<()> {
        let path = self.dir.join(CURRENT);
        let ours = self.file.metadata()?;
        // Somebody may have moved it away, as logrotate does.
        let is_there = fs::metadata(&path).is_ok_and(|there| (there.dev(), there.ino()) == (ours.dev(), ours.ino()));
        let is_full = ours.len() > 0 && ours.len() + line.len() as u64 >= self.segment_bytes;
        if is_there && is_full {
            self.rotated_ms = now_ms.max(self.rotated_ms + 1);
            let time = utc(self.rotated_ms).replace(['-', ':', 'Z'], "");
            fs::rename(&path, self.dir.join([EARLIER.0, &time, EARLIER.1].concat()))?;
        }
        if !is_there || is_full {
            self.file = open(&self.dir)?;
            self.has_new_file = true;
        }
        if self.unsynced.last().is_none_or(|last| !Arc::ptr_eq(last, &self.file)) {
            self.unsynced.push(self.file.clone());
        }
        let length = self.file.metadata()?.len();
        (&*self.file).write_all([line, "\n"].concat().as_bytes()).inspect_err(|_| _ = self.file.set_len(length))
    }

    pub fn take_upkeep(&mut self, retention_bytes: u64) -> Option<Upkeep> {
        let dir = std::mem::take(&mut self.has_new_file).then(|| (self.dir.clone(), retention_bytes));
        let files = std::mem::take(&mut self.unsynced);
        (dir.is_some() || !files.is_empty()).then_some(Upkeep { files, dir })
    }
}

impl Upkeep {
    pub fn run(self) -> io::Result<()> {
        // Prune before syncing, because a full disk may be the reason why a sync fails.
        let pruned = self.dir.map_or(Ok(()), |(dir, bytes_max)| prune(&dir, bytes_max));
        self.files.iter().try_for_each(|file| file.sync_data()).and(pruned)
    }
}

/// Opens the current file. The node's Unix group may read it, so that another program can ship the log.
fn open(dir: &Path) -> io::Result<Arc<File>> {
    DirBuilder::new().recursive(true).mode(0o750).create(dir)?;
    let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o640).open(dir.join(CURRENT))?;
    // A power cut may have left half a line, which must not swallow the next one.
    let mut last = *b"\n";
    if let Some(end) = file.metadata()?.len().checked_sub(1) {
        file.read_exact_at(&mut last, end)?;
    }
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok(Arc::new(file))
}

fn prune(dir: &Path, bytes_max: u64) -> io::Result<()> {
    let mut earlier: Vec<_> = fs::read_dir(dir)?.collect::<Result<_, _>>()?;
    earlier.retain(|it| it.file_name().to_str().is_some_and(|it| it.starts_with(EARLIER.0) && it.ends_with(EARLIER.1)));
    earlier.sort_by_key(fs::DirEntry::file_name);
    let mut bytes = 0;
    for file in earlier.iter().rev() {
        bytes += file.metadata()?.len();
        if bytes > bytes_max {
            fs::remove_file(file.path())?;
        }
    }
    File::open(dir)?.sync_all()
}
