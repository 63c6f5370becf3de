//! The files that a logged-in command is sending. They belong to its connection, and are abandoned when that closes.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use waybill_broker::files::{FileError, Prepared, Writer};
use waybill_types::Offset;

/// The unfinished files of one connection.
#[derive(Default)]
pub(crate) struct Uploads {
    /// The file that the command is sending.
    pub writer: Mutex<Option<Writer>>,
    /// The files that it has sent, and not yet submitted.
    pub staged: Mutex<Option<Vec<Staged>>>,
}

/// A file that waits for its turn.
pub(crate) enum Staged {
    /// It lacks only its manifest.
    Prepared(Box<Prepared>),
    /// The topic has it already, or does not take it.
    Decided(Result<Sent, FileError>),
}

/// A file is in its topic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sent {
    /// Its version.
    pub offset: Offset,
    /// It was there before.
    pub is_unchanged: bool,
    /// The topic's contract quarantines it.
    pub is_held: bool,
}
