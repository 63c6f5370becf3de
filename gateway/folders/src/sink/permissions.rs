//! Sets the modes and groups of the files and folders that a sink creates. All calls block.

use crate::root::{Place, Root};
use crate::settings::Permissions;
use rustix::fs::{XattrFlags, fchmod, fgetxattr, fsetxattr};
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::sync::Arc;

const SET_GROUP_ID: u32 = 0o2000;
const DEFAULT_ACL: &str = "system.posix_acl_default";
const ACL: &str = "system.posix_acl_access";
const ACL_BYTES_MAX: usize = 8192;

impl Permissions {
    pub(super) fn set_up_folder(&self, folder: &Root) -> io::Result<()> {
        let inherited = folder.0.metadata()?.mode() & SET_GROUP_ID;
        self.apply(&folder.0, self.folder_mode.map(|mode| mode | inherited))?;
        // The kernel silently clears the setgid bit for a user outside the group. The importing application could then
        // not reach the files below this folder.
        if folder.0.metadata()?.mode() & inherited != inherited {
            return Err(io::Error::other(
                "`folder.mode` would clear a folder's setgid bit: add the node's user to its group",
            ));
        }
        Ok(())
    }

    /// Sets the group and mode of a temporary file that is about to be renamed into `destination`.
    pub(super) fn set_up_file(&self, temporary: &Place, destination: &Root) -> io::Result<()> {
        let changes_folder = !Arc::ptr_eq(&temporary.folder.0, &destination.0);
        if !changes_folder && self.group.is_none() && self.file_mode.is_none() {
            return Ok(());
        }
        let file = temporary.open()?;
        if changes_folder {
            inherit(&file, destination)?;
        }
        self.apply(&file, self.file_mode)
    }

    fn apply(&self, entry: &File, mode: Option<u32>) -> io::Result<()> {
        if self.group.is_some() {
            let failed =
                |error| io::Error::other(format!("`group` cannot be set: {error}. Is the node's user a member?"));
            fchown(entry, None, self.group).map_err(failed)?;
        }
        let changed = mode.map_or(Ok(()), |mode| fchmod(entry, mode.into()));
        changed.map_err(|error| io::Error::other(format!("`file.mode` or `folder.mode` cannot be set: {error}")))
    }
}

/// Gives a file the group and the ACL that it would have got in a folder, as far as the file system and the node's user
/// can.
fn inherit(file: &File, folder: &Root) -> io::Result<()> {
    let of_folder = folder.0.metadata()?;
    if of_folder.mode() & SET_GROUP_ID != 0 {
        let _ = fchown(file, None, Some(of_folder.gid()));
    }
    let mut acl = [0; ACL_BYTES_MAX];
    let copied = fgetxattr(&folder.0, DEFAULT_ACL, &mut acl)
        .and_then(|size| fsetxattr(file, ACL, &acl[..size], XattrFlags::empty()));
    if copied.is_ok() {
        // Clear the execute bits. A default ACL is meant for folders too, so it grants them.
        fchmod(file, (file.metadata()?.mode() & 0o666).into())?;
    }
    Ok(())
}
