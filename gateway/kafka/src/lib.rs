//! This crate serves Kafka's protocol: it accepts clients, logs them in, and answers each request with the help of the
//! broker.
//!
//! A handler translates between Kafka's messages and [`waybill_broker`], which does the work. Records take one of two
//! paths:
//!
//! ```text
//! Produce:  frame -> request -> batch (CRC, canonical form) -> publish -> connector's outbox (durable)
//!           -> Send entry -> the partition's PBFT cluster -> executed here -> response
//! Fetch:    frame -> request -> ledger entries -> authorise -> ReadPermit -> connector (outbox, inbox or pull)
//!           -> verified batch -> stamped with its offset -> response
//! ```
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | canonical form | a checked batch with base offset and leader epoch zero, so its hash is the same at any offset |
//! | to stamp | to write a batch's offset and leader epoch into its header for a consumer |
//! | refusal | Waybill's reason for refusing a request, which maps to a Kafka error code for each API and version |
//! | to take | to check a produced batch and queue it for its partition |
//! | plan | the batches that a Fetch response will hold, chosen from the ledger before any payload is read |
//! | direct | a call of a Kafka handler on behalf of a command or the web page |
//! | handover | the private request with which a command switches its connection from Kafka's protocol to HTTP |
//!
//! # Invariants
//! - **Responses are sent in request order**, and no connection holds up another ([`server::connection`]).
//! - **A panic in a request closes its connection**, and nothing else.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`server`] | accepting clients; one client's login, requests and responses |
//! | [`api`] | one file per Kafka API |
//!
//! # Deliberately absent
//! The bytes of frames, requests and record batches are decoded in [`waybill_protocol`]. Permissions, topics and
//! coordinators belong to the broker, because S3, folders and the web page need them too.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

pub mod api;
pub mod server;
