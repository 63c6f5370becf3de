//! This module manages the journal's directory: its lock, its files, and the creation of segments.
//!
//! | name | content |
//! |---|---|
//! | `lock` | locked (flock) while the journal is open; contains the holder's process id |
//! | `<16 hex digits>.segment` | a segment, by number |
//! | `<16 hex digits>.spare` | the file of a removed segment, kept for reuse |
//! | `next.tmp` | a segment that is being created |
//! | `id` | the journal's id, written when it is created: 32 hex digits |

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use ring::rand::{SecureRandom, SystemRandom};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::error::OpenError;
use super::format;
use crate::lock::FileLock;
use waybill_types::hex::{self, Hex};

const SEGMENT_SUFFIX: &str = "segment";
const SPARE_SUFFIX: &str = "spare";

/// Identifies a journal. Chosen at random when the journal is created.
#[derive(Copy, Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}", Hex(_0))]
pub struct JournalId(pub [u8; 16]);

impl FromStr for JournalId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        hex::decode_array(text).map(Self).ok_or("invalid journal id: expected 32 lower-case hex digits")
    }
}

/// The id in the directory, if there is one.
pub(super) fn read_id(dir: &Path) -> Result<Option<JournalId>, OpenError> {
    let path = dir.join("id");
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io("read", &path)(error)),
    };
    let id = text.trim_end().parse().map_err(|what: &str| io::Error::new(io::ErrorKind::InvalidData, what));
    id.map(Some).map_err(OpenError::io("read", &path))
}

/// Gives the journal a new id, which is durable when this returns.
pub(super) fn make_id(dir: &Path) -> Result<JournalId, OpenError> {
    let path = dir.join("id");
    let made = || {
        let id = random()?;
        let making = making_path(dir);
        let mut file = File::create(&making)?;
        writeln!(file, "{}", JournalId(id))?;
        file.sync_all()?;
        fs::rename(&making, &path)?;
        sync_directory(dir)?;
        Ok(JournalId(id))
    };
    made().map_err(OpenError::io("write", &path))
}

/// Creates the directory if it is missing, and locks it.
pub(super) fn lock(dir: &Path) -> Result<FileLock, OpenError> {
    create_durably(dir).map_err(OpenError::io("create the directory", dir))?;
    let path = dir.join("lock");
    let mut options = OpenOptions::new();
    options.create(true).truncate(false).read(true).write(true);
    let mut file = options.open(&path).map_err(OpenError::io("open", &path))?;
    let lock = FileLock::acquire(&file).map_err(|error| match error {
        TryLockError::WouldBlock => OpenError::Locked { dir: dir.to_owned(), holder: noted_holder(&file) },
        TryLockError::Error(source) => OpenError::io("lock", &path)(source),
    })?;
    // The process id is only for error messages. The lock is what excludes others.
    file.set_len(0).and_then(|()| write!(file, "{}", std::process::id())).map_err(OpenError::io("write", &path))?;
    Ok(lock)
}

/// Creates the directory if it is missing, and syncs its parents so that it is as durable as its content.
fn create_durably(dir: &Path) -> io::Result<()> {
    let missing: Vec<_> = dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    fs::create_dir_all(dir)?;
    for created in missing {
        match created.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => sync_directory(parent)?,
            _ => sync_directory(Path::new("."))?,
        }
    }
    Ok(())
}

/// Returns the id of the process that holds the directory's lock, if there is one.
pub(super) fn holder(dir: &Path) -> Option<String> {
    let file = File::open(dir.join("lock")).ok()?;
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Some(noted_holder(&file)),
        // Unlock explicitly, as `FileLock` does. Merely closing the file could leave the lock to a child process.
        _ => file.unlock().ok().and(None),
    }
}

fn noted_holder(file: &File) -> String {
    let mut noted = String::new();
    match file.take(20).read_to_string(&mut noted) {
        Ok(length) if length > 0 => noted,
        _ => "?".to_owned(),
    }
}

/// What [`list`] found.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// Numbers of the segments, ascending.
    pub segments: Vec<u64>,
    /// Files that may be reused.
    pub spares: Vec<PathBuf>,
}

/// Lists the segments and spares in a journal's directory, ignoring other files. A gap in the segment numbers is an
/// error unless `may_lack` is set.
pub(super) fn list(dir: &Path, may_lack: bool) -> Result<Listing, OpenError> {
    let mut listing = Listing::default();
    for entry in fs::read_dir(dir).map_err(OpenError::io("list", dir))? {
        let path = entry.map_err(OpenError::io("list", dir))?.path();
        let suffix = path.extension().and_then(|suffix| suffix.to_str());
        let number =
            path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| u64::from_str_radix(stem, 16).ok());
        match (number, suffix) {
            (Some(number), Some(SEGMENT_SUFFIX)) if path == segment_path(dir, number) => listing.segments.push(number),
            (Some(_), Some(SPARE_SUFFIX)) => listing.spares.push(path),
            _ => {}
        }
    }
    listing.segments.sort_unstable();
    match listing.segments.windows(2).find(|pair| !may_lack && pair[0] + 1 != pair[1]) {
        Some(pair) => Err(OpenError::MissingSegment { dir: dir.to_owned(), segment: pair[0] + 1 }),
        None => Ok(listing),
    }
}

pub(super) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.{SEGMENT_SUFFIX}"))
}

pub(super) fn spare_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.{SPARE_SUFFIX}"))
}

/// The temporary path of a new segment that does not reuse a spare.
pub(super) fn making_path(dir: &Path) -> PathBuf {
    dir.join("next.tmp")
}

/// Makes the names in the directory durable.
pub(super) fn sync_directory(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates a segment's file, or reuses `spare`. On return the file is durable, with its full length and its header. A
/// crash at any point never leaves an incomplete file under a segment's name.
pub(super) fn create_segment(
    dir: &Path,
    number: u64,
    file_bytes: u64,
    spare: Option<PathBuf>,
    preallocate: bool,
) -> io::Result<(File, u64)> {
    let nonce = u64::from_le_bytes(random()?);
    let fresh = spare.is_none();
    let making = spare.unwrap_or_else(|| making_path(dir));
    let mut options = OpenOptions::new();
    // Owner only: journals hold payloads and login credentials.
    options.create(true).truncate(fresh).read(true).write(true).mode(0o600);
    let file = options.open(&making)?;
    extend(&file, file_bytes, preallocate)?;
    file.write_all_at(&format::segment_header(number, nonce), 0)?;
    file.sync_all()?;
    fs::rename(&making, segment_path(dir, number))?;
    sync_directory(dir)?;
    Ok((file, nonce))
}

/// Extends the file to `file_bytes`, so that syncs have no new length to record. With `preallocate` it reserves the
/// blocks too, so that later writes cannot hit a full disk.
pub(super) fn extend(file: &File, file_bytes: u64, preallocate: bool) -> io::Result<()> {
    let sparsely = || if file.metadata()?.len() < file_bytes { file.set_len(file_bytes) } else { Ok(()) };
    if !preallocate {
        return sparsely();
    }
    match rustix::io::retry_on_intr(|| rustix::fs::fallocate(file, FallocateFlags::empty(), 0, file_bytes)) {
        Ok(()) => Ok(()),
        // The file system has no `fallocate` (NFS 3, ZFS), so just set the length. A full disk then fails a later
        // write, which is equally fatal.
        Err(Errno::OPNOTSUPP) => sparsely(),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the system's random number generator failed"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn segments_are_their_owners_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (file, _) = create_segment(dir.path(), 1, 4_096, None, true).unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
