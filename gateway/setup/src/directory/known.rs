//! Remembers the nodes' directories that this user has set up, so that commands find them without `--dir`.
//!
//! Each is a symbolic link in `~/.local/state/waybill/dirs`.

use std::path::{Path, PathBuf};
use std::{env, fs, io};
use waybill_types::digest::Hasher;

/// Returns the remembered directories, sorted by path. Some may no longer exist.
pub(super) fn all() -> Vec<PathBuf> {
    let mut dirs: Vec<_> = links().into_iter().filter_map(|link| fs::read_link(link).ok()).collect();
    dirs.sort();
    dirs
}

/// Remembers a directory, and forgets the directories that no longer exist.
pub(super) fn remember(dir: &Path) -> io::Result<()> {
    let folder = folder().ok_or(io::ErrorKind::NotFound)?;
    let dir = dir.canonicalize()?;
    fs::create_dir_all(&folder)?;
    links().iter().filter(|link| link.try_exists().is_ok_and(|exists| !exists)).try_for_each(fs::remove_file)?;
    let name = Hasher::digest(b"waybill-dir", dir.as_os_str().as_encoded_bytes()).to_string();
    std::os::unix::fs::symlink(dir, folder.join(&name[..16]))
}

/// Takes the lock, waiting for any other command that holds it. Dropping the file releases it.
pub(super) fn lock() -> Option<fs::File> {
    let folder = folder()?;
    let file = fs::create_dir_all(&folder).and_then(|()| fs::File::open(&folder)).ok()?;
    file.lock().ok().map(|()| file)
}

fn links() -> Vec<PathBuf> {
    let entries = folder().and_then(|folder| fs::read_dir(folder).ok()).into_iter().flatten();
    entries.filter_map(|entry| Some(entry.ok()?.path())).collect()
}

fn folder() -> Option<PathBuf> {
    Some(user_state()?.join("dirs"))
}

/// Returns the folder in which commands remember things for this user, following the XDG Base Directory
/// Specification. It may not exist yet.
pub fn user_state() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(state.join("waybill"))
}
