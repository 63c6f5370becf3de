//! This module searches all partitions of a topic. There is no index, because an index would be one more copy that
//! erasure has to reach.
//!
//! A search is a series of steps. Each step is limited in its time, in what it reads and in what it returns. Every
//! offset that a step passes has been searched, holds no record, or is counted in [`Progress::omitted`].

mod criteria;
mod log;
mod matches;
mod progress;

pub use criteria::{Criteria, Data};
pub use matches::{Found, Matched, Reach};
pub use progress::{Omission, Omitted, Progress};

use super::Exchange;
use crate::access::Session;
use crate::audit::{Change, Explain};
use crate::quotas::Quotas;
use log::{Listed, Log, Searchability};
use matches::{Room, Sifted};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::Awaited;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Topic;
use waybill_node::holds;
use waybill_node::hurrying::{self, Scope};
use waybill_node::payloads::with_records;
use waybill_observe::detector::Signal;
use waybill_protocol::batch::Canonical;
use waybill_tasks::BoxFuture;
use waybill_types::Offset;

/// A step ends with the batch that takes it past this time, or past one of the two limits below.
const STEP_TIME: Duration = Duration::from_secs(2);
const STEP_BYTES: u64 = 64 << 20;
const STEP_ROOM: Room = Room { matches: 1000, bytes: 4 << 20 };
/// How long a search waits for a partition's newest blocks.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// How long a step waits for batches that are read together.
const READ_TIMEOUT: Duration = Duration::from_secs(8);
/// How many bytes of batches are read together. A single larger batch is still read.
const BYTES_AT_ONCE: u64 = 16 << 20;

/// A request for the next step of a search. The user needs `Read` on the topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Search {
    /// The topic's name, as the user's clients know it.
    pub topic: String,
    /// What the search looks for.
    pub criteria: Criteria,
    /// On a lazy topic, batches that were sequenced up to this time are pulled, and therefore signed for. With `None`,
    /// no batch of a lazy topic is pulled.
    pub pull_until_ms: Option<u64>,
    /// Whether to say of each matching batch what an erasure would reach, and to list its other records.
    pub for_erasure: bool,
    /// The progress that the previous step returned, or `None` for the first step.
    pub after: Option<Progress>,
    /// A lower limit than the default on the bytes that the step reads.
    pub bytes_max: Option<u64>,
    /// A lower limit than the default on the matches that the step returns.
    pub matches_max: Option<u64>,
}

/// What one step has found.
#[derive(Debug, Serialize, Deserialize)]
pub struct Step {
    /// The batches with matches, sorted by partition and offset.
    pub batches: Vec<Matched>,
    /// The combined progress of this step and all earlier steps.
    pub progress: Progress,
    /// The topic's owner.
    pub owner: String,
    /// For how long the user's quota delays the answer.
    #[serde(skip)]
    pub throttle_time: Duration,
}

/// Why a step has no result.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The client's request is not a valid search.
    #[error("{0}")]
    Invalid(&'static str),
    /// The user may not read the topic, or the topic does not exist.
    #[error("{0}")]
    Denied(String),
    /// The client has asked the wrong node.
    #[error("this node only witnesses, and has no content")]
    Witness,
    /// The topic was created anew between two steps.
    #[error("the topic's name has come to mean another topic: search again")]
    Replaced,
    /// The node's storage has failed.
    #[error("the ledger cannot be read: the node's log says why")]
    Internal,
}

/// A step under way.
struct Scan<'a> {
    exchange: &'a Exchange,
    topic: &'a Topic,
    search: Arc<Search>,
    progress: Progress,
    batches: Vec<Matched>,
    room: Room,
    /// The value of [`Progress::bytes`] at which the step ends.
    bytes_end: u64,
    deadline: Instant,
}

impl Search {
    /// Authorises, searches, and leaves a line in the audit log.
    pub fn step<'a>(
        mut self,
        exchange: &'a Exchange,
        quotas: &'a Quotas,
        session: &'a Session,
    ) -> BoxFuture<'a, Result<Step, SearchError>> {
        Box::pin(async move {
            self.criteria.check().map_err(SearchError::Invalid)?;
            session.accept_by_use(&self.topic).await.map_err(|failure| SearchError::Denied(failure.explain()))?;
            let found = session.evidence_topic(&self.topic, AclOperation::Read);
            let found = found.map_err(|failure| SearchError::Denied(failure.explain()))?;
            let name = &found.name;
            let topic = &*found.topic;
            if !session.trades() {
                return Err(SearchError::Witness);
            }
            let is_first_step = self.after.is_none();
            let mut progress =
                self.after.take().unwrap_or_else(|| Progress { topic_id: topic.id.to_string(), ..Progress::default() });
            if progress.topic_id != topic.id.to_string() {
                return Err(SearchError::Replaced);
            }
            progress.partitions = topic.partitions.len() as u32;
            let before = progress.clone();
            let change = Change::export("topic", "find", name).with("by", self.criteria.kinds().join(", "));
            let mut begun = session.begin(change.with("pull", self.pull_until_ms.is_some()));
            let matches_max = self.matches_max.unwrap_or(u64::MAX).clamp(1, STEP_ROOM.matches as u64);
            if is_first_step {
                // Hurry our pending evidence, because a batch counts as ours only once our signature for it is on the
                // ledger. Evidence that stays outstanding needs no warning: the search reads such a batch as a consumer
                // would, or reports it as omitted.
                let scope = Scope::Topic(topic.id);
                let _ = hurrying::before_reading(&exchange.ledgers.consensus, &scope, Awaited::OwnEvidence).await;
            }
            let mut scan = Scan {
                exchange,
                topic,
                room: Room { matches: matches_max as usize, ..STEP_ROOM },
                bytes_end: progress.bytes.saturating_add(self.bytes_max.unwrap_or(u64::MAX).clamp(1, STEP_BYTES)),
                // The step's time starts only here, because the wait for evidence can take longer than a whole step.
                deadline: Instant::now() + STEP_TIME,
                search: Arc::new(self),
                progress,
                batches: Vec::new(),
            };
            let scanned = scan.run().await;
            let Scan { progress, batches, .. } = scan;
            let bytes = progress.bytes - before.bytes;
            session.count(Some(topic.id), Signal::ReadBytes, bytes);
            let throttle_time = quotas.charge(&session.context, QuotaKey::ConsumerByteRate, bytes as usize);
            begun.add("records", progress.records - before.records);
            begun.add("matches", progress.matches - before.matches);
            begun.end_with_result(scanned)?;
            Ok(Step { batches, progress, owner: topic.owner.to_string(), throttle_time })
        })
    }
}

impl Scan<'_> {
    async fn run(&mut self) -> Result<(), SearchError> {
        while !self.progress.is_finished() {
            let log = Log::open(self.exchange, self.topic, self.progress.partition);
            let mut remaining = match self.progress.remaining.take() {
                Some(remaining) if remaining.start < 0 => return Err(SearchError::Invalid("offsets begin at 0")),
                Some(remaining) => remaining,
                None => {
                    // A node that is far behind waits once, not for each partition.
                    let waited_for =
                        if self.progress.has_omitted(Omission::Behind) { Duration::ZERO } else { CATCH_UP_TIME };
                    // Only a search for an erasure asks the replicas to confirm that we are up to date. Other searches
                    // should work while the replicas are unreachable, but an erasure needs them anyway.
                    let is_behind = !log.catches_up(waited_for).await
                        || self.search.for_erasure && !log.is_confirmed(waited_for).await;
                    let end = log.end();
                    if is_behind {
                        self.progress.omit(Omission::Behind, end..end);
                    } else if self.progress.partition == 0 && log.is_unknown() {
                        self.progress.omit(Omission::NoLedger, 0..0);
                    }
                    0..end
                }
            };
            while !remaining.is_empty() {
                if self.is_over() {
                    self.progress.remaining = Some(remaining);
                    return Ok(());
                }
                remaining.start = self.advance(&log, remaining.clone()).await?;
                tokio::task::coop::consume_budget().await;
            }
            self.progress.partition += 1;
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.room.is_full() || self.progress.bytes >= self.bytes_end || Instant::now() >= self.deadline
    }

    /// Searches or omits at least one of these offsets, and returns the offset at which to continue.
    async fn advance(&mut self, log: &Log<'_>, offsets: Range<Offset>) -> Result<Offset, SearchError> {
        let mut listed = log.list(offsets.clone())?;
        let bytes_max = BYTES_AT_ONCE.min(self.bytes_end - self.progress.bytes);
        let mut bytes = 0;
        listed.retain_mut(|batch| {
            let fits = bytes < bytes_max;
            batch.searchability = self.decide(batch);
            bytes += batch.wanted().map_or(0, |entry| u64::from(entry.size_bytes_max()));
            fits
        });
        let mut payloads = log.read(&listed, Instant::now() + READ_TIMEOUT).await?.into_iter();
        let mut next = offsets.start;
        for batch in &listed {
            let due = next..batch.end.min(offsets.end);
            next = due.end;
            if let Searchability::Omitted(reason) = batch.searchability {
                self.progress.omit(reason, due.clone());
            }
            let Some(entry) = batch.wanted() else { continue };
            match payloads.next().ok_or(SearchError::Internal)? {
                Ok(payload) => next = self.sift(log, entry, &payload, due).await?,
                Err(reason) => {
                    if reason == Omission::Unavailable && batch.searchability == Searchability::AtSender {
                        self.progress.absent.insert(entry.sender.to_string());
                    }
                    self.progress.omit(reason, due);
                }
            }
            if self.room.is_full() {
                break;
            }
        }
        Ok(next)
    }

    /// Decides whether this search reads, skips or omits a batch.
    fn decide(&self, batch: &Listed) -> Searchability {
        let Some(entry) = &batch.entry else { return batch.searchability };
        let is_lazy = holds::pulls_lazily(&self.exchange.ledgers.consensus, entry.ledger);
        let may_pull = !is_lazy || self.search.pull_until_ms.is_some_and(|until_ms| entry.time_ms <= until_ms);
        let is_absent = self.progress.absent.contains(entry.sender.as_str());
        match batch.searchability {
            _ if !self.search.criteria.includes_time(entry.time_ms) => Searchability::Empty,
            Searchability::AtSender if !may_pull => Searchability::Omitted(Omission::NotPulled),
            Searchability::AtSender if is_absent => Searchability::Omitted(Omission::Unavailable),
            searchability => searchability,
        }
    }

    /// Searches one batch's records within `due`. Returns the end of `due`, or the offset of the first match for which
    /// the step had no room.
    async fn sift(
        &mut self,
        log: &Log<'_>,
        entry: &BatchEntry,
        payload: &Canonical,
        due: Range<Offset>,
    ) -> Result<Offset, SearchError> {
        let search = self.search.clone();
        let matched = log.describe(entry);
        let from = due.start;
        let room = self.room;
        let sift = move |payload: &Canonical| matched.sift(payload, &search.criteria, search.for_erasure, from, room);
        let sifted = with_records(payload, sift).await.map_err(|_| SearchError::Internal)?;
        let progress = &mut self.progress;
        progress.bytes = progress.bytes.saturating_add(payload.facts().size_bytes.into());
        let Sifted { mut batch, compared, stopped_at, room } = match sifted {
            Ok(sifted) => sifted,
            Err(reason) => {
                tracing::debug!(ledger = %entry.ledger, offset = entry.base_offset, reason, "a batch cannot be searched");
                progress.omit(Omission::Unreadable, due.clone());
                return Ok(due.end);
            }
        };
        progress.records = progress.records.saturating_add(compared);
        progress.matches = progress.matches.saturating_add(batch.records.len() as u64);
        self.room = room;
        if !batch.records.is_empty() {
            if self.search.for_erasure {
                batch.reach = Some(log.reach(entry).await?);
            }
            self.batches.push(batch);
        }
        Ok(stopped_at.unwrap_or(due.end))
    }
}
