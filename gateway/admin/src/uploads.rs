//! This module keeps the files that a logged-in command is sending. They belong to its connection, and are abandoned
//! when that closes.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use waybill_broker::files::{FileError, Prepared, Writer};
use waybill_types::Offset;

/// The unfinished files of one connection.
#[derive(Default)]
pub(crate) struct Uploads {
    /// The file that the command is sending.
    pub writer: Mutex<Option<Writer>>,
    /// The files that the command has staged, but not yet submitted.
    pub staged: Mutex<Option<Vec<Staged>>>,
}

/// A file that waits for its turn.
pub(crate) enum Staged {
    /// The file's bytes are written, and only its manifest remains to be submitted.
    Prepared(Box<Prepared>),
    /// The outcome is already known: the topic has the file, or has refused it.
    Decided(Result<Sent, FileError>),
}

/// The result for a file that is now in its topic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sent {
    /// The file's version, which is the offset of its manifest.
    pub offset: Offset,
    /// Whether the topic already had this file, so that nothing was sent.
    pub is_unchanged: bool,
    /// Whether the topic's contract has quarantined the file.
    pub is_held: bool,
}
