//! Brings the bytes of a file from the node, and checks them.

use super::hash;
use super::progress::Progress;
use crate::cli::output::unwritten;
use crate::cli::remote::{Remote, RemoteError, to_json};
use rustix::fs::OFlags;
use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use waybill_admin::remote::files::{Read, Version};
use waybill_types::digest::Hasher;

pub(super) const MISMATCH: &str = "it does not have the SHA-256 of its manifest: ask its sender to send it again";
/// How the names of partial files begin.
const PARTIAL: &str = ".waybill-";

pub(super) struct Download<'a> {
    pub topic: &'a str,
    pub name: &'a str,
    pub version: &'a Version,
    pub progress: &'a Progress,
}

/// A hidden file that stays if the command is killed. It is locked while this lives.
pub(super) struct Partial {
    pub path: PathBuf,
    pub file: File,
}

impl Download<'_> {
    /// Writes to what cannot take bytes back. Only the result says whether they were right.
    pub async fn to_stream(&self, remote: &mut Remote, stream: &File) -> Result<(), RemoteError> {
        let matches = self.append(remote, stream, 0, Hasher::untagged()).await?;
        if matches { Ok(()) } else { Err(RemoteError::Refused(MISMATCH.into())) }
    }

    /// Returns a complete, checked and synced file in `folder`, which the caller renames to `target`.
    pub async fn to_partial(&self, remote: &mut Remote, folder: &Path, target: &OsStr) -> Result<Partial, RemoteError> {
        let partial = self
            .open_partial(folder, target)
            .map_err(|error| RemoteError::Refused(format!("{}: {error}", folder.display())))?;
        let (file, kept) = (&partial.file, partial.file.metadata()?.len());
        let completing = async {
            if kept == 0 || !self.append(remote, file, kept, hash(file, kept).await?).await? {
                // What was kept may not have survived a crash of this machine.
                file.set_len(0)?;
                self.to_stream(remote, file).await?;
            }
            Ok(file.sync_all()?)
        };
        let completed = completing.await;
        if let Err(RemoteError::Refused(_)) = completed {
            fs::remove_file(&partial.path)?;
        }
        completed.map(|()| partial)
    }

    /// Whether a file on this machine has these bytes already.
    pub async fn is_in(&self, file: &File) -> bool {
        let Version { size, sha256, .. } = self.version;
        file.metadata().is_ok_and(|it| it.len() == *size)
            && hash(file, *size).await.is_ok_and(|it| it.finish() == sha256.0)
    }

    fn open_partial(&self, folder: &Path, target: &OsStr) -> io::Result<Partial> {
        let stem =
            format!("{PARTIAL}{:.16}-", Hasher::digest(b"waybill partial file", target.as_encoded_bytes()).to_string());
        let path = folder.join(format!("{stem}{:.16}.part", self.version.sha256.0.to_string()));
        let mut options = File::options();
        options.read(true).append(true).custom_flags(OFlags::NOFOLLOW.bits() as i32);
        let file = match options.clone().create_new(true).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let file = options.open(&path)?;
                // In a shared folder, another user can guess the name.
                if file.metadata().map(|it| (it.uid(), it.nlink()))? != (rustix::process::geteuid().as_raw(), 1) {
                    return Err(io::Error::other(format!("{} is not yours: remove it", path.display())));
                }
                file
            }
            created => created?,
        };
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(io::Error::other("another command is fetching this file"));
        }
        // Those of other versions. A search for each of many small files would take longer than fetching them.
        if self.version.size > waybill_admin::remote::files::BYTES_AT_ONCE as u64 {
            for other in fs::read_dir(folder).into_iter().flatten().flatten() {
                if other.file_name().as_encoded_bytes().starts_with(stem.as_bytes()) && other.path() != path {
                    let _ = fs::remove_file(other.path());
                }
            }
        }
        Ok(Partial { path, file })
    }

    /// Fetches what follows `position`, and returns whether the whole has the right hash.
    async fn append(
        &self,
        remote: &mut Remote,
        mut output: &File,
        mut position: u64,
        mut hasher: Hasher,
    ) -> Result<bool, RemoteError> {
        let mut meter = self.progress.meter();
        meter.resume(self.name, position);
        let attempt = async |remote: &mut Remote| {
            let read = Read { topic: self.topic.into(), offset: self.version.offset, from: position };
            let mut response = remote.open(Read::PATH, to_json(&read)).await?;
            while let Some(bytes) = remote.next(&mut response).await? {
                output.write_all(&bytes).map_err(|error| RemoteError::Refused(unwritten(error)))?;
                hasher.update(&bytes);
                position += bytes.len() as u64;
                meter.reach(position);
                remote.note_progress();
            }
            Ok(())
        };
        remote.retrying(attempt).await?;
        Ok(hasher.finish() == self.version.sha256.0)
    }
}
