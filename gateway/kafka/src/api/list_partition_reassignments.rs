//! This module serves ListPartitionReassignments, version 0 (KIP-455).
//!
//! It lists the partitions whose target replicas differ from their current replicas.

use crate::api::together::named_partitions;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use waybill_broker::access::Session;
use waybill_ledger::organisation::AclOperation;
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::placement::Moving;
use waybill_types::NodeId;

/// Lists the requested partitions, or all.
pub fn handle(
    session: &Session,
    ledgers: &Ledgers,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    if let Err(failure) = session.cluster(AclOperation::Describe) {
        return ListPartitionReassignmentsResponse::default()
            .with_error_code(failure.refusal.code())
            .with_error_message(failure.reason.map(Into::into));
    }
    let asked = named_partitions(
        session,
        request.topics.as_ref().map(|all| all.iter().map(|it| (it.name.as_str(), &it.partition_indexes))),
    );
    let topics = asked.into_iter().filter_map(|(topic, indexes)| {
        let indexes = indexes.into_iter().map(|index| index as usize);
        let moving = indexes.filter_map(|index| Some(described(index, &Moving::of(ledgers, &topic.topic, index)?)));
        let moving: Vec<_> = moving.collect();
        let name = TopicName(topic.name.clone().into());
        (!moving.is_empty()).then(|| OngoingTopicReassignment::default().with_name(name).with_partitions(moving))
    });
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics.collect())
}

fn described(index: usize, moving: &Moving) -> OngoingPartitionReassignment {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| BrokerId(node.0 as i32)).collect::<Vec<_>>();
    let without = |nodes: &[NodeId], others: &[NodeId]| {
        ids(&nodes.iter().copied().filter(|node| !others.contains(node)).collect::<Vec<_>>())
    };
    let adding = without(&moving.wanted, &moving.now);
    OngoingPartitionReassignment::default()
        .with_partition_index(index as i32)
        .with_replicas([ids(&moving.now), adding.clone()].concat())
        .with_adding_replicas(adding)
        .with_removing_replicas(without(&moving.now, &moving.wanted))
}
