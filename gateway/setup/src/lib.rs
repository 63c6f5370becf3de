//! This crate prepares everything that a node needs before it can start: its configuration, its keys, its directory and
//! a place in a network.
//!
//! The binary's commands and `waybill-recovery` use this crate. It starts no node.
//!
//! # Layout
//! Each module uses only the modules below it.
//!
//! | module | holds |
//! |---|---|
//! | [`joining`] | both sides of an invitation, and the genesis file that follows the network |
//! | [`directory`] | a node's directory, as `waybill init`, `join`, `secure` and `install` make it |
//! | [`config`] | the configuration files of a node and of a separate connector |
//! | [`credentials`] | keys and certificates: an organisation's offline root, its nodes' keys, and reloading them |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// The macros that derive an encoding name this crate.
extern crate alloc;

pub mod config;
pub mod credentials;
pub mod directory;
pub mod joining;

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use config::fuzzing;
