//! Waybill's ledgers: where what PBFT ordered becomes offsets, permissions, evidence and files that verify offline.
//!
//! A ledger is applied to, it does not ask: nothing here awaits, and the only threads are the journal's writers.
//!
//! # Invariants
//! - **The journal comes first.** What a stable checkpoint covers goes to the archive, and need not stay in the journal then. An archive
//!   that is missing or does not open is built anew: from what the journal still has, and from other nodes.
//! - **Determinism.** [`partition`] and [`contract`] compute from the ordered body and the chain alone: every replica
//!   gets the same block, outcomes and state root. Time is the block's, never the machine's.
//! - **A contract reads its own chain and nothing else.** Configuration reaches it as an ordered transaction.
//! - **A [`Grant`](contract::Grant) is proof**: bytes of a payload are handed out against one, and only
//!   [`authorise`](contract::authorise) makes one.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`journal`] | append-only CRC'd segments with group commit |
//! | [`genesis`] | the network's beginning, and the digest that names it |
//! | [`files`] | small files that are replaced as a whole |
//! | [`derived`] | databases that can be built anew, and what is done with damaged ones |
//! | [`identity`] | a node's keys; which organisation and node a peer's certificate is |
//! | [`placement`] | which nodes order a ledger |
//! | [`archive`] | the rows of all ledgers of a node |
//! | [`keys`] | every key in the archive |
//! | [`partition`] | applies one ledger's bodies in order; reads its entries, leaves and blocks |
//! | [`contract`] | the deterministic rules: `exchange` for topics, `system` for the network itself |
//! | [`epochs`] | who orders a ledger, from which height on |
//! | [`table`] | rows in files that are searched, for what grows with history |
//! | [`text_file`] | text files that people edit or send, however an editor saved them |
//! | [`tiles`] | the Merkle tree of a ledger, stored in tiles, and inclusion proofs from it |
//! | [`versions`] | the payloads of a batch that its sender has rewritten |
//! | [`global`] | the union of all ledgers: certified blocks, verified before they are applied |
//! | [`organisation`] | what is one organisation's own business: groups, offsets, producer ids |
//! | [`findings`] | failed checks and unusual behaviour, on their way to becoming alerts |
//! | [`receipt`] | proofs of delivery: export and offline verification |
//! | [`audit`] | the story of a topic's offsets, told from the global ledger |
//!
//! # Deliberately absent
//! Consensus (`waybill-consensus`), payload bytes (`waybill-connector`), Kafka's protocol (`waybill`).
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod archive;
pub mod audit;
pub mod contract;
pub mod derived;
pub mod epochs;
pub mod files;
pub mod findings;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod genesis;
pub mod global;
pub mod identity;
pub mod journal;
pub mod keys;
pub mod organisation;
pub mod partition;
pub mod placement;
pub mod receipt;
pub mod roster;
pub mod table;
pub mod text_file;
pub mod tiles;
pub mod versions;
