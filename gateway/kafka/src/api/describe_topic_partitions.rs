//! This module serves DescribeTopicPartitions, version 0 (KIP-966).
//!
//! It returns the same information about topics as Metadata does, but sorted by name and in pages.

use crate::api::{metadata, operations};
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName};
use std::collections::BTreeSet;
use waybill_broker::access::Session;
use waybill_broker::topics::Topics;
use waybill_ledger::organisation::AclOperation;
use waybill_node::health::Monitor;

/// Kafka's `max.request.partition.size.limit`.
const PAGE_PARTITIONS_MAX: i32 = 2000;

/// Returns the page that begins at the request's cursor. A request that names no topics asks for all of them.
pub async fn handle(
    session: &Session,
    topics: &Topics,
    health: &Monitor,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let mut names: BTreeSet<_> = request.topics.into_iter().map(|topic| topic.name).collect();
    if names.is_empty() {
        names.extend(session.topics(AclOperation::Describe).iter().map(|topic| TopicName(topic.name.clone().into())));
    }
    let from = request.cursor.unwrap_or_default();
    let gateways = metadata::Gateways::now(&topics.ledgers, &session.context);
    let in_sync = health.in_sync();
    let mut room = request.response_partition_limit.clamp(1, PAGE_PARTITIONS_MAX) as usize;
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names.split_off(&from.topic_name) {
        let cursor = Cursor::default().with_topic_name(name.clone());
        if room == 0 {
            return response.with_next_cursor(Some(cursor));
        }
        let answer = DescribeTopicPartitionsResponseTopic::default().with_name(Some(name.clone()));
        let topic = match metadata::named(session, topics, &name, false).await {
            Ok(topic) => topic,
            Err(failure) => {
                response.topics.push(answer.with_error_code(failure.refusal.code()));
                continue;
            }
        };
        let described = metadata::described(&topics.ledgers, &session.context, &gateways, &in_sync, &topic);
        let mut left = described
            .partitions
            .into_iter()
            .filter(|partition| name != from.topic_name || partition.partition_index >= from.partition_index);
        let partitions: Vec<_> = left.by_ref().take(room).map(partition).collect();
        room -= partitions.len();
        response.topics.push(
            answer
                .with_topic_id(described.topic_id)
                .with_is_internal(described.is_internal)
                .with_partitions(partitions)
                .with_topic_authorized_operations(operations::on_topic(session, &topic)),
        );
        if let Some(next) = left.next() {
            return response.with_next_cursor(Some(cursor.with_partition_index(next.partition_index)));
        }
    }
    response
}

fn partition(described: MetadataResponsePartition) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition::default()
        .with_partition_index(described.partition_index)
        .with_leader_id(described.leader_id)
        .with_leader_epoch(described.leader_epoch)
        .with_replica_nodes(described.replica_nodes)
        .with_isr_nodes(described.isr_nodes)
        .with_offline_replicas(described.offline_replicas)
        .with_eligible_leader_replicas(Some(Vec::new()))
        .with_last_known_elr(Some(Vec::new()))
}
