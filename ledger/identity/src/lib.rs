//! This crate holds a node's identity, authenticates its peers, and defines the messages by which newcomers join.
//!
//! `waybill-ledger` lists a network's organisations and public keys. This crate holds the matching private keys, and
//! defines the messages that lead to a change of the network. Nothing here is async or opens a connection.
//!
//! # Invariants
//! - **No organisation can create another's node.** A certificate is accepted only if it was issued by the CA of the
//!   organisation that it names.
//! - **A signing key is bound to one journal**, which holds its votes. If that journal is lost, the key cannot vote
//!   again.
//! - **Private keys are read and written only through [`key_file`]**, so that encryption covers them all.
//! - **Proposals are not stored on any ledger.** Each carries the signatures that authenticate it, so any node may pass
//!   it on.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `identity` | a node's keys ([`Identity`]); identifying a peer by its certificate ([`Directory`]) |
//! | [`key_file`] | files with private keys, plain or encrypted |
//! | [`invitation`] | invitation codes, the words that confirm them, and the messages between guest and inviter |
//! | [`proposal`] | changes of the network that wait for signatures |
//!
//! # Deliberately absent
//! Other crates define the genesis and the roster (`waybill-ledger`), dial peers (`waybill-transport`, `waybill-links`)
//! and issue certificates (`waybill-setup`).
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod identity;
pub mod invitation;
pub mod key_file;
pub mod proposal;

pub use identity::{
    Admitted, BindingError, Complaint, Directory, Handshake, HandshakeError, Identity, IdentityError, LinkTarget,
    OwnCertificate, Peer, Refusal, Watcher, complaint, expiry_unix_s, node_name, tls_provider,
};
