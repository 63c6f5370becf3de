//! Submits an operator's decision to release or reject quarantined batches.

use crate::ledgers::{Ledgers, Partition, order};
use futures_util::future::join_all;
use std::ops::RangeInclusive;
use waybill_consensus::replica::SubmitError;
use waybill_ledger::state_machine::{DECISION_REASON_BYTES_MAX, NoticeKind};
use waybill_storage::hint::Hint;
use waybill_types::conditions::{Decide, Ruling};
use waybill_types::{Height, LedgerEntry, Offset, OrgId, Outcome, Rejection};

/// Why no decision was submitted.
#[derive(Debug, thiserror::Error)]
pub enum DecideError {
    /// The operator's reason is too long. The field is its length in bytes.
    #[error("the reason has {0} bytes, and the limit is {DECISION_REASON_BYTES_MAX}")]
    ReasonTooLong(usize),
    /// This node does not have the key for users' pseudonyms yet.
    #[error("the node is still starting: try again")]
    NodeStarting,
    /// The operator's offsets match no batch.
    #[error("no batch with these offsets is quarantined: `waybill contract holds` lists those that are")]
    NothingQuarantined,
}

/// Why the decision on one batch has not taken effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotDecided {
    /// The topic's contract has refused it, for this reason.
    #[error("the contract denies it: {0}")]
    ContractDenied(String),
    /// Only the topic's owner may decide.
    #[error("only {0} can decide this")]
    NotOwner(OrgId),
    /// The decision came too late.
    #[error("it has already been decided, or the deadline has passed")]
    NoLongerQuarantined,
    /// The ledger has rejected the decision for now, because the contract is being replaced.
    #[error("the topic's contract is being replaced: try again")]
    ContractChanging,
    /// The partition's replicas did not answer. The ledger may still execute the decision.
    #[error("the partition's cluster does not answer: see `waybill contract holds`, and try again")]
    NotOrdered(#[source] SubmitError),
}

/// The offsets of a batch, and what has become of the decision on it.
pub type Decided = (RangeInclusive<Offset>, Result<(), NotDecided>);

/// Decides on each quarantined batch that contains one of these offsets. Returns each batch's offsets and, if it is
/// still quarantined, why. `user` is who decides, if they have logged in.
pub async fn decide(
    ledgers: &Ledgers,
    partition: &Partition,
    offsets: RangeInclusive<Offset>,
    ruling: Ruling,
    user: Option<&str>,
    reason: &str,
) -> Result<Vec<Decided>, DecideError> {
    if reason.len() > DECISION_REASON_BYTES_MAX {
        return Err(DecideError::ReasonTooLong(reason.len()));
    }
    let principal = super::pseudonym(ledgers, partition, user).ok_or(DecideError::NodeStarting)?;
    let mut decisions = Vec::new();
    for (first, batch) in partition.replica.reader.quarantine().iter() {
        if first <= *offsets.end() && batch.last >= *offsets.start() {
            let batch = first..=batch.last;
            let decide = Decide { offset: first, ruling, principal, reason: reason.into() };
            decisions.push(async move { (batch, submit(partition, decide).await) });
        }
    }
    if decisions.is_empty() {
        return Err(DecideError::NothingQuarantined);
    }
    Ok(join_all(decisions).await)
}

async fn submit(partition: &Partition, decide: Decide) -> Result<(), NotDecided> {
    let reader = &partition.replica.reader;
    let offset = decide.offset;
    let after = reader.executed_height();
    Err(match order(&partition.replica, LedgerEntry::Decide(decide)).await {
        Ok(Outcome::Recorded) => return Ok(()),
        Ok(Outcome::Rejected(Rejection::ContractDenied)) => {
            let notices = reader.notices(after + 1..=Height::MAX).or_log("a denial lacks the contract's reason");
            let reason = notices.into_iter().flatten().find_map(|notice| match notice.kind {
                NoticeKind::DecisionDenied { first, reason } if first == offset => Some(reason),
                _ => None,
            });
            NotDecided::ContractDenied(reason.unwrap_or_default())
        }
        Ok(Outcome::Rejected(Rejection::NotAuthorised)) => NotDecided::NotOwner(partition.topic.owner.clone()),
        Ok(Outcome::Rejected(Rejection::NotHeld)) => NotDecided::NoLongerQuarantined,
        Ok(_) => NotDecided::ContractChanging,
        Err(error) => NotDecided::NotOrdered(error),
    })
}
