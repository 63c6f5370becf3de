//! This crate keeps a node's bytes on its own disk: the write-ahead log, sorted tables and small files.
//!
//! It knows records, keys and values, but not what they mean. Nothing here is async. Its only threads are those that
//! write the journal and the archive.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | record | one append to a journal; unrelated to a Kafka record |
//! | stream | the id that a caller gives to related records, which the journal does not interpret |
//! | segment | one of a journal's numbered files, in which an *offset* counts bytes |
//! | group | the appends that the writer writes together, with at most one final sync |
//! | mark | a record without a payload, which shows how far its segment had been synced |
//! | torn | said of a journal's tail that a crash left partly written, before it was reported as durable |
//! | corrupt | said of a journal that is damaged where it had been synced |
//! | row | a key and its value in a table |
//! | flush | making a table's newest rows durable; until then they are only in memory |
//! | derived state | a database that can be rebuilt, so that damage to it loses no data |
//! | hint | a read whose failure is only logged, because the caller has a safe fallback |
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
//! | [`fault`] | the causes of errors: damage, the operating system, or another format |
//! | [`files`] | the atomic replacement of small files |
//! | [`hint`] | the way to continue after an optional read has failed |
//! | [`lock`] | locks that keep a second process out of a directory |
//! | [`mount_table`] | the process's mounts, and resolving paths without asking a file server |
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
pub mod fault;
pub mod files;
pub mod hint;
pub mod journal;
pub mod lock;
pub mod mount_table;
pub mod parity;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod table;
pub mod text_file;
mod vital;
