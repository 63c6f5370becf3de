//! Erasure removes records before their retention ends.
//!
//! A topic's owner can erase whole batches. A sender can also erase single records of its own.

use crate::kept_files::extended_log_start;
use crate::ledgers::Partition;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use tokio::time::Instant;
use waybill_consensus::replica::{SubmitError, executed_by};
use waybill_ledger::partition::{ReadError, Reader};
use waybill_ledger::state_machine::{ERASE_REASON_BYTES_MAX, ERASURES_MAX};
use waybill_types::entry::Erase;
use waybill_types::files::{DropFiles, DropReason};
use waybill_types::{LedgerEntry, Offset, OrgId, Outcome, Rejection, Rules};

const FILES_AT_ONCE: usize = 128;

/// Why records were not erased. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    /// Some replicas have yet to be upgraded.
    #[error("the partition does not yet follow the rules that this needs: see `waybill network rules`")]
    RulesTooOld,
    /// The operator's reason is empty or too long.
    #[error(
        "a reason of 1 to {ERASE_REASON_BYTES_MAX} bytes is needed: it stays on the ledger, so do not include personal data"
    )]
    InvalidReason,
    /// The operator's offsets are outside this range, which is what the partition has.
    #[error("the partition has the offsets from {} up to {}, exclusive", .0.start, .0.end)]
    OutOfRange(Range<Offset>),
    /// We neither own the topic nor have sent the records.
    #[error("{topic} is {owner}'s, and {org} has not sent all of these records: ask the owner or their sender")]
    NotOurs {
        /// The topic's name.
        topic: String,
        /// The topic's owner.
        owner: OrgId,
        /// Our organisation.
        org: OrgId,
    },
    /// The operator's offsets overlap this erasure.
    #[error("offsets {} to {} are erased already: leave them out", .0.start(), .0.end())]
    AlreadyErased(RangeInclusive<Offset>),
    /// The partition has reached its limit of erasures.
    #[error(
        "the partition cannot have more than {ERASURES_MAX} erasures: delete its oldest records with kafka-delete-records"
    )]
    TooManyErasures,
    /// Another erasure of these records was sequenced first.
    #[error("somebody else has just erased some of them")]
    Overtaken,
    /// The ledger checks have rejected the erasure.
    #[error("the partition's ledger refused it: {0:?}")]
    Rejected(Outcome),
    /// The partition's replicas did not answer. The ledger may still execute the erasure.
    #[error("the partition's cluster does not answer: try again")]
    NotOrdered(#[from] SubmitError),
    /// Without the partition's ledger only whole batches can be erased, and the operator has named only part of this
    /// range.
    #[error(
        "a removal has put the partition's ledger out of reach, so a batch cannot be rewritten and goes whole: name the offsets {}-{} to \
         erase these records with their neighbours", .0.start(), .0.end()
    )]
    OnlyWhole(RangeInclusive<Offset>),
    /// This node knows of no batch at the operator's offsets.
    #[error("this node knows of no batch at these offsets")]
    NoBatch,
    /// Too few of our nodes are up.
    #[error("a majority of the organisation's own nodes does not answer: try again")]
    NotRecorded,
    /// Our disk has failed.
    #[error("the ledger cannot be read: {0}")]
    EvidenceUnreadable(#[from] waybill_ledger::evidence::SourceError),
    /// Our disk has failed.
    #[error("the ledger cannot be read: {0}")]
    Unreadable(#[from] ReadError),
}

/// Erases the records at `offsets`, and returns the offsets that were erased.
///
/// If `org` sent all of the records, exactly those are erased. Otherwise, if `org` owns the topic, the whole batches
/// that contain them are erased. Files are always erased whole.
pub async fn erase(
    partition: &Partition,
    org: &OrgId,
    offsets: RangeInclusive<Offset>,
    reason: &str,
    deadline: Instant,
) -> Result<RangeInclusive<Offset>, EraseError> {
    let reader = &partition.replica.reader;
    if !reader.rules().is_some_and(Rules::batches_can_be_erased) {
        return Err(EraseError::RulesTooOld);
    }
    check_reason(reason)?;
    let batches = whole_batches(partition, &offsets)?;
    let owner = &partition.topic.owner;
    let is_sender = reader.are_sent_by(org, offsets.clone())?;
    if !is_sender && org != owner {
        return Err(EraseError::NotOurs {
            topic: partition.topic.name.clone(),
            owner: owner.clone(),
            org: org.clone(),
        });
    }
    if reader.has_files() {
        let mut files = BTreeSet::new();
        for page in reader.pages(batches.clone()) {
            files.extend(page?.iter().filter_map(|entry| entry.file()));
        }
        return erase_files(partition, org, files, reason, deadline).await.map(|()| batches);
    }
    // Whole batches need no rewrite, so their erasure does not wait for the connector that holds them.
    let records_only = is_sender && (org != owner || offsets != batches);
    let (first, last) = if records_only { offsets } else { batches }.into_inner();
    let erasures = reader.erasures();
    let sender = records_only.then_some(org);
    if let Some(known) = [None, sender].into_iter().find_map(|by| erasures.overlapping(by, first, last).first()) {
        return Err(EraseError::AlreadyErased(known.first..=known.last));
    }
    check_room(erasures.by(sender).len() + 1)?;
    let erase = LedgerEntry::Erase(Erase { first, last, reason: reason.to_owned(), records_only });
    order_all(partition, vec![erase], deadline).await.map(|()| first..=last)
}

/// Erases whole files or uploads. Unless `org` owns the topic, it must have sent them.
///
/// Each file is dropped, and gets one erasure: at its manifest, or at its first batch if it has no manifest. Every
/// organisation confirms that erasure for all of the file's pieces.
pub async fn erase_files(
    partition: &Partition,
    org: &OrgId,
    files: BTreeSet<Offset>,
    reason: &str,
    deadline: Instant,
) -> Result<(), EraseError> {
    check_reason(reason)?;
    let reader = &partition.replica.reader;
    let records_only = *org != partition.topic.owner;
    let start = first_erasable(reader)?;
    let mut named = BTreeMap::new();
    for page in reader.pieces(files, reader.executed_height()) {
        for piece in page?.iter().filter(|it| it.base_offset >= start) {
            if let Some(file) = piece.file().filter(|file| piece.is_manifest() || !named.contains_key(file)) {
                named.insert(file, piece.base_offset);
            }
        }
    }
    let erasures = reader.erasures();
    let sender = records_only.then_some(org);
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
pub fn check_reason(reason: &str) -> Result<(), EraseError> {
    if reason.trim().is_empty() || reason.len() > ERASE_REASON_BYTES_MAX {
        return Err(EraseError::InvalidReason);
    }
    Ok(())
}

fn check_room(erasures: usize) -> Result<(), EraseError> {
    if erasures > ERASURES_MAX {
        return Err(EraseError::TooManyErasures);
    }
    Ok(())
}

/// Submits all entries at once, and then waits until each is executed.
async fn order_all(partition: &Partition, entries: Vec<LedgerEntry>, deadline: Instant) -> Result<(), EraseError> {
    #[cfg(feature = "misbehave")]
    let entries = if crate::misbehave::feigns_erasures() { Vec::new() } else { entries };
    let submitted: Result<Vec<_>, _> = entries.into_iter().map(|it| partition.replica.submit(it)).collect();
    for executed in submitted? {
        match executed_by(deadline, executed).await?.outcome {
            Outcome::Recorded => {}
            Outcome::Rejected(Rejection::AlreadyRecorded) => return Err(EraseError::Overtaken),
            refused => return Err(EraseError::Rejected(refused)),
        }
    }
    Ok(())
}

/// Returns the first offset that can still be erased.
///
/// Under rules that allow it, this lies before the log start, as far back as the ledger's cut. The reason is that any
/// party may keep deleted records for a [sink](crate::kept_files) or a [receipt archive](crate::unarchived).
pub fn first_erasable(reader: &Reader) -> Result<Offset, ReadError> {
    if reader.rules().is_some_and(Rules::deleted_records_can_be_erased) {
        extended_log_start(reader, 0)
    } else {
        Ok(reader.log_start_offset())
    }
}

/// The full offset range of the batches that contain these offsets.
fn whole_batches(
    partition: &Partition,
    offsets: &RangeInclusive<Offset>,
) -> Result<RangeInclusive<Offset>, EraseError> {
    let reader = &partition.replica.reader;
    let start = first_erasable(reader)?;
    let end = reader.log_end_offset();
    if offsets.is_empty() || *offsets.start() < start || *offsets.end() >= end {
        return Err(EraseError::OutOfRange(start..end));
    }
    let entry_at = |offset| reader.entry_at(offset).and_then(|entry| entry.ok_or(ReadError::Corrupt("a batch")));
    Ok(entry_at(*offsets.start())?.base_offset..=entry_at(*offsets.end())?.last_offset())
}
