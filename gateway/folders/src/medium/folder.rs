//! Lists, reads and moves the regular files below a folder. The root is opened again for each operation, so it can be
//! unmounted or replaced while the node runs.

use super::aside::Aside;
use super::{Inspected, ListedEntry, SECOND_NS, Stamp, changed, unless_absent};
use crate::root::{Place, Root, is_temporary};
use crate::{mounts, system};
use bytes::Bytes;
use rustix::fs::{AtFlags, Dir, FileType, Stat};
use rustix::io::Errno;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;
use waybill_ledger::manifest::NAME_BYTES_MAX;
use waybill_storage::mount_table::resolve_locally;
use waybill_tasks::blocking;
use waybill_types::digest::Hasher;

/// The maximum number of threads that work in one folder, so that a hanging mount cannot block more.
const THREADS_MAX: usize = 16;

/// A folder by its path.
#[derive(derive_more::Debug, derive_more::Display)]
#[display("{}", path.display())]
#[debug("{self}")]
pub struct Folder {
    pub(crate) path: PathBuf,
    threads: Arc<Semaphore>,
    as_configured: OnceLock<PathBuf>,
}

impl Folder {
    pub(crate) fn new(path: &Path) -> Self {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Folder { path, threads: Arc::new(Semaphore::new(THREADS_MAX)), as_configured: OnceLock::new() }
    }

    /// Returns the folder's path with links resolved, as far as the path exists.
    pub(crate) fn resolved(&self) -> PathBuf {
        let resolve = |above: &Path| Some(above.canonicalize().ok()?.join(self.path.strip_prefix(above).ok()?));
        self.path.ancestors().find_map(resolve).unwrap_or_else(|| self.path.clone())
    }

    /// Returns the path for the checks of the configuration. This asks no file server, since one that hangs must not
    /// keep a node from starting.
    pub(super) fn as_configured(&self) -> &Path {
        self.as_configured.get_or_init(|| resolve_locally(&self.path))
    }

    pub(crate) fn create(&self) -> io::Result<Root> {
        let created = mounts::require_shared(&self.resolved()).and_then(|()| std::fs::create_dir_all(&self.path));
        created.and_then(|()| Root::open(&self.path)).map_err(|error| self.failed(&error))
    }

    pub(crate) async fn with_root<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Root) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let folder = self.clone();
        let turn = self.threads.clone().acquire_owned().await;
        let working = blocking(move || {
            let _turn = turn;
            work(&Root::open(&folder.path).map_err(|error| folder.failed(&error))?)
        });
        working.await
    }

    fn failed(&self, error: &io::Error) -> io::Error {
        let hidden = mounts::require_shared(&self.path).err();
        io::Error::new(
            ErrorKind::NotConnected,
            format!("{self} cannot be opened: {}", hidden.as_ref().unwrap_or(error)),
        )
    }
}

impl Stamp {
    fn of_times(size: u64, modified: (i64, i64), changed: (i64, i64)) -> Self {
        let ns = |(seconds, ns): (i64, i64)| seconds.wrapping_mul(SECOND_NS).wrapping_add(ns);
        // The mark includes the modification time, because some network file systems keep no change time.
        Stamp { size, modified_ns: ns(modified), mark: Some(ns(changed).wrapping_add(ns(modified))) }
    }

    fn of_entry(it: &Stat) -> Self {
        Stamp::of_times(
            it.st_size as _,
            (it.st_mtime as _, it.st_mtime_nsec as _),
            (it.st_ctime as _, it.st_ctime_nsec as _),
        )
    }

    pub(crate) fn of_file(it: &std::fs::Metadata) -> io::Result<Self> {
        let stamp = Stamp::of_times(it.len(), (it.mtime(), it.mtime_nsec()), (it.ctime(), it.ctime_nsec()));
        if it.is_file() { Ok(stamp) } else { Err(ErrorKind::NotFound.into()) }
    }
}

/// Visits everything below the root, without following links and except for temporary files. `enters` is asked before
/// each folder is listed, with a path that is empty or ends in `/`. Fails only if the root cannot be listed.
pub(crate) fn walk(root: &Root, enters: &dyn Fn(&str) -> bool, meet: &mut dyn FnMut(ListedEntry)) -> io::Result<()> {
    let mut left = vec![String::new()];
    let mut is_all_local = true;
    while let Some(prefix) = left.pop() {
        if !enters(&prefix) {
            continue;
        }
        let listed = root.descend(&prefix).and_then(|folder| {
            if is_all_local && !system::is_local(&folder.0) {
                is_all_local = false;
                meet(ListedEntry::NetworkFolder);
            }
            list(&folder, &prefix, &mut left, meet)
        });
        match listed.map_err(link_as_absent) {
            Err(error) if prefix.is_empty() => return Err(error),
            Err(error) if error.kind() != ErrorKind::NotFound => meet(ListedEntry::Unreadable(&prefix, error)),
            _ => {}
        }
    }
    Ok(())
}

fn list(folder: &Root, prefix: &str, folders: &mut Vec<String>, meet: &mut dyn FnMut(ListedEntry)) -> io::Result<()> {
    for entry in Dir::read_from(&folder.0)? {
        let entry = entry?;
        let name = [prefix, &entry.file_name().to_string_lossy()].concat();
        let Some(leaf) = entry.file_name().to_str().ok().filter(|_| name.len() <= NAME_BYTES_MAX) else {
            meet(ListedEntry::Odd(&name, &format!("a name is not UTF-8, or has more than {NAME_BYTES_MAX} bytes")));
            continue;
        };
        if let Some(aside) = Aside::listed(prefix, leaf) {
            let is_due = aside.is_due(folder).unwrap_or(false);
            meet(ListedEntry::Aside(aside, is_due));
        }
        if [".", "..", "lost+found"].contains(&leaf) || is_temporary(leaf) {
            continue;
        }
        match rustix::fs::statat(&folder.0, leaf, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory => folders.push(name + "/"),
                FileType::RegularFile => meet(ListedEntry::File(&name, Stamp::of_entry(&stat))),
                _ => meet(ListedEntry::Special(&name)),
            },
            Err(Errno::NOENT) => {}
            Err(error) => meet(ListedEntry::Unreadable(&name, error.into())),
        }
    }
    Ok(())
}

pub(super) fn inspect(root: &Root, name: &str, stamp: Stamp) -> io::Result<Inspected> {
    let file = root.find(name).and_then(|place| place.open()).map_err(link_as_absent)?;
    let found = file.metadata()?;
    stamp.check(Stamp::of_file(&found)?)?;
    Ok(Inspected {
        writers: system::writers(file),
        attributes: ((found.uid(), found.gid()), (found.mode(), found.nlink())),
    })
}

pub(crate) fn stamp(root: &Root, name: &str) -> io::Result<Stamp> {
    Stamp::of_file(&root.find(name).map_err(link_as_absent)?.metadata()?)
}

pub(super) fn read(root: &Root, name: &str, range: Range<u64>) -> io::Result<(Bytes, Stamp)> {
    let file = root.find(name).and_then(|place| place.open()).map_err(link_as_absent)?;
    let mut bytes = vec![0; (range.end - range.start) as usize];
    match (file.read_exact_at(&mut bytes, range.start), Stamp::of_file(&file.metadata()?)?) {
        (Err(error), _) if error.kind() == ErrorKind::UnexpectedEof => Err(changed()),
        (read, stamp) => read.map(|()| (bytes.into(), stamp)),
    }
}

/// Moves a file to `name` below another root.
pub(super) fn move_to(from: &Place, name: &str, stamp: Stamp, destination: &Root) -> io::Result<()> {
    let mut to = destination.make_way(name)?;
    let second = stamp.second_name(name);
    let mut repeats = 0;
    // The second name may be taken too, since a file that is sent again may have the same modification time.
    while unless_absent(to.metadata())?.is_some() {
        to = destination.find(&if repeats == 0 { second.clone() } else { format!("{second}.{repeats}") })?;
        repeats += 1;
    }
    match from.rename_new(&to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            let temporary = to.folder.temporary(&Hasher::digest(b"waybill-move-v1", second.as_bytes()).to_string());
            let copied = copy(from, stamp, &temporary).and_then(|()| temporary.rename_new(&to));
            copied.inspect_err(|_| _ = temporary.remove())?;
            to.folder.sync()?;
            stamp.check(Stamp::of_file(&from.metadata()?)?)?;
            from.remove()
        }
        renamed => renamed,
    }
}

fn copy(from: &Place, stamp: Stamp, to: &Place) -> io::Result<()> {
    let mut original = from.open()?;
    let mut copy = to.create()?;
    // Not every file system has permissions and times.
    let _ = rustix::fs::fchmod(&copy, (original.metadata()?.mode() & 0o777).into());
    io::copy(&mut original, &mut copy)?;
    let metadata = original.metadata()?;
    stamp.check(Stamp::of_file(&metadata)?)?;
    let _ = copy.set_modified(metadata.modified()?);
    copy.sync_all()?;
    close_whole(copy, to, stamp.size)
}

/// Closes a file that has been written. Some network file systems lose a write without an error, so its size is checked
/// too.
pub(crate) fn close_whole(file: std::fs::File, place: &Place, size: u64) -> io::Result<()> {
    system::close(file)?;
    match place.metadata()?.len() {
        found if found == size => Ok(()),
        found => Err(io::Error::other(format!("the file system has kept {found} of {size} bytes: is it full?"))),
    }
}

pub(crate) fn unchanged(root: &Root, name: &str, stamp: Stamp) -> io::Result<Place> {
    let place = root.find(name).map_err(link_as_absent)?;
    stamp.check(Stamp::of_file(&place.metadata()?)?).map(|()| place)
}

fn link_as_absent(error: io::Error) -> io::Error {
    match Errno::from_io_error(&error) {
        Some(Errno::LOOP | Errno::NOTDIR) => ErrorKind::NotFound.into(),
        _ => error,
    }
}
