//! This module serves DescribeQuorum, versions 0 to 2 (KIP-595).
//!
//! It reports the global ledger's Raft group as Kafka's metadata quorum. A node knows only where its own log ends. For
//! the other nodes, which may be partners', it reports the offset -1 and no address.

use crate::api::together::partitions_once;
use kafka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState, TopicData};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use waybill_broker::access::Session;
use waybill_ledger::organisation::AclOperation;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

/// The only topic and partition that clients may ask about.
const METADATA_LOG: (&str, i32) = ("__cluster_metadata", 0);

/// Describes the quorum for the metadata log, and reports any other partition as unknown.
pub fn handle(session: &Session, ledgers: &Ledgers, mut request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    if let Err(failure) = session.cluster(AclOperation::Describe) {
        return DescribeQuorumResponse::default().with_error_code(failure.refusal.code());
    }
    partitions_once(&mut request.topics, |topic| (&topic.topic_name, &mut topic.partitions), |it| it.partition_index);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            let quorum = match (topic.topic_name.as_str(), asked.partition_index) {
                METADATA_LOG => quorum(ledgers).ok_or(Refusal::NotLeader),
                _ => Err(Refusal::UnknownTopicOrPartition),
            };
            quorum
                .unwrap_or_else(|refusal| PartitionData::default().with_error_code(refusal.code()))
                .with_partition_index(asked.partition_index)
        });
        TopicData::default().with_partitions(partitions.collect()).with_topic_name(topic.topic_name)
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}

fn quorum(ledgers: &Ledgers) -> Option<PartitionData> {
    let status = ledgers.consensus.global_status().current();
    let system = ledgers.system();
    let after = |index: Option<u64>| index.map_or(0, |index| index as i64 + 1);
    let voters = system.roster().generations().last()?.iter().map(|node| {
        let end = if *node == ledgers.node { after(status.last_index) } else { -1 };
        ReplicaState::default().with_replica_id(BrokerId(node.0 as i32)).with_log_end_offset(end)
    });
    let quorum = PartitionData::default()
        // An organisation outside the core takes no part in the Raft group, so its nodes report no leader.
        .with_leader_id(BrokerId(if ledgers.consensus.is_member() { -1 } else { status.leader? as i32 }))
        .with_leader_epoch(i32::try_from(status.term).unwrap_or(i32::MAX))
        .with_high_watermark(after(status.applied_index));
    Some(quorum.with_current_voters(voters.collect()))
}
