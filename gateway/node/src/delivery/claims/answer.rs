//! Puts a sender's answer to a claim of non-delivery on the ledger.

use crate::ledgers::order;
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::partition::ReadError;
use waybill_types::claims::Answer;
use waybill_types::{LedgerEntry, Offset, OrgId, Outcome};

/// Why an answer is not on the ledger. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum AnswerError {
    /// The operator's text is empty or too long.
    #[error(
        "an answer of 1 to {} bytes is needed: it stays on the ledger, so do not include personal data",
        Answer::TEXT_BYTES_MAX
    )]
    InvalidText,
    /// The operator's range is empty. The field is its first offset.
    #[error("the first offset, {0}, is above the last")]
    InvalidRange(Offset),
    /// This reader has no claim on this offset.
    #[error("{0} has not claimed offset {1}: see `waybill delivery status`")]
    NotClaimed(OrgId, Offset),
    /// This offset was sent by another organisation, not by ours.
    #[error("{0} has not sent offset {1}: only its sender can answer")]
    NotSender(OrgId, Offset),
    /// The ledger checks have rejected the answer.
    #[error("the partition's ledger refused it: {0:?}")]
    Rejected(Outcome),
    /// The partition's replicas did not answer. The ledger may still execute the entry.
    #[error("the partition's cluster does not answer: try again")]
    NotOrdered(#[from] SubmitError),
    /// Our disk has failed.
    #[error("the ledger cannot be read: {0}")]
    Unreadable(#[from] ReadError),
}

/// Puts `org`'s answer on the ledger.
pub async fn answer(replica: &ReplicaHandle, org: &OrgId, answer: Answer) -> Result<(), AnswerError> {
    let Answer { reader, first, last, text } = &answer;
    if text.trim().is_empty() || text.len() > Answer::TEXT_BYTES_MAX {
        return Err(AnswerError::InvalidText);
    }
    if first > last {
        return Err(AnswerError::InvalidRange(*first));
    }
    for offset in [*first, *last] {
        if !replica.reader.claims(offset)?.contains_key(reader) {
            return Err(AnswerError::NotClaimed(reader.clone(), offset));
        }
        if !replica.reader.are_sent_by(org, offset..=offset)? {
            return Err(AnswerError::NotSender(org.clone(), offset));
        }
    }
    match order(replica, LedgerEntry::Answer(answer)).await? {
        Outcome::Recorded => Ok(()),
        refused => Err(AnswerError::Rejected(refused)),
    }
}
