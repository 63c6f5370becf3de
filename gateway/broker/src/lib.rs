//! This crate is the broker, which holds the logic and the state that all of a gateway's interfaces share.
//!
//! Kafka's handlers, the S3 endpoint, folders and the web page all authorise, publish and read through this crate, so
//! that a permission or a limit holds for each of them. The crate itself listens on no socket.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | exchange | the produce and fetch paths; unrelated to the ledger's state machine of that name |
//! | publisher | a partition's task that stores produced batches and submits their entries in order |
//! | room | a batch's share of the node's memory budget, which it holds until it is stored |
//! | refill | the batches that a producer with a backlog sends as soon as its earlier ones are acknowledged |
//! | start, fate | an idempotent producer's first batch at this gateway; whether that batch was sequenced |
//! | gate | the authorisation state that all sessions of a node share |
//! | session | the authorisation context of one request |
//! | door | the interface through which a request came, such as Kafka, S3 or the web page |
//! | awaited topic | a name that clients have asked for, which appears as an empty topic until somebody writes to it |
//! | stay | the time after a change of leader during which a partition does not move again |
//! | piece | a batch of a file: a *chunk* of its bytes, its manifest, or a *note* on how the upload fits together |
//! | catalogue | the in-memory record of which file each name stands for |
//!
//! # Invariants
//! - **The gateway trusts only its own node**: it acknowledges what its own replica has executed.
//!
//! # Layout
//! A module uses only the modules below it in this table.
//!
//! | module | holds |
//! |---|---|
//! | [`search`] | finding records by key or text, in all partitions of a topic |
//! | [`broker`] | the assembly of one node, and the start of its tasks |
//! | [`files`] | topics of files, built on the produce and fetch paths |
//! | [`spelling`] | names of files whose accents are composed in different ways |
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
pub mod search;
pub mod session;
pub mod settings;
pub mod shares;
pub mod spelling;
pub mod topics;
pub mod txns;
