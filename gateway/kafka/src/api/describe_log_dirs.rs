//! This module serves DescribeLogDirs, versions 1 to 5 (KIP-113, KIP-827).
//!
//! It reports the size of each partition and the free disk space. All partitions share the payload files, so a
//! partition's size is the total of its retained batches, whether or not they are stored on this node. The node's
//! single directory is never reported as cordoned.

use crate::api::together::named_partitions;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use std::path::Path;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::ReadError;
use waybill_ledger::state_machine::Topic;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;
use waybill_storage::files::DiskSpace;

/// The first version with a top-level error code.
const ERROR_SINCE: i16 = 3;

/// Describes the requested partitions, or all on this node.
pub fn handle(
    session: &Session,
    ledgers: &Ledgers,
    dir: &Path,
    request: &DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let version = session.context.version;
    let response = DescribeLogDirsResponse::default();
    if let Err(failure) = session.cluster(AclOperation::Describe) {
        // As in Kafka, older clients see no directory at all.
        return if version < ERROR_SINCE { response } else { response.with_error_code(failure.refusal.code()) };
    }
    let asked = named_partitions(
        session,
        request.topics.as_ref().map(|all| all.iter().map(|it| (it.topic.as_str(), &it.partitions))),
    );
    let result = DescribeLogDirsResult::default().with_log_dir(dir.display().to_string().into());
    let mut topics = Vec::new();
    for (topic, indexes) in asked {
        let described = indexes.into_iter().filter_map(|index| partition(ledgers, &topic.topic, index));
        let partitions: Vec<_> = match described.collect() {
            Ok(partitions) => partitions,
            // Kafka has an error code only for the whole directory.
            Err(error) => {
                tracing::error!(topic = %topic.name, %error, "the size of a partition cannot be read");
                return response.with_results(vec![result.with_error_code(Refusal::StoreUnavailable.code())]);
            }
        };
        if !partitions.is_empty() {
            let name = TopicName(topic.name.clone().into());
            topics.push(DescribeLogDirsTopic::default().with_name(name).with_partitions(partitions));
        }
    }
    let result = result.with_topics(topics);
    let result = match DiskSpace::of(dir) {
        Ok(room) => result.with_total_bytes(signed(room.total_bytes)).with_usable_bytes(signed(room.usable_bytes)),
        Err(error) => {
            tracing::error!(dir = %dir.display(), %error, "cannot determine the free disk space");
            result.with_error_code(Refusal::StoreUnavailable.code())
        }
    };
    response.with_results(vec![result])
}

/// Describes one partition, or returns `None` if this node does not serve it.
fn partition(ledgers: &Ledgers, topic: &Arc<Topic>, index: i32) -> Option<Result<DescribeLogDirsPartition, ReadError>> {
    let partition = ledgers.partition(topic, index).ok()?;
    // A witness stores no payloads.
    let bytes = if ledgers.trades { partition.replica.reader.log_bytes() } else { Ok(0) };
    let described = DescribeLogDirsPartition::default().with_partition_index(index);
    Some(bytes.map(|bytes| described.with_partition_size(signed(bytes))))
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
