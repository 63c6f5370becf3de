//! Tests every advertised version of every API: what succeeds, and what is refused with which code.
//!
//! `kafka-protocol` decodes each response completely in the requested version, and the test checks its content. Fields
//! that a version lacks come out as that library's defaults.

mod cluster;
mod consumer_groups;
mod data;
mod groups;
mod offsets;
mod operations;
mod permissions;
mod security;
mod shares;
mod topics;
mod txns;

use crate::network::{acme, globex, notary};
pub(crate) use data::zstd;
use waybill_protocol::wire::versions::{Api, TABLE};
use waybill_test_wire::Client;

/// One connection to each kind of organisation.
struct Clients {
    /// It owns the topics.
    owner: Client,
    /// It reads them.
    reader: Client,
    /// It may do neither.
    witness: Client,
}

#[test]
fn every_version_of_every_api_is_answered_in_kind_and_leaves_its_line() {
    let mut clients = Clients {
        owner: Client::connect(acme()),
        reader: Client::connect(globex()),
        witness: Client::connect(notary()),
    };
    let data = data::Topic::make(&mut clients);
    for row in TABLE {
        for version in row.min..=row.max {
            exercise(row.api, version, &mut clients, &data);
        }
        crate::audit::expect_lines_of(row.api);
    }
}

/// An API without a case here does not compile.
fn exercise(api: Api, version: i16, clients: &mut Clients, data: &data::Topic) {
    println!("{} {version}", api.name());
    match api {
        Api::Produce => data::produce(version, clients),
        Api::Fetch => data::fetch(version, clients, data),
        Api::ListOffsets => data::list_offsets(version, clients, data),
        Api::DeleteRecords => data::delete_records(version, clients),
        Api::DescribeLogDirs => data::describe_log_dirs(version, clients, data),
        Api::OffsetForLeaderEpoch => data::offset_for_leader_epoch(version, clients, data),
        Api::Metadata => topics::metadata(version, clients, data),
        Api::CreateTopics => topics::create_topics(version, clients),
        Api::CreatePartitions => topics::create_partitions(version, clients),
        Api::DeleteTopics => topics::delete_topics(version, clients),
        Api::AlterPartitionReassignments => topics::alter_partition_reassignments(version, clients),
        Api::ListPartitionReassignments => topics::list_partition_reassignments(version, clients, data),
        Api::DescribeAcls => permissions::describe_acls(version, clients),
        Api::CreateAcls => permissions::create_acls(version, clients),
        Api::DeleteAcls => permissions::delete_acls(version, clients),
        Api::AlterConfigs => permissions::alter_configs(version, clients),
        Api::IncrementalAlterConfigs => permissions::incremental_alter_configs(version, clients),
        Api::DescribeConfigs => topics::describe_configs(version, clients, data),
        Api::OffsetCommit => offsets::offset_commit(version, clients, data),
        Api::OffsetFetch => offsets::offset_fetch(version, clients, data),
        Api::OffsetDelete => offsets::offset_delete(version, clients, data),
        Api::SaslHandshake => security::sasl_handshake(version, clients),
        Api::SaslAuthenticate => security::sasl_authenticate(version, clients),
        Api::DescribeClientQuotas => security::describe_client_quotas(version, clients),
        Api::AlterClientQuotas => security::alter_client_quotas(version, clients),
        Api::DescribeUserScramCredentials => security::describe_user_scram_credentials(version, clients),
        Api::AlterUserScramCredentials => security::alter_user_scram_credentials(version, clients),
        Api::FindCoordinator => cluster::find_coordinator(version, clients),
        Api::ApiVersions => cluster::api_versions(version, clients),
        Api::InitProducerId => cluster::init_producer_id(version, clients),
        Api::DescribeCluster => cluster::describe_cluster(version, clients),
        Api::JoinGroup => groups::join_group(version, clients),
        Api::SyncGroup => groups::sync_group(version, clients),
        Api::Heartbeat => groups::heartbeat(version, clients),
        Api::LeaveGroup => groups::leave_group(version, clients),
        Api::DescribeGroups => groups::describe_groups(version, clients),
        Api::ListGroups => groups::list_groups(version, clients),
        Api::DeleteGroups => groups::delete_groups(version, clients),
        Api::AddPartitionsToTxn => txns::add_partitions_to_txn(version, clients),
        Api::AddOffsetsToTxn => txns::add_offsets_to_txn(version, clients),
        Api::EndTxn => txns::end_txn(version, clients),
        Api::WriteTxnMarkers => txns::write_txn_markers(version, clients),
        Api::TxnOffsetCommit => txns::txn_offset_commit(version, clients),
        Api::DescribeProducers => txns::describe_producers(version, clients),
        Api::DescribeTransactions => txns::describe_transactions(version, clients),
        Api::ListTransactions => txns::list_transactions(version, clients),
        Api::ConsumerGroupHeartbeat => consumer_groups::consumer_group_heartbeat(version, clients, data),
        Api::ConsumerGroupDescribe => consumer_groups::consumer_group_describe(version, clients, data),
        Api::ShareGroupHeartbeat => shares::heartbeat(version, clients, data),
        Api::ShareGroupDescribe => shares::describe(version, clients, data),
        Api::ShareFetch => shares::fetch(version, data),
        Api::ShareAcknowledge => shares::acknowledge(version, data),
        Api::DescribeShareGroupOffsets => shares::describe_offsets(version, clients, data),
        Api::AlterShareGroupOffsets => shares::alter_offsets(version, clients, data),
        Api::DeleteShareGroupOffsets => shares::delete_offsets(version, clients, data),
        Api::AlterReplicaLogDirs => operations::alter_replica_log_dirs(version, clients, data),
        Api::ElectLeaders => operations::elect_leaders(version, clients, data),
        Api::ListConfigResources => operations::list_config_resources(version, clients, data),
        Api::DescribeTopicPartitions => operations::describe_topic_partitions(version, clients, data),
        Api::DescribeQuorum => operations::describe_quorum(version, clients),
        Api::UpdateFeatures => operations::update_features(version, clients),
        Api::DescribeDelegationToken => operations::describe_delegation_token(version, clients),
    }
}
