//! Reads partners' files whole, and signs for those that match their manifests.
//!
//! Every read of a whole file is a check, so nothing is read here that a sink reads anyway. On a lazy topic, only the files are
//! read whose chunks clients have pulled in ranges.

use super::log::{AT_ONCE, Log};
use super::{Backlog, File, FileError, FileTopic};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use waybill_ledger::evidence::Level;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::partition::BatchEntry;
use waybill_node::holds;
use waybill_node::ledgers::order;
use waybill_types::files::FilesChecked;
use waybill_types::{LedgerEntry, Offset, OrgId};

const FILES_AT_ONCE: usize = 256;
/// How long checks collect, so that one ledger entry covers many.
const SIGN_EVERY: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long after a range was read the receipts for its chunks may take.
const RECEIVED_WITHIN: Duration = Duration::from_secs(30);

/// All by the offsets of their manifests.
#[derive(Default)]
pub(super) struct Checks {
    pub unchecked: Backlog,
    /// When a client last read a range, on a lazy topic.
    touched: Mutex<BTreeMap<Offset, Instant>>,
    unsigned: Mutex<BTreeSet<Offset>>,
    passed: Notify,
}

pub(super) async fn follow(topic: FileTopic) {
    let (topic, checks) = (&topic, &topic.log.checks);
    let checking =
        checks.unchecked.drive(FILES_AT_ONCE, |page| async move { check(topic, &page).await.unwrap_or(page) });
    let signing = async {
        loop {
            if checks.unsigned.lock().is_empty() {
                checks.passed.notified().await;
            }
            sleep(if sign(&topic.log).await == Ok(true) { SIGN_EVERY } else { RETRY_PAUSE }).await;
        }
    };
    tokio::join!(checking, signing);
}

/// A file has been read whole, and matches.
pub(super) fn pass(log: &Log, manifest: &BatchEntry) {
    if manifest.sender != *log.org() && !is_signed(log, manifest.base_offset) {
        log.checks.unsigned.lock().insert(manifest.base_offset);
        log.checks.passed.notify_one();
    }
}

/// A client has read some of a file.
pub(super) fn touch(log: &Log, manifest: &BatchEntry) {
    if manifest.sender != *log.org() && holds::pulls_lazily(&log.ledgers().consensus, log.ledger) {
        log.checks.touched.lock().insert(manifest.base_offset, Instant::now());
        log.checks.unchecked.add(&manifest.sender, manifest.base_offset);
    }
}

/// Tells the ledger and the operators that a partner's file is not taken.
pub(super) fn refuse(log: &Log, manifest: &BatchEntry, reason: &str) {
    if manifest.sender != *log.org() {
        let finding = Finding::failed(Check::BadFile, Subject::Partner(manifest.sender.clone())).on(log.ledger);
        log.ledgers().consensus.findings().raise(finding.with("offset", manifest.base_offset).with("reason", reason));
        log.exchange.checker.refuse(log.ledger, manifest.base_offset);
    }
}

pub(super) fn is_signed(log: &Log, manifest: Offset) -> bool {
    matches!(log.ledgers().consensus.global().stated(log.ledger, Level::Checked, log.org(), manifest), Ok(Some(_)))
}

/// Returns the files that are still to be checked.
async fn check(topic: &FileTopic, offsets: &[Offset]) -> Result<Vec<Offset>, FileError> {
    let (log, checks, node) = (&topic.log, &topic.log.checks, &topic.log.ledgers().consensus);
    let is_lazy = holds::pulls_lazily(node, log.ledger);
    checks.touched.lock().retain(|_, at| at.elapsed() < RECEIVED_WITHIN);
    let mut due = offsets.to_vec();
    due.retain(|offset| !is_lazy || checks.touched.lock().contains_key(offset));
    // A sink reads them all, and upkeep brings them back if it ends.
    let has_sinks = log.folders.lock().has_sinks();
    due.retain(|offset| !has_sinks && !is_signed(log, *offset));
    if due.is_empty() || !is_lazy && !node.looks_after(log.ledger) {
        return Ok(log.entries(&due)?.iter().filter(|it| it.dropped.is_none()).map(|it| it.base_offset).collect());
    }
    // Finding a file pulls its first chunk, which must wait while its sender has no room.
    let must_wait = |manifest: &&Arc<BatchEntry>| {
        manifest.dropped.is_none()
            && log.exchange.tally().is_some_and(|tally| tally.room(&manifest.sender) == 0)
            && !manifest.file().is_some_and(|file| {
                matches!(node.global().stated(log.ledger, Level::Received, log.org(), file), Ok(Some(_)))
            })
    };
    let mut left: Vec<_> = log.entries(&due)?.iter().filter(must_wait).map(|it| it.base_offset).collect();
    due.retain(|offset| !left.contains(offset));
    for (offset, file) in due.iter().zip(topic.files_at(&due).await?) {
        let is_done = match file {
            Ok(file) if is_lazy && !file.is_received_by(log.org()).await.unwrap_or(false) => Ok(false),
            Ok(file) => file.check().await.map(|()| true),
            Err(error) => Err(error),
        };
        if !is_done.unwrap_or_else(|error| topic.is_final(&error, *offset)) {
            left.push(*offset);
        }
    }
    Ok(left)
}

impl File {
    /// Whether an organisation has signed for each chunk, which it does once that is durable there.
    pub async fn is_received_by(&self, org: &OrgId) -> Result<bool, FileError> {
        let log = &self.topic.log;
        let ranges = log.ledgers().consensus.global().received(log.ledger, org, self.id()..=self.entry.base_offset)?;
        let has = |at: Offset| ranges.get(ranges.partition_point(|it| it.last < at)).is_some_and(|it| it.first <= at);
        Ok(self.layout().await?.chunks.iter().all(|(offset, _)| has(*offset)))
    }
}

/// False if some were not ordered.
async fn sign(log: &Log) -> Result<bool, FileError> {
    let (replica, mut ranges) = (log.partition()?.replica, Vec::<FilesChecked>::new());
    let passed: Vec<_> = log.checks.unsigned.lock().iter().take(4 * AT_ONCE).copied().collect();
    let has_no_manifest = |from: Offset, count: usize| {
        count <= AT_ONCE && replica.reader.entries(from, count).is_ok_and(|all| !all.iter().any(|it| it.is_manifest()))
    };
    for offset in passed {
        match ranges.last_mut() {
            Some(range) if has_no_manifest(range.last + 1, (offset - range.last - 1) as usize) => range.last = offset,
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
        let count = unsigned.extract_if(range.first..=range.last, |_| true).count();
        metrics::counter!("waybill_files_checked_total").increment(count as u64);
    }
    Ok(outcomes.iter().all(Result::is_ok))
}
