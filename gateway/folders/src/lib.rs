//! This crate connects topics of files to folders and buckets.
//!
//! A *source* sends the files that appear in a folder or bucket, and a *sink* writes a topic's files to one. The
//! receipt archive is here too, since it writes to the same kinds of destination.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | medium | a folder, or a prefix in a bucket |
//! | root | an open folder that names may not leave; unrelated to an organisation's root key |
//! | original | the file or object that a source has sent |
//! | in place | sent without a stored copy, so that the original is read for each pull |
//! | origin | the state that a source shares with the connector's reads; unrelated to a ledger entry's origin |
//! | stamp | a file's size, modification time and change time or ETag, which show whether it may have changed |
//! | to withdraw | to take a sent file back, because its original changed or vanished before every reader had it |
//! | to clear | to move or delete an original once every reader has received it |
//! | to set aside | to rename an original into a `.waybill-aside-*` folder before it is cleared |
//! | watch | the time for which an original stays aside if it may still have a writer |
//! | session | one run of a source or sink, from opening its topic until a failure leaves its state in doubt |
//! | setback | the reason why a sink's file or an archive's receipt is not written now |
//!
//! # Invariants
//! - **A name stays below its root.** Each component of a path is opened separately, and none may be a link.
//! - **No file's name is stored or logged.** The state holds keyed hashes instead, and errors contain no paths.
//! - **A failure is handled like a crash.** A source or sink that cannot continue starts again from its state and the
//!   ledger.
//!
//! # Layout
//! A module uses only the modules below it in this table.
//!
//! | module | holds |
//! |---|---|
//! | `running` | starting, stopping and reloading |
//! | `source` | noticing, sending, withdrawing, moving and deleting originals |
//! | `sink` | writing each file once, and in order |
//! | `receipts` | the receipt archive |
//! | `originals` | reading chunks for the connector |
//! | `session` | opening a topic, pausing, and alerts |
//! | `state` | the state that survives a restart |
//! | `settings` | the configuration's settings |
//! | `medium` | one interface for reading folders and buckets |
//! | `root` | resolving untrusted names safely below a folder |
//! | `patterns` | patterns for names |
//! | `mounts`, `system` | queries to the operating system about mounts, open files and users |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

mod medium;
mod mounts;
mod originals;
mod patterns;
mod receipts;
mod root;
mod running;
mod session;
mod settings;
mod sink;
mod source;
mod state;
mod system;

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use receipts::fuzzing;

pub use medium::{Medium, is_folder_marker};
pub use patterns::{Patterns, TRIGGER_METADATA, split_extension, stems_of};
pub use receipts::check_authorities;
pub use root::{Place, Root, TEMPORARY_PREFIX, check_name};
pub use running::Folders;
pub use settings::{
    AfterDelivery, OnExisting, Permissions, ReceiptArchiveSettings, Settings, SinkSettings, SourceSettings,
    TimeStampSettings,
};
pub use system::group_id;
