//! The connector runs beside an organisation's storage. It stores the payloads that the organisation sent and received,
//! serves them to partners, and pulls theirs.
//!
//! # Invariants
//! - **Durable first.** Only [`Connector::keep`] creates a [`Stored`], and it resolves once the batch is synced on enough nodes. So
//!   there is no metadata without a payload.
//! - **Nothing comes back.** After [`Connector::settle`], no write can add what the ledgers had deleted or erased by then.
//! - **Signed means stored.** Nothing is signed for a payload before it is durable here. From then on the signature is
//!   owed, and is submitted until the ledger has it or never can.
//! - **Nothing unverified.** Only what has matched its commitment goes into a store or a backup. Bytes that are read back are verified again: by their
//!   commitment, or on our own disk by a checksum. A damaged payload causes an error, a log line and a metric, is never
//!   served, and does not affect its neighbours.
//! - **Trust only our own node.** Bytes are served only against a `ReadPermit` from this connector's own node, whatever the
//!   receiver's node says. Permission is checked for each batch, and again before each write to the socket.
//! - **The salt comes last**, after the last byte of its batch, so knowing the salt proves that the batch was served.
//! - **Bounded.** Every limit on connections, requests, queues and payloads in memory is in [`options`].
//!
//! # Layout
//! Each module uses only those above it.
//!
//! | module | holds |
//! |---|---|
//! | `model` | payloads, errors, and what the connector asks its own node |
//! | `cache` | the set-up of all caches |
//! | [`store`] | storage backends: disk, bucket, database |
//! | `options` | every limit |
//! | [`request`] | signed pull requests |
//! | `proposals` | stored batches and rewrites that may still be submitted |
//! | `sealing` | encrypted batches and their keys |
//! | `in_place` | batches that are rebuilt from their originals |
//! | `wire` | the protocol between connectors |
//! | `verified_store` | verified reads of a store, and the payloads that are in memory |
//! | [`outbox`], [`inbox`] | sent and received payloads |
//! | `tally` | how much of each partner's is stored, and whether more fits |
//! | `storage` | outbox, inbox and keys as one |
//! | `possession` | the proof that a payload is stored, without which nothing is signed for it |
//! | [`evidence`] | reporting deliveries and refusals to the ledger, and the receipts that are owed |
//! | [`pull`] | fetching payloads from other connectors, with retries, resumption and limits; open pulls |
//! | `deliver` | from a permit to bytes, on demand or in advance |
//! | [`backup`] | payloads and keys for a backup, encryption to the root, and where a backup is kept |
//! | `intake` | storing our clients' batches and our rewrites, here and on our other nodes |
//! | `serve` | the HTTPS server: on its own port, on the node's, and on connections that it dials back |
//! | `connector` | the assembled [`Connector`] that a gateway uses |
//! | `separate` | [`SeparateConnector`], for a gateway whose connector is another process |
//!
//! # Tasks
//! All run within [`NetworkContext::tasks`]. A shutdown ends them in this order.
//!
//! | group | lasting tasks | jobs, whose panic affects nothing else | at shutdown |
//! |---|---|---|---|
//! | serving | the listener | connections, responses | drained for 5 s |
//! | pulling | the taker of dialled-back connections | pulls, open pulls (restart), handovers, key fetches, reading ahead | cancelled |
//! | evidence | the reporter, the signer of receipts | | report what is queued, and note what is owed |
//! | stores | the mover of segments (restarts), copies to a bucket, commits to a database | connections, writes | accepted writes end |
//!
//! # Deliberately absent
//! Kafka's protocol and record format (a batch is opaque here), consensus, and deciding who may read.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod backup;
mod cache;
mod connector;
mod deliver;
pub mod evidence;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod in_place;
pub mod inbox;
mod intake;
#[cfg(feature = "misbehave")]
#[doc(hidden)]
pub mod misbehave;
mod model;
mod options;
pub mod outbox;
mod possession;
mod proposals;
pub mod pull;
pub mod request;
mod sealing;
mod separate;
mod serve;
mod storage;
pub mod store;
mod tally;
mod verified_store;
mod wire;

pub use connector::{Connector, NewPayloads, Replacement, Stores};
pub use deliver::{Lack, OwnCopy, STORE_EVERY};
pub use model::{
    Acks, BatchCopy, DeliverError, Extent, Fate, InPlace, KeepError, Keeping, Mismatch, NetworkContext, NodeLedgers,
    Ordered, Originals, Payload, Permissions, Refusal, Removal, Submitted, Verified,
};
pub use options::Options;
pub use outbox::{Outbox, Stored};
pub use proposals::{Proposal, Proposals};
pub use pull::open::Awaited;
pub use pull::reach::AskToDialBack;
pub use sealing::PUBLISHING_KEY_MESSAGE;
pub use separate::{OrderError, Ordering, SeparateConnector};
pub use serve::Entrances;
pub use storage::{Decided, Holding};
pub use tally::{BySender, Tally};
