//! The operations are everything that an operator or a user can ask of a node. Each subject has its own module.
//!
//! An operation is a type, which the command line or the web page fills in, and a row in the [`table`], which says
//! where it is served, which permission it needs and which handler answers it. To add an operation:
//!
//! 1. Define its type in the module of its subject.
//! 2. If it changes something, implement [`AdminCommand`](crate::dispatch::AdminCommand), which gives it an audit line
//!    and an error type. Otherwise write a handler.
//! 3. Add its row to the table.
//! 4. If the HTTP port serves it, describe it in `docs/reference/http-api.md`.

pub mod access;
pub mod acls;
pub mod alerts;
pub mod audit;
pub mod backups;
pub mod cards;
pub mod clerks;
pub mod contracts;
pub mod declaration;
pub mod delivery;
pub mod detector;
pub mod erasures;
pub mod events;
pub mod feeds;
pub mod files;
pub mod groups;
pub mod health;
pub mod holds;
pub mod invitations;
mod kafka;
pub mod keys;
pub mod lookups;
pub mod losses;
pub mod metrics;
pub mod network;
pub mod partners;
pub mod passwords;
pub mod quarantine;
pub mod receipts;
pub mod records;
pub mod recovery;
pub mod search;
pub mod statements;
pub mod table;
pub mod topics;
