//! Implements `verify --save`, which writes the original bytes of a receipt's records to a folder.

use crate::cli::CliError;
use crate::cli::output::remark;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use waybill_receipts::receipt::{Content, Story};
use waybill_types::plural::count;

/// The records so far. They wait in a temporary folder, so that nothing is left of a receipt that proves invalid.
pub(super) struct Saving {
    folder: PathBuf,
    spool: TempDir,
    /// How many records are written, or the first error.
    written: io::Result<usize>,
}

impl Saving {
    /// Fails if the folder has any files, since those of another receipt could have the same names.
    pub fn begin(folder: &Path) -> Result<Self, CliError> {
        let failed = |error| CliError::file(folder, error);
        let absolute = std::path::absolute(folder).map_err(failed)?;
        if fs::exists(folder).map_err(failed)? && fs::read_dir(folder).map_err(failed)?.next().is_some() {
            return Err(CliError::usage(format!("{} is not empty: give --save a new folder", folder.display())));
        }
        let mut builder = tempfile::Builder::new();
        let spool = builder.permissions(Permissions::from_mode(0o700)).tempdir_in(absolute.parent().unwrap_or(folder));
        Ok(Saving { folder: folder.to_owned(), spool: spool.map_err(failed)?, written: Ok(0) })
    }

    /// Writes each part that is not null as `PARTITION-OFFSET.key`, `.value` or `.header-N`, counted from 1.
    pub fn add(&mut self, story: &Story) {
        let Some(Content::Sent(records) | Content::Rewritten(records)) = &story.content else { return };
        let Ok(before) = self.written else { return };
        let written = records.iter().try_for_each(|record| {
            let headers =
                record.headers.iter().zip(1..).map(|((_, value), number)| (format!("header-{number}"), value));
            let mut parts =
                [("key".to_owned(), &record.key), ("value".to_owned(), &record.value)].into_iter().chain(headers);
            parts.try_for_each(|(part, bytes)| {
                let path = self.spool.path().join(format!("{}-{}.{part}", story.partition, record.offset));
                bytes.as_ref().map_or(Ok(()), |bytes| fs::write(path, bytes))
            })
        });
        self.written = written.map(|()| before + records.len());
    }

    /// Gives the folder its name. Call it only once the whole receipt has proved valid.
    pub fn finish(mut self) -> Result<(), CliError> {
        let failed = |error| CliError::file(&self.folder, error);
        let records = self.written.map_err(failed)?;
        if records == 0 {
            return Err(CliError::Incomplete("the receipt is valid, but has no records to save".into()));
        }
        fs::rename(self.spool.path(), &self.folder).map_err(failed)?;
        self.spool.disable_cleanup(true);
        remark(&format!("The original bytes of {} are in {}.", count(records, "record"), self.folder.display()));
        Ok(())
    }
}
