//! These tests exercise one partition: blocks and their outcomes, reads, flushes, recovery and verification.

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
