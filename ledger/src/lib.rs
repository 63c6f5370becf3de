//! Waybill's ledgers. They execute what PBFT has sequenced, and turn it into offsets, permissions, evidence and
//! receipts that verify offline.
//!
//! Ledgers are passive: callers apply blocks and commands to them, and they never contact other nodes. Nothing here is
//! async, or starts a thread.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | local ledger | the chain of one partition, or the system ledger; each is sequenced by its own PBFT cluster |
//! | system ledger | the local ledger that defines organisations, nodes, topics and grants |
//! | global ledger | every node's copy of the certified blocks of all local ledgers, replicated with Raft |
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
//! - **Payloads need a [`ReadPermit`](state_machine::ReadPermit).** None is handed out without one, and only the
//!   permission checks, such as [`authorise`](state_machine::authorise), can create one.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`genesis`] | the network's initial members, and the digest that identifies it |
//! | [`roster`] | the network's current members, and who must sign a change |
//! | [`full_name`] | a topic's name with its owner in front |
//! | [`keyring`] | every key that an organisation's root has certified |
//! | [`signatures`] | signing, and the signatures that this process knows to be valid |
//! | [`placement`] | which nodes sequence a ledger |
//! | [`keys`] | every key in the archive |
//! | [`batch_entry`] | one batch or marker on a ledger |
//! | [`manifest`] | the record that commits a file |
//! | [`evidence`] | what a leaf says about a batch, and its proof |
//! | [`partition`] | applies one ledger's bodies in order; reads its entries, leaves and blocks |
//! | [`state_machine`] | the deterministic rules: `exchange` for topics, `system` for the network itself |
//! | [`epochs`] | which replicas sequence a ledger, from which height |
//! | [`pages`] | the one way to walk a partition's batches |
//! | [`tiles`] | the Merkle tree of a ledger, stored in tiles, and inclusion proofs from it |
//! | [`versions`] | the payloads of a batch that its sender has rewritten |
//! | [`global`] | the union of all ledgers: certified blocks, verified before they are applied |
//! | [`organisation`] | one organisation's private state: groups, offsets, producer ids, users |
//! | [`findings`] | failed checks and unusual behaviour, on their way to becoming alerts |
//! | [`scrutiny`] | what a node checks in certified blocks, so as not to trust their sequencer |
//! | [`witness`] | countersignatures, and a witness's memory of them |
//! | [`fork`] | proof that two histories were signed |
//! | [`rebuild`] | saves what a damaged archive still has, and takes a ledger back to an earlier block |
//!
//! # Deliberately absent
//! The journal and the archive (`waybill-storage`), private keys and invitations (`waybill-identity`), consensus
//! (`waybill-consensus`), payload bytes (`waybill-connector`), Kafka's protocol (`waybill-protocol`).
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod batch_entry;
pub mod epochs;
pub mod evidence;
pub mod findings;
#[cfg(any(test, feature = "fuzzing"))]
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
#[cfg(any(test, feature = "fuzzing"))]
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
pub mod versions;
pub mod witness;
