//! This module defines the journal's errors, with one type per operation.
//!
//! A write or sync failure at run time has no error type, because it aborts the process (see [`fatal`]).

use std::io;
use std::path::{Path, PathBuf};

use super::directory::segment_path;
use super::format::Position;
use crate::fault::{Cause, Diagnose, Fault, JournalPlace};

/// Why a journal cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An option is outside its limits.
    #[error("journal option {option} is {value}, which is not within {limits}")]
    Option {
        /// The field of [`Options`](super::Options).
        option: &'static str,
        /// The given value.
        value: u64,
        /// The allowed range.
        limits: &'static str,
    },
    /// Another process, or another journal in this one, has the directory open.
    #[error("the journal in {} is already open, by process {holder}", dir.display())]
    Locked {
        /// The journal's directory.
        dir: PathBuf,
        /// The process id that the holder wrote to the lock file, or a question mark.
        holder: String,
    },
    /// Synced data has been altered, by the disk or by someone. Opening has changed nothing.
    #[error("the journal is corrupt: {} at offset {offset}: {what}", file.display())]
    Corrupt {
        /// The segment's file.
        file: PathBuf,
        /// The offset of the first invalid data.
        offset: u64,
        /// What is wrong.
        what: &'static str,
    },
    /// A segment in the middle of the journal is missing.
    #[error("the journal in {} lacks segment {segment}", dir.display())]
    MissingSegment {
        /// The journal's directory.
        dir: PathBuf,
        /// The missing segment's number.
        segment: u64,
    },
    /// The journal ends before [`Options::scan_from`](super::Options::scan_from). Either records that the caller's
    /// state was built from are gone, or that state belongs to another journal.
    #[error("the journal in {} ends at {end}: the record at {scan_from}, where reading should start, is gone", dir.display())]
    EndsBefore {
        /// The journal's directory.
        dir: PathBuf,
        /// Where the next record would be.
        end: Position,
        /// Where reading was to begin.
        scan_from: Position,
    },
    /// A system call failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// What was tried.
        action: &'static str,
        /// On which file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The visitor refused a record.
    #[error("the record at {position} of the journal in {} cannot be applied: {source}", dir.display())]
    Visitor {
        /// The journal's directory.
        dir: PathBuf,
        /// The refused record.
        position: Position,
        /// The visitor's reason.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl OpenError {
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }
}

impl Diagnose for OpenError {
    fn diagnose(&self) -> Cause {
        match self {
            OpenError::Corrupt { file, offset, .. } => damaged_from(file.clone(), *offset),
            OpenError::MissingSegment { dir, segment } => damaged_from(segment_path(dir, *segment), 0),
            OpenError::EndsBefore { .. } => Cause::JournalDamaged { from: None },
            OpenError::Locked { .. } => Cause::System,
            OpenError::Io { source, .. } => source.diagnose(),
            OpenError::Visitor { source, .. } => {
                source.downcast_ref::<Fault>().map_or(Cause::Unknown, |fault| fault.cause.clone())
            }
            OpenError::Option { .. } => Cause::Unknown,
        }
    }
}

fn damaged_from(file: PathBuf, offset: u64) -> Cause {
    Cause::JournalDamaged { from: Some(JournalPlace { file, offset }) }
}

/// Why an append is refused. Nothing is queued, and its callback is dropped without being called.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The disk cannot keep up. Retry after some appends have completed.
    #[error("the journal has {queued_bytes} bytes waiting to be written; its limit is {limit}")]
    QueueFull {
        /// Bytes that were waiting.
        queued_bytes: u64,
        /// [`Options::queue_bytes_limit`](super::Options::queue_bytes_limit).
        limit: u64,
    },
    /// No record may be longer than [`RECORD_BYTES_MAX`](super::RECORD_BYTES_MAX).
    #[error("a record of {bytes} bytes is too large for the journal")]
    RecordTooLarge {
        /// The record's length.
        bytes: u64,
    },
    /// The journal has been closed.
    #[error("the journal is closed")]
    Closed,
}

/// Why a record cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The segment was removed, or never existed.
    #[error("the journal has no segment {}", position.segment)]
    UnknownSegment {
        /// The requested position.
        position: Position,
    },
    /// No record begins there, or its bytes are not what was written.
    #[error("{} at offset {}: {what}", file.display(), position.offset)]
    Corrupt {
        /// The segment's file.
        file: PathBuf,
        /// The requested position.
        position: Position,
        /// What is wrong.
        what: &'static str,
    },
    /// A system call failed.
    #[error("cannot read {}: {source}", file.display())]
    Io {
        /// The segment's file.
        file: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

impl Diagnose for ReadError {
    fn diagnose(&self) -> Cause {
        match self {
            ReadError::UnknownSegment { .. } => Cause::JournalDamaged { from: None },
            ReadError::Corrupt { file, position, .. } => damaged_from(file.clone(), position.offset.into()),
            ReadError::Io { source, .. } => source.diagnose(),
        }
    }
}

/// Aborts the process. After a failed write or sync the disk's content is unknown: the kernel may have dropped the
/// dirty pages, and reports the error only once. The only safe option is to restart from what recovery finds.
pub(super) fn fatal(journal: &str, action: &str, path: &Path, error: &io::Error) -> ! {
    tracing::error!(journal, path = %path.display(), %error, "cannot {action}: the journal can no longer guarantee durability, aborting");
    std::process::abort()
}
