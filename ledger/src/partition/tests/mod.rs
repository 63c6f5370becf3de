//! The stories of one partition: blocks and their outcomes, what is read back, flushes and recovery, verification.

mod applying;
mod custom;
mod epochs;
mod files;
pub(super) mod fixture;
mod golden;
mod heads;
mod reading;
mod recovery;
mod rules;
mod txns;
mod verifying;
