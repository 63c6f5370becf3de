//! Erasure removes records before their retention ends. A topic's owner can erase whole batches, and a sender also
//! single records of its own.

use crate::ledgers::{Partition, unreadable};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use tokio::time::{Instant, timeout_at};
use waybill_ledger::partition::ReadError;
use waybill_ledger::state_machine::{ERASE_REASON_BYTES_MAX, ERASURES_MAX};
use waybill_types::entry::Erase;
use waybill_types::files::{DropFiles, DropReason};
use waybill_types::{LedgerEntry, Offset, OrgId, Outcome, Rejection, Rules};

const FILES_AT_ONCE: usize = 128;

/// Erases exactly these records if `org` sent them all. Otherwise, if it owns the topic, erases the whole batches that
/// contain them. Files go whole. Returns the erased offsets, or an error message.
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
    check_reason(reason)?;
    let (batches, owner) = (whole_batches(partition, &offsets)?, &partition.topic.owner);
    let is_sender = reader.are_sent_by(org, offsets.clone()).map_err(unreadable)?;
    if !is_sender && org != owner {
        return Err(format!(
            "{} is {owner}'s, and {org} has not sent all of these records: ask the owner or their sender",
            partition.topic.name
        ));
    }
    if reader.has_files() {
        let (mut files, mut next) = (BTreeSet::new(), *batches.start());
        while let entries @ [.., last] = &reader.entries(next, FILES_AT_ONCE).map_err(unreadable)?[..]
            && next <= *batches.end()
        {
            files.extend(entries.iter().filter(|it| batches.contains(&it.base_offset)).filter_map(|it| it.file()));
            next = last.last_offset() + 1;
        }
        return erase_files(partition, org, files, reason, deadline).await.map(|()| batches);
    }
    // Whole batches need no rewrite, so their erasure does not wait for the connector that holds them.
    let records_only = is_sender && (org != owner || offsets != batches);
    let (first, last) = if records_only { offsets } else { batches }.into_inner();
    let (erasures, sender) = (reader.erasures(), records_only.then_some(org));
    if let Some(known) = [None, sender].into_iter().find_map(|by| erasures.overlapping(by, first, last).first()) {
        return Err(format!("offsets {} to {} are erased already: leave them out", known.first, known.last));
    }
    check_room(erasures.by(sender).len() + 1)?;
    let erase = LedgerEntry::Erase(Erase { first, last, reason: reason.to_owned(), records_only });
    order_all(partition, vec![erase], deadline).await.map(|()| first..=last)
}

/// Erases whole files or uploads, which `org` has sent unless it owns the topic. Each is dropped, and gets an erasure at its
/// manifest or else at its first batch, which every organisation confirms for all of its pieces.
pub async fn erase_files(
    partition: &Partition,
    org: &OrgId,
    files: BTreeSet<Offset>,
    reason: &str,
    deadline: Instant,
) -> Result<(), String> {
    check_reason(reason)?;
    let (reader, records_only) = (&partition.replica.reader, *org != partition.topic.owner);
    let mut named = BTreeMap::new();
    for page in reader.pieces(files, reader.executed_height()) {
        for piece in page.map_err(unreadable)?.iter().filter(|it| it.base_offset >= reader.log_start_offset()) {
            if let Some(file) = piece.file().filter(|file| piece.is_manifest() || !named.contains_key(file)) {
                named.insert(file, piece.base_offset);
            }
        }
    }
    let (erasures, sender) = (reader.erasures(), records_only.then_some(org));
    named.retain(|_, at| [None, sender].iter().all(|by| erasures.overlapping(*by, *at, *at).is_empty()));
    check_room(erasures.by(sender).len() + named.len())?;
    for some in Vec::from_iter(named).chunks(FILES_AT_ONCE) {
        let drop =
            DropFiles { files: some.iter().map(|(file, _)| *file).collect(), reason: DropReason::Erased, guard: None };
        let erase = |(_, at): &(Offset, Offset)| {
            LedgerEntry::Erase(Erase { first: *at, last: *at, reason: reason.to_owned(), records_only })
        };
        order_all(
            partition,
            [LedgerEntry::DropFiles(drop)].into_iter().chain(some.iter().map(erase)).collect(),
            deadline,
        )
        .await?;
    }
    Ok(())
}

/// Checks the reason for an erasure.
pub fn check_reason(reason: &str) -> Result<(), String> {
    if reason.trim().is_empty() || reason.len() > ERASE_REASON_BYTES_MAX {
        return Err(format!(
            "a reason of 1 to {ERASE_REASON_BYTES_MAX} bytes is needed: it stays on the ledger, so do not include personal data"
        ));
    }
    Ok(())
}

fn check_room(erasures: usize) -> Result<(), String> {
    if erasures > ERASURES_MAX {
        return Err(format!(
            "the partition cannot have more than {ERASURES_MAX} erasures: delete its oldest records with kafka-delete-records"
        ));
    }
    Ok(())
}

/// Submits all before it waits for any.
async fn order_all(partition: &Partition, entries: Vec<LedgerEntry>, deadline: Instant) -> Result<(), String> {
    let no_quorum = || "the partition's cluster does not answer: try again".to_owned();
    let submitted: Result<Vec<_>, _> = entries.into_iter().map(|it| partition.replica.submit(it)).collect();
    for executed in submitted.map_err(|_| no_quorum())? {
        match timeout_at(deadline, executed).await.ok().and_then(Result::ok).ok_or_else(no_quorum)?.outcome {
            Outcome::Recorded => {}
            Outcome::Rejected(Rejection::AlreadyRecorded) => {
                return Err("somebody else has just erased some of them".into());
            }
            refused => return Err(format!("the partition's ledger refused it: {refused:?}")),
        }
    }
    Ok(())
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
