//! This crate serves the read-only part of Confluent's Schema Registry API, for the schemas that are sent along with
//! records.
//!
//! ```text
//! request -> login (user) -> route -> scope (which topics, of which registry) -> answer
//! ```
//!
//! # Invariants
//! - **A request acts for a user**, through a `Session`, and sees only the schemas of topics that the user may read.
//! - **An answer comes from one organisation's registry**, and the request says which. Nothing is guessed.
//! - **References name their registry**, as in `:.acme:address`, because clients ask for a referenced schema without
//!   saying whose it is.
//! - **404 means that the schema does not exist.** While a topic's schemas cannot be read, the answer is 503, which
//!   clients retry.
//!
//! # Layout
//! A module uses only the modules below it in this table.
//!
//! | module | holds |
//! |---|---|
//! | `server` | the listener, and the handling common to all requests |
//! | `login` | identifying a request's user |
//! | `answers` | the answer to each route |
//! | `scope` | which schemas a context and a subject refer to |
//! | `route` | parsing paths and queries |
//! | `fingerprint` | whether two texts are the same JSON |
//! | `error` | Confluent's codes for our errors |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

mod answers;
mod error;
mod fingerprint;
mod login;
mod route;
mod scope;
mod server;

pub use login::Settings;
pub use server::{SchemaListener, serve};
