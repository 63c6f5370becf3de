//! This module gets one whole record, so that a person who has found or browsed it can save its original bytes.

use super::log::{Log, Searchability};
use super::{READ_TIMEOUT, SearchError};
use crate::access::Session;
use crate::audit::{Change, Explain};
use crate::broker::Broker;
use tokio::time::Instant;
use waybill_consensus::node::Awaited;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_node::holds;
use waybill_node::hurrying::{self, Scope};
use waybill_node::payloads::with_records;
use waybill_observe::detector::Signal;
use waybill_protocol::batch::read_some;
use waybill_tasks::BoxFuture;
use waybill_types::Offset;
use waybill_types::content::Record;

/// Returns the record at an offset if a search could find it now, without pulling from a lazy topic. The user needs
/// `Read` on the topic. The read is charged to the user's quota, and written to the audit log.
pub fn record_at<'a>(
    broker: &'a Broker,
    session: &'a Session,
    topic: &'a str,
    partition: u32,
    offset: Offset,
) -> BoxFuture<'a, Result<Option<Record>, SearchError>> {
    Box::pin(async move {
        let found = session.evidence_topic(topic, AclOperation::Read);
        let found = found.map_err(|failure| SearchError::Denied(failure.explain()))?;
        if !session.trades() {
            return Err(SearchError::Witness);
        }
        if partition as usize >= found.topic.partitions.len() || !(0..Offset::MAX).contains(&offset) {
            return Ok(None);
        }
        let change = Change::export("topic", "browse", &found.name).with("partition", partition);
        let begun = session.begin(change.with("first", offset).with("last", offset));
        let node = &broker.ledgers.consensus;
        let reading = async {
            // A batch that the page has just pulled counts as ours only once our signature for it is on the ledger.
            let _ = hurrying::before_reading(node, &Scope::Topic(found.topic.id), Awaited::OwnEvidence).await;
            let log = Log::open(&broker.exchange, &found.topic, partition);
            let mut listed = log.list(offset..offset + 1)?;
            listed.truncate(1);
            let Some(entry) = listed[0].wanted() else { return Ok(None) };
            if listed[0].searchability == Searchability::AtSender && holds::pulls_lazily(node, entry.ledger) {
                return Ok(None);
            }
            let Some(Ok(payload)) = log.read(&listed, Instant::now() + READ_TIMEOUT).await?.pop() else {
                return Err(SearchError::Unavailable);
            };
            let bytes = payload.facts().size_bytes;
            session.count(Some(found.topic.id), Signal::ReadBytes, bytes.into());
            tokio::time::sleep(broker.quotas.charge(&session.context, QuotaKey::ConsumerByteRate, bytes as usize))
                .await;
            let delta = offset - entry.base_offset;
            let read = with_records(&payload, move |payload| read_some(payload, delta, 1, |record| record)).await;
            let mut records = read.map_err(|_| SearchError::Internal)?.map_err(|_| SearchError::Unavailable)?;
            Ok(records.pop().filter(|record| record.offset == delta).map(|record| Record { offset, ..record }))
        };
        let record = reading.await;
        begun.end_with_result(record)
    })
}
