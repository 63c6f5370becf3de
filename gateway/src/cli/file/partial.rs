//! Keeps a partly fetched file in a hidden file beside its target. It stays there if the command is killed, so that the
//! next run can resume.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use waybill_folders::{Place, Root, TEMPORARY_PREFIX};
use waybill_types::Digest;
use waybill_types::digest::Hasher;

pub(super) struct Partial {
    /// The partial content, locked and open for appending.
    pub file: File,
    tag: String,
    place: Place,
    /// A second file that holds the SHA-256 of the version being fetched, so that bytes of different versions are never
    /// mixed.
    label: Place,
}

impl Partial {
    /// Opens the partial file for `target`. It keeps any bytes already fetched of the same version, and takes the
    /// permissions of the file that it will replace.
    pub fn open(folder: &Root, target: &OsStr, sha256: Digest, replaced: Option<Metadata>) -> io::Result<Self> {
        let stem = Hasher::digest(b"waybill partial file", target.as_encoded_bytes()).to_string();
        let tag = format!("{stem:.32}.part");
        let label = folder.temporary(&format!("{stem:.32}.version"));
        let place = folder.temporary(&tag);
        let file = place.append()?;
        let found = file.metadata()?;
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) || place.metadata()?.ino() != found.ino() {
            return Err(io::Error::other("another command is fetching this file"));
        }
        let mut earlier = Digest::ZERO;
        let is_same = label.open().and_then(|mut it| it.read_exact(&mut earlier.0)).is_ok() && earlier == sha256;
        let mut ours = label.create()?;
        // In a shared folder, another user could guess the name and plant a file or a link there.
        if !found.is_file() || found.nlink() > 1 || found.uid() != ours.metadata()?.uid() {
            return Err(io::Error::other(format!("{TEMPORARY_PREFIX}{tag} is in the way: remove it")));
        }
        if !is_same && found.len() > 0 {
            file.set_len(0)?;
        }
        if let Some(replaced) = replaced {
            // Not every file system has permissions.
            let _ = file.set_permissions(PermissionsExt::from_mode(replaced.mode() & 0o777 | 0o600));
        }
        ours.write_all(&sha256.0).map(|()| Partial { file, tag, place, label })
    }

    pub fn rename_to(self, target: &Place) -> io::Result<()> {
        self.place.rename_over(target).and(self.label.remove())
    }

    /// Like `rename_to`, but for a path that the user has chosen, which need not pass the checks on partners' file
    /// names.
    pub fn rename_to_path(self, target: &Path) -> io::Result<()> {
        fs::rename(target.with_file_name(format!("{TEMPORARY_PREFIX}{}", self.tag)), target).and(self.label.remove())
    }

    pub fn discard(self) -> io::Result<()> {
        self.label.remove().and(self.place.remove())
    }
}
