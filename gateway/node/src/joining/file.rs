//! Stores a short list in a file of the data directory, with a checksum.

use bytes::Bytes;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use waybill_storage::files::{self, Readers};
use waybill_types::Codec;

/// A list could not be written to our disk. The list in memory is unchanged.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be written: {error}", .file.display())]
pub struct SaveError {
    file: PathBuf,
    #[source]
    error: io::Error,
}

pub(super) struct ListFile(pub PathBuf);

impl ListFile {
    /// A damaged file counts as empty, and must not keep the node from starting: an unknown code admits nobody, and
    /// other nodes have the proposals.
    pub fn load<T: Codec>(&self) -> Vec<T> {
        let read = match std::fs::read(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Vec::new(),
            read => read.map_err(|error| error.to_string()),
        };
        let list = read.and_then(|bytes| match bytes.split_first_chunk() {
            Some((sum, list)) if u32::from_be_bytes(*sum) == crc32c::crc32c(list) => {
                Vec::from_bytes(&Bytes::copy_from_slice(list)).map_err(|error| error.to_string())
            }
            _ => Err("its checksum is wrong".into()),
        });
        list.unwrap_or_else(|error| {
            tracing::warn!(file = %self.0.display(), error, "the file cannot be read, and counts as empty");
            Vec::new()
        })
    }

    /// Replaces the stored list, which is durable when this returns.
    pub fn save<T: Codec>(&self, list: Vec<T>) -> Result<(), SaveError> {
        let list = list.to_bytes();
        let mut saved = Ok(());
        let bytes = [&crc32c::crc32c(&list).to_be_bytes(), &list[..]].concat();
        waybill_tasks::off_worker(&mut || saved = files::replace(&self.0, &bytes, Readers::Owner));
        saved.map_err(|error| SaveError { file: self.0.clone(), error })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_damaged_file_is_an_empty_list() {
        let dir = tempfile::tempdir().unwrap();
        let file = ListFile(dir.path().join("list"));
        assert!(file.load::<u32>().is_empty());
        file.save(vec![7_u32, 8]).unwrap();
        assert_eq!(file.load::<u32>(), [7, 8]);
        let mut bytes = std::fs::read(&file.0).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(&file.0, bytes).unwrap();
        assert!(file.load::<u32>().is_empty());
    }
}
