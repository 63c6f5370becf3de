//! Receipts: files that prove what happened to offsets, and verify offline against the genesis alone.
//!
//! `docs/receipt-format.md` specifies both formats, and `compat-tests/receipt/verify.py` is an independent
//! implementation. Any change to what is accepted must be made in all three.
//!
//! | format | holds | written by | read by |
//! |---|---|---|---|
//! | 1, text | one offset, with a Merkle path for each entry | [`export()`] | [`verify()`], [`stories`] |
//! | 2, binary | any offsets of a topic, whose entries share their paths | [`export_bundle`] | [`stories`] |
//!
//! # The chain of trust
//! Genesis -> system ledger's certificate -> topic's creation -> partition's replicas and first body -> cluster ->
//! (certificate -> the next epoch's replicas ->) partition's certificate -> leaf -> envelope's signature by the actor's
//! own key. Checksums only distinguish a damaged file from a forged one. A verified receipt yields a [`Story`].
//!
//! # When a receipt changes
//! Exporting twice gives the same bytes as long as the evidence is the same. New evidence for an offset adds an entry,
//! and the receipt then uses the first checkpoint that covers it. For each organisation and level, the earliest
//! evidence is always the one shown. If a node has cut its ledger after the newest entry, the receipt uses the cut's
//! checkpoint.

mod bundle;
mod explain;
mod export;
mod json;
mod note;
mod proof;
mod reader;
mod report;
mod step;
mod story;
mod summary;
mod text;
mod times;
mod utc;
mod verify;

pub use bundle::{Selection, Stories, export_bundle, stories};
pub use export::{Deliveries, ExportError, LedgerSource, SourceError, SystemSource, export};
pub use note::{Cosignature, Note};
pub use proof::Proof;
pub use step::Step;
pub use story::{Event, Handover, Story};
pub use summary::Summary;
pub use text::ParseError;
pub use verify::{VerifyError, verify};

pub(crate) use bundle::shared_path;
#[cfg(feature = "fuzzing")]
pub(crate) use bundle::with_checksums;
pub(crate) use report::{About, Report};
pub use story::refusal;
pub(crate) use times::reconcile;
pub use utc::{parse_utc, utc};

use core::fmt;
use waybill_types::txn::{Ending, TxnId};
use waybill_types::{Leaf, NetworkId, Offset, OrgId, Outcome, Rejection, TopicId, Transaction};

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
    /// The system ledger's epoch changes up to its checkpoint: one step for each epoch after the first.
    pub system_steps: Vec<Step>,
    /// The transaction that created the topic, or last added partitions to it.
    pub created: Proof,
    /// The system ledger's checkpoint that covers `created`.
    pub system_note: Note,
    /// The partition's epoch changes up to its checkpoint.
    pub partition_steps: Vec<Step>,
    /// What happened to the offset, by level and organisation.
    pub evidence: Vec<Evidence>,
    /// The partition's checkpoint that covers `evidence`.
    pub partition_note: Note,
}

/// One thing that happened to the offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// What happened.
    pub level: Level,
    /// The organisation concerned: the sender, or the one that retrieved, received, committed or was refused.
    pub org: OrgId,
    /// The transaction.
    pub proof: Proof,
}

/// The kind of evidence about a batch, for one organisation. The numbers are part of stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Level {
    /// The batch is on the ledger.
    Sent = 1,
    /// The sender served it on a signed request.
    Retrieved = 2,
    /// The receiver's connector verified the payload and signed a confirmation.
    Received = 3,
    /// A consumer group of the receiver committed past it.
    Committed = 4,
    /// The organisation was refused it.
    Refused = 5,
    /// The topic's owner or its sender had it erased.
    Erased = 6,
    /// After the erasure, the organisation confirmed that it destroyed its copies.
    Destroyed = 7,
    /// After the erasure, the organisation declared that it keeps its copies, and why.
    Kept = 8,
    /// The sender has replaced the batch's payload by one with fewer records.
    Rewritten = 9,
    /// The sender has committed the batch's transaction.
    TxnCommitted = 10,
    /// The sender or the contract has aborted it.
    TxnAborted = 11,
    /// The sender has committed it after the contract had aborted it. It stays aborted on this partition.
    TxnContradicted = 12,
    /// The sender says that the organisation's `Receive` does not match the salts that it served.
    Disputed = 13,
    /// The organisation demanded it, and claims that the deadline passed without it.
    NotServed = 14,
    /// The sender has answered that claim.
    Answered = 15,
    /// The organisation refused it, because it failed the contract's `check` there.
    FailedCheck = 16,
    /// The contract held it, and the organisation released it.
    Released = 17,
    /// The contract held it, and the organisation rejected it or reported that its deadline had passed.
    Rejected = 18,
}

impl Level {
    /// All levels, in the order in which receipts list them.
    pub const ALL: [Level; 18] = [
        Level::Sent,
        Level::Retrieved,
        Level::Received,
        Level::Committed,
        Level::Refused,
        Level::Erased,
        Level::Destroyed,
        Level::Kept,
        Level::Rewritten,
        Level::TxnCommitted,
        Level::TxnAborted,
        Level::TxnContradicted,
        Level::Disputed,
        Level::NotServed,
        Level::Answered,
        Level::FailedCheck,
        Level::Released,
        Level::Rejected,
    ];

    /// If this leaf by `actor` ends a Kafka transaction, returns the transaction and its outcome.
    pub(crate) fn of_txn(leaf: &Leaf, actor: &OrgId) -> Option<(TxnId, Level)> {
        const EXPIRED: Outcome = Outcome::Rejected(Rejection::TxnExpired);
        match &leaf.transaction {
            Transaction::Marker(marker) => {
                let level = match (marker.ending, leaf.outcome) {
                    (Ending::Commit, Outcome::Appended { .. }) => Level::TxnCommitted,
                    (Ending::Commit, EXPIRED) => Level::TxnContradicted,
                    (Ending::Abort, Outcome::Appended { .. } | EXPIRED) => Level::TxnAborted,
                    _ => return None,
                };
                Some((marker.txn(actor), level))
            }
            Transaction::Expired(txn) if leaf.outcome == Outcome::Recorded => Some((txn.clone(), Level::TxnAborted)),
            _ => None,
        }
    }

    /// Whether it says how the batch's transaction has ended.
    pub(crate) const fn is_of_txn(self) -> bool {
        matches!(self, Level::TxnCommitted | Level::TxnAborted | Level::TxnContradicted)
    }

    /// Whether evidence of this level counts only if the batch's sender gives it.
    pub(crate) const fn is_senders_word(self) -> bool {
        matches!(self, Level::Retrieved | Level::Refused | Level::Rewritten | Level::Disputed | Level::Answered)
    }

    /// The level's name in receipts and audits.
    pub const fn word(self) -> &'static str {
        match self {
            Level::Sent => "sent",
            Level::Retrieved => "retrieved",
            Level::Received => "received",
            Level::Committed => "committed",
            Level::Refused => "refused",
            Level::Erased => "erased",
            Level::Destroyed => "destroyed",
            Level::Kept => "kept",
            Level::Rewritten => "rewritten",
            Level::TxnCommitted => "txn-committed",
            Level::TxnAborted => "txn-aborted",
            Level::TxnContradicted => "txn-contradicted",
            Level::Disputed => "disputed",
            Level::NotServed => "not-served",
            Level::Answered => "answered",
            Level::FailedCheck => "failed-check",
            Level::Released => "released",
            Level::Rejected => "rejected",
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(test), allow(dead_code, clippy::unwrap_used))]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;
