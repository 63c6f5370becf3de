//! Erasure removes records before their retention ends. A topic's owner can erase whole batches, and a sender also
//! single records of its own.

use crate::ledgers::{Partition, unreadable};
use std::ops::RangeInclusive;
use tokio::time::{Instant, timeout_at};
use waybill_ledger::contract::{ERASE_REASON_BYTES_MAX, ERASURES_MAX};
use waybill_ledger::partition::ReadError;
use waybill_types::transaction::Erase;
use waybill_types::{Offset, OrgId, Outcome, Rejection, Rules, Transaction};

/// Erases exactly these records if `org` sent them all. Otherwise, if it owns the topic, erases the whole batches that
/// contain them. Returns the erased offsets, or an error message.
pub async fn erase(
    partition: &Partition,
    org: &OrgId,
    offsets: RangeInclusive<Offset>,
    reason: &str,
    deadline: Instant,
) -> Result<RangeInclusive<Offset>, String> {
    let reader = &partition.replica.reader;
    if !reader.rules().is_some_and(Rules::batches_can_be_erased) {
        return Err("the partition does not yet follow the rules that this needs: see `waybill network rules`".into());
    }
    if reason.trim().is_empty() || reason.len() > ERASE_REASON_BYTES_MAX {
        return Err(format!(
            "a reason of 1 to {ERASE_REASON_BYTES_MAX} bytes is needed: it stays on the ledger, so do not include personal data"
        ));
    }
    let (batches, owner) = (whole_batches(partition, &offsets)?, &partition.topic.owner);
    let is_sender = reader.are_sent_by(org, offsets.clone()).map_err(unreadable)?;
    if !is_sender && org != owner {
        return Err(format!(
            "{} is {owner}'s, and {org} has not sent all of these records: ask the owner or their sender",
            partition.topic.name
        ));
    }
    // Whole batches need no rewrite, so their erasure does not wait for the connector that holds them.
    let records_only = is_sender && (org != owner || offsets != batches);
    let (first, last) = if records_only { offsets } else { batches }.into_inner();
    let (erasures, sender) = (reader.erasures(), records_only.then_some(org));
    if let Some(known) = [None, sender].into_iter().find_map(|by| erasures.overlapping(by, first, last).first()) {
        return Err(format!("offsets {} to {} are erased already: leave them out", known.first, known.last));
    }
    if erasures.by(sender).len() >= ERASURES_MAX {
        return Err(format!(
            "the partition has {ERASURES_MAX} erasures, and cannot have more: delete its oldest records with kafka-delete-records"
        ));
    }
    let no_quorum = || "the partition's cluster does not answer: try again".to_owned();
    let erase = Transaction::Erase(Erase { first, last, reason: reason.to_owned(), records_only });
    let executed = partition.replica.submit(erase).map_err(|_| no_quorum())?;
    let executed = timeout_at(deadline, executed).await.ok().and_then(Result::ok).ok_or_else(no_quorum)?;
    match executed.outcome {
        Outcome::Recorded => Ok(first..=last),
        Outcome::Rejected(Rejection::AlreadyRecorded) => Err("somebody else has just erased some of them".into()),
        refused => Err(format!("the partition's contract refused it: {refused:?}")),
    }
}

/// The full offset range of the batches that contain these offsets.
fn whole_batches(partition: &Partition, offsets: &RangeInclusive<Offset>) -> Result<RangeInclusive<Offset>, String> {
    let reader = &partition.replica.reader;
    let (log_start, end) = (reader.log_start_offset(), reader.log_end_offset());
    if offsets.is_empty() || *offsets.start() < log_start || *offsets.end() >= end {
        return Err(format!("the partition has the offsets from {log_start} up to {end}, exclusive"));
    }
    let entry_at = |offset| {
        let entry = reader.entry_at(offset).and_then(|entry| entry.ok_or(ReadError::Corrupt("a batch")));
        entry.map_err(unreadable)
    };
    Ok(entry_at(*offsets.start())?.base_offset..=entry_at(*offsets.end())?.last_offset())
}
