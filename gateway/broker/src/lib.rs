//! A node's Kafka interface, and the code that assembles a node. It serves no HTTP.
//!
//! Kafka clients see a broker. Records take one of two paths:
//!
//! ```text
//! Produce:  frame -> request -> batch (CRC, canonical form) -> publish -> connector's outbox (durable)
//!           -> Send entry -> the partition's PBFT cluster -> executed here -> response
//! Fetch:    frame -> request -> ledger entries -> authorise -> ReadPermit -> connector (outbox, inbox or pull)
//!           -> verified batch -> stamped with its offset -> response
//! ```
//!
//! # Invariants
//! - **Responses are sent in request order**, and no connection holds up another ([`server::connection`]).
//! - **A panic in a request closes its connection**, and nothing else.
//! - **The gateway trusts only its own node**: it acknowledges what its own replica has executed.
//!
//! # Layout
//! A module uses only those below it.
//!
//! | module | holds |
//! |---|---|
//! | [`server`] | accepting clients; one client's login, requests and responses |
//! | [`api`] | one file per Kafka API |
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
//! | [`observe`] | events, alerts, backlogs and the detector |
//! | [`quotas`] | how much clients may send and read |
//! | [`session`] | what is known of a connection and a request |
//! | [`security`] | TLS, SASL, users, tokens and certificates |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod access;
#[path = "../../kafka/src/api/mod.rs"]
pub mod api;
pub mod audit;
pub mod broker;
pub mod exchange;
pub mod files;
pub mod groups;
pub mod leaders;
#[path = "../../observe/src/lib.rs"]
pub mod observe;
pub mod producer_ids;
pub mod quotas;
pub mod schemas;
#[path = "../../auth/src/lib.rs"]
pub mod security;
#[path = "../../kafka/src/server/mod.rs"]
pub mod server;
pub mod session;
pub mod settings;
pub mod shares;
pub mod topics;
pub mod txns;
