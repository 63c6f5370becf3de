//! The program `waybill`: its commands, its configuration, its keys, and the processes that it runs.
//!
//! | module | holds |
//! |---|---|
//! | [`cli`] | the commands |
//! | [`config`], [`node`] | `waybill node` and `waybill connector`: one process of an organisation from its configuration file |
//! | [`setup`], [`joining`] | a node's directory, as `waybill init`, `join`, `secure` and `install` make it; both sides of an invitation |
//! | [`backup`] | `waybill backup` and `waybill restore`, and how the network lets a successor in |
//! | [`dev`] | `waybill dev`: a network of four organisations in one process |
//! | [`credentials`] | keys and certificates: an organisation's offline root, its nodes' keys, and reloading them |
//! | [`logging`] | the log |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

#[path = "../recovery/src/lib.rs"]
pub mod backup;
pub mod cli;
#[path = "../setup/src/config/mod.rs"]
pub mod config;
#[path = "../setup/src/credentials/mod.rs"]
pub mod credentials;
pub mod dev;
#[path = "../setup/src/joining/mod.rs"]
pub mod joining;
pub mod logging;
pub mod node;
mod renewal;
#[path = "../setup/src/directory/mod.rs"]
pub mod setup;
