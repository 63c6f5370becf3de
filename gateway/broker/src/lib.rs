//! The broker: everything that a gateway's ways in and out have in common, and the state that they share.
//!
//! Kafka's handlers, the S3 endpoint, folders and the web page all authorise, publish and read through this crate, so
//! that a permission or a limit holds for each of them. The crate itself listens on no socket.
//!
//! # Invariants
//! - **The gateway trusts only its own node**: it acknowledges what its own replica has executed.
//!
//! # Layout
//! A module uses only those below it.
//!
//! | module | holds |
//! |---|---|
//! | [`broker`] | assembles one node, and starts its tasks |
//! | [`files`] | topics of files, on top of the two paths |
//! | [`schemas`] | schemas that travel with records, on top of them too |
//! | [`shares`] | how members of share groups get and acknowledge records, at any gateway |
//! | [`topics`] | creating, altering and deleting topics on the system ledger |
//! | [`settings`] | a gateway's settings |
//! | [`exchange`] | the produce and fetch paths |
//! | [`leaders`] | which gateway leads each partition |
//! | [`txns`], [`producer_ids`] | Kafka's transactions: their coordinator and their markers; ids of idempotent producers |
//! | [`groups`] | consumer groups and share groups, and which node runs them |
//! | [`access`] | authorisation, for every request |
//! | [`audit`] | the log of what users have done |
//! | [`quotas`] | how much clients may send and read |
//! | [`session`] | what is known of a connection and a request |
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
