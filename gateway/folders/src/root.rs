//! Resolves names that other people have chosen, without ever leaving a folder. All calls block, and no error contains
//! a name.
//!
//! A path is walked one descriptor at a time, so not even a link that appears during the walk is followed.

use rustix::fs::{AtFlags, Dir, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

/// The prefix of unfinished files' names. Sources skip such files, and no partner's file can have such a name.
pub const TEMPORARY_PREFIX: &str = ".waybill-";

const FOLDER: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// Fails with [`ErrorKind::InvalidFilename`] unless a name is a plain relative path.
pub fn check_name(name: &str) -> io::Result<()> {
    // Windows shares treat a backslash as a separator.
    let reason = if name.split(['/', '\\']).any(|step| ["", ".", ".."].contains(&step)) {
        "its name is absolute, or has a part that is empty, `.` or `..`"
    } else if is_temporary(name) {
        "its name is reserved for temporary files"
    } else {
        return Ok(());
    };
    Err(io::Error::new(ErrorKind::InvalidFilename, reason))
}

pub(crate) fn is_temporary(name: &str) -> bool {
    let mut beginnings = name.split('/').filter_map(|step| step.get(..TEMPORARY_PREFIX.len()));
    beginnings.any(|beginning| beginning.eq_ignore_ascii_case(TEMPORARY_PREFIX))
}

type SetUp<'a> = &'a dyn Fn(&Root) -> io::Result<()>;

/// An open folder.
#[derive(Clone, Debug)]
pub struct Root(pub(crate) Arc<File>);

impl Root {
    /// Opens a folder. The path comes from the user and not from a partner, so links in it are followed.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Root(Arc::new(rustix::fs::open(path, FOLDER, Mode::empty())?.into())))
    }

    /// Returns the place of a name below this folder. Fails with [`ErrorKind::NotADirectory`] if the path leads through
    /// a link or a file.
    pub fn find(&self, name: &str) -> io::Result<Place> {
        self.walk(name, None)
    }

    /// Like `find`, but creates missing folders along the path.
    pub fn make_way(&self, name: &str) -> io::Result<Place> {
        self.make_way_with(name, &|_| Ok(()))
    }

    /// Like `make_way`, but calls `set_up` for each new folder. If `set_up` fails, that folder is removed again.
    pub(crate) fn make_way_with(&self, name: &str, set_up: SetUp) -> io::Result<Place> {
        self.walk(name, Some(set_up))
    }

    /// Returns a place in this folder for an unfinished file. `tag` is not checked, so it must be the caller's own
    /// text.
    pub fn temporary(&self, tag: &str) -> Place {
        Place { folder: self.clone(), leaf: format!("{TEMPORARY_PREFIX}{tag}") }
    }

    /// Makes the folder's entries durable.
    pub fn sync(&self) -> io::Result<()> {
        // Some network file systems cannot sync a folder.
        self.0.sync_all().or_else(|error| if error.kind() == ErrorKind::InvalidInput { Ok(()) } else { Err(error) })
    }

    pub(crate) fn enter(&self, step: &str) -> io::Result<Root> {
        Ok(Root(Arc::new(rustix::fs::openat(&self.0, step, FOLDER | OFlags::NOFOLLOW, Mode::empty())?.into())))
    }

    /// Enters each component of a path that came from a listing.
    pub(crate) fn descend(&self, path: &str) -> io::Result<Root> {
        path.split_terminator('/').try_fold(self.clone(), |folder, step| folder.enter(step))
    }

    /// Enters a folder, which is created if need be.
    pub(crate) fn make_folder(&self, step: &str, set_up: SetUp) -> io::Result<Root> {
        match rustix::fs::mkdirat(&self.0, step, Mode::from(0o777)) {
            Ok(()) => set_up(&self.enter(step)?).inspect_err(|_| _ = self.remove_folder(step))?,
            // sshfs has no specific error for a folder that already exists, so try to enter it after any error.
            Err(error) => {
                return self.enter(step).map_err(|other| if error == Errno::EXIST { other } else { error.into() });
            }
        }
        self.enter(step)
    }

    /// Removes a subfolder, and fails unless it is empty.
    pub(crate) fn remove_folder(&self, step: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, step, AtFlags::REMOVEDIR)?)
    }

    /// Returns the names of the folder's entries, leaving out names that are not UTF-8.
    pub(crate) fn entries(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.0)? {
            names
                .extend(entry?.file_name().to_str().ok().filter(|name| ![".", ".."].contains(name)).map(str::to_owned));
        }
        Ok(names)
    }

    fn walk(&self, name: &str, set_up: Option<SetUp>) -> io::Result<Place> {
        check_name(name)?;
        let mut folder = self.clone();
        let mut steps = name.split('/');
        let leaf = steps.next_back().unwrap_or_default().to_owned();
        for step in steps {
            folder = match (folder.enter(step), set_up) {
                (Err(error), Some(set_up)) if error.kind() == ErrorKind::NotFound => {
                    folder.make_folder(step, set_up)?
                }
                (entered, _) => entered?,
            };
        }
        Ok(Place { folder, leaf })
    }
}

/// One entry of a folder, which need not exist. If it is a link, that is never followed.
#[derive(Clone)]
pub struct Place {
    /// The folder that it is in.
    pub folder: Root,
    leaf: String,
}

impl Place {
    /// Returns the entry's metadata, without following a link.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.open_with(OFlags::PATH)?.metadata()
    }

    /// Opens it for reading.
    pub fn open(&self) -> io::Result<File> {
        self.open_with(OFlags::RDONLY)
    }

    /// Opens it for reading and appending, and creates it if need be.
    pub fn append(&self) -> io::Result<File> {
        self.open_with(OFlags::RDWR | OFlags::APPEND | OFlags::CREATE)
    }

    /// Creates an empty file instead of whatever file or link is there.
    pub fn create(&self) -> io::Result<File> {
        let create = || self.open_with(OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL);
        match create() {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => self.remove().and_then(|()| create()),
            created => created,
        }
    }

    /// Removes it, if it exists.
    pub fn remove(&self) -> io::Result<()> {
        match rustix::fs::unlinkat(&self.folder.0, &self.leaf, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            removed => Ok(removed?),
        }
    }

    /// Renames it atomically, over any file or link.
    pub fn rename_over(&self, to: &Place) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.folder.0, &self.leaf, &to.folder.0, &to.leaf)?)
    }

    /// Renames it atomically, or fails with [`ErrorKind::AlreadyExists`]. The file system decides which spellings are
    /// one name.
    pub fn rename_new(&self, to: &Place) -> io::Result<()> {
        match rustix::fs::renameat_with(&self.folder.0, &self.leaf, &to.folder.0, &to.leaf, RenameFlags::NOREPLACE) {
            // NFS does not support `NOREPLACE`, so check for the target first.
            Err(Errno::INVAL | Errno::NOSYS) => match to.metadata() {
                Ok(_) => Err(Errno::EXIST.into()),
                Err(error) if error.kind() == ErrorKind::NotFound => self.rename_over(to),
                Err(error) => Err(error),
            },
            renamed => Ok(renamed?),
        }
    }

    fn open_with(&self, flags: OFlags) -> io::Result<File> {
        // Opening a named pipe would otherwise wait for its other end.
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(&self.folder.0, &self.leaf, flags, Mode::from(0o666))?.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_plain_relative_paths_are_names() {
        for name in ["", "/a", "a/", "a//b", ".", "../a", "a/../b", "a\\..\\b", ".waybill-1", "a/.WayBill-1/b"] {
            assert_eq!(check_name(name).unwrap_err().kind(), ErrorKind::InvalidFilename, "{name}");
        }
        for name in ["a", "a/b c", "...", "..a", ".hidden", "a\\b", ".waybillä", "~"] {
            check_name(name).unwrap();
        }
    }

    #[test]
    fn no_name_of_up_to_four_steps_reaches_outside() {
        let dir = tempfile::tempdir().unwrap();
        // Deep enough that even a failure stays within the test's own folder.
        let inside = dir.path().join("1/2/3/4");
        let outside = dir.path().join("outside");
        [&inside, &outside].into_iter().for_each(|path| fs::create_dir_all(path).unwrap());
        fs::write(outside.join("file"), "kept").unwrap();
        symlink(&outside, inside.join("link")).unwrap();
        symlink(outside.join("file"), inside.join("file")).unwrap();
        let root = Root::open(&inside).unwrap();
        let steps = ["", ".", "..", "link", "file", "new"];
        let temporary = root.temporary("test");
        let mut written = 0;
        for (count, number) in (1..=4).rev().flat_map(|count| (0..6_usize.pow(count)).map(move |it| (count, it))) {
            let name = Vec::from_iter((0..count).map(|at| steps[number / 6_usize.pow(at) % 6])).join("/");
            temporary.create().unwrap();
            if root.make_way(&name).and_then(|place| temporary.rename_new(&place)).is_ok() {
                assert!(
                    inside.join(&name).canonicalize().unwrap().starts_with(inside.canonicalize().unwrap()),
                    "{name}"
                );
                written += 1;
            }
        }
        assert_eq!(written, 27);
        let link = root.find("file").unwrap();
        assert!(link.open().is_err() && link.append().is_err() && link.create().is_ok());
        assert_eq!(fs::read_to_string(outside.join("file")).unwrap(), "kept");
        assert_eq!(fs::read_dir(outside).unwrap().count(), 1);
    }
}
