//! This module builds audit reports from the global ledger.
//!
//! A report says who sent each batch, who retrieved, received and committed it, and who was refused. Other reports list
//! the [responses](answers) to erasures, and the replicas that signed conflicting votes ([`evidence`]).
//!
//! Any node can answer, including a witness: an audit needs neither payloads nor other nodes. Every row is based on
//! certified blocks. For a portable proof about one offset, see [`receipt`](crate::receipt).

mod erasures;
mod evidence;
mod partner_holds;
mod permissions;
mod render;

pub use erasures::{Answer, Copies, answers};
pub use evidence::{Equivocation, EvidenceQuery, Party, Vote, evidence, write_evidence_table};
pub use partner_holds::HoldStory;
pub use permissions::{Permission, PermissionQuery, permissions, write_permissions_table};
pub use render::{IS_CUT, write_json, write_table};

use crate::receipt::{Recorded, refusal};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_ledger::epochs::wanted_rules;
use waybill_ledger::evidence::Level;
use waybill_ledger::global::{Covered, GlobalLedger, SentBatch, StoreError, Walk};
use waybill_ledger::state_machine::SystemState;
use waybill_types::calendar::utc;
use waybill_types::files::DropReason;
use waybill_types::plural::count;
use waybill_types::{LedgerId, Offset, Rules};

/// How many separate reports about one batch are examined, per organisation and level. Normal use stays below this.
/// Beyond it, the row says `partly`.
const REPORTS_PER_BATCH_MAX: usize = 64;

/// Selects the batches to report on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// One topic's name, or `None` for all topics, the deleted ones last.
    pub topic: Option<String>,
    /// One partition of each selected topic, or `None` for all partitions.
    pub partition: Option<u32>,
    /// The offsets, in each selected partition. A batch that contains any of them is reported in full.
    pub offsets: RangeInclusive<Offset>,
    /// The period in which the ledger recorded the batches, in milliseconds since 1970.
    pub sent_ms: RangeInclusive<u64>,
    /// Only batches that this organisation sent, received or was refused.
    pub organisation: Option<String>,
    /// Only batches that a consumer group has consumed, given as its next offset in each partition.
    pub passed: Option<BTreeMap<LedgerId, Offset>>,
}

impl Query {
    /// Everything about a topic.
    pub fn topic(name: &str) -> Self {
        Query { topic: Some(name.to_owned()), ..Self::everything() }
    }

    /// Everything about every topic.
    pub fn everything() -> Self {
        Query {
            topic: None,
            partition: None,
            offsets: 0..=Offset::MAX,
            sent_ms: 0..=u64::MAX,
            organisation: None,
            passed: None,
        }
    }
}

/// Why an audit failed.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// No topic of this name was ever created, as far as this node knows.
    #[error("unknown topic {0}")]
    UnknownTopic(String),
    /// The topic is private, so the system ledger has no permissions for it.
    #[error("topic {0} has never been shared or offered, so only its owner could use it")]
    AtHome(String),
    /// The topic has fewer partitions.
    #[error("topic {topic} has {}, numbered from 0: there is no partition {asked}", count(*.partitions, "partition"))]
    UnknownPartition {
        /// The topic's name, as the query gave it.
        topic: String,
        /// The number of partitions that the topic has.
        partitions: usize,
        /// The partition that the query asked for.
        asked: u32,
    },
    /// The node's storage failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The history of one batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// The topic's name.
    pub topic: String,
    /// The topic's owner.
    pub owner: String,
    /// The topic's full name, such as `acme.orders`.
    pub full_name: String,
    /// Whether another organisation has a topic of the same name, too.
    #[serde(skip)]
    pub is_ambiguous: bool,
    /// The partition's index.
    pub partition: u32,
    /// The batch's first offset.
    pub first_offset: Offset,
    /// The batch's last offset.
    pub last_offset: Offset,
    /// Who sent it.
    pub sender: String,
    /// When the ledger recorded it, in milliseconds since 1970.
    pub sent_ms: u64,
    /// The time `sent_ms` in ISO 8601, UTC.
    pub sent: String,
    /// The canonical batch's size.
    pub size_bytes: u32,
    /// How many records it has.
    pub record_count: u32,
    /// The commitment to its bytes, in hexadecimal.
    pub commitment: String,
    /// On a topic of files: the first offset of the batch's file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<Offset>,
    /// The batch's part in its file: `note`, `chunk` or `manifest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub piece: Option<String>,
    /// The delivery status by organisation name. Organisations with nothing to report are omitted.
    pub organisations: BTreeMap<String, Delivery>,
}

impl Row {
    /// Whether the organisation sent the batch or appears in its deliveries.
    fn concerns(&self, org: &str) -> bool {
        self.sender == org || self.organisations.contains_key(org)
    }
}

/// The delivery status of a batch for one organisation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Delivery {
    /// The sender served it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retrieved: Option<Event>,
    /// The receiver's connector verified the bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub received: Option<Event>,
    /// A consumer group of the organisation committed past it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub committed: Option<Event>,
    /// The sender refused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<Event>,
    /// The organisation, as the topic's owner or as the sender, requested the batch's erasure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erased: Option<Event>,
    /// The organisation has destroyed its copies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destroyed: Option<Event>,
    /// The organisation keeps its copies, although it was erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept: Option<Event>,
    /// The first time that the organisation, as its sender, removed records from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewritten: Option<Event>,
    /// The sender disputes the organisation's `Receive`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disputed: Option<Event>,
    /// The organisation claims that it was not served in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_served: Option<Event>,
    /// The sender has answered that claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered: Option<Event>,
    /// The organisation refused the batch, because it failed the contract's `check` on that organisation's node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_check: Option<Event>,
    /// The organisation released it from quarantine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<Event>,
    /// The organisation rejected it while it was quarantined, or reported that its deadline had passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected: Option<Event>,
    /// It is a manifest, and the organisation has checked the whole file against it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked: Option<Event>,
    /// The organisation, as the sender or the topic's owner, has dropped its file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dropped: Option<Event>,
}

impl Delivery {
    /// Adjusts the times in the same way as receipts do. Events that cover only part of the batch may concern different
    /// records, so they keep their recorded times.
    fn reconcile_times(&mut self, is_rewritten: bool) {
        let is_disputed = self.disputed.is_some();
        let steps = [
            (Level::Retrieved, &mut self.retrieved),
            (Level::Received, &mut self.received),
            (Level::Checked, &mut self.checked),
            (Level::FailedCheck, &mut self.failed_check),
            (Level::Committed, &mut self.committed),
            (Level::Disputed, &mut self.disputed),
            (Level::Destroyed, &mut self.destroyed),
            (Level::Kept, &mut self.kept),
        ];
        let whole =
            steps.into_iter().filter_map(|(level, step)| Some((level, step.as_mut().filter(|it| it.complete)?)));
        let whole = Vec::from_iter(whole);
        let times_ms = BTreeMap::from_iter(whole.iter().map(|(level, event)| (*level, event.time_ms)));
        let recorded = Recorded { time_ms: |level| times_ms.get(&level).copied(), is_disputed, is_rewritten };
        for (level, event) in whole {
            event.time_ms = recorded.reconciled(level).unwrap_or(event.time_ms);
            event.time = utc(event.time_ms);
        }
    }
}

/// When something happened to a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// The time by which it had happened to all of these records, in milliseconds since 1970.
    pub time_ms: u64,
    /// The time `time_ms` in ISO 8601, UTC.
    pub time: String,
    /// How many of the batch's records it happened to.
    pub records: u32,
    /// Whether that is the whole batch.
    pub complete: bool,
    /// Why, if it is a refusal or a drop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Answers a query, batch by batch in the order of partition and offset, reading as the iterator advances.
pub fn query<'a>(global: &'a GlobalLedger, query: &Query) -> Result<Rows<'a>, AuditError> {
    let system = global.system();
    let ledgers = match &query.topic {
        Some(topic) => ledgers(global, topic, query.partition)?,
        None => {
            let mut topics: Vec<_> = system.topics().collect();
            topics.sort_by(|left, right| left.name.cmp(&right.name));
            let all = topics.into_iter().flat_map(|topic| topic.ledgers()).chain(global.deleted_ledgers(None));
            all.filter(|ledger| query.partition.is_none_or(|only| only == ledger.partition)).collect()
        }
    };
    Ok(Rows { global, system, asked: query.clone(), ledgers: ledgers.into(), walk: None })
}

/// Returns the ledgers of all of a topic's partitions, or only the ledger of `partition`.
fn ledgers(global: &GlobalLedger, name: &str, partition: Option<u32>) -> Result<Vec<LedgerId>, AuditError> {
    let topic = global.topic(name).ok_or_else(|| AuditError::UnknownTopic(name.to_owned()))?;
    global.check_readable(topic.topic.id)?;
    let partitions = topic.topic.partitions.len();
    if let Some(asked) = partition.filter(|asked| *asked as usize >= partitions) {
        return Err(AuditError::UnknownPartition { topic: name.to_owned(), partitions, asked });
    }
    Ok(topic.topic.ledgers().filter(|ledger| partition.is_none_or(|only| only == ledger.partition)).collect())
}

/// The rows of an audit, see [`query`].
#[derive(Debug)]
pub struct Rows<'a> {
    global: &'a GlobalLedger,
    system: Arc<SystemState>,
    asked: Query,
    /// The ledgers that have not been read yet.
    ledgers: VecDeque<LedgerId>,
    walk: Option<Walk<'a>>,
}

impl Iterator for Rows<'_> {
    type Item = Result<Row, AuditError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

impl<'a> Rows<'a> {
    /// Whether some of the offsets that are asked for lie before a cut.
    pub fn is_cut(&self) -> bool {
        self.ledgers.iter().any(|ledger| self.global.cut_at(*ledger).next_offset > *self.asked.offsets.start())
    }

    fn next_row(&mut self) -> Result<Option<Row>, AuditError> {
        while let Some(mut walk) = self.walk.take().or_else(|| self.begin_next_ledger()) {
            while let Some(batch) = walk.next_batch()?.filter(|batch| self.reaches(walk.ledger(), batch)) {
                if !self.asked.sent_ms.contains(&batch.time_ms) {
                    continue;
                }
                let row = self.row(&mut walk, &batch)?;
                if self.asked.organisation.as_ref().is_none_or(|org| row.concerns(org)) {
                    self.walk = Some(walk);
                    return Ok(Some(row));
                }
            }
        }
        Ok(None)
    }

    fn begin_next_ledger(&mut self) -> Option<Walk<'a>> {
        Some(self.global.walk(self.ledgers.pop_front()?, *self.asked.offsets.start()))
    }

    /// Whether the batch is within the query's upper bounds. Later batches have higher offsets, and later times unless
    /// a later epoch has set the time back.
    fn reaches(&self, ledger: LedgerId, batch: &SentBatch) -> bool {
        let passed =
            |passed: &BTreeMap<LedgerId, Offset>| passed.get(&ledger).is_some_and(|next| batch.base_offset < *next);
        let is_set_back = || {
            self.global
                .epochs_of(ledger)
                .iter()
                .any(|epoch| epoch.leaf_index > batch.leaf_index && epoch.time_ms < batch.time_ms)
        };
        batch.base_offset <= *self.asked.offsets.end()
            && (batch.time_ms <= *self.asked.sent_ms.end() || is_set_back())
            && self.asked.passed.as_ref().is_none_or(passed)
    }

    fn is_under_first_rules(&self, ledger: LedgerId, batch: &SentBatch) -> bool {
        let known = self.global.topic_by_id(ledger.topic);
        let founders = self.global.genesis().founders();
        let first = known.map(|known| known.topic.founders(ledger.partition, &founders).rules);
        let begun = self.global.epochs_of(ledger).into_iter().filter(|epoch| epoch.leaf_index < batch.leaf_index);
        begun.filter_map(|epoch| wanted_rules(&epoch.term.left)).chain(first).all(|rules| rules == Rules::FIRST)
    }

    fn row(&self, walk: &mut Walk<'_>, batch: &SentBatch) -> Result<Row, AuditError> {
        let ledger = walk.ledger();
        // Release 0.1 showed the recorded times, and an upgrade must not change an audit.
        let reconciles_times = !self.is_under_first_rules(ledger, batch);
        let mut organisations = BTreeMap::new();
        let drops = self.global.drops(ledger, batch)?;
        for org in self.system.roster().organisations_ever() {
            let mut event = |level| -> Result<Option<Event>, AuditError> {
                Ok(summary(batch, level, &walk.covered(batch, level, org, REPORTS_PER_BATCH_MAX)?))
            };
            let delivery = Delivery {
                retrieved: event(Level::Retrieved)?,
                received: event(Level::Received)?,
                committed: event(Level::Committed)?,
                refused: event(Level::Refused)?,
                erased: event(Level::Erased)?,
                destroyed: event(Level::Destroyed)?,
                kept: event(Level::Kept)?,
                rewritten: event(Level::Rewritten)?,
                disputed: event(Level::Disputed)?,
                not_served: event(Level::NotServed)?,
                answered: event(Level::Answered)?,
                failed_check: event(Level::FailedCheck)?,
                released: event(Level::Released)?,
                rejected: event(Level::Rejected)?,
                checked: if batch.send.is_manifest() { event(Level::Checked)? } else { None },
                dropped: drops.get(org).map(|&Covered { time_ms, reason, .. }| {
                    let reason = DropReason::from_repr(reason as u8).map(|reason| reason.to_string());
                    Event { time_ms, time: utc(time_ms), records: 1, complete: true, reason }
                }),
            };
            if delivery != Delivery::default() {
                organisations.insert(org.to_string(), delivery);
            }
        }
        if reconciles_times {
            let is_rewritten = organisations.values().any(|delivery| delivery.rewritten.is_some());
            organisations.values_mut().for_each(|delivery| delivery.reconcile_times(is_rewritten));
        }
        let (first_offset, last_offset) = batch.offsets().into_inner();
        let known = self.global.topic_by_id(ledger.topic);
        let (topic, owner) =
            known.map(|known| (known.topic.name.clone(), known.topic.owner.to_string())).unwrap_or_default();
        let is_ambiguous =
            self.system.topics_named(&topic).nth(1).is_some() || self.system.roster().full_name(&topic).is_some();
        Ok(Row {
            is_ambiguous,
            full_name: format!("{owner}.{topic}"),
            topic,
            owner,
            partition: ledger.partition,
            first_offset,
            last_offset,
            sender: batch.sender.to_string(),
            sent_ms: batch.time_ms,
            sent: utc(batch.time_ms),
            size_bytes: batch.send.size_bytes,
            record_count: batch.send.record_count,
            commitment: batch.send.commitment.to_string(),
            file: batch.send.file(first_offset),
            piece: batch.send.piece.as_ref().map(|piece| piece.kind.to_string()),
            organisations,
        })
    }
}

/// Merges several reports about one batch into one event.
fn summary(batch: &SentBatch, level: Level, reports: &[Covered]) -> Option<Event> {
    let offsets = batch.offsets();
    let records = reports.iter().map(|report| {
        let first = report.first.max(*offsets.start());
        let last = report.last.min(*offsets.end());
        u32::try_from(last - first + 1).unwrap_or(0)
    });
    let records = records.fold(0, u32::saturating_add);
    let time_ms = reports.iter().map(|report| report.time_ms).max()?;
    let reason = reports.first().filter(|_| level == Level::Refused).map(|report| refusal(report.reason));
    Some(Event { time_ms, time: utc(time_ms), records, complete: records == batch.send.record_count, reason })
}

#[cfg(test)]
mod tests;
