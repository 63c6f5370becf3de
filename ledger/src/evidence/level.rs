//! Lists the kinds of evidence that a ledger can hold about a batch.

use waybill_types::txn::{TxnId, TxnOutcome};
use waybill_types::{Leaf, LedgerEntry, OrgId, Outcome, Rejection};

/// The kind of evidence about a batch, for one organisation. The numbers are part of stored keys.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    strum::Display,
    strum::EnumString,
    strum::FromRepr,
    strum::IntoStaticStr,
    strum::VariantArray,
)]
#[repr(u8)]
#[strum(serialize_all = "kebab-case")]
pub enum Level {
    /// The batch is on the ledger.
    Sent = 1,
    /// The sender served the batch in answer to a signed request.
    Retrieved = 2,
    /// The receiver's connector verified the payload and signed a confirmation.
    Received = 3,
    /// A consumer group of the receiver committed an offset past the batch.
    Committed = 4,
    /// The sender refused to serve the batch to the organisation.
    Refused = 5,
    /// The topic's owner or the batch's sender recorded an erasure that covers the batch.
    Erased = 6,
    /// After the erasure, the organisation confirmed that it destroyed its copies.
    Destroyed = 7,
    /// After the erasure, the organisation declared that it keeps its copies, and why.
    Kept = 8,
    /// The sender has replaced the batch's payload by one with fewer records.
    Rewritten = 9,
    /// The sender has committed the batch's transaction.
    TxnCommitted = 10,
    /// The sender or the state machine has aborted the batch's transaction.
    TxnAborted = 11,
    /// The sender has committed the transaction after the state machine had aborted it. The transaction stays aborted
    /// on this partition.
    TxnContradicted = 12,
    /// The sender says that the organisation's `Receive` does not match the salts that it served.
    Disputed = 13,
    /// The organisation demanded the batch, and claims that it was not served by the deadline.
    NotServed = 14,
    /// The sender has answered the organisation's claim that the batch was not served.
    Answered = 15,
    /// The organisation refused the batch, because the contract's `check` failed on the organisation's node.
    FailedCheck = 16,
    /// The contract quarantined the batch, and the organisation released it.
    Released = 17,
    /// The contract quarantined the batch, and the organisation rejected it or reported that its deadline had passed.
    Rejected = 18,
    /// The batch is a manifest, and the organisation has checked the whole file against it.
    Checked = 19,
    /// The batch is a piece of a file that its sender or the topic's owner has dropped. The index records this evidence
    /// only under the file's first offset.
    Dropped = 20,
    /// After compaction or an erasure, the receiver has compared the rewritten batch with its copy, and signed for it.
    Rechecked = 21,
    /// The organisation has signed a root over the batch's records, as they were sent.
    Itemised = 22,
    /// The organisation has signed a root over the records that compaction or an erasure has left in the batch.
    ReItemised = 23,
}

impl Level {
    /// Whether evidence of this level about `org` belongs in a receipt for `receiver`. `None` stands for all receivers.
    pub fn concerns(self, org: &OrgId, receiver: Option<&OrgId>) -> bool {
        use Level::{Erased, Rejected, Released, Rewritten, Sent, TxnAborted, TxnCommitted, TxnContradicted};
        matches!(self, Sent | Erased | Rewritten | TxnCommitted | TxnAborted | TxnContradicted | Released | Rejected)
            || self == Level::Dropped
            || receiver.is_none_or(|receiver| receiver == org)
    }

    /// If this leaf by `actor` ends a Kafka transaction, returns the transaction and its outcome.
    pub fn of_txn(leaf: &Leaf, actor: &OrgId) -> Option<(TxnId, Level)> {
        const EXPIRED: Outcome = Outcome::Rejected(Rejection::TxnExpired);
        match &leaf.entry {
            LedgerEntry::Marker(marker) => {
                let level = match (marker.ending, leaf.outcome) {
                    (TxnOutcome::Commit, Outcome::Appended { .. }) => Level::TxnCommitted,
                    (TxnOutcome::Commit, EXPIRED) => Level::TxnContradicted,
                    (TxnOutcome::Abort, Outcome::Appended { .. } | EXPIRED) => Level::TxnAborted,
                    _ => return None,
                };
                Some((marker.txn(actor), level))
            }
            LedgerEntry::Expired(txn) if leaf.outcome == Outcome::Recorded => Some((txn.clone(), Level::TxnAborted)),
            _ => None,
        }
    }

    /// Whether evidence of this level says how the batch's transaction has ended.
    pub const fn is_of_txn(self) -> bool {
        matches!(self, Level::TxnCommitted | Level::TxnAborted | Level::TxnContradicted)
    }

    /// Whether evidence of this level is a root over records. Only receipts of format 4 have such evidence, because
    /// earlier verifiers refuse an entry that they do not know.
    pub const fn is_of_record_roots(self) -> bool {
        matches!(self, Level::Itemised | Level::ReItemised)
    }

    /// Returns the level of a root over the records that a batch had after this many rewrites.
    pub const fn of_record_roots(revision: u32) -> Self {
        if revision == 0 { Level::Itemised } else { Level::ReItemised }
    }

    /// Whether evidence of this level counts only if the batch's sender gives it.
    pub(crate) const fn is_senders_word(self) -> bool {
        matches!(self, Level::Retrieved | Level::Refused | Level::Rewritten | Level::Disputed | Level::Answered)
    }
}
