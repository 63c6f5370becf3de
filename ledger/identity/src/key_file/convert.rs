//! This module encrypts existing key files, decrypts them, or changes their secret.
//!
//! A file is replaced only after its new form has been read back and checked, so a conversion never loses a key.

use super::command::{KeyCommand, Secret};
use super::{envelope, open, read_limited, stored};
use rustix::fs::OFlags;
use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use waybill_storage::files::{self, Readers};

/// A key file that has been read and is ready to be rewritten in its new form. Prepare every file before calling
/// [`apply`](Self::apply) on any.
pub struct Conversion {
    path: PathBuf,
    file: File,
    plain: Vec<u8>,
    was_plain: bool,
    /// The secret to encrypt the file with, or `None` to decrypt it.
    secret: Option<Secret>,
}

impl Conversion {
    /// Opens a file with the command `from`, in order to encrypt it for `to`, or to decrypt it if `to` is `None`.
    /// Returns `None` if the file already has that form, so that an interrupted run can be repeated.
    pub fn prepare(path: &Path, from: Option<&KeyCommand>, to: Option<&KeyCommand>) -> io::Result<Option<Self>> {
        let secret = to.map(KeyCommand::confirmed_secret).transpose().map_err(io::Error::other)?;
        let found = stored(path)?;
        let was_plain = !envelope::is_one(&found);
        if secret.as_ref().map_or(was_plain, |secret| envelope::open(&found, secret).is_ok()) {
            return Ok(None);
        }
        // Replacing a symbolic link would leave the plain key at the link's target.
        if path.is_symlink() {
            return Err(io::Error::other("it is a symbolic link: convert the file that it leads to first"));
        }
        let options = |writes| OpenOptions::new().read(true).write(writes).custom_flags(NO_LINK).open(path);
        let file = options(true).or_else(|_| options(false))?;
        if was_plain && file.metadata()?.nlink() > 1 {
            return Err(io::Error::other("it has a second name (a hard link), which would stay plain: remove that"));
        }
        let plain = open(read_limited(&file)?, from.or(to))?;
        Ok(Some(Conversion { path: path.to_owned(), file, plain, was_plain, secret }))
    }

    /// Replaces the file, once its new form has been synced, read back and found to give the same key. The file keeps
    /// its owner.
    pub fn apply(self) -> io::Result<()> {
        let Conversion { path, file, plain, was_plain, secret } = self;
        let closed = secret.as_ref().map(|secret| envelope::close(&plain, secret)).transpose();
        let closed = closed.map_err(io::Error::other)?;
        let before = file.metadata()?;
        files::replace_checked(&path, closed.as_ref().unwrap_or(&plain), Readers::Owner, |new, new_path| {
            if (new.metadata()?.uid(), new.metadata()?.gid()) != (before.uid(), before.gid()) {
                fchown(new, Some(before.uid()), Some(before.gid()))?;
            }
            // Keep the group's permissions, because the node's user may read the file through its group.
            new.set_permissions(Permissions::from_mode(before.mode() & if closed.is_some() { 0o666 } else { 0o660 }))?;
            let found = stored(new_path)?;
            let key = secret.as_ref().map_or_else(|| Ok(found.clone()), |secret| envelope::open(&found, secret));
            if key.is_ok_and(|key| key == plain) {
                Ok(())
            } else {
                Err(io::Error::other("its new form does not read back"))
            }
        })?;
        if was_plain && file.metadata()?.nlink() == 0 {
            // Try to overwrite the plain key. This is best effort: the file may be read-only, and flash or a
            // copy-on-write file system keeps the old blocks anyway.
            let _ = file.write_all_at(&vec![0; plain.len()], 0).and_then(|()| file.sync_data());
        }
        Ok(())
    }

    /// The path of the key file that is being converted.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

const NO_LINK: i32 = OFlags::NOFOLLOW.bits().cast_signed();

#[cfg(test)]
mod tests {
    use super::super::tests::printing;
    use super::*;
    use std::fs;

    #[test]
    fn a_key_survives_each_conversion_and_each_can_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("signing.pk8");
        let first = printing("a");
        let second = printing("b");
        fs::write(&path, b"the key").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        let old_blocks = File::open(&path).unwrap();
        for (from, to) in [(None, Some(&first)), (Some(&first), Some(&second)), (Some(&second), None)] {
            Conversion::prepare(&path, from, to).unwrap().unwrap().apply().unwrap();
            assert!(Conversion::prepare(&path, from, to).unwrap().is_none());
            assert_eq!(envelope::is_one(&stored(&path).unwrap()), to.is_some());
            assert_eq!(open(stored(&path).unwrap(), to).unwrap(), b"the key");
            assert_eq!((path.metadata().unwrap().mode() & 0o777, fs::read_dir(&dir).unwrap().count()), (0o640, 1));
        }
        assert_eq!(read_limited(&old_blocks).unwrap(), [0; 7]);
    }

    #[test]
    fn what_would_lose_a_key_or_leave_it_plain_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let refusal = |name, to| Conversion::prepare(&path(name), None, Some(&printing(to))).err().unwrap().to_string();
        fs::write(path("key"), b"the key").unwrap();
        std::os::unix::fs::symlink(path("key"), path("link")).unwrap();
        fs::hard_link(path("key"), path("twin")).unwrap();
        assert!(refusal("link", "a").contains("symbolic link") && refusal("key", "a").contains("hard link"));
        fs::remove_file(path("twin")).unwrap();

        let prepare = || Conversion::prepare(&path("key"), None, Some(&printing("a"))).unwrap().unwrap();
        fs::create_dir(path("key.new")).unwrap();
        assert!(prepare().apply().is_err());
        assert_eq!(fs::read(path("key")).unwrap(), b"the key");
        fs::remove_dir(path("key.new")).unwrap();
        prepare().apply().unwrap();
        assert!(refusal("key", "b").contains("another secret"));
        assert!(Conversion::prepare(&path("link"), None, Some(&printing("a"))).unwrap().is_none());
    }
}
