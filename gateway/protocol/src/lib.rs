//! This crate implements Kafka's protocol: typed requests and responses, record batches, and error codes. It knows
//! nothing of consensus or connectors.
//!
//! # Invariants
//! - **No length sent by a client is trusted**: [`wire::frame`] and [`wire::request`] bound everything before it is
//!   decoded.
//! - **A batch is never copied**: [`batch`] only changes 12 bytes of its header. It is decompressed once, when it is
//!   produced, to check that consumers will be able to read it.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`wire`] | frames, requests, responses, and the versions that are served |
//! | [`batch`] | record batches: their checks, their canonical form, and stamping them with offsets |
//! | [`error`] | one table that maps our refusals to Kafka's codes |
//! | [`fetch`] | Fetch responses and sessions |
//! | [`login`] | OAUTHBEARER's messages; rules for the names of certificates |
//! | [`pattern`] | regular expressions that clients send |
//! | [`properties`] | the files that configure Kafka's clients |
//! | [`text`] | text for people: control characters, long numbers |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod batch;
pub mod error;
pub mod fetch;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod login;
pub mod pattern;
pub mod properties;
pub mod text;
pub mod wire;
