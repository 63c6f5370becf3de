//! This crate implements Waybill's ledgers. They execute what PBFT has sequenced, and turn it into offsets, permissions
//! and evidence.
//!
//! Ledgers are passive: callers apply blocks and commands to them, and they never contact other nodes. Nothing here is
//! async, or starts a thread.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | local ledger | the chain of one partition, or the system ledger; each is sequenced by its own PBFT cluster |
//! | system ledger | the local ledger that defines organisations, nodes, topics and grants |
//! | global ledger | a node's copy of the certified blocks of local ledgers; the core's nodes replicate it with Raft |
//! | organisation ledger | one organisation's private state, replicated with Raft among its own nodes |
//! | leaf | one entry and its outcome, in a ledger's Merkle tree |
//! | certificate | a checkpoint of a ledger, signed by a quorum of its replicas |
//! | epoch | a range of heights with the same replicas and rules |
//! | cut | a certified state that replaces a ledger's oldest blocks |
//!
//! # Invariants
//! - **The journal is written first.** Data covered by a stable checkpoint moves to the archive, and can then be
//!   dropped from the journal. A missing or damaged archive is rebuilt from what is left in the journal and from other
//!   nodes.
//! - **Execution is deterministic.** [`partition`] and [`state_machine`] depend only on the sequenced body and the
//!   chain, so every replica gets the same block, outcomes and state root. They use the block's time, never the
//!   machine's clock.
//! - **A state machine reads only its own chain.** Configuration reaches it as a sequenced entry.
//! - **Payloads need a [`ReadPermit`](state_machine::ReadPermit).** No payload is handed out without a permit, and only
//!   the permission checks, such as [`authorise`](state_machine::authorise), can create one.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`genesis`] | the network's founders, and the digest that identifies the network |
//! | [`roster`] | the network's current organisations and nodes, and who must sign a change |
//! | [`full_name`] | a topic's name with its owner in front |
//! | [`keyring`] | every key that an organisation's root has certified |
//! | [`signatures`] | signing, and the signatures that this process knows to be valid |
//! | [`placement`] | which nodes sequence a ledger |
//! | [`keys`] | the key of every row in the archive |
//! | [`batch_entry`] | one batch or marker on a ledger |
//! | [`manifest`] | the record that commits a file |
//! | [`evidence`] | what a leaf says about a batch, and its proof |
//! | [`partition`] | the execution of one ledger's bodies in order, and the reading of its entries, leaves and blocks |
//! | [`state_machine`] | the deterministic rules: `exchange` for topics, `system` for the network itself |
//! | [`epochs`] | which replicas sequence a ledger, from which height |
//! | [`pages`] | the one way to walk a partition's batches |
//! | [`tiles`] | the Merkle tree of a ledger, stored in tiles, and inclusion proofs from it |
//! | `tuning` | sizes of rows and steps that tests shrink |
//! | [`versions`] | the payloads of a batch that its sender has rewritten |
//! | [`global`] | the union of all ledgers: certified blocks, verified before they are applied |
//! | [`organisation`] | one organisation's private state: groups, offsets, producer ids, users |
//! | [`findings`] | failed checks and unusual behaviour, on their way to becoming alerts |
//! | [`scrutiny`] | the checks of certified blocks that save a node from trusting their replicas |
//! | [`witness`] | countersignatures, and a witness's memory of them |
//! | [`fork`] | proof that two histories were signed |
//! | [`rebuild`] | the salvage of a damaged archive, and the return of a ledger to an earlier block |
//!
//! # Deliberately absent
//! Other crates have receipts, audits and statements (`waybill-receipts`), the journal and the archive
//! (`waybill-storage`), private keys and invitations (`waybill-identity`), consensus (`waybill-consensus`), payload
//! bytes (`waybill-connector`) and Kafka's protocol (`waybill-protocol`).
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod batch_entry;
pub mod epochs;
pub mod evidence;
pub mod findings;
#[cfg(feature = "fuzzing")]
#[allow(clippy::unwrap_used)]
#[doc(hidden)]
pub mod fixture;
pub mod fork;
pub mod full_name;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod genesis;
pub mod global;
#[cfg(feature = "fuzzing")]
#[allow(clippy::unwrap_used)]
mod hub_fixture;
pub mod keyring;
pub mod keys;
pub mod manifest;
pub mod organisation;
pub mod pages;
pub mod partition;
pub mod placement;
pub mod rebuild;
pub mod roster;
pub mod scrutiny;
pub mod signatures;
pub mod state_machine;
pub mod tiles;
mod tuning;
pub mod versions;
pub mod witness;
