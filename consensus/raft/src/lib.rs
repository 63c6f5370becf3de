//! This crate runs Raft groups, for ledgers that only need to survive crashes.
//!
//! These are the global ledger, which has one group of the core's nodes, and each organisation's own ledger, which has
//! a group of that organisation's nodes, often just one.
//!
//! openraft is confined to this crate. None of its types appear outside it.
//!
//! # How a command travels
//! `Group::write` -> [`proposer`] (batches waiting commands into one log entry, and forwards it if this node does not
//! lead) -> openraft -> [`log`] (a stream of the node's journal, synced) and [`network`] (to the other members) ->
//! [`state_machine`] -> the [`Machine`] -> its answer, back to the caller, who gets it once its own member has applied
//! the entry.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`group`] | [`Group`]: start, write, read barrier, requests from peers, shutdown |
//! | [`proposer`], [`read_index`] | how commands reach the leader; how a member learns what is committed |
//! | [`guard`] | validation of what peers send |
//! | [`membership`], [`changes`] | the allowed membership changes; the leader's task that makes them |
//! | [`outliving`] | how the last member continues after the others were dismissed |
//! | [`options`] | timeouts and limits |
//! | [`types`], [`runtime`] | the types that openraft is configured with; [`GroupId`] |
//! | [`machine`] | [`Machine`]: what a ledger implements to be replicated |
//! | [`machines`] | its implementations for the two ledgers |
//! | [`wire`] | the encoding of openraft's types, for the journal and for peers |
//! | [`message`] | requests and responses between peers |
//! | [`record`], [`index`], [`recovery`] | the log's records in the journal, their index, and their recovery |
//! | [`log`] | openraft's storage interface to the log |
//! | [`snapshot`], [`state_machine`] | snapshot files; openraft's interface to a machine |
//! | [`network`], [`incoming`] | sending to peers; receiving snapshots from them |
//! | [`election`] | when to campaign, and heartbeats |
//! | [`housekeeping`] | when to make a snapshot and purge the log |
//!
//! # Workarounds for openraft 0.9.25
//! Each is explained in its module:
//! - It picks its election timeout once per process, so a split vote can repeat forever. [`election`] picks a new one
//!   each time, and uses pre-vote, so that a node that was cut off does not depose the leader when it returns.
//! - It purges the log before the snapshot that replaces it is installed. [`incoming`] makes the snapshot durable
//!   before telling openraft.
//! - It waits only one heartbeat interval for an answer, which is too short between continents. [`election`] sends the
//!   heartbeats.
//! - It gives up an append after that time and sends it again. [`network`] lets the first one finish.
//! - It triggers snapshots by the number of entries only. [`housekeeping`] also considers their size, and the size of
//!   the last snapshot.
//! - It queues entries for the state machine without a limit. [`group`] holds appends back while the queue is too long.
//! - It appends one entry at a time and waits for the disk. [`proposer`] puts many commands into one entry.
//! - It lets a leader change the members freely, and trusts what a leader sends. [`membership`] defines what is
//!   allowed, and [`guard`] enforces it.
//! - It never tells a removed member that it was removed. [`membership`] keeps sending it the log until it knows.
//!
//! # Deliberately absent
//! This crate does not choose the members: the system ledger decides, and the group follows. Nor does it validate
//! commands: a member of another organisation may lie, so each machine verifies what it applies.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]
#![expect(clippy::result_large_err, reason = "openraft's storage error is as large as it is, and stops the group")]

mod changes;
mod election;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod guard;
mod housekeeping;
mod incoming;
mod index;
mod log;
mod machine;
pub mod machines;
mod membership;
mod message;
mod network;
mod options;
mod outliving;
mod proposer;
mod read_index;
mod record;
mod recovery;
mod runtime;
mod snapshot;
mod state_machine;
#[cfg(test)]
mod tests;
mod types;
mod wire;

pub use group::{Group, Setup, StartError, Status, StatusWatch, WriteError};
pub use log::{LogStore, MoveError};
pub use machine::Machine;
pub use network::{Transport, Unreachable};
pub use options::Options;
pub use proposer::COMMAND_BYTES_MAX;
pub use read_index::BarrierError;
pub use recovery::{LogRecovery, RecoverError};
pub use types::GroupId;
