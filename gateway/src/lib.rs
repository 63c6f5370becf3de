//! This crate is the program `waybill`: it has the commands, and assembles a node from the other crates.
//!
//! | module | holds |
//! |---|---|
//! | [`cli`] | the commands |
//! | [`node`] | `waybill node` and `waybill connector`: one process of an organisation from its configuration file |
//! | [`dev`] | `waybill dev`: a network of four organisations in one process |
//! | [`logging`] | the set-up of the log |
//! | `renewal` | reloading a running node's files, on SIGHUP or when a certificate changes |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod cli;
pub mod dev;
pub mod logging;
pub mod node;
mod renewal;
