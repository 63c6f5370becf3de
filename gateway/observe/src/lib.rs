//! What a node tells its operators: [`events`], [`alerts`], backlogs ([`lag`]) and unusual behaviour ([`detector`]). It only reads the
//! network's ledgers, and no request waits for it.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// The macros that derive an encoding name this crate.
extern crate alloc;

pub mod alerts;
pub mod detector;
pub mod events;
pub mod lag;
