//! This crate tells operators what is happening, through [`events`], [`alerts`], backlogs ([`lag`]) and reports of
//! unusual behaviour ([`detector`]). It never writes to the network's ledgers, and no request waits for it.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// The macros that derive an encoding name this crate.
extern crate alloc;

pub mod alerts;
pub mod detector;
pub mod events;
pub mod lag;
