//! This module gets the newest records that one organisation has sent to a topic, across all partitions.
//!
//! It reads only our own copies, so it pulls nothing and signs for nothing.

use super::{Legible, READ_TIMEOUT, SearchError};
use crate::access::Session;
use crate::audit::{Change, Explain};
use crate::broker::Broker;
use crate::exchange::deliver::Isolation;
use crate::exchange::disclose::own_copies;
use crate::schemas::ForReading;
use std::cmp::Reverse;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Topic;
use waybill_node::payloads::with_records_at_length;
use waybill_observe::detector::Signal;
use waybill_protocol::batch::read_some;
use waybill_reading::{Part, Schemas};
use waybill_tasks::BoxFuture;
use waybill_types::content::Record;
use waybill_types::{Offset, OrgId};

/// How many records are returned.
const RECORDS_MAX: usize = 20;
/// How many batches of all partitions together are looked at, to find those of the sender.
const ENTRIES_MAX: usize = 20_000;
/// The page ends with the batch that takes it past this many bytes.
const BYTES_MAX: u64 = 16 << 20;
/// How much of a key's or a value's text is returned.
const LEGIBLE_BYTES_MAX: usize = 4 << 10;

/// One page of records.
pub struct NewestRecords {
    /// The records, newest first.
    pub records: Vec<Recent>,
    /// Whether the sender may have sent earlier ones.
    pub has_earlier: bool,
    /// Whether this node does not follow all partitions, so that newer records may be missing.
    pub is_partial: bool,
}

/// A record, or a whole batch of which we have no copy.
pub struct Recent {
    /// The ledger's entry for the batch.
    pub batch: Arc<BatchEntry>,
    /// The offset of the record, or of the batch's last record.
    pub offset: Offset,
    /// The record's key and value, or `None` if we have no copy that may be shown.
    pub content: Option<[Option<Legible>; 2]>,
}

/// Returns a sender's newest committed records. The user needs `Read` on the topic, and the audit log gets a line.
pub fn newest_records<'a>(
    broker: &'a Broker,
    session: &'a Session,
    topic: &'a str,
    sender: &'a OrgId,
) -> BoxFuture<'a, Result<NewestRecords, SearchError>> {
    Box::pin(async move {
        let found = session.evidence_topic(topic, AclOperation::Read);
        let found = found.map_err(|failure| SearchError::Denied(failure.explain()))?;
        if !session.trades() {
            return Err(SearchError::Witness);
        }
        let mut begun = session.begin(Change::export("topic", "browse", &found.name).with("sender", sender.as_str()));
        let read = read(broker, session, &found.topic, sender).await;
        begun.add("records", read.as_ref().map_or(0, |newest| newest.records.len()));
        begun.end_with_result(read)
    })
}

async fn read(broker: &Broker, session: &Session, topic: &Topic, sender: &OrgId) -> Result<NewestRecords, SearchError> {
    let (batches, mut newest) = newest_batches(broker, topic, sender).await?;
    let ForReading { schemas, .. } = ForReading::load(&broker.exchange, topic, false).await;
    let schemas = Arc::new(schemas);
    let mut bytes = 0;
    for batch in batches {
        let room = RECORDS_MAX - newest.records.len();
        if room == 0 || bytes >= BYTES_MAX {
            newest.has_earlier = true;
            break;
        }
        let copies = own_copies(&broker.exchange, std::slice::from_ref(&batch), Instant::now() + READ_TIMEOUT).await;
        let Some(copy) = copies.map_err(|_| SearchError::Unavailable)?.pop().flatten() else {
            newest.records.push(Recent { offset: batch.last_offset(), batch, content: None });
            continue;
        };
        bytes += u64::from(copy.batch.facts().size_bytes);
        let from = (batch.last_offset() + 1 - batch.base_offset - room as Offset).max(0);
        newest.has_earlier |= from > 0;
        let schemas = schemas.clone();
        let legible = move |record: Record| (record.offset, content(&record, &schemas));
        let records = with_records_at_length(&copy.batch, move |copy| read_some(copy, from, room, legible)).await;
        let records = records.map_err(|_| SearchError::Internal)?.map_err(|_| SearchError::Unavailable)?;
        let recent = |(delta, content)| Recent {
            batch: batch.clone(),
            offset: batch.base_offset + delta,
            content: Some(content),
        };
        newest.records.extend(records.into_iter().rev().map(recent));
    }
    session.count(Some(topic.id), Signal::ReadBytes, bytes);
    tokio::time::sleep(broker.quotas.charge(&session.context, QuotaKey::ConsumerByteRate, bytes as usize)).await;
    Ok(newest)
}

/// Returns the sender's newest batches, newest first, and a page without records that says what may be missing.
async fn newest_batches(
    broker: &Broker,
    topic: &Topic,
    sender: &OrgId,
) -> Result<(Vec<Arc<BatchEntry>>, NewestRecords), SearchError> {
    let mut newest = NewestRecords { records: Vec::new(), has_earlier: false, is_partial: false };
    let mut batches = Vec::new();
    let entries_max = (ENTRIES_MAX / topic.partitions.len().max(1)).max(RECORDS_MAX);
    for ledger in topic.ledgers() {
        let Some(replica) = broker.ledgers.consensus.replica(ledger) else {
            newest.is_partial = true;
            continue;
        };
        let found_before = batches.len();
        let entries = replica.reader.retained_pages_before(Isolation::ReadCommitted.end(&replica.reader)).batches();
        for (seen, entry) in entries.enumerate() {
            if seen == entries_max || batches.len() - found_before == RECORDS_MAX {
                newest.has_earlier = true;
                break;
            }
            let entry = entry.map_err(|_| SearchError::Internal)?;
            if entry.sender == *sender && !entry.is_marker() && !entry.is_aborted() && entry.withheld.is_none() {
                batches.push(entry);
            }
        }
        tokio::task::coop::consume_budget().await;
    }
    batches.sort_by_key(|batch| Reverse((batch.time_ms, batch.ledger.partition, batch.base_offset)));
    Ok((batches, newest))
}

fn content(record: &Record, schemas: &Schemas) -> [Option<Legible>; 2] {
    [Part::key_of(record), Part::value_of(record)]
        .map(|part| part.map(|part| Legible::of(part, schemas, LEGIBLE_BYTES_MAX)))
}
