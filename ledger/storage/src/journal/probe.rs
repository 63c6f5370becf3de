//! This module defines a test hook between the steps of the journal's writer.
//!
//! Tests use it to pause the writer, or to inject a disk failure, at an exact point.

use std::fmt;
use std::io;
use std::path::Path;

/// What the writer does with each group of appends. The order is `Write`, `Report`, `Sync`, `Report`.
#[derive(Copy, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// Writes the group.
    Write,
    /// Syncs it. Skipped if no append in the group needs a sync.
    Sync,
    /// Runs callbacks: before the sync for appends that do not wait for it, and after it for the others. Skipped if
    /// there are no such appends.
    Report,
}

/// The segment being written, and the writer's progress in it.
#[derive(Copy, Clone, Debug)]
pub struct Tail<'a> {
    /// The segment's file.
    pub file: &'a Path,
    /// Everything before this byte offset in the file is synced. A machine crash may lose anything after it.
    pub synced: u64,
    /// Everything before this byte offset in the file is written.
    pub written: u64,
}

/// Called before each step. Only tests set one ([`Options::probe`](super::Options::probe)).
pub trait Probe: fmt::Debug + Send + Sync {
    /// Called before `step`, blocking the writer. An error is treated as a disk failure, which aborts the process.
    fn before(&self, step: Step, tail: Tail<'_>) -> io::Result<()>;
}
