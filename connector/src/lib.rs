//! The connector runs beside an organisation's storage. It stores the payloads that the organisation sent and received,
//! serves them to partners, and pulls theirs.
//!
//! # Invariants
//! - **Durable first.** Only [`Outbox::keep`](outbox::Outbox::keep) creates a [`Stored`], and it resolves once the
//!   batch is synced. So there is no metadata without a payload.
//! - **Nothing unverified.** [`Payload::verify`](payload::Payload::verify) is the only way to get a [`Verified`]. Bytes
//!   read back from a store are verified again. A damaged payload causes an error, a log line and a metric, is never
//!   served, and does not affect its neighbours.
//! - **Trust only our own node.** Bytes are served only against a `Grant` from this connector's own node, whatever the
//!   receiver's node says. Permission is checked for each batch, and again before each write to the socket.
//! - **The salt comes last**, after the last byte of its batch, so knowing the salt proves that the batch was served.
//! - **Bounded.** Every limit on connections, requests, queues and payloads in memory is in [`options`].
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`connector`] | the assembled connector that a gateway uses |
//! | [`outbox`], [`inbox`] | sent and received payloads |
//! | [`payload`] | unverified and verified batch bytes |
//! | [`store`] | storage backends: disk, bucket, database |
//! | [`permissions`] | what the connector asks its own node |
//! | `serve`, `wire` | the HTTPS server and its protocol |
//! | [`request`] | signed pull requests |
//! | [`pull`] | fetching payloads from other connectors, with retries, resumption and limits |
//! | [`deliver`], [`prefetch`] | from a grant to bytes, on demand or in advance |
//! | `shelf`, `cache`, `ahead` | verified reads of a store, and the payloads that are in memory |
//! | `divert` | pulling from another node of the sender when the holder is slow or down |
//! | `restore` | recovering our own lost payloads from their receivers |
//! | [`retention`] | removing payloads that their ledgers have deleted |
//! | `rewrite` | new payloads for batches that lose records |
//! | `sealing` | encrypted batches and their keys |
//! | [`separate`] | the client for a gateway whose connector is another process |
//! | [`evidence`] | reporting deliveries and refusals to the ledger |
//!
//! # Deliberately absent
//! Kafka's protocol and record format (a batch is opaque here), consensus, and deciding who may read.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

mod ahead;
mod cache;
pub mod connector;
mod consignment;
pub mod deliver;
mod divert;
pub mod evidence;
mod flights;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod inbox;
#[cfg(feature = "misbehave")]
#[doc(hidden)]
pub mod misbehave;
pub mod observer;
mod options;
pub mod outbox;
pub mod payload;
pub mod permissions;
pub mod prefetch;
pub mod pull;
pub mod request;
mod restore;
pub mod retention;
mod rewrite;
mod sealing;
pub mod separate;
mod serve;
mod shelf;
pub mod store;
mod tasks;
mod wire;

pub use connector::{Connector, NetworkContext, Stores};
pub use deliver::DeliverError;
pub use evidence::{BatchCopy, Fate, NodeLedgers};
pub use options::Options;
pub use outbox::{KeepError, Outbox, Stored};
pub use payload::{Payload, Verified};
pub use permissions::{Ordered, Permissions, Refusal, Submitted};
pub use prefetch::Announced;
pub use retention::Removal;
pub use rewrite::Replacement;
pub use separate::{OrderError, Ordering, SeparateConnector};
