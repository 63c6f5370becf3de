//! The gateway: a node's Kafka face, and the node put together.
//!
//! Kafka clients see a broker. Behind each request stands one of two walks:
//!
//! ```text
//! Produce:  frame -> request -> batch (CRC, canonical form) -> publish -> connector's outbox (durable)
//!           -> Send transaction -> the partition's PBFT cluster -> executed here -> response
//! Fetch:    frame -> request -> ledger entries -> authorise -> Grant -> connector (outbox, inbox or pull)
//!           -> verified batch -> stamped with its offset -> response
//! ```
//!
//! # Invariants
//! - **No length of a client's is trusted**: [`wire::frame`] and [`wire::request`] bound everything before it is decoded.
//! - **Responses leave in the order of their requests**, and no connection holds up another ([`server::connection`]).
//! - **A batch is never copied** on its way: [`batch`] changes 12 bytes of its header. It is decompressed once, when it is produced, to see
//!   that consumers will be able to read it.
//! - **The gateway trusts its own node only**: it acknowledges what its own replica has executed.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`server`] | accepting clients; one client's requests and responses |
//! | [`security`] | listeners, TLS, log-in: who is at the other end |
//! | [`wire`] | bytes to typed requests and back |
//! | [`access`] | the gate that every request passes: what names mean, and who may do what |
//! | [`api`] | one file per Kafka API |
//! | [`batch`] | record batches: checks, canonical form, stamps |
//! | [`exchange`] | the two walks, and the connector: in this process, or in one of its own |
//! | [`cleaner`] | rewrites batches: compaction, and erased records |
//! | [`topics`] | topics come, change and go by the system ledger |
//! | [`leaders`] | which gateway leads each partition |
//! | [`groups`] | consumer groups, and which node runs them |
//! | [`txns`] | Kafka's transactions: their coordinator and their markers |
//! | [`events`] | what happens in topics, for streams, webhooks and `__waybill_events` |
//! | [`alerts`] | failed checks and unusual behaviour, folded, for the organisation's operators |
//! | [`detector`] | learns what is usual, and raises alerts about what is not |
//! | [`holds`] | holds on partners: an owner pauses their pulls or writes |
//! | [`broker`] | one node, put together |
//! | [`health`] | whether the node is ready, its peers and their clocks, which replicas are in sync |
//! | [`lag`] | what partners have not fetched and consumer groups have not read |
//! | [`error`] | one table from our refusals to Kafka's codes |
//! | [`http`], [`telemetry`] | health, metrics, receipts and audits over HTTP; logs |
//! | [`web`] | the web page, read-only on the HTTP port and with a sign-in on `web.listener` |
//! | [`credentials`] | keys and certificates: an organisation's offline root, its nodes'; their renewal while a node runs |
//! | [`config`], [`node`] | `waybill node` and `waybill connector`: one process of an organisation from its configuration file |
//! | [`data_dir`] | whether a data directory is free, writable, and of this network |
//! | [`dev`] | `waybill dev`: a network of four organisations in one process |
//!
//! # Deliberately absent
//! What a partition decides (`waybill-ledger`), how it is ordered (`waybill-pbft`, `waybill-consensus`), where payloads are
//! (`waybill-connector`).
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod access;
pub mod alerts;
pub mod api;
pub mod batch;
pub mod broker;
pub mod cleaner;
pub mod config;
pub mod contracts;
pub mod credentials;
pub mod data_dir;
pub mod detector;
pub mod dev;
pub mod error;
pub mod events;
pub mod exchange;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod groups;
pub mod health;
pub mod holds;
pub mod http;
pub mod lag;
pub mod leaders;
#[cfg(feature = "misbehave")]
#[doc(hidden)]
pub mod misbehave;
pub mod node;
pub mod security;
pub mod server;
pub mod telemetry;
pub mod topics;
pub mod txns;
pub mod web;
pub mod wire;
