//! Moves or deletes a delivered original in two steps. All calls block.
//!
//! The original is first renamed to `.waybill-aside-SIZE_TIME_HASH/NAME` in its own folder, so that a new file of the
//! same name cannot be mistaken for it. That path identifies the delivered file, so the work can continue after a crash
//! or a restore without any stored state.

use super::folder::{move_to, read, unchanged};
use super::{Stamp, changed, unless_absent};
use crate::patterns::folder_of;
use crate::root::Root;
use crate::system::{self, Writers};
use bytes::Bytes;
use std::io;
use std::ops::Range;
use waybill_types::digest::Hasher;
use waybill_types::hex;

const PREFIX: &str = ".waybill-aside-";

/// The temporary folder that holds one original which has been set aside.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Aside {
    /// The path of the original's own folder.
    parent: String,
    step: String,
}

/// The result of trying to clear an original that was set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cleared {
    /// It is moved or deleted.
    Gone,
    /// It has changed, and must be [put back](Aside::put_back).
    Changed,
    /// It may have a writer, and has not been watched for long enough.
    TooEarly,
    /// It was no longer there.
    Absent,
}

impl Aside {
    pub fn of(name: &str, stamp: Stamp) -> Self {
        let (parent, leaf) = name.split_at(folder_of(name).len());
        Aside { parent: parent.to_owned(), step: step(leaf, stamp) }
    }

    pub(super) fn listed(parent: &str, entry: &str) -> Option<Self> {
        entry.starts_with(PREFIX).then(|| Aside { parent: parent.to_owned(), step: entry.to_owned() })
    }

    /// Sets an original aside, unless it has changed or is open for writing. Returns what is known of its writers after
    /// the rename.
    pub fn take(root: &Root, name: &str, stamp: Stamp) -> io::Result<Writers> {
        let aside = Aside::of(name, stamp);
        let from = unchanged(root, name, stamp)?;
        if system::writers(from.open()?) == Writers::Some {
            return Err(changed());
        }
        let to = from.folder.make_folder(&aside.step, &|_| Ok(()))?.find(&name[aside.parent.len()..])?;
        from.rename_new(&to).inspect_err(|_| _ = from.folder.remove_folder(&aside.step))?;
        Ok(to.open().map_or(Writers::Unknown, system::writers))
    }

    pub fn read(root: &Root, name: &str, stamp: Stamp, range: Range<u64>) -> io::Result<(Bytes, Stamp)> {
        let Aside { parent, step } = Aside::of(name, stamp);
        read(&root.descend(&parent)?.enter(&step)?, &name[parent.len()..], range)
    }

    /// Whether it is worth trying to clear the original now, because it has changed, is missing, or is known to be
    /// closed.
    pub(super) fn is_due(&self, parent: &Root) -> io::Result<bool> {
        let folder = parent.enter(&self.step)?;
        let Some((leaf, stamp)) = self.original(&folder)? else { return Ok(true) };
        Ok(step(&leaf, stamp) != self.step
            || system::is_local(&folder.0) && system::writers(folder.find(&leaf)?.open()?) == Writers::None)
    }

    /// Moves the original, or without a destination deletes it, unless it has changed.
    pub fn clear(&self, root: &Root, destination: Option<&Root>, has_been_watched: bool) -> io::Result<Cleared> {
        let Some(parent) = unless_absent(root.descend(&self.parent))? else { return Ok(Cleared::Absent) };
        let Some(folder) = unless_absent(parent.enter(&self.step))? else { return Ok(Cleared::Absent) };
        let Some((leaf, _)) = self.original(&folder)? else {
            // The removal may fail, because the original may be arriving in this folder just now.
            let _ = parent.remove_folder(&self.step);
            return Ok(Cleared::Absent);
        };
        let place = folder.find(&leaf)?;
        // Check for writers before taking the stamp, so that the stamp shows the changes of a writer that has just
        // finished. Opening the file also makes network file systems ask their servers.
        let writers = system::writers(place.open()?);
        let stamp = Stamp::of_file(&place.open()?.metadata()?)?;

        match destination {
            _ if step(&leaf, stamp) != self.step => return Ok(Cleared::Changed),
            _ if writers != Writers::None && !has_been_watched => return Ok(Cleared::TooEarly),
            _ if writers == Writers::Some => return Err(changed()),
            Some(destination) => move_to(&place, &format!("{}{leaf}", self.parent), stamp, destination)?,
            None => place.remove()?,
        }
        // If this fails, a later scan finds the empty folder.
        let _ = parent.remove_folder(&self.step);
        Ok(Cleared::Gone)
    }

    /// Renames the original back to its own name. Fails with [`io::ErrorKind::AlreadyExists`] while another file has
    /// that name.
    pub fn put_back(&self, root: &Root) -> io::Result<()> {
        let parent = root.descend(&self.parent)?;
        let folder = parent.enter(&self.step)?;
        if let Some((leaf, _)) = self.original(&folder)? {
            folder.find(&leaf)?.rename_new(&parent.find(&leaf)?)?;
        }
        parent.remove_folder(&self.step)
    }

    /// Finds the original in the temporary folder. The hash of its name distinguishes it from files that a file server
    /// may leave there, such as `.nfs0001`.
    fn original(&self, folder: &Root) -> io::Result<Option<(String, Stamp)>> {
        let Some(leaf) = folder.entries()?.into_iter().find(|leaf| self.step.ends_with(&hash(leaf))) else {
            return Ok(None);
        };
        let stamp = Stamp::of_file(&folder.find(&leaf)?.metadata()?)?;
        Ok(Some((leaf, stamp)))
    }
}

/// Returns the name of the temporary folder for a file. It leaves out the stamp's mark, which a rename changes.
fn step(leaf: &str, stamp: Stamp) -> String {
    format!("{PREFIX}{}_{}_{}", stamp.size, stamp.modified_ns, hash(leaf))
}

fn hash(leaf: &str) -> String {
    hex::encode(&Hasher::digest(b"waybill-aside-v1", leaf.as_bytes()).0[..8])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::medium::folder;
    use std::fs;

    #[test]
    fn what_grows_aside_comes_back_and_a_new_file_of_its_name_stays() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(dir.path()).unwrap();
        let path = dir.path().join("a.csv");
        let take = |content: &str| {
            fs::write(&path, content).unwrap();
            let stamp = folder::stamp(&root, "a.csv").unwrap();
            Aside::take(&root, "a.csv", stamp).unwrap();
            Aside::of("a.csv", stamp)
        };
        let grown = take("half");
        let unchanged = take("whole");
        fs::write(dir.path().join(&grown.step).join("a.csv"), "half, and the rest").unwrap();
        fs::write(&path, "new").unwrap();

        let writers = [&grown, &unchanged]
            .map(|it| fs::File::options().append(true).open(dir.path().join(&it.step).join("a.csv")));
        assert_eq!([&grown, &unchanged].map(|it| it.is_due(&root).unwrap()), [true, false]);
        assert_eq!(unchanged.clear(&root, None, false).unwrap(), Cleared::TooEarly);
        drop(writers);
        assert!(unchanged.is_due(&root).unwrap());
        assert_eq!(unchanged.clear(&root, None, false).unwrap(), Cleared::Gone);
        assert_eq!(grown.clear(&root, None, false).unwrap(), Cleared::Changed);
        assert_eq!(grown.put_back(&root).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");

        fs::remove_file(&path).unwrap();
        grown.put_back(&root).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "half, and the rest");
        assert_eq!(root.entries().unwrap(), ["a.csv"]);
    }
}
