//! This module reads partners' files whole, and signs for the files that match their manifests.
//!
//! Every read of a whole file counts as a check, so this module does not read files that a sink reads anyway. On a lazy
//! topic, it reads only the files whose chunks clients have already pulled by reading ranges.
//!
//! A read gets bytes before they are stored, and even if storing them fails. So a file that has passed is signed for
//! only once the ledger has our receipts for all its pieces, which a connector gives only for durable copies.

use super::log::{AT_ONCE, FileTopicState};
use super::{Backlog, File, FileError, FileTopic};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use waybill_ledger::evidence::Level;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::global::Covered;
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::BatchEntry;
use waybill_node::holds;
use waybill_node::ledgers::order;
use waybill_storage::hint::Hint;
use waybill_types::files::FilesChecked;
use waybill_types::{LedgerEntry, Offset, OrgId};

const FILES_AT_ONCE: usize = 256;
/// How long passed checks accumulate before they are signed, so that one ledger entry covers many files.
const SIGN_EVERY: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long after a read the receipts for its chunks may take.
const RECEIVED_WITHIN: Duration = Duration::from_secs(30);

/// The state of one topic's checks. Every collection identifies a file by the offset of its manifest.
#[derive(Default)]
pub(super) struct Checks {
    pub unchecked: Backlog,
    /// When a client last read a range, on a lazy topic.
    touched: Mutex<BTreeMap<Offset, Instant>>,
    unsigned: Mutex<BTreeMap<Offset, Passed>>,
    passed: Notify,
}

/// A file that has been read whole, and is not signed for yet.
#[derive(Clone)]
struct Passed {
    entry: Arc<BatchEntry>,
    manifest: Arc<Manifest>,
    at: Instant,
}

pub(super) async fn run(topic: FileTopic) {
    let checks = &topic.log.checks;
    let topic = &topic;
    let checking = checks.unchecked.run(FILES_AT_ONCE, |page| async move { check(topic, &page).await.unwrap_or(page) });
    let signing = async {
        loop {
            if checks.unsigned.lock().is_empty() {
                checks.passed.notified().await;
            }
            sleep(if sign(topic).await == Ok(true) { SIGN_EVERY } else { RETRY_PAUSE }).await;
        }
    };
    tokio::join!(checking, signing);
}

/// Queues a partner's file for signing, after it has been read whole and has matched its manifest.
pub(super) fn pass(file: &File) {
    let log = &file.topic.log;
    let offset = file.entry.base_offset;
    if file.entry.sender != *log.org() && !is_signed(log, offset) {
        let passed = Passed { entry: file.entry.clone(), manifest: file.manifest.clone(), at: Instant::now() };
        log.checks.unsigned.lock().entry(offset).or_insert(passed);
        log.checks.passed.notify_one();
    }
}

/// Notes that a client has read part of a file, which on a lazy topic queues the file for a check.
pub(super) fn touch(log: &FileTopicState, manifest: &BatchEntry) {
    if manifest.sender != *log.org() && holds::pulls_lazily(&log.ledgers().consensus, log.ledger) {
        log.checks.touched.lock().insert(manifest.base_offset, Instant::now());
        log.checks.unchecked.add(&manifest.sender, manifest.base_offset);
    }
}

/// Tells the ledger and the operators that we refuse a partner's file.
pub(super) fn refuse(log: &FileTopicState, manifest: &BatchEntry, reason: &str) {
    if manifest.sender != *log.org() {
        let finding = Finding::failed(Check::BadFile, Subject::Partner(manifest.sender.clone())).on(log.ledger);
        log.ledgers().consensus.findings().raise(finding.with("offset", manifest.base_offset).with("reason", reason));
        log.exchange.checker.refuse(log.ledger, manifest.base_offset);
    }
}

/// Whether the organisation's signature for a file is on the ledger. It also returns `false` if the ledger cannot be
/// read.
pub(super) fn is_signed(log: &FileTopicState, manifest: Offset) -> bool {
    let signed = log.ledgers().consensus.global().stated(log.ledger, Level::Checked, log.org(), manifest);
    signed.or_log("a file is checked again").flatten().is_some()
}

/// Checks the files whose manifests are at these offsets, and returns the offsets that need another attempt.
async fn check(topic: &FileTopic, offsets: &[Offset]) -> Result<Vec<Offset>, FileError> {
    let log = &topic.log;
    let checks = &topic.log.checks;
    let node = &topic.log.ledgers().consensus;
    let is_lazy = holds::pulls_lazily(node, log.ledger);
    checks.touched.lock().retain(|_, at| at.elapsed() < RECEIVED_WITHIN);
    let mut due = offsets.to_vec();
    due.retain(|offset| !is_lazy || checks.touched.lock().contains_key(offset));
    // If there is a sink, it reads every file anyway. If the sink ends, upkeep queues the files for checking again.
    let has_sinks = log.folders.lock().has_sinks();
    due.retain(|offset| !has_sinks && !is_signed(log, *offset));
    if due.is_empty() || !is_lazy && !node.looks_after(log.ledger) {
        return Ok(log.entries(&due)?.iter().filter(|it| it.dropped.is_none()).map(|it| it.base_offset).collect());
    }
    // Finding a file pulls its first chunk, which must wait while its sender has no room.
    let mut left = Vec::new();
    for manifest in log.entries(&due)?.iter().filter(|manifest| manifest.dropped.is_none()) {
        let is_full = log.exchange.tally().is_some_and(|tally| tally.room(&manifest.sender) == 0);
        let first_piece = manifest.file().unwrap_or(manifest.base_offset);
        if is_full && node.global().stated(log.ledger, Level::Received, log.org(), first_piece)?.is_none() {
            left.push(manifest.base_offset);
        }
    }
    due.retain(|offset| !left.contains(offset));
    for (offset, file) in due.iter().zip(topic.files_at(&due).await?) {
        let is_done: Result<_, FileError> = async {
            let file = file?;
            if is_lazy && !file.is_received_by(log.org()).await.map_err(|error| file.failed(error))? {
                return Ok(false);
            }
            file.check().await.map(|()| true)
        }
        .await;
        if !is_done.unwrap_or_else(|error| topic.is_final(&error, *offset)) {
            left.push(*offset);
        }
    }
    Ok(left)
}

impl File {
    /// Whether an organisation has signed for every chunk of the file, which it does once it has stored the chunk
    /// durably.
    pub async fn is_received_by(&self, org: &OrgId) -> Result<bool, FileError> {
        let log = &self.topic.log;
        let ranges = log.ledgers().consensus.global().received(log.ledger, org, self.id()..=self.entry.base_offset)?;
        Ok(self.layout().await?.chunks.iter().all(|(offset, _)| covers(&ranges, *offset)))
    }
}

fn covers(ranges: &[Covered], offset: Offset) -> bool {
    ranges.get(ranges.partition_point(|range| range.last < offset)).is_some_and(|range| range.first <= offset)
}

/// Returns the earliest files that have passed their check and whose chunks are all stored. A file whose receipts are
/// overdue is queued for a new check, because reading it again pulls whatever a failing store has not kept.
async fn stored_files(topic: &FileTopic) -> Result<Vec<Offset>, FileError> {
    let log = &topic.log;
    let node = &log.ledgers().consensus;
    let passed = log.checks.unsigned.lock().clone();
    let (Some(first), Some(last)) = (passed.keys().next(), passed.keys().next_back()) else { return Ok(Vec::new()) };
    let ranges = node.global().received(log.ledger, log.org(), *first..=*last)?;
    // While no replica responds, receipts are late because nothing is being sequenced, and not because our store has
    // failed.
    let is_sequenced = log.partition()?.replica.membership().members.iter().any(|member| node.responds(member.node));
    let mut stored = Vec::new();
    for (offset, Passed { entry, manifest, at }) in passed {
        let file = File { manifest, entry, topic: topic.clone(), first_chunk: None };
        let is_stored = match covers(&ranges, offset) {
            true => file.is_received_by(log.org()).await,
            false => Ok(false),
        };
        match is_stored {
            Ok(true) => stored.push(offset),
            Err(FileError::NoFile | FileError::Mismatch) => drop(log.checks.unsigned.lock().remove(&offset)),
            _ if is_sequenced && at.elapsed() >= RECEIVED_WITHIN => {
                log.checks.unsigned.lock().remove(&offset);
                log.checks.unchecked.add(&file.entry.sender, offset);
                touch(log, &file.entry);
            }
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(ledger = %log.ledger, offset, %error, "cannot find a checked file's chunks now")
            }
        }
        if stored.len() >= 4 * AT_ONCE {
            break;
        }
    }
    Ok(stored)
}

/// Signs for the files that have passed and are stored. Returns `false` if trying again soon is pointless: some entries
/// were not sequenced, or the receipts of all remaining files are overdue.
async fn sign(topic: &FileTopic) -> Result<bool, FileError> {
    let log = &topic.log;
    let replica = log.partition()?.replica;
    let mut ranges = Vec::<FilesChecked>::new();
    let has_no_manifest = |from: Offset, count: usize| -> Result<_, FileError> {
        Ok(count <= AT_ONCE
            && !replica.reader.pages(from..).page_size(count).next_page()?.iter().any(|entry| entry.is_manifest()))
    };
    for offset in stored_files(topic).await? {
        match ranges.last_mut() {
            Some(range) if has_no_manifest(range.last + 1, (offset - range.last - 1) as usize)? => range.last = offset,
            _ => ranges.push(FilesChecked { first: offset, last: offset }),
        }
    }
    let outcomes = join_all(ranges.iter().map(|range| order(&replica, LedgerEntry::FilesChecked(*range)))).await;
    let mut unsigned = log.checks.unsigned.lock();
    for (range, outcome) in ranges.iter().zip(&outcomes) {
        if let Err(error) = outcome {
            tracing::debug!(ledger = %replica.ledger, range.first, %error, "checked files are not on the ledger yet");
            continue;
        }
        let count = unsigned.extract_if(range.first..=range.last, |_, _| true).count();
        metrics::counter!("waybill_files_checked_total").increment(count as u64);
    }
    let are_all_overdue =
        !unsigned.is_empty() && unsigned.values().all(|passed| passed.at.elapsed() >= RECEIVED_WITHIN);
    Ok(outcomes.iter().all(Result::is_ok) && !are_all_overdue)
}
