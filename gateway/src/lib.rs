//! The gateway: a node's Kafka interface, and the code that assembles a node.
//!
//! Kafka clients see a broker. Records take one of two paths:
//!
//! ```text
//! Produce:  frame -> request -> batch (CRC, canonical form) -> publish -> connector's outbox (durable)
//!           -> Send transaction -> the partition's PBFT cluster -> executed here -> response
//! Fetch:    frame -> request -> ledger entries -> authorise -> Grant -> connector (outbox, inbox or pull)
//!           -> verified batch -> stamped with its offset -> response
//! ```
//!
//! # Terms
//! - A transaction is *ordered* when its ledger's replicas have agreed on its position, and *executed* when a replica
//!   has applied it.
//! - A *payload* is the bytes of a record batch. The ledger holds only a salted hash of them, the *commitment*.
//! - A *partner* is any other organisation of the network. A *witness* keeps ledgers but no payloads.
//! - The *shell* of a state machine is the task that does its I/O and keeps its timers.
//!
//! # Invariants
//! - **No length sent by a client is trusted**: [`wire::frame`] and [`wire::request`] bound everything before it is
//!   decoded.
//! - **Responses are sent in request order**, and no connection holds up another ([`server::connection`]).
//! - **A batch is never copied**: [`batch`] only changes 12 bytes of its header. It is decompressed once, when it is
//!   produced, to check that consumers will be able to read it.
//! - **The gateway trusts only its own node**: it acknowledges what its own replica has executed.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`server`] | accepting clients; one client's requests and responses |
//! | [`security`] | listeners, TLS and authentication |
//! | [`wire`] | bytes to typed requests and back |
//! | [`access`] | name resolution and authorisation, for every request |
//! | [`api`] | one file per Kafka API |
//! | [`batch`] | record batches: checks, canonical form, stamps |
//! | [`exchange`] | the produce and fetch paths, with an embedded or separate connector |
//! | [`cleaner`] | rewrites batches: compaction, and erased records |
//! | [`topics`] | creating, altering and deleting topics on the system ledger |
//! | [`leaders`] | which gateway leads each partition |
//! | [`groups`] | consumer groups, and which node runs them |
//! | [`txns`] | Kafka's transactions: their coordinator and their markers |
//! | [`events`] | the event log, for streams, webhooks and `__waybill_events` |
//! | [`alerts`] | failed checks and unusual behaviour, folded, for the organisation's operators |
//! | [`detector`] | learns what is usual, and raises alerts about what is not |
//! | [`holds`] | holds on partners: an owner pauses their pulls or writes |
//! | [`broker`] | assembles one node |
//! | [`health`] | whether the node is ready, its peers and their clocks, which replicas are in sync |
//! | [`lag`] | what partners have not fetched and consumer groups have not read |
//! | `text` | text for people: control characters, long numbers |
//! | [`error`] | one table from our refusals to Kafka's codes |
//! | [`http`], [`telemetry`] | health, metrics, receipts and audits over HTTP; logs |
//! | [`web`] | the web page, read-only on the HTTP port and with a sign-in on `web.listener` |
//! | [`orders`] | the operator's orders that both of these take |
//! | [`credentials`] | keys and certificates: an organisation's offline root, its nodes' keys, and reloading them |
//! | [`config`], [`node`] | `waybill node` and `waybill connector`: one process of an organisation from its configuration file |
//! | [`data_dir`] | whether a data directory is free, writable, and of this network |
//! | [`dev`] | `waybill dev`: a network of four organisations in one process |
//!
//! # Deliberately absent
//! A partition's rules (`waybill-ledger`), ordering (`waybill-pbft`, `waybill-consensus`) and payload storage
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
pub mod orders;
pub mod security;
pub mod server;
pub mod telemetry;
mod text;
pub mod topics;
pub mod txns;
pub mod web;
pub mod wire;
