//! Downloads a file's bytes from the node, and checks them against the SHA-256 in its manifest.

use super::hash;
use super::partial::Partial;
use super::progress::Progress;
use crate::cli::output::unwritten;
use crate::cli::remote::{Remote, RemoteError};
use std::fs::File;
use std::io::Write;
use waybill_admin::operations::files::{Read, Version};
use waybill_types::digest::Hasher;

const MISMATCH: &str = "it does not have the SHA-256 of its manifest: ask its sender to send it again";

pub(super) struct Download<'a> {
    pub topic: &'a str,
    pub name: &'a str,
    pub version: &'a Version,
    pub progress: &'a Progress,
}

impl Download<'_> {
    /// Downloads into a stream, such as a pipe. The bytes are written before the hash can be checked, so only the
    /// result says whether they were correct.
    pub async fn to_stream(&self, remote: &mut Remote, stream: &File) -> Result<(), RemoteError> {
        let matches = self.append(remote, stream, 0, Hasher::untagged()).await?;
        if matches { Ok(()) } else { Err(RemoteError::Refused(MISMATCH.into())) }
    }

    /// Downloads the rest of a partial file, checks its hash, and syncs it.
    pub async fn complete(&self, remote: &mut Remote, partial: Partial) -> Result<Partial, RemoteError> {
        let file = &partial.file;
        let kept = partial.file.metadata()?.len();
        let completing = async {
            if kept == 0 || !self.append(remote, file, kept, hash(file, kept).await?).await? {
                // Start from the beginning. Bytes kept from an earlier attempt may have been damaged by a crash of this
                // machine.
                file.set_len(0)?;
                self.to_stream(remote, file).await?;
            }
            Ok(file.sync_all()?)
        };
        match completing.await {
            Err(refused @ RemoteError::Refused(_)) => {
                Err(partial.discard().map_or_else(RemoteError::from, |()| refused))
            }
            completed => completed.map(|()| partial),
        }
    }

    /// Downloads the bytes after `position`, and returns whether the whole file has the right hash. `hasher` must
    /// already cover the bytes before `position`.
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
            let mut response = remote.open(&read).await?;
            while let Some(bytes) = remote.next(&mut response).await? {
                output.write_all(&bytes).map_err(|error| RemoteError::Refused(unwritten(error).to_string()))?;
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
