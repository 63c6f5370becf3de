//! The reading part of Confluent's Schema Registry API, for the schemas that travel with records.
//!
//! ```text
//! request -> login (user) -> route -> scope (which topics, of which registry) -> answer
//! ```
//!
//! # Invariants
//! - **A request acts for a user**, through a `Session`, and sees only the schemas of topics that the user may read.
//! - **An answer is from one organisation's registry**, and the request says which. Nothing is guessed.
//! - **References name their registry**, as in `:.acme:address`: clients ask for them without saying whose they are.
//! - **404 means that there is none.** While a topic's schemas cannot be read, the answer is 503, which clients retry.
//!
//! # Layout
//! A module uses only those below it.
//!
//! | module | holds |
//! |---|---|
//! | `server` | the listener, and what happens to every request |
//! | `login` | who asks |
//! | `answers` | the answer to each route |
//! | `scope` | which schemas a context and a subject mean |
//! | `route` | paths and queries |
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
