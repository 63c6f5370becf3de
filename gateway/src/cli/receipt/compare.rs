//! Implements `waybill receipt verify --file`, which checks whether a receipt is about a given file on disk.

use super::CliError;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use waybill_receipts::receipt::{Story, VerifyError};
use waybill_types::Digest;
use waybill_types::digest::Hasher;

const BUFFER_BYTES: usize = 1 << 20;

/// A file on disk, and what the receipt's stories have said about it so far. Only its size and hash are compared, and
/// not its name.
pub(super) struct Comparison<'a> {
    path: &'a Path,
    size: u64,
    sha256: Digest,
    /// The size and hash of the last file in the receipt that does not match.
    other: Option<(u64, Digest)>,
    /// The name of the last file that matches, and the offset of its manifest.
    found: Option<(String, i64)>,
}

impl<'a> Comparison<'a> {
    pub fn read(path: &'a Path) -> Result<Self, CliError> {
        let (size, sha256) = hash(path).map_err(|error| CliError::file(path, error))?;
        Ok(Comparison { path, size, sha256, other: None, found: None })
    }

    pub fn add(&mut self, story: &Story) {
        let Some(file) = story.file() else { return };
        if (file.size, file.sha256) == (self.size, self.sha256) {
            self.found = Some((file.name.clone(), story.offset));
        } else {
            self.other = Some((file.size, file.sha256));
        }
    }

    /// Returns a sentence that confirms the match, or an error if the receipt does not contain the file.
    pub fn verdict(&self) -> Result<String, VerifyError> {
        let path = self.path.display();
        let size = self.size;
        let sha256 = self.sha256;
        match (&self.found, self.other) {
            (Some((name, offset)), _) => {
                Ok(format!("{path} is the file that was sent as {name:?}, at offset {offset}."))
            }
            (None, Some((sent_size, sent_sha256))) => Err(VerifyError::OtherFile(format!(
                "{path} is NOT the file of this receipt: it has {size} bytes and SHA-256 {sha256}, and what was sent has \
                 {sent_size} bytes and SHA-256 {sent_sha256}"
            ))),
            (None, None) => Err(VerifyError::OtherFile(format!(
                "the receipt shows no file, so it says nothing of {path}: `waybill file receipt` exports one that does"
            ))),
        }
    }
}

fn hash(path: &Path) -> io::Result<(u64, Digest)> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    let mut hasher = Hasher::untagged();
    let mut size = 0;
    while let count @ 1.. = file.fill_buf()?.len() {
        hasher.update(file.buffer());
        file.consume(count);
        size += count as u64;
    }
    Ok((size, hasher.finish()))
}
