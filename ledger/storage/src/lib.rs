//! This crate keeps a node's bytes on its own disk: the write-ahead log, sorted tables and small files.
//!
//! It knows records, keys and values, but not what they mean. Nothing here is async. Its only threads are those that
//! write the journal and the archive.
//!
//! # Invariants
//! - **Only the journal is a write-ahead log.** A table loses its newest rows in a crash, so its user must be able to
//!   write them again.
//! - **A failed sync of the journal aborts the process**, since nobody knows what has reached the disk. A panic in the
//!   journal's or the archive's thread aborts it too.
//! - **A torn tail of the journal is truncated.** Damage before a record that was synced is an error.
//! - **Small files are replaced whole.** A crash leaves either the old content or the new.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`journal`] | append-only segments with checksums and group commit |
//! | [`parity`] | the parity data that repairs the archive's files |
//! | [`table`] | an on-disk sorted table, for data that grows with history |
//! | [`archive`] | the table with the rows of all ledgers of a node, and the thread that flushes it |
//! | [`derived`] | the handling of damaged databases that can be rebuilt |
//! | [`files`] | the atomic replacement of small files |
//! | [`hint`] | the way to continue after an optional read has failed |
//! | [`lock`] | locks that keep a second process out of a directory |
//! | [`text_file`] | text files that people edit or send, however an editor saved them |
//! | `vital` | threads whose panic aborts the process, and how they wait |
//! | `simulation` | the hooks by which the simulator replaces those threads |
//!
//! # Deliberately absent
//! Other crates define the archive's keys and rows (`waybill-ledger`) and the journal's records (`waybill-consensus`,
//! `waybill-raft`), and store payloads (`waybill-connector`).
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

pub mod archive;
pub mod derived;
pub mod files;
pub mod hint;
pub mod journal;
pub mod lock;
pub mod parity;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod table;
pub mod text_file;
mod vital;
