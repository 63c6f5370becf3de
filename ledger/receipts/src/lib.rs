//! This crate turns the evidence on the ledgers into documents, and verifies such documents offline.
//!
//! It only reads ledgers. No replica's result depends on it, so a change here never needs new rules.
//!
//! # Invariants
//! - **A receipt verifies against the genesis alone.** The verifier needs no node, and trusts nothing that the file
//!   does not prove.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`receipt`] | proofs of delivery: export and offline verification |
//! | [`audit`] | reports on who sent and received each batch, from the global ledger |
//! | [`statement`] | a month's exchange with one partner: totals, a table and receipts |
//! | [`archiving`] | which receipts the receipt archive has yet to write |
//! | [`archive_names`] | the names of a receipt archive's files |
//!
//! # Deliberately absent
//! Callers bring the payloads and a decoder for Kafka's batches. The page that shows a receipt in a browser is in
//! `waybill-web`.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// The macros that derive an encoding name this crate.
extern crate alloc;

pub mod archive_names;
pub mod archiving;
pub mod audit;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod receipt;
pub mod statement;
