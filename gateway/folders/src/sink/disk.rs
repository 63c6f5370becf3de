//! Opens a sink's folder, and looks up which file occupies each name. It refuses to open a folder below the mount point
//! of a disk that is not mounted.

use super::names::Occupant;
use super::pattern::OfPattern;
use crate::medium::folder::Folder;
use crate::medium::{Stamp, unless_absent};
use crate::mounts;
use crate::root::Root;
use crate::settings::{Permissions, SinkSettings};
use crate::state::{Row, State};
use bytes::Bytes;
use parking_lot::Mutex;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use waybill_storage::mount_table::{begins_file_system, is_mount_point, missing_mount_above};
use waybill_tasks::blocking;

/// Entries that show a folder to be a home directory, also of a user whom this machine does not know.
const SIGNS_OF_HOME: [&str; 5] = [".ssh", ".profile", ".bashrc", ".bash_profile", ".zshrc"];

pub(super) struct Disk {
    folder: Arc<Folder>,
    mount: Option<PathBuf>,
    temporary_dir: Option<PathBuf>,
    pub permissions: Permissions,
    of_pattern: Option<OfPattern>,
    /// The folder's nearest mount point at the last check. It is kept only in memory, because containers and service
    /// managers change their bind mounts between starts. The state stores only where a file system begins.
    last_mount: Mutex<Option<PathBuf>>,
}

#[derive(Clone)]
pub(super) struct Opened {
    pub root: Root,
    /// Where unfinished files are.
    pub temporary: Root,
}

impl Disk {
    pub fn new(folder: Arc<Folder>, settings: &SinkSettings, of_pattern: Option<OfPattern>) -> Self {
        let SinkSettings { mount, temporary_dir, permissions, .. } = settings.clone();
        Disk { folder, mount, temporary_dir, permissions, of_pattern, last_mount: Mutex::default() }
    }

    /// Does work in the folder on another thread. The sinks of a pattern share a limited number of those.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = match &self.of_pattern {
            Some(of_pattern) => Some(of_pattern.threads.clone().acquire_owned().await),
            None => None,
        };
        blocking(move || {
            let _turn = turn;
            work()
        })
        .await
    }

    pub fn temporary_dir(&self) -> &Path {
        self.temporary_dir.as_ref().unwrap_or(&self.folder.path)
    }

    /// Opens the root and the folder for temporary files, and creates them if need be.
    pub async fn open(self: &Arc<Self>, state: &Arc<State>) -> io::Result<Opened> {
        let disk = self.clone();
        let state = state.clone();
        self.blocking(move || disk.open_now(&state)).await
    }

    /// Returns the folder in which the last session kept its temporary files, and that folder's entries.
    pub async fn list_last_temporary_dir(self: &Arc<Self>, state: &Arc<State>) -> io::Result<(Root, Vec<String>)> {
        let disk = self.clone();
        let state = state.clone();
        self.blocking(move || disk.list_last_now(disk.open_now(&state)?, &state)).await
    }

    pub async fn occupants(
        self: &Arc<Self>,
        state: &Arc<State>,
        names: Vec<String>,
        is_partner: bool,
    ) -> io::Result<Vec<Occupant>> {
        let disk = self.clone();
        let state = state.clone();
        let looking = self.blocking(move || {
            let root = disk.open_now(&state)?.root;
            let look = |name: &String| {
                if is_partner && is_dot_file_at_home(&disk.folder, name) {
                    return Err(io::Error::new(
                        ErrorKind::InvalidFilename,
                        "a partner may not write dot files in a home directory",
                    ));
                }
                occupant(&root, name)
            };
            Ok(names.iter().map(look).collect())
        });
        looking.await
    }

    /// Lists the last session's temporary folder, and then checks the mounts again. A file counts as written unless its
    /// temporary file is found here, so a disk that is unmounted during the listing must not pass for an empty folder.
    fn list_last_now(&self, opened: Opened, state: &State) -> io::Result<(Root, Vec<String>)> {
        let last = match read_path(state, Row::TemporaryDir)? {
            Some(dir) if dir == self.temporary_dir() => opened.temporary,
            Some(dir) => unless_absent(Root::open(&dir))?.unwrap_or(opened.root),
            None => opened.root,
        };
        let entries = last.entries()?;
        self.check_mounts(state)?;
        Ok((last, entries))
    }

    fn open_now(&self, state: &State) -> io::Result<Opened> {
        self.check_mounts(state)?;
        // A pattern's own folder needs the configured mode and group too, or the partners' folders would be out of
        // reach.
        self.of_pattern.iter().flat_map(|it| &it.parent).try_for_each(|parent| self.create(parent).map(drop))?;
        let root = self.create(&self.folder.path)?;
        let temporary = self.temporary_dir.as_ref().map_or(Ok(root.clone()), |dir| self.create(dir))?;
        // Check again, since the disk may have been unmounted just now.
        self.check_mounts(state)?;
        if temporary.0.metadata()?.dev() != root.0.metadata()?.dev() {
            return Err(io::Error::other("temp.dir is on another file system than path: choose a folder beside it"));
        }
        Ok(Opened { root, temporary })
    }

    fn create(&self, path: &Path) -> io::Result<Root> {
        let opened = Root::open(path).or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                return Err(error);
            }
            std::fs::create_dir_all(path)?;
            let root = Root::open(path)?;
            self.permissions.set_up_folder(&root).inspect_err(|_| _ = std::fs::remove_dir(path))?;
            Ok(root)
        });
        opened.map_err(|error| io::Error::other(format!("{} cannot be opened: {error}", path.display())))
    }

    fn check_mounts(&self, state: &State) -> io::Result<()> {
        let mut last_mount = self.last_mount.lock();
        let path = self.folder.resolved();
        mounts::require_writable(&path)?;
        let remembered = read_path(state, Row::MountPoint)?;
        match &self.mount {
            Some(mount) => mounts::require(mount)?,
            None => {
                let known = missing_mount_above(&path).into_iter().chain(remembered.clone()).chain(last_mount.clone());
                known.filter(|point| path.starts_with(point)).try_for_each(|point| mounts::require(&point))?;
            }
        }

        // Replace a known mount point only with a deeper one. The disk may be unmounted at any moment, and we would
        // then find a mount point above it.
        let is_better = |point: &&Path, than: Option<&Path>| {
            than.is_none_or(|old| {
                old != *point && (self.mount.is_some() || !path.starts_with(old) || point.starts_with(old))
            })
        };
        if let Some(point) =
            path.ancestors().find(|it| is_mount_point(it)).filter(|it| is_better(it, last_mount.as_deref()))
        {
            *last_mount = Some(point.to_owned());
        }
        if let Some(point) =
            path.ancestors().find(|it| begins_file_system(it)).filter(|it| is_better(it, remembered.as_deref()))
        {
            write_path(state, Row::MountPoint, point);
        }
        Ok(())
    }
}

fn read_path(state: &State, row: Row) -> io::Result<Option<PathBuf>> {
    Ok(state.read::<Bytes>(row)?.map(|bytes| OsStr::from_bytes(&bytes).into()))
}

pub(super) fn write_path(state: &State, row: Row, path: &Path) {
    state.write([row.set(&Bytes::copy_from_slice(path.as_os_str().as_bytes()))]);
}

fn occupant(root: &Root, name: &str) -> Occupant {
    let found = unless_absent(root.find(name).and_then(|place| place.metadata()))?;
    found.map(|found| Stamp::of_file(&found).map_err(|_| ErrorKind::AlreadyExists.into())).transpose()
}

/// Whether a component of the name begins with a dot, and the root or a folder on the way to that component is a home
/// directory.
fn is_dot_file_at_home(root: &Folder, name: &str) -> bool {
    let steps = Vec::from_iter(name.split(['/', '\\']));
    let Some(last_dot) =
        steps.iter().rposition(|step| step.starts_with('.')).filter(|_| crate::root::check_name(name).is_ok())
    else {
        return false;
    };
    let users = String::from_utf8_lossy(&std::fs::read("/etc/passwd").unwrap_or_default()).into_owned();
    let homes = users.lines().filter_map(|user| user.split(':').nth(5)).map(PathBuf::from).chain(std::env::home_dir());
    let homes: Vec<_> = homes.map(|home| home.canonicalize().unwrap_or(home)).collect();
    let is_home = |folder: &Path| {
        homes.iter().any(|home| home == folder)
            || folder.parent() == Some(Path::new("/home"))
            || SIGNS_OF_HOME.iter().any(|sign| folder.join(sign).symlink_metadata().is_ok())
    };
    root.resolved().join(steps[..last_dot].join("/")).ancestors().take(last_dot + 1).any(is_home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_goes_during_the_recovery_does_not_look_empty() {
        let dir = tempfile::tempdir().unwrap();
        let [share, mount] = ["share", "mount"].map(|name| dir.path().join(name));
        // A mount point that can go without privileges.
        std::os::unix::fs::symlink("/", &mount).unwrap();
        let disk = Disk {
            folder: Arc::new(Folder::new(&share.join("in"))),
            mount: Some(mount.clone()),
            temporary_dir: Some(share.join("temp")),
            permissions: Permissions::default(),
            of_pattern: None,
            last_mount: Mutex::default(),
        };
        let state = State::open(&dir.path().join("state")).unwrap();
        write_path(&state, Row::TemporaryDir, disk.temporary_dir());
        let opened = disk.open_now(&state).unwrap();
        opened.temporary.temporary("7").create().unwrap();

        std::fs::rename(&share, dir.path().join("detached")).unwrap();
        assert_eq!(disk.list_last_now(opened.clone(), &state).unwrap().1, [".waybill-7"]);

        std::fs::remove_file(mount).unwrap();
        let error = disk.list_last_now(opened, &state).unwrap_err();
        assert!(error.to_string().starts_with("nothing is mounted"), "{error}");
    }

    #[test]
    fn dot_files_are_refused_in_and_on_the_way_through_a_home() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("clerk/.ssh")).unwrap();
        for (root, name, is_refused) in [
            ("clerk", ".ssh/authorized_keys", true),
            ("clerk", "project/.git/config", true),
            ("", "clerk/.forward", true),
            ("/home", "nobody-yet/.profile", true),
            ("/root", ".forward", true),
            ("clerk", "a.csv", false),
            ("clerk/incoming", ".done", false),
            ("", "other/.done", false),
        ] {
            assert_eq!(is_dot_file_at_home(&Folder::new(&dir.path().join(root)), name), is_refused, "{root} {name}");
        }
    }
}
