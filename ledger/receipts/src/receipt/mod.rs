//! A receipt is a file that proves what happened to offsets, and verifies offline against the genesis alone.
//!
//! `docs/reference/receipt-format.md` specifies all formats, and `compat-tests/receipt/verify.py` is an independent
//! implementation. Any change to what is accepted must be made in both of them and here. The browser's checker, in
//! `gateway/web/src/certificate/assets`, parses the binary formats too.
//!
//! | format | holds | written by | read by |
//! |---|---|---|---|
//! | 1, text | one offset, with a Merkle path for each entry | [`export()`] | [`verify()`], [`stories`] |
//! | 2, binary | any offsets of a topic, whose entries share their paths | [`export_bundle`] | [`stories`] |
//! | 3, binary | format 2 plus records or a file's manifest | [`export_content`] | [`stories`], [`Stories::reading`] |
//! | 4, binary | format 3, or only chosen records of a batch | [`export_content`], [`cut_to_records`] | the same |
//!
//! # The chain of trust
//! Genesis -> system ledger's certificate -> topic's creation -> partition's replicas and first body -> cluster ->
//! (certificate -> the next epoch's replicas ->) partition's certificate -> leaf -> envelope's signature by the actor's
//! own key. Each key must also lead back to its organisation's root ([`keyring`](waybill_ledger::keyring)), whatever
//! the ledgers say. A `Receive` that signs a Merkle root of batches counts only with a path from the batch to that
//! root, so the proof of the content depends only on the keys of sender and receiver. Checksums only distinguish a
//! damaged file from a forged one. A verified receipt yields a [`Story`].
//!
//! # When a receipt changes
//! Exporting twice gives the same bytes as long as the evidence is the same. New evidence for an offset adds an entry,
//! and the receipt then uses the first checkpoint that covers it. For each organisation and level, the earliest
//! evidence is the one shown, except for `rechecked`. If a node has cut its ledger after the newest entry, the receipt
//! uses the cut's checkpoint. A receipt also changes when its evidence is first countersigned, and when the root of one
//! of its signers certifies a new key.

mod arrived;
mod bundle;
mod carried;
mod chosen;
mod content;
mod explain;
mod export;
mod json;
mod legible;
mod note;
mod orderers;
mod parties;
mod proof;
mod proved_schemas;
mod received;
mod show;
mod signers;
mod step;
mod story;
mod summary;
mod text;
mod times;
mod verify;

pub use arrived::{Arrived, Page};
pub use bundle::{
    ContentIo, Exported, Extent, ProvedFork, Selection, Stories, cut_to_records, export_bundle, export_content,
    export_content_in_memory, export_fork, export_record_roots, first_without_roots, for_one_receiver, narrow, stories,
    stories_with, verify_fork,
};
pub use chosen::Obstacle;
pub use content::{Content, ReadBatch};
pub use explain::offsets;
pub use export::{ExportError, export};
pub use note::{Cosignature, Note};
pub use orderers::Orderers;
pub use parties::{Party, RequiredRoots};
pub use proved_schemas::ProvedSchemas;
pub use received::SignedFor;
pub use step::Step;
pub use story::{Event, Handover, Story};
pub use summary::Summary;
pub use text::{ParseError, remedy_if_converted};
pub use times::in_order;
pub use verify::{VerifyError, verify};

#[cfg(feature = "fuzzing")]
pub(crate) use bundle::with_checksums;
pub use story::refusal;
pub(crate) use times::Recorded;

use waybill_ledger::evidence::{Inclusion, Level, Proof};
use waybill_ledger::witness::Countersignature;
use waybill_types::card::SignedCard;
use waybill_types::{NetworkChange, NetworkId, Offset, OrgId, TopicId};

/// The largest receipt of format 1 that is read, in bytes.
pub const RECEIPT_BYTES_MAX: usize = 1 << 20;

/// The content of a format 1 file. Untrusted until [`verify`] has accepted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The network's human-readable name.
    pub network_name: String,
    /// The genesis' digest.
    pub network: NetworkId,
    /// The topic's name.
    pub topic: String,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: u32,
    /// The offset that the receipt is about.
    pub offset: Offset,
    /// The organisation that created and owns the topic.
    pub owner: OrgId,
    /// The changes by which roots have certified keys since the genesis. This is empty before rules 0.3.
    pub changes: Vec<NetworkChange>,
    /// The parties' cards, which state their legal names and addresses, sorted by organisation.
    pub cards: Vec<SignedCard>,
    /// The system ledger's epoch changes up to its checkpoint: one step for each epoch after the first.
    pub system_steps: Vec<Step>,
    /// The entry that created the topic, or last added partitions to it.
    pub created: Proof,
    /// The system ledger's checkpoint that covers `created`.
    pub system_note: Note,
    /// The partition's epoch changes up to its checkpoint.
    pub partition_steps: Vec<Step>,
    /// What happened to the offset, by level and organisation.
    pub evidence: Vec<Evidence>,
    /// For each entry of `evidence` that signs a Merkle root of batches, the path from this batch to that root. The
    /// paths are in the order of those entries' leaves.
    pub inclusions: Vec<Inclusion>,
    /// The partition's checkpoint that covers `evidence`.
    pub partition_note: Note,
    /// Other organisations' signatures on that checkpoint.
    pub countersignatures: Vec<Countersignature>,
}

/// One thing that happened to the offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// What happened.
    pub level: Level,
    /// The organisation concerned: the sender, or the one that retrieved, received, committed or was refused.
    pub org: OrgId,
    /// The ledger entry that records the event, with its proof.
    pub proof: Proof,
}

#[cfg(feature = "fuzzing")]
#[allow(clippy::unwrap_used)]
#[doc(hidden)]
pub mod content_fixture;
#[cfg(test)]
mod tests;
