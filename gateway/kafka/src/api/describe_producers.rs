//! This module serves DescribeProducers, version 0 (KIP-664).
//!
//! It lists each partition's idempotent producers, including those of partners, and their open transactions.

use crate::api::together::partitions_once;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use std::collections::BTreeMap;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::exchange::{Exchange, deliver};
use waybill_ledger::organisation::AclOperation;
use waybill_node::names::NamedTopic;
use waybill_protocol::error::Refusal;

/// Lists the producers of each requested partition. A partition that is named twice is answered once.
pub fn handle(
    session: &Session,
    exchange: &Exchange,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    partitions_once(&mut request.topics, |topic| (&topic.name, &mut topic.partition_indexes), |index| *index);
    let topics = request.topics.into_iter().map(|topic| {
        let known = session.topic(&topic.name, AclOperation::Read);
        let partitions = topic.partition_indexes.into_iter().map(|index| {
            let response = PartitionResponse::default().with_partition_index(index);
            match known.as_ref().map_err(|failure| failure.refusal).and_then(|topic| producers(exchange, topic, index))
            {
                Ok(producers) => response.with_active_producers(producers),
                Err(refusal) => response.with_error_code(refusal.code()),
            }
        });
        TopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn producers(exchange: &Exchange, topic: &Authorised<NamedTopic>, index: i32) -> Result<Vec<ProducerState>, Refusal> {
    if !topic.has_ledgers() && topic.has(index) {
        return Ok(Vec::new());
    }
    let reader = exchange.partition(topic, index)?.replica.reader.clone();
    let unknown = |id| ProducerState::default().with_producer_id(ProducerId(id)).with_coordinator_epoch(-1);
    let mut states = BTreeMap::new();
    for ((id, org), last) in reader.producers().map_err(deliver::internal)? {
        let state = unknown(id)
            .with_producer_epoch(last.epoch.into())
            .with_last_sequence(last.last_sequence)
            .with_last_timestamp(last.time_ms as i64);
        states.insert((id, org), state);
    }
    // A hanging transaction can outlive the partition's record of its producer, so the producer may have to be added
    // here.
    for (txn, first_offset) in reader.pending_txns().open() {
        states
            .entry((txn.producer_id, txn.org.clone()))
            .or_insert_with(|| unknown(txn.producer_id))
            .current_txn_start_offset = first_offset;
    }
    Ok(states.into_values().collect())
}
