//! The nodes' directories that this user has set up: a symbolic link to each, in `~/.local/state/waybill/dirs`.

use std::path::{Path, PathBuf};
use std::{env, fs, io};
use waybill_types::digest::Hasher;

/// In the order of their paths. Some may be gone.
pub(super) fn all() -> Vec<PathBuf> {
    let mut dirs: Vec<_> = links().into_iter().filter_map(|link| fs::read_link(link).ok()).collect();
    dirs.sort();
    dirs
}

/// Adds one, and forgets those that are gone.
pub(super) fn remember(dir: &Path) -> io::Result<()> {
    let folder = folder().ok_or(io::ErrorKind::NotFound)?;
    let dir = dir.canonicalize()?;
    fs::create_dir_all(&folder)?;
    links().iter().filter(|link| link.try_exists().is_ok_and(|exists| !exists)).try_for_each(fs::remove_file)?;
    let name = Hasher::digest(b"waybill-dir", dir.as_os_str().as_encoded_bytes()).to_string();
    std::os::unix::fs::symlink(dir, folder.join(&name[..16]))
}

/// Waits for other commands that hold the lock. It ends with the file.
pub(super) fn lock() -> Option<fs::File> {
    let folder = folder()?;
    let file = fs::create_dir_all(&folder).and_then(|()| fs::File::open(&folder)).ok()?;
    file.lock().ok().map(|()| file)
}

fn links() -> Vec<PathBuf> {
    let entries = folder().and_then(|folder| fs::read_dir(folder).ok()).into_iter().flatten();
    entries.filter_map(|entry| Some(entry.ok()?.path())).collect()
}

/// As the XDG Base Directory Specification says.
fn folder() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(state.join("waybill/dirs"))
}
