//! This crate defines the data on Waybill's ledgers, and its canonical encoding.
//!
//! Everything that two organisations must agree on byte for byte is defined here: identifiers, commitments,
//! entries, envelopes, blocks and checkpoints. The crate uses no clock, sockets, threads or hash-ordered
//! collections, so every replica computes the same result from the same input.
//!
//! # Invariants
//! - **Canonical**: one value has one encoding ([`codec`]); decoding rejects trailing bytes, unknown tags and lengths
//!   beyond the input. Received bytes are hashed and verified as they were received, and never re-encoded.
//! - **Domain separation**: each digest and each signature starts with its own tag ([`digest`]).
//! - **Pinned**: golden vectors in the tests fix each encoding. Changing an encoding changes the protocol.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`codec`] | the canonical encoding |
//! | [`hex`] | byte strings in hexadecimal |
//! | [`calendar`] | ledger time as RFC 3339 text |
//! | [`plural`] | numbers with their nouns, for messages |
//! | [`columns`] | the layout of tables that nodes and commands print |
//! | [`address`] | the syntax of nodes' addresses |
//! | [`ids`] | organisations, nodes, topics, ledgers, clusters |
//! | [`digest`] | SHA-256 with domain tags, the payload [`Commitment`] |
//! | [`content`] | what opens a commitment, and the records inside |
//! | [`keys`] | public keys and signatures |
//! | [`membership`] | the replicas of an epoch, and the quorum size |
//! | [`takeover`] | the step to a successor of lost replicas, which their organisation's root signs |
//! | [`network`] | the organisations and nodes of a network, and changes to them |
//! | [`card`] | an organisation's legal name, and its root's fingerprint |
//! | [`access`] | grants between organisations |
//! | [`acceptance`] | accepting and declining other organisations' grants |
//! | [`conditions`] | contracts, sealing and deadlines of a topic |
//! | [`holds`] | holds on partners |
//! | [`limits`] | how much a member may make the core hold |
//! | `system` | the changes of the system ledger, which [`entry`] exports |
//! | [`rules`] | the rules that a ledger follows, and what each version of them adds |
//! | [`entry`] | the entries that an organisation can submit |
//! | `needs` | which rules an entry or a body needs |
//! | [`txn`] | identifiers and markers of Kafka transactions |
//! | [`files`] | the pieces of a file, and the entries that drop it or sign for it |
//! | [`sealing`] | the flags of encrypted batches |
//! | [`receive`] | what a receiver signs for |
//! | `record_roots` | what a party signs so that single records can be proved, which [`entry`] exports |
//! | [`request`], [`claims`] | a receiver's signed request; demands, claims of non-delivery, disputes |
//! | [`envelope`] | signed groups of entries, and their execution order |
//! | [`block`], `header` | sequenced bodies, derived headers, outcomes, Merkle leaves |
//! | [`vote`] | what a replica signs when it votes; proof that it signed conflicting votes |
//! | [`merkle`] | the RFC 6962 tree arithmetic: frontier, inclusion proofs |
//! | [`checkpoint`] | signed notes over tree heads; certificates signed by a quorum |
//!
//! # Deliberately absent
//! Storage is in `waybill-storage`, the state machines' rules are in `waybill-ledger`, and networking is in the crates
//! above them.
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod acceptance;
pub mod access;
pub mod address;
pub mod block;
pub mod calendar;
pub mod card;
pub mod checkpoint;
pub mod claims;
pub mod codec;
pub mod columns;
pub mod conditions;
pub mod content;
pub mod digest;
pub mod entry;
pub mod envelope;
pub mod files;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod header;
pub mod hex;
pub mod holds;
pub mod ids;
pub mod keys;
pub mod limits;
pub mod membership;
pub mod merkle;
mod needs;
pub mod network;
pub mod plural;
pub mod receive;
mod record_roots;
pub mod request;
pub mod rules;
pub mod sealing;
mod system;
pub mod takeover;
pub mod txn;
pub mod vote;

pub use block::{Block, Body, Header, Leaf, Outcome, Rejection};
pub use checkpoint::{Certificate, Checkpoint};
pub use codec::{Codec, DecodeError};
pub use digest::{Commitment, Digest, Salt};
pub use entry::LedgerEntry;
pub use envelope::{Envelope, Origins};
pub use ids::{ClusterId, Epoch, Height, LedgerId, NetworkId, NodeId, Offset, OrgId, TopicId};
pub use keys::{PublicKey, Signature};
pub use membership::{Admission, Member, Membership, Reconfiguration};
pub use network::{NetworkChange, NodeEntry, OrgEntry, OrganisationNodes};
pub use rules::Rules;
pub use takeover::Takeover;
pub use vote::Equivocation;
