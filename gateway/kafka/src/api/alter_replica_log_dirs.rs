//! This module serves AlterReplicaLogDirs, versions 1 and 2 (KIP-113).
//!
//! A node has a single data directory. A move to that directory succeeds without doing anything, and any other
//! directory is reported as not found.

use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use std::path::Path;
use waybill_broker::access::Session;
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::Refusal;

/// Checks each requested move against `ours`, the node's data directory, and returns one result per partition.
pub fn handle(session: &Session, ours: &Path, request: &AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let check = |path: &str, topic: &str, index| {
        session.cluster(AclOperation::Alter)?;
        session.topic(topic, AclOperation::Describe)?.ledger(index)?;
        if Path::new(path) == ours { Ok(()) } else { Err(Refusal::UnknownLogDir) }
    };
    let moves = request.dirs.iter().flat_map(|dir| dir.topics.iter().map(move |topic| (&dir.path, topic)));
    let results = moves.map(|(path, topic)| {
        let partitions = topic.partitions.iter().map(|index| {
            let code = check(path, &topic.name, *index).err().map_or(0, Refusal::code);
            AlterReplicaLogDirPartitionResult::default().with_partition_index(*index).with_error_code(code)
        });
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    AlterReplicaLogDirsResponse::default().with_results(results.collect())
}
