//! This crate runs a node's consensus: its replicas, its members of the Raft groups, and the anchor.
//!
//! The protocol itself is in `waybill-pbft`, and `waybill-ledger` executes the blocks that it sequences. This crate has
//! the tasks and the journal access that connect the two.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | replica, member | a node that votes on a ledger's blocks in the current epoch |
//! | learner | a node that keeps a ledger from its certified blocks, without voting |
//! | core | the PBFT state machine of one replica for one epoch; unrelated to the network's core organisations |
//! | anchor | the task that copies certified blocks into the global ledger |
//! | generation | one of the successive sets of nodes that a Raft group is to consist of |
//!
//! # Data flow
//! ```text
//! submit(entries) -> replica task: envelope (one signature) -> core -> Persist -> journal (group commit)
//!        peers -> link -> replica inbox -> core -> Send -> peers (coalesced per peer, mutual TLS)
//!                                          core -> Execute -> ledger::Partition::apply -> waiters, readers
//!                                          core -> Stable  -> anchor -> Raft -> global ledger on every node
//!                                                          -> learners: nodes without a replica
//! ```
//!
//! # Invariants
//! - **Each partition's state is owned by its task** ([`replica`]). Other code goes through a `Reader` and a handle.
//! - **Write or sync before sending, and sync before executing.** The core says which is needed, and the task performs
//!   the core's outputs in order. Proposals and prepares are sent once they are written, while commits, checkpoints and
//!   view changes wait for the sync.
//! - **Sending never blocks.** A peer that does not read loses its connection, and catches up from a status exchange
//!   when it reconnects ([`waybill_links`]). A slow organisation therefore cannot hold up the others.
//! - **No task ends unnoticed.** A panic in a replica halts that replica, and a panic in a call fails that call. If a
//!   Raft group stops, the process ends. The node's other tasks are restarted.
//! - **Payloads never use the links between nodes.** Connectors have their own connections.
//!
//! # Layout
//! Each module uses only the modules below it.
//!
//! | module | holds |
//! |---|---|
//! | [`node`] | one node: recovery, start of new partitions, routing, the anchor into the global ledger |
//! | [`replica`] | the task of one partition, and its roles: voting, journal, execution, submissions, fetching |
//! | [`load`] | what the node measures of itself and of the others, so that work avoids slow nodes |
//! | [`events`] | notices that topics or replicas have changed |
//! | [`clock`] | the node's time |
//!
//! # Deliberately absent
//! The links between nodes are in `waybill-links`, and Raft is in `waybill-raft`. Kafka's protocol is in the gateway's
//! crates, payloads are in the connector, and permissions are in the ledger's state machines.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

mod clock;
mod events;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod load;
#[cfg(feature = "misbehave")]
#[doc(hidden)]
pub mod misbehave;
pub mod node;
pub mod replica;

pub use clock::{Clock, wall_ms};
