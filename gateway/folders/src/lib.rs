//! This crate connects topics of files to folders and buckets.
//!
//! A *source* sends the files that appear in a folder or bucket, and a *sink* writes a topic's files to one. The
//! receipt archive is here too, since it writes to the same kinds of destination.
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

pub use medium::Medium;
pub use patterns::{Patterns, TRIGGER_METADATA, split_extension, stems_of};
pub use root::{Place, Root, TEMPORARY_PREFIX, check_name};
pub use running::Folders;
pub use settings::{
    AfterDelivery, OnExisting, Permissions, ReceiptArchiveSettings, Settings, SinkSettings, SourceSettings,
};
pub use system::group_id;
