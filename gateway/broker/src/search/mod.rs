//! This module searches all partitions of a topic. There is no index, because an index would be one more copy that
//! erasure has to reach.
//!
//! A search is a series of steps. Each step is limited in its time, in what it reads and in what it returns. Every
//! offset that a step passes has been searched, holds no record, or is counted in [`Progress::omitted`].

mod contents;
mod criteria;
mod log;
mod matcher;
mod matches;
mod newest;
mod progress;
mod scan;
mod single;

pub use contents::InFile;
pub use criteria::{Criteria, Data, KeyComparison};
pub use matcher::{Matcher, Verdict};
pub use matches::{Found, Legible, Matched, Reach};
pub use newest::{NewestRecords, Recent, newest_records};
pub use progress::{Omission, Omitted, Progress};
pub use single::record_at;

use crate::access::Session;
use crate::audit::{Change, Explain};
use crate::broker::Broker;
use matches::Room;
use scan::Scan;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::Awaited;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_node::hurrying::{self, Scope};
use waybill_observe::detector::Signal;
use waybill_tasks::BoxFuture;

/// A step ends with the batch that takes it past this time, or past one of the two limits below.
const STEP_TIME: Duration = Duration::from_secs(2);
const STEP_BYTES: u64 = 64 << 20;
const STEP_ROOM: Room = Room { matches: 1000, bytes: 4 << 20 };
/// How long a step waits for batches that are read together.
const READ_TIMEOUT: Duration = Duration::from_secs(8);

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
    /// The record's sender or our own store does not serve it now, or its batch is damaged.
    #[error("its batch cannot be read now")]
    Unavailable,
    /// The node's storage has failed.
    #[error("the ledger cannot be read: the node's log says why")]
    Internal,
}

impl Search {
    /// Authorises, searches, and leaves a line in the audit log.
    pub fn step<'a>(mut self, broker: &'a Broker, session: &'a Session) -> BoxFuture<'a, Result<Step, SearchError>> {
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
                let _ = hurrying::before_reading(&broker.ledgers.consensus, &scope, Awaited::OwnEvidence).await;
            }
            let mut scan = Scan {
                broker,
                topic,
                topic_name: name,
                matcher: None,
                room: Room { matches: matches_max as usize, ..STEP_ROOM },
                bytes_end: progress.bytes.saturating_add(self.bytes_max.unwrap_or(u64::MAX).clamp(1, STEP_BYTES)),
                // The step's time starts only here, because the wait for evidence can take longer than a whole step.
                deadline: Instant::now() + STEP_TIME,
                search: self,
                progress,
                batches: Vec::new(),
            };
            let scanned = scan.run().await;
            let Scan { progress, batches, .. } = scan;
            let bytes = progress.bytes - before.bytes;
            session.count(Some(topic.id), Signal::ReadBytes, bytes);
            let throttle_time = broker.quotas.charge(&session.context, QuotaKey::ConsumerByteRate, bytes as usize);
            begun.add("records", progress.records - before.records);
            begun.add("matches", progress.matches - before.matches);
            begun.end_with_result(scanned)?;
            Ok(Step { batches, progress, owner: topic.owner.to_string(), throttle_time })
        })
    }
}
