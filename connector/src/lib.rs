//! The connector stores the payloads that an organisation has sent and received.
//!
//! It runs beside the organisation's storage, serves the organisation's payloads to partners, and pulls theirs.
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | keep | to store a batch durably |
//! | handover | a request that gives batches to another connector of our own organisation |
//! | parcel | a batch in a handover, with its label, its `acks` and, if it is sealed, its key |
//! | route | the kind of request that a path names, such as `Parcels` from a gateway or `Copies` from a connector |
//! | taker | another node of our organisation that stores copies of our batches |
//! | label | a note stored with a payload: its ledger, and its offsets or the node that proposed it |
//! | proposal | the right to submit the entry for a stored payload; unrelated to PBFT's proposals |
//! | park, claim | to hold a proposal open after a handover; to take it when the gateway asks for sequencing |
//! | permit | our own node's proof that a reader may have a batch |
//! | holder | the node that stored a payload first, or that has taken over that node's payloads |
//! | part, adopt | one node's rows in a database or objects in a bucket; to move a dismissed node's into our own |
//! | recipe | the record from which a batch *in place* is rebuilt out of its original file, instead of being stored |
//! | flight | one fetch of a batch, which concurrent requests share |
//! | open pull | a pull that stays open for coming batches, so that a payload arrives together with its block |
//! | dial back | to open a connection at the request of a puller that cannot dial us |
//! | gate | the last check of a reader's permission, between TLS and the socket |
//!
//! # Invariants
//! - **Payloads are durable first.** Only [`Connector::keep`] creates a [`Stored`], and it resolves once the batch is
//!   synced on enough nodes. No metadata can therefore exist without a payload.
//! - **Removed payloads stay removed.** After [`Connector::settle`], no write can add a payload that the ledgers had
//!   deleted or erased by then.
//! - **Signed means stored.** The connector does not sign for a payload until the payload is durable here. From then on
//!   it owes the signature, and submits it until the ledger has it or can never accept it.
//! - **Everything is verified.** Only bytes that have matched their commitment go into a store or a backup. Bytes that
//!   are read back are verified again, against their commitment or, on our own disk, against a checksum. A damaged
//!   payload causes an error, a log line and a metric, is never served, and does not affect its neighbours.
//! - **Only our own node is trusted.** Bytes are served only with a `ReadPermit` from this connector's own node,
//!   whatever the receiver's node says. Permission is checked for each batch, and again before each write to the
//!   socket.
//! - **The salt comes last**, after the last byte of its batch, so knowing the salt proves that the batch was served.
//! - **Resources are bounded.** Every limit on connections, requests, queues and payloads in memory is in [`options`].
//!
//! # Layout
//! Each module uses only the modules above it.
//!
//! | module | holds |
//! |---|---|
//! | `model` | payloads, errors, and the traits through which the connector asks its own node |
//! | `cache` | the set-up of all caches |
//! | [`store`] | storage backends: disk, bucket, database |
//! | `options` | every limit |
//! | [`request`] | signed pull requests |
//! | `proposals` | stored batches and rewrites that may still be submitted |
//! | `sealing` | encrypted batches and their keys |
//! | `in_place` | batches that are rebuilt from their original files instead of being stored |
//! | `wire` | the protocol between connectors |
//! | `verified_store` | verified reads of a store, and the payloads that are in memory |
//! | [`outbox`], [`inbox`] | sent and received payloads |
//! | `leftovers` | adopting the payloads that dismissed nodes have left in a bucket or a database |
//! | `tally` | how many bytes are stored for each partner, and whether its budget allows more |
//! | `storage` | the outbox, the inbox and the data keys behind one interface |
//! | `possession` | the proof that a payload is stored, which is required to sign for it |
//! | [`evidence`] | reporting deliveries and refusals to the ledger, and the receipts that are owed |
//! | [`pull`] | fetching payloads from other connectors, with retries, resumption and limits; open pulls |
//! | `deliver` | turning a permit into bytes, on demand or in advance |
//! | [`backup`] | payloads and keys for a backup, encryption to the root, and where a backup is kept |
//! | `intake` | storing our clients' batches and our rewrites, here and on our other nodes |
//! | `serve` | the HTTPS server, on its own port, on the node's port, and on connections that it dials back |
//! | `connector` | the assembled [`Connector`] that a gateway uses |
//! | `separate` | [`SeparateConnector`], for a gateway whose connector is another process |
//!
//! # Tasks
//! All tasks run within [`NetworkContext::tasks`]. A shutdown ends the groups in the order of this table. A job's panic
//! affects nothing else. Open pulls and the mover of segments are restarted after a panic.
//!
//! | group | long-running tasks | jobs | at shutdown |
//! |---|---|---|---|
//! | serving | the listener | connections, responses | drained for 5 s |
//! | pulling | the acceptor of dial-backs | pulls, open pulls, handovers, key fetches, reading ahead | cancelled |
//! | evidence | the reporter, the signer of receipts | | queued events are reported, owed receipts noted on disk |
//! | stores | the mover of segments, bucket copies, database commits | connections, writes | accepted writes finish |
//!
//! # Deliberately absent
//! This crate knows nothing of Kafka's protocol or record format, so a batch is opaque here. It takes no part in
//! consensus, and does not decide who may read.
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
mod leftovers;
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
pub use leftovers::Leftovers;
pub use model::{
    Acks, BatchCopy, DeliverError, Extent, Fate, InPlace, KeepError, Keeping, Mismatch, NetworkContext, NodeLedgers,
    Ordered, Originals, Payload, Permissions, Refusal, Removal, Submitted, Verified,
};
pub use options::Options;
pub use outbox::{Outbox, Stored};
pub use proposals::{Proposal, Proposals};
pub use pull::open::Awaited;
pub use pull::reach::AskToDialBack;
pub use separate::{OrderError, Ordering, SeparateConnector};
pub use serve::Entrances;
pub use storage::{Decided, Holding};
pub use tally::{BySender, Tally};
