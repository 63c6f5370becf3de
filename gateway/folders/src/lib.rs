//! Sources and sinks: folders and buckets as the two ends of a topic of files. The receipt archive writes to them too.
//!
//! # Invariants
//! - **A name stays below its root.** Each step of a path is opened by itself, and none may be a link.
//! - **No name is stored or logged.** The state has keyed hashes, and errors are made without paths.
//! - **Failing is like being killed.** A source or sink that cannot go on starts again from its state and the ledger.
//!
//! # Layout
//! A module uses only those below it.
//!
//! | module | holds |
//! |---|---|
//! | `running` | starting, stopping and reloading |
//! | `source` | noticing, sending, withdrawing, moving and deleting originals |
//! | `sink` | writing each file once, and in order |
//! | `receipts` | the receipt archive |
//! | `originals` | reading chunks for the connector |
//! | `session` | opening a topic, pausing, and alerts |
//! | `state` | what outlives the process |
//! | `settings` | what the configuration says |
//! | `medium` | folders and buckets, read in one way |
//! | `root` | other people's names below a folder |
//! | `patterns` | patterns for names |
//! | `mounts`, `system` | what the operating system knows of mounts, open files and users |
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
