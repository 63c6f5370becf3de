//! This crate is the broker, which holds the logic and the state that all of a gateway's interfaces share.
//!
//! Kafka's handlers, the S3 endpoint, folders and the web page all authorise, publish and read through this crate, so
//! that a permission or a limit holds for each of them. The crate itself listens on no socket.
//!
//! # Invariants
//! - **The gateway trusts only its own node**: it acknowledges what its own replica has executed.
//!
//! # Layout
//! A module uses only the modules below it in this table.
//!
//! | module | holds |
//! |---|---|
//! | [`broker`] | the assembly of one node, and the start of its tasks |
//! | [`files`] | topics of files, built on the produce and fetch paths |
//! | [`schemas`] | schemas that travel with records, built on the same two paths |
//! | [`shares`] | how members of share groups get and acknowledge records, at any gateway |
//! | [`topics`] | creating, altering and deleting topics on the system ledger |
//! | [`settings`] | a gateway's settings |
//! | [`exchange`] | the produce and fetch paths |
//! | [`leaders`] | which gateway leads each partition |
//! | [`txns`] | the coordinator and the markers of Kafka's transactions |
//! | [`producer_ids`] | the ids of idempotent producers |
//! | [`groups`] | consumer groups and share groups, and which node runs them |
//! | [`access`] | authorisation, for every request |
//! | [`audit`] | the log of what users have done |
//! | [`quotas`] | how much clients may send and read |
//! | [`session`] | the context of a connection and of a request |
//!
//! # Deliberately absent
//! Kafka's handlers are in `waybill-kafka`, logins in `waybill-auth`, and events and alerts in `waybill-observe`.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod access;
pub mod audit;
pub mod broker;
pub mod exchange;
pub mod files;
pub mod groups;
pub mod leaders;
pub mod producer_ids;
pub mod quotas;
pub mod schemas;
pub mod session;
pub mod settings;
pub mod shares;
pub mod topics;
pub mod txns;
