//! The kinds of evidence about a batch.

use waybill_types::txn::{Ending, TxnId};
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
    /// The sender or the state machine has aborted it.
    TxnAborted = 11,
    /// The sender has committed it after the state machine had aborted it. It stays aborted on this partition.
    TxnContradicted = 12,
    /// The sender says that the organisation's `Receive` does not match the salts that it served.
    Disputed = 13,
    /// The organisation demanded it, and claims that the deadline passed without it.
    NotServed = 14,
    /// The sender has answered that claim.
    Answered = 15,
    /// The organisation refused it, because it failed the contract's `check` there.
    FailedCheck = 16,
    /// The contract quarantined it, and the organisation released it.
    Released = 17,
    /// The contract quarantined it, and the organisation rejected it or reported that its deadline had passed.
    Rejected = 18,
    /// It is a manifest, and the organisation has checked the whole file against it.
    Checked = 19,
    /// It is a piece of a file that its sender or the topic's owner has dropped. The index has the file's first offset only.
    Dropped = 20,
    /// After compaction or an erasure, the receiver has compared the rewritten batch with its copy, and signed for it.
    Rechecked = 21,
}

impl Level {
    /// Whether evidence about `org` belongs in a receipt for one receiver, or for all.
    pub(crate) fn concerns(self, org: &OrgId, receiver: Option<&OrgId>) -> bool {
        use Level::{Erased, Rejected, Released, Rewritten, Sent, TxnAborted, TxnCommitted, TxnContradicted};
        matches!(self, Sent | Erased | Rewritten | TxnCommitted | TxnAborted | TxnContradicted | Released | Rejected)
            || self == Level::Dropped
            || receiver.is_none_or(|receiver| receiver == org)
    }

    /// If this leaf by `actor` ends a Kafka transaction, returns the transaction and its outcome.
    pub(crate) fn of_txn(leaf: &Leaf, actor: &OrgId) -> Option<(TxnId, Level)> {
        const EXPIRED: Outcome = Outcome::Rejected(Rejection::TxnExpired);
        match &leaf.entry {
            LedgerEntry::Marker(marker) => {
                let level = match (marker.ending, leaf.outcome) {
                    (Ending::Commit, Outcome::Appended { .. }) => Level::TxnCommitted,
                    (Ending::Commit, EXPIRED) => Level::TxnContradicted,
                    (Ending::Abort, Outcome::Appended { .. } | EXPIRED) => Level::TxnAborted,
                    _ => return None,
                };
                Some((marker.txn(actor), level))
            }
            LedgerEntry::Expired(txn) if leaf.outcome == Outcome::Recorded => Some((txn.clone(), Level::TxnAborted)),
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
}
