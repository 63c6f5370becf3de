//! This crate is Waybill's PBFT replica, which has no I/O, clock or threads.
//!
//! The crate implements Castro and Liskov's protocol ("Practical Byzantine Fault Tolerance", OSDI 1999) with public-key
//! signatures, adapted to a ledger.
//!
//! A [`Replica`] takes an [`Input`] and the current time, and produces [`Output`]s. [`Replica::next_timeout`] says when
//! to call it again, if at all. The *shell* around it owns the sockets, the disk and the clock, and performs the
//! outputs in order. The same inputs give the same outputs on every machine, since there are no hash-ordered
//! collections either.
//!
//! ```text
//!   envelope -> SUBMIT -> primary: PRE-PREPARE -> backups: PREPARE -> all: COMMIT -> Execute -> Executed -> CHECKPOINT
//!                         write first             write first         sync first                sync first      Stable
//! ```
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | origin | a node that submits entries, in signed and numbered *envelopes* |
//! | body | the batch of envelopes that a primary proposes for one sequence number |
//! | offer | a proposal that a backup has received but not accepted yet |
//! | opening | the NEW-VIEW message that starts a view |
//! | wish | an unsigned signal that a replica wants a later view; the replica keeps voting in the current view |
//! | complaint | an envelope sent to all replicas because the primary has not sequenced it in time |
//! | written | of a journal record: it survives a process crash |
//! | durable | of a journal record: it also survives a machine crash |
//!
//! # Layout
//! Each module below `replica` adds one part of the protocol to [`Replica`]. The other modules define the types that it
//! uses.
//!
//! | part of the protocol | modules |
//! |---|---|
//! | requests | `replica::request`, `submissions`: envelopes replace client requests, and complaints their multicast |
//! | | `pauses` throttles origins whose entries are rejected |
//! | normal case | `replica::normal`, `replica::proposal` (when a backup accepts a proposal), `log` |
//! | garbage collection | `replica::checkpoint`: replicas sign the tree head, so a stable checkpoint is a certificate |
//! | view changes | `replica::view_change` (the state machine), `new_view` (verification, choice of proposals) |
//! | liveness | `replica::timer`, and `wish` in `replica::view_change` |
//! | | [`failure_detector`] adapts timeouts to the load of the whole node |
//! | | `replica::reclaim` gives the view back to the first primary |
//! | non-determinism | `replica::proposal`: the primary proposes the time, and backups check that it is plausible |
//! | persistence | `journal`, `record`, `replica::recover`; `replica::silence` after a machine crash |
//! | | `replica::memory` detects a lost or outdated journal |
//! | | `replica::recall` lets one of three replicas recover forgotten votes from its peers |
//! | our additions | `replica::sync`: status messages recover lost messages, and bodies are fetched by digest |
//! | | the shell fetches certified blocks; `replica::epoch` changes the membership through sequenced entries |
//! | the interface | `config`, `io`, [`message`], [`vote`] |
//! | simulation | `simulator` runs a cluster deterministically around the production core |
//!
//! # Invariants
//! - No message is sent before it is recorded. A proposal or prepare only binds for one view, so its record only has to
//!   be written: a replica that loses it stays silent in that view (`silence`). Everything else must be durable first.
//!   Our own vote counts only from then on, and a body executes only once it is durable.
//! - A sequence number is the height of its block. Whatever a view change decides executes as a block, including null
//!   requests.
//! - A replica accepts one proposal per view and sequence, even across restarts. It never votes in a view below one
//!   that it has sent a view change for.
//! - Any member can verify a prepared certificate or a view change. Commits are only authenticated by their link and
//!   cannot be forwarded as proof: third parties get the checkpoint certificate instead.
//! - Every signature is over kind, network, cluster, epoch, view, sequence and digest ([`vote::preimage`]).
//! - No vote crosses an epoch. An epoch certifies its own last height, which executes before anything after it is
//!   proposed.
//! - The memory that a peer or an origin can make us use is bounded ([`Limits`]). A peer's votes only displace its own.
//!
//! # Evidence
//! Two conflicting proposals, prepares, view changes or openings from one replica prove, to anyone who knows its key,
//! that it lied or lost its journal ([`Output::Evidence`]). Two checkpoints for one height, or two envelopes with the
//! same number, are refused and reported as an [`Event`], but no proof of them is kept.
//!
//! # Differences from Castro and Liskov
//! - After a timeout, a replica first *wishes* for the next view and keeps voting. It only sends a view change once a
//!   quorum has the same wish (see `view_change`).
//! - A replica that has missed a view's opening, or is waiting for one, does not vote, but still executes what a quorum
//!   of others commits.
//! - Proposals and prepares are sent once they are written, before they are durable, which saves one sync per round.
//!   After a machine crash, a replica stays silent on the sequences that it may have voted on (`silence`). Commits,
//!   checkpoints and view changes wait for the sync.
//! - The quorum is `ceil((n + f + 1) / 2)`, which is 2f + 1 for n = 3f + 1.
//! - Three replicas have f = 0 and a quorum of two, so one may be down and none may lie. A single replica's wish does
//!   not end a view, and a single vote starts the other replicas' timers. After a start, each replica asks its peers
//!   about its earlier votes before it votes again (`recall`).
//! - Up to three replicas of one organisation do not sign proposals and prepares ([`Config::signs_votes`]).
//! - Checkpoints are made at every K-th sequence *and* whenever a body asks for one, so that an idle ledger is soon
//!   certified.
//! - Sequence 1 has one possible body, agreed outside of the protocol.
//! - Membership can change. A body with a reconfiguration drains the pipeline (`epoch`). If it ends the epoch, the
//!   replica continues until that height is stable and then emits [`Output::EpochEnded`].
//!
//! # Time
//! `now_ms` is in milliseconds since 1970 and must not decrease within one run. Use a monotonic clock anchored at the
//! start, or the larger of the wall clock and the previous value. It drives the timers, and fresh proposals' times are
//! checked against it.
//!
//! # Deliberately absent
//! - Several epochs in one replica. Each epoch has its own `Replica`, whose [`Config::base`] is the last sequence of
//!   the previous one. The state machine decides who may change the membership.
//! - MAC authenticators, tentative execution, read-only requests and proactive recovery. A ledger with batches of
//!   signed envelopes does not need these optimisations.
//! - State transfer: blocks certified by checkpoints are fetched and verified by the shell ([`Output::NeedSync`]).
//!
//! # Trying it
//! `cargo run --release -p waybill-pbft --bin pbft-sim -- --seeds 0..1000 --n 4` runs a range of seeds. `-- --seed 7
//! --n 4` replays one seed, and prints a line per transition.
#![cfg_attr(not(feature = "simulator"), no_std)]
#![forbid(unsafe_code)]
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

mod config;
pub mod failure_detector;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod io;
mod journal;
mod log;
pub mod message;
mod new_view;
mod pauses;
pub mod record;
mod replica;
#[cfg(feature = "simulator")]
pub mod simulator;
mod submissions;
#[cfg(test)]
mod tests;
pub mod vote;

pub use config::{Config, ConfigError, Limits, Timing, primary_of};
pub use io::{Event, Evidence, Input, Output, PersistId, Reason, Restored, Signatures, To};
pub use replica::{RECLAIM_PAUSE_MS, RECLAIM_PAUSE_MS_MAX, Replica, StartError, answer_straggler};

/// A replica's index in its membership.
pub type ReplicaIndex = u8;
/// A view, from 0. Its primary is [`Config::primary`].
pub type View = u64;
/// A sequence number, from 1. It is the height of the block that its body becomes.
pub type Sequence = u64;
