//! This crate holds the operations that operators and users ask of a node.
//!
//! It serves them on the HTTP port and to commands that have logged in. The web page, in `waybill-web`, is the third
//! way in. No Kafka request depends on this crate.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | operation | something that an operator or a user can ask of a node: a request's type and its row in the table |
//! | route | where an operation is served, and which permission it needs |
//! | call | one request for an operation, with the session of its sender |
//! | command | an operation that changes something (`AdminCommand`), or a run of `waybill` that asks for an operation |
//! | question | an operation that is answered in JSON |
//! | way in | the HTTP port, a login on a Kafka listener, or the web page |
//! | declaration | the file that `waybill apply` reads; unrelated to a batch's declaration to a contract |
//! | plan, step | what applying a declaration would do now; one change of that plan |
//! | profile | everything that this node knows about one partner |
//!
//! # Invariants
//! - Every operation has one row in [`operations::table`], and runs only through [`dispatch`].
//! - Paths, statuses and JSON stay as they are, because the commands of earlier releases rely on them.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`operations`] | the operations by subject, and their table |
//! | [`dispatch`] | the dispatcher, which authorises, audits and runs an operation |
//! | [`http`], `token` | the way in at the HTTP port, and the token that the port may demand |
//! | [`remote`], `uploads` | the way in after a login on a Kafka listener, and the files that a connection is sending |
//! | [`status`] | which nodes are connected, and which changes are waiting for whom |
//! | [`partners`] | the partners that we accept, and how much of this node each one uses |
//! | [`profile`] | the report on a single partner |
//! | [`feeds`] | what we expect of topics |
//! | [`terms`] | what invited partners get when they join, in words |
//! | [`topics`], [`groups`] | the descriptions of topics and groups that the operations and the web page show |
//! | [`content`] | the receipt of a file, for the operations and the web page |
//! | [`missing_evidence`] | the warning that evidence may still be missing |
//! | [`typed`] | times, lengths of time and settings, as people type them |
//! | [`telemetry`] | the metrics of the process |
//! | [`reply`], [`wire`] | responses and refusals, and signed values in JSON |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// The code that `codec_struct!` generates refers to `alloc`.
extern crate alloc;

pub mod content;
pub mod dispatch;
pub mod feeds;
pub mod groups;
pub mod http;
pub mod missing_evidence;
pub mod operations;
pub mod partners;
pub mod profile;
pub mod record_roots;
pub mod remote;
pub mod reply;
pub mod status;
pub mod telemetry;
pub mod terms;
mod token;
pub mod topics;
pub mod typed;
mod uploads;
pub mod wire;
