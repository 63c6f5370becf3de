//! This module serves DeleteRecords, versions 0 to 2 (KIP-107).
//!
//! It advances each partition's log start offset to the requested offset. Only the topic's owner may do this.

use crate::api::together::{partitions_once, together};
use kafka_protocol::messages::delete_records_request::DeleteRecordsPartition;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use tokio::time::Instant;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::audit::Change;
use waybill_broker::exchange::Exchange;
use waybill_broker::topics;
use waybill_ledger::organisation::AclOperation;
use waybill_node::deletion::retention;
use waybill_node::names::NamedTopic;
use waybill_node::policy::settings::is_deleted_from;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::Offset;

/// The offset that stands for the high watermark in a request, and for "no offset" in a response.
const NONE: Offset = -1;

/// Truncates all partitions concurrently, and returns their new log start offsets.
pub async fn handle(
    session: &Session,
    exchange: &Exchange,
    mut request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    partitions_once(&mut request.topics, |topic| (&topic.name, &mut topic.partitions), |it| it.partition_index);
    let deadline = Instant::now() + topics::clamp_timeout(request.timeout_ms);
    let topics = together(request.topics, |topic| async move {
        let known = &shortenable(session, exchange, &topic.name);
        let partitions = together(topic.partitions, |wanted| async move {
            let shortened = match known {
                Ok(topic) => Box::pin(shorten(session, exchange, topic, &wanted, deadline)).await,
                Err(failure) => Err(failure.refusal),
            };
            DeleteRecordsPartitionResult::default()
                .with_partition_index(wanted.partition_index)
                .with_low_watermark(shortened.unwrap_or(NONE))
                .with_error_code(shortened.map_or_else(Refusal::code, |_| 0))
        });
        let partitions = partitions.await;
        DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions)
    });
    DeleteRecordsResponse::default().with_topics(topics.await)
}

fn shortenable(session: &Session, exchange: &Exchange, name: &str) -> Result<Authorised<NamedTopic>, Failure> {
    let topic = session.topic(name, AclOperation::Delete)?;
    if topic.is_awaited() {
        return Err(Refusal::UnknownTopicOrPartition.into());
    }
    if topic.topic.owner != exchange.ledgers.org {
        return Err(Refusal::TopicDenied.into());
    }
    if !is_deleted_from(&topic.topic.policy.settings) {
        return Err(Refusal::OnlyCompacted.into());
    }
    Ok(topic)
}

async fn shorten(
    session: &Session,
    exchange: &Exchange,
    topic: &Authorised<NamedTopic>,
    wanted: &DeleteRecordsPartition,
    deadline: Instant,
) -> Result<Offset, Refusal> {
    let partition = exchange.partition(topic, wanted.partition_index)?;
    let reader = &partition.replica.reader;
    let high_watermark = reader.high_watermark();
    let log_start = if wanted.offset == NONE { high_watermark } else { wanted.offset };
    // If this node may be behind, an offset beyond its high watermark can still be valid. In that case the partition's
    // state machine decides.
    if log_start < 0 || log_start > high_watermark && !exchange.may_trail(&partition) {
        return Err(Refusal::OffsetOutOfRange);
    }
    if log_start > reader.log_start_offset() {
        let change = Change::new("topic", "delete-records", &topic.name);
        let begun = session.begin(change.with("partition", wanted.partition_index).with("before", log_start));
        begun.end(retention::delete_before(&partition.replica, log_start, None, deadline).await)?;
    }
    Ok(reader.log_start_offset())
}
