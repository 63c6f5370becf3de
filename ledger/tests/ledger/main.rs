//! These tests use the ledgers together with the receipts that are exported from them.

mod corpus;
mod global;
