//! This module indexes, reads and appends to one schema topic at this node.
//!
//! Each batch holds one record, whose value is a [`Schema`]. The record's key says how the schema is used: `key` or
//! `value` if the topic's records name it in that part, and otherwise `reference`.
//!
//! The index is kept only in memory, and is built at the first use after a start.

use super::catalogue::parse_record;
use super::schema::Schema;
use crate::exchange::publish::{Batch, acknowledge};
use crate::exchange::{Exchange, deliver};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;
use waybill_connector::Acks;
use waybill_ledger::partition::BatchEntry;
use waybill_node::ledgers::Partition;
use waybill_node::payloads::at_once;
use waybill_node::policy::schema_topics::BATCH_BYTES_MAX;
use waybill_node::policy::settings::min_insync;
use waybill_protocol::batch::{Canonical, RecordPart, SchemaId};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::sealing::SEAL_BYTES;
use waybill_types::{Offset, OrgId, TopicId};

/// How many schemas a topic can have, with their references. Readers ignore further batches.
pub const SCHEMAS_MAX: usize = 10_000;
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// What the index knows of a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The part of the topic's records that names it. `None` for a reference.
    pub part: Option<RecordPart>,
    /// The schema's subject in the sender's registry.
    pub subject: String,
    /// The schema's version within that subject.
    pub version: i32,
    /// The schema's id in the sender's registry.
    pub id: u32,
    /// The schema's GUID, if the registry assigns GUIDs.
    pub guid: Option<Uuid>,
    /// The SHA-256 of the schema's type, text and references.
    pub digest: [u8; 32],
    offset: Offset,
}

impl Listed {
    /// Whether `id` is this schema's number or GUID.
    pub fn has(&self, id: SchemaId) -> bool {
        self.ids().any(|own| own == id)
    }

    fn ids(&self) -> impl Iterator<Item = SchemaId> {
        [SchemaId::Number(self.id)].into_iter().chain(self.guid.map(SchemaId::Guid))
    }

    fn of(part: Option<RecordPart>, schema: &Schema, offset: Offset) -> Self {
        let guid = schema.guid.as_deref().and_then(|guid| guid.parse().ok());
        let digest = schema.digest();
        Listed { part, subject: schema.subject.clone(), version: schema.version, id: schema.id, guid, digest, offset }
    }
}

#[derive(Default)]
struct Index {
    listed: BTreeMap<Offset, Arc<Listed>>,
    named: HashSet<(RecordPart, SchemaId)>,
    /// The offset up to which the ledger's entries have been examined.
    end: Offset,
    /// The number of entries examined. It cannot be derived from offsets, because a takeover skips billions of them.
    seen: usize,
    /// The entries before `end` whose payloads are still to be read. They are tracked singly, so that a lost payload
    /// does not hide the later ones.
    unread: BTreeMap<Offset, Arc<BatchEntry>>,
}

pub(super) struct Log {
    exchange: Arc<Exchange>,
    id: TopicId,
    pub registry: OrgId,
    index: RwLock<Index>,
    /// The lock that a task holds while it asks the registry about this topic. It guards the earliest time for the next
    /// request.
    pub turn: Arc<tokio::sync::Mutex<Instant>>,
    /// When the registry last had no subject for the topic's keys.
    pub plain_keys_at: Mutex<Option<Instant>>,
}

impl Log {
    pub fn new(exchange: Arc<Exchange>, id: TopicId, registry: OrgId) -> Self {
        let turn = Arc::new(Instant::now().into());
        Log { exchange, id, registry, index: RwLock::default(), turn, plain_keys_at: Mutex::default() }
    }

    pub fn listed(&self) -> Vec<Arc<Listed>> {
        self.index.read().listed.values().cloned().collect()
    }

    pub fn is_named(&self, named: (RecordPart, SchemaId)) -> bool {
        self.index.read().named.contains(&named)
    }

    /// `None` until this node's replica has begun.
    pub fn partition(&self) -> Option<Partition> {
        let ledgers = &self.exchange.ledgers;
        ledgers.partition(ledgers.system().topic(self.id)?, 0).ok()
    }

    /// Waits until our replica has caught up with the others and applied our grant. A record can arrive before either.
    pub async fn await_replicas(&self) -> Result<(), Failure> {
        let partition = self.partition().ok_or_else(behind)?;
        let node = &self.exchange.ledgers.consensus;
        let replica = &partition.replica;
        // If the replicas do not answer, do not wait for any height, so that schemas stay readable while the replicas
        // are unreachable.
        let believed = node.height_of_replicas(replica).await.unwrap_or(0);
        let mut progress = replica.progress();
        let lacks_grant = || self.exchange.check_readable(&partition) == Err(Refusal::GatewayBehind);
        let reached = async {
            while replica.reader.executed_height() < believed || lacks_grant() {
                progress.changed().await.ok()?;
            }
            Some(())
        };
        timeout(READ_TIMEOUT, reached).await.ok().flatten().ok_or_else(behind)
    }

    /// Brings the index up to date with our replica. If a payload is unavailable, it still indexes the other schemas,
    /// and then fails.
    pub async fn catch_up(&self) -> Result<(), Failure> {
        let partition = self.partition().ok_or_else(behind)?;
        let unread = self.note_entries(&partition)?;
        let mut rest = &unread[..];
        let mut outcome = Ok(());
        let deadline = Instant::now() + READ_TIMEOUT;
        while let Some(page) = rest.split_off(..at_once(rest)).filter(|page| !page.is_empty()) {
            let batches = deliver::pieces(&self.exchange, &partition, page, deadline).await;
            for (entry, batch) in page.iter().zip(batches.map_err(|refusal| self.undelivered(refusal))?) {
                let offset = entry.base_offset;
                let listed = match batch {
                    Ok(batch) => parse(&batch).map(|(part, schema)| Listed::of(part, &schema, offset)),
                    Err(Refusal::OffsetOutOfRange) => None,
                    Err(refusal) => {
                        outcome = Err(self.undelivered(refusal));
                        continue;
                    }
                };
                let mut index = self.index.write();
                index.unread.remove(&offset);
                if let Some(listed) = listed {
                    index.named.extend(listed.ids().filter_map(|id| Some((listed.part?, id))));
                    index.listed.insert(offset, Arc::new(listed));
                }
            }
        }
        outcome
    }

    /// Returns the entries whose payloads are still to be read.
    fn note_entries(&self, partition: &Partition) -> Result<Vec<Arc<BatchEntry>>, Refusal> {
        let reader = &partition.replica.reader;
        let (from, room) = {
            let index = self.index.read();
            (index.end, SCHEMAS_MAX - index.seen)
        };
        let is_behind = room > 0 && from < reader.high_watermark();
        let entries = if is_behind {
            reader.pages(from..).page_size(room).next_page().map_err(deliver::internal)?
        } else {
            Vec::new()
        };
        let counts = |entry: &BatchEntry| {
            entry.sender == self.registry
                && entry.send.record_count == 1
                && entry.size_bytes_max() <= BATCH_BYTES_MAX + SEAL_BYTES
        };
        let mut index = self.index.write();
        for entry in entries {
            // Another request may have noted it meanwhile.
            if entry.base_offset >= index.end && from <= index.end && index.seen < SCHEMAS_MAX {
                index.end = entry.last_offset() + 1;
                index.seen += 1;
                index.unread.extend(counts(&entry).then_some((entry.base_offset, entry)));
            }
        }
        Ok(index.unread.values().cloned().collect())
    }

    pub async fn read(&self, listed: &Listed) -> Result<Schema, Failure> {
        let partition = self.partition().ok_or_else(behind)?;
        let entries = Vec::from_iter(partition.replica.reader.entry_at(listed.offset).map_err(deliver::internal)?);
        let read = deliver::pieces(&self.exchange, &partition, &entries, Instant::now() + READ_TIMEOUT).await;
        let found = match read.and_then(|mut batches| batches.pop().transpose()) {
            Ok(batch) => batch.as_ref().and_then(parse),
            Err(Refusal::OffsetOutOfRange) => None,
            Err(refusal) => return Err(self.undelivered(refusal)),
        };
        match found {
            Some((part, schema)) if Listed::of(part, &schema, listed.offset) == *listed => Ok(schema),
            // The schema's sender or the topic's owner has removed or rewritten it, so the index must be rebuilt.
            _ => {
                *self.index.write() = Index::default();
                Err(behind())
            }
        }
    }

    /// Appends a schema, and returns once it is sequenced and indexed. It does nothing if the topic already has the
    /// schema.
    pub async fn append(&self, part: Option<RecordPart>, schema: &Schema) -> Result<(), Failure> {
        let new = Listed::of(part, schema, 0);
        let is_same = |it: &Arc<Listed>| Listed { part: part.and(it.part), offset: 0, ..(**it).clone() } == new;
        if self.index.read().listed.values().any(is_same) {
            return Ok(());
        }
        let exchange = &self.exchange;
        let partition = self.partition().ok_or_else(behind)?;
        let since = Instant::now();
        let key = part.map_or_else(|| "reference".into(), |part| part.to_string());
        let json = serde_json::to_vec(schema).map_err(|_| Refusal::Internal)?;
        let canonical = Canonical::single(exchange.ledgers.now_ms() as i64, Some(key.as_bytes()), &json);
        let canonical = canonical.map_err(|_| Refusal::Internal)?;
        let size_bytes = canonical.facts().size_bytes;
        let reader = &partition.replica.reader;
        if self.index.read().seen >= SCHEMAS_MAX || size_bytes > BATCH_BYTES_MAX {
            let reason = format!("a topic shares up to {SCHEMAS_MAX} schemas of up to {BATCH_BYTES_MAX} bytes each");
            return Err(Failure::new(Refusal::InvalidRecord, reason));
        }
        exchange.check_writable(&partition, &*partition.config()?, since).await?;
        let acks = Acks::All(min_insync(&partition.topic.policy.settings));
        let room = exchange.room_for_batch(size_bytes).await?;
        let batch = Batch { canonical, acks, txn_number: None, declaration: None, piece: None, in_place: None };
        let ordering = exchange.publisher(&partition)?.publish(batch, room)?.executed();
        let executed = exchange.quorums.wait(&partition, since, since + APPEND_TIMEOUT, ordering).await;
        let (executed, _) = executed.map_err(|reason| Failure::new(Refusal::QuorumUnavailable, reason))??;
        let offset = acknowledge(executed.outcome)?;
        let mut progress = partition.replica.progress();
        // A separate connector can know the outcome before our replica does.
        while reader.log_end_offset() <= offset {
            timeout(READ_TIMEOUT, progress.changed()).await.ok().and_then(Result::ok).ok_or_else(behind)?;
        }
        metrics::counter!("waybill_schemas_shared_total").increment(1);
        let caught_up = self.catch_up().await;
        if self.index.read().listed.contains_key(&offset) { Ok(()) } else { caught_up.and(Err(behind())) }
    }

    fn undelivered(&self, refusal: Refusal) -> Failure {
        let reason = match refusal {
            Refusal::TopicDenied => "the topic is no longer shared".into(),
            Refusal::PartnerHeld => "the topic's owner has placed a hold: see `waybill hold`".into(),
            _ => format!("schemas of {} are unavailable: see this node's log", self.registry),
        };
        Failure::new(refusal, reason)
    }
}

fn behind() -> Failure {
    Failure::new(Refusal::QuorumUnavailable, "this node has not caught up with the topic's schemas yet")
}

/// Parses a batch of a schema topic. Returns `None` for anything that an honest gateway would not write.
fn parse(batch: &Canonical) -> Option<(Option<RecordPart>, Schema)> {
    let (key, json) = batch.as_single()?;
    parse_record(&key, &json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schemas::schema::SUBJECT_BYTES_MAX;

    #[test]
    fn the_stored_form_stays_readable_and_anything_else_is_skipped() {
        let parsed =
            |key: &str, json: &str| parse(&Canonical::single(0, Some(key.as_bytes()), json.as_bytes()).unwrap());
        let json = r#"{"subject":"s","version":2,"id":7,"schemaType":"JSON","schema":"{}","references":[{"name":"n","subject":"r","version":1}]}"#;
        let (part, schema) = parsed("value", json).unwrap();
        assert_eq!((part, serde_json::to_string(&schema).unwrap()), (Some(RecordPart::Value), json.into()));
        assert_eq!(parsed("reference", json).unwrap().0, None);
        let long = json.replace(r#""s""#, &format!("\"{}\"", "s".repeat(SUBJECT_BYTES_MAX + 1)));
        assert_eq!([parsed("other", json), parsed("key", "{}"), parsed("key", &long)], [None, None, None]);
    }
}
