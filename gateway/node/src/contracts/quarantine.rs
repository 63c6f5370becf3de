//! Releases and rejects quarantined batches.

use crate::ledgers::{Ledgers, Partition, order};
use futures_util::future::join_all;
use std::ops::RangeInclusive;
use waybill_ledger::state_machine::{DECISION_REASON_BYTES_MAX, NoticeKind};
use waybill_types::conditions::{Decide, Ruling};
use waybill_types::{Height, LedgerEntry, Offset, Outcome, Rejection};

/// Decides on each quarantined batch that contains one of these offsets. Returns each batch's offsets and, if it is still
/// quarantined, why. `user` is who decides, if they have logged in.
pub async fn decide(
    ledgers: &Ledgers,
    partition: &Partition,
    offsets: RangeInclusive<Offset>,
    ruling: Ruling,
    user: Option<&str>,
    reason: &str,
) -> Result<Vec<(RangeInclusive<Offset>, Result<(), String>)>, String> {
    if reason.len() > DECISION_REASON_BYTES_MAX {
        return Err(format!("the reason has {} bytes, and the limit is {DECISION_REASON_BYTES_MAX}", reason.len()));
    }
    let principal = super::pseudonym(ledgers, partition, user).ok_or("the node is still starting: try again")?;
    let mut decisions = Vec::new();
    for (first, batch) in partition.replica.reader.quarantine().iter() {
        if first <= *offsets.end() && batch.last >= *offsets.start() {
            let (batch, decide) =
                (first..=batch.last, Decide { offset: first, ruling, principal, reason: reason.into() });
            decisions.push(async move { (batch, submit(partition, decide).await) });
        }
    }
    if decisions.is_empty() {
        return Err("no batch with these offsets is quarantined: `waybill contract holds` lists those that are".into());
    }
    Ok(join_all(decisions).await)
}

async fn submit(partition: &Partition, decide: Decide) -> Result<(), String> {
    let reader = &partition.replica.reader;
    let (offset, after) = (decide.offset, reader.executed_height());
    Err(match order(&partition.replica, LedgerEntry::Decide(decide)).await {
        Ok(Outcome::Recorded) => return Ok(()),
        Ok(Outcome::Rejected(Rejection::ContractDenied)) => {
            let mut notices = reader.notices(after + 1..=Height::MAX).unwrap_or_default().into_iter();
            let reason = notices.find_map(|notice| match notice.kind {
                NoticeKind::DecisionDenied { first, reason } if first == offset => Some(reason),
                _ => None,
            });
            format!("the contract denies it: {}", reason.unwrap_or_default())
        }
        Ok(Outcome::Rejected(Rejection::NotAuthorised)) => format!("only {} can decide this", partition.topic.owner),
        Ok(Outcome::Rejected(Rejection::NotHeld)) => "it has already been decided, or the deadline has passed".into(),
        Ok(_) => "the topic's contract is being replaced: try again".into(),
        Err(_) => "the partition's cluster does not answer: see `waybill contract holds`, and try again".into(),
    })
}
