//! Tests both names of a topic in Kafka's APIs.

use super::shared;
use crate::consumer_groups::{Consumer, describe, join_topic, settle};
use crate::groups::{commit_request, committed_noted, forget_request};
use crate::network::globex;
use crate::permissions::TOPIC;
use crate::requests::*;
use crate::shares::{ACCEPT, Worker};
use crate::txns::{COMMIT, Producer};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use std::collections::BTreeSet;
use std::fmt::Debug;
use waybill_protocol::wire::versions::{Api, TABLE};
use waybill_test_wire::Client;

#[test]
fn every_api_answers_under_the_name_that_was_asked_for() {
    let mut client = Client::connect(globex());
    let mut faults = Vec::new();
    for name in shared("both-apis") {
        for row in TABLE {
            let Some((expected, answer)) = ask(row.api, &mut client, &name) else { continue };
            let codes = answer.split("error_code: ").skip(1).filter_map(|rest| rest.split(',').next()?.parse().ok());
            let codes: BTreeSet<i16> = codes.chain([0]).collect();
            if codes != BTreeSet::from([0, expected]) || !answer.contains(&format!("{name:?}")) {
                faults.push(format!("{name}: {answer}"));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_group_has_one_position_and_lists_it_under_the_name_that_it_uses() {
    let names = shared("both-offsets");
    let client = &mut Client::connect(globex());
    for (used, other) in [(&names[0], &names[1]), (&names[1], &names[0])] {
        let id = &format!("reads-{used}");
        let listed = |name: &String, offset| [(name.clone(), offset, String::new())];
        for name in [used, other] {
            assert_eq!(client.ask(8, &commit_request(id, name, 1)).topics[0].partitions[0].error_code, 0);
            assert_eq!(committed_noted(client, id), listed(name, 1));
        }

        let mut members = [Consumer::join(client, join_topic(id, "member", used))];
        settle(client, &mut members, 1);
        assert_eq!(describe(client, 1, id).members[0].assignment.topic_partitions[0].topic_name, topic_name(used));
        assert_eq!(committed_noted(client, id), listed(used, 1), "tools match it with the member's partition");
        let deleted = client.ask(0, &forget_request(id, other));
        assert_eq!(deleted.topics[0].partitions[0].error_code, code::GROUP_SUBSCRIBED_TO_TOPIC);
        members[0].leave(client);

        let mut producer = Producer::start(client, id, 1);
        producer.append(client, used);
        assert_eq!(producer.send_offset(client, &producer.offset_request(id, used, 2)), 0);
        assert_eq!(producer.end(client, COMMIT), 0);
        producer.wait_until(client, "CompleteCommit");
        assert_eq!(committed_noted(client, id), listed(used, 2));
    }
}

#[test]
fn a_share_group_has_one_position_and_lists_it_under_the_name_that_it_has_used() {
    use alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
    use delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
    use describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
    let names = shared("both-shares");
    let client = &mut Client::connect(globex());
    for (used, other) in [(&names[0], &names[1]), (&names[1], &names[0])] {
        let id = &format!("works-on-{used}");
        let start = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(other));
        let reset = AlterShareGroupOffsetsRequest::default().with_group_id(group_id(id));
        let reset = client.ask(0, &reset.with_topics(vec![start.with_partitions(vec![Default::default()])]));
        assert_eq!(reset.responses[0].topic_name, topic_name(other));

        let mut worker = Worker::join_with(Client::connect(globex()), id, "member", used);
        assert_eq!((*worker.fetch(1)[0].0.start(), worker.acknowledge(&[(0..=0, ACCEPT)])), (0, 0));
        let described = client.ask(1, &ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(id)]));
        assert_eq!(described.groups[0].members[0].assignment.topic_partitions[0].topic_name, topic_name(used));
        worker.leave();
        let all = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(id)).with_topics(None);
        let listed = client.ask(1, &DescribeShareGroupOffsetsRequest::default().with_groups(vec![all]));
        assert_eq!((&listed.groups[0].topics[0].topic_name, worker.position(other).0), (&topic_name(used), 1));

        let deletion = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(id));
        client.ask(
            0,
            &deletion
                .with_topics(vec![DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(other))]),
        );
        assert_eq!(worker.position(used), (-1, -1));
    }
}

#[test]
fn a_commit_by_id_counts_as_one_under_the_name_that_has_this_id() {
    let names = shared("both-ids");
    let client = &mut Client::connect(globex());
    let group_name = "both-ids-group";
    for (offset, name) in (1..).zip(&names) {
        let mut request = commit_request(group_name, name, offset);
        let id = described(client, name).topic_id;
        request.topics[0].topic_id = id;
        assert_eq!(client.ask(10, &request).topics[0].partitions[0].error_code, 0);
        assert_eq!(committed_noted(client, group_name), [(name.clone(), offset, String::new())]);
        let all = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(group_id(group_name));
        let response = client.ask(10, &OffsetFetchRequest::default().with_groups(vec![all.with_topics(None)]));
        assert_eq!(Vec::from_iter(response.groups[0].topics.iter().map(|topic| topic.topic_id)), [id]);
    }
}

/// The error that is expected, and the response as text. An API without a case here does not compile.
fn ask(api: Api, client: &mut Client, name: &str) -> Option<(i16, String)> {
    const GROUP: &str = "both-apis-group";
    const DENIED: i16 = code::TOPIC_AUTHORIZATION_FAILED;
    let it = topic_name(name);
    Some(match api {
        Api::Produce => (0, shown(client, 9, produce_request(name, 0, batch(&["more"])))),
        Api::Fetch => (0, shown(client, 12, fetch_request(name, vec![fetch_partition(0, 0)]))),
        Api::ListOffsets => (0, shown(client, 7, list_offsets_request(name, 0, -1))),
        Api::Metadata => (0, shown(client, 12, metadata_request(name))),
        Api::OffsetCommit => (0, shown(client, 8, commit_request(GROUP, name, 1))),
        Api::OffsetDelete => (0, shown(client, 0, forget_request(GROUP, name))),
        Api::DeleteRecords => (DENIED, shown(client, 2, delete_records_request(name, 0, 0))),
        Api::CreateTopics => (code::TOPIC_ALREADY_EXISTS, shown(client, 7, create_request(vec![creatable(name)]))),
        Api::CreatePartitions => {
            (DENIED, shown(client, 3, CreatePartitionsRequest::default().with_topics(vec![enlarged(name, 2)])))
        }
        Api::OffsetFetch => {
            let asked = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(it);
            let request = OffsetFetchRequest::default().with_topics(Some(vec![asked.with_partition_indexes(vec![0])]));
            (0, shown(client, 7, request.with_group_id(group_id(GROUP))))
        }
        Api::OffsetForLeaderEpoch => {
            let asked = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(it);
            let asked = asked.with_partitions(vec![Default::default()]);
            (0, shown(client, 4, OffsetForLeaderEpochRequest::default().with_topics(vec![asked])))
        }
        Api::DescribeLogDirs => {
            let asked = describe_log_dirs_request::DescribableLogDirTopic::default().with_topic(it);
            let asked = asked.with_partitions(vec![0]);
            (0, shown(client, 4, DescribeLogDirsRequest::default().with_topics(Some(vec![asked]))))
        }
        Api::AlterReplicaLogDirs => {
            let asked = alter_replica_log_dirs_request::AlterReplicaLogDirTopic::default().with_name(it);
            let dir = alter_replica_log_dirs_request::AlterReplicaLogDir::default();
            let dir = dir.with_topics(vec![asked.with_partitions(vec![0])]);
            (code::LOG_DIR_NOT_FOUND, shown(client, 2, AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])))
        }
        Api::DescribeProducers => {
            let asked = describe_producers_request::TopicRequest::default().with_name(it);
            let asked = asked.with_partition_indexes(vec![0]);
            (0, shown(client, 0, DescribeProducersRequest::default().with_topics(vec![asked])))
        }
        Api::DescribeTopicPartitions => {
            let asked = describe_topic_partitions_request::TopicRequest::default().with_name(it);
            (0, shown(client, 0, DescribeTopicPartitionsRequest::default().with_topics(vec![asked])))
        }
        Api::DescribeConfigs => {
            let asked = describe_configs_request::DescribeConfigsResource::default().with_resource_type(TOPIC);
            let asked = asked.with_resource_name(it.0);
            (0, shown(client, 4, DescribeConfigsRequest::default().with_resources(vec![asked])))
        }
        Api::AlterConfigs => {
            let asked = alter_configs_request::AlterConfigsResource::default().with_resource_type(TOPIC);
            let asked = asked.with_resource_name(it.0);
            (DENIED, shown(client, 2, AlterConfigsRequest::default().with_resources(vec![asked])))
        }
        Api::IncrementalAlterConfigs => {
            let asked = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(TOPIC);
            let asked = asked.with_resource_name(it.0);
            (DENIED, shown(client, 1, IncrementalAlterConfigsRequest::default().with_resources(vec![asked])))
        }
        Api::AlterPartitionReassignments => {
            let asked = alter_partition_reassignments_request::ReassignableTopic::default().with_name(it);
            let asked = asked.with_partitions(vec![Default::default()]);
            (DENIED, shown(client, 0, AlterPartitionReassignmentsRequest::default().with_topics(vec![asked])))
        }
        Api::ElectLeaders => {
            let asked = elect_leaders_request::TopicPartitions::default().with_topic(it).with_partitions(vec![0]);
            let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![asked]));
            (code::ELECTION_NOT_NEEDED, shown(client, 2, request))
        }
        Api::WriteTxnMarkers => {
            let asked = write_txn_markers_request::WritableTxnMarkerTopic::default().with_name(it);
            let marker = write_txn_markers_request::WritableTxnMarker::default();
            let marker = marker.with_topics(vec![asked.with_partition_indexes(vec![0])]);
            (code::INVALID_TXN_STATE, shown(client, 1, WriteTxnMarkersRequest::default().with_markers(vec![marker])))
        }
        // It only frees the name that Fetch has bound.
        Api::DeleteTopics => (0, shown(client, 5, DeleteTopicsRequest::default().with_topic_names(vec![it]))),
        // The test of groups has these.
        Api::ConsumerGroupHeartbeat | Api::ConsumerGroupDescribe | Api::AddPartitionsToTxn | Api::TxnOffsetCommit => {
            return None;
        }
        // So has the test of share groups.
        Api::ShareGroupHeartbeat
        | Api::ShareGroupDescribe
        | Api::ShareFetch
        | Api::ShareAcknowledge
        | Api::DescribeShareGroupOffsets
        | Api::AlterShareGroupOffsets
        | Api::DeleteShareGroupOffsets => return None,
        // It finds its topics as DescribeLogDirs does, and names them only while they move.
        Api::ListPartitionReassignments => return None,
        // Their requests have patterns, opaque bytes, or no topic at all.
        Api::DescribeAcls
        | Api::CreateAcls
        | Api::DeleteAcls
        | Api::JoinGroup
        | Api::SyncGroup
        | Api::Heartbeat
        | Api::LeaveGroup
        | Api::DescribeGroups
        | Api::ListGroups
        | Api::DeleteGroups
        | Api::SaslHandshake
        | Api::SaslAuthenticate
        | Api::DescribeClientQuotas
        | Api::AlterClientQuotas
        | Api::DescribeUserScramCredentials
        | Api::AlterUserScramCredentials
        | Api::FindCoordinator
        | Api::ApiVersions
        | Api::InitProducerId
        | Api::DescribeCluster
        | Api::AddOffsetsToTxn
        | Api::EndTxn
        | Api::DescribeTransactions
        | Api::ListTransactions
        | Api::ListConfigResources
        | Api::DescribeQuorum
        | Api::UpdateFeatures
        | Api::DescribeDelegationToken => return None,
    })
}

fn shown<R: Request<Response: Debug>>(client: &mut Client, version: i16, request: R) -> String {
    format!("{:?}", client.ask(version, &request))
}
