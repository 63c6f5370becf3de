//! Compares the API versions that both brokers advertise, and the features that the newest versions add.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::*;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_wire::Client;
use waybill_test_wire::requests::text;

use super::Both;
use super::settings::create;

const TOPIC: &str = "compared-versions";
const GROUP: &str = "compared-versions";

/// The APIs of Kafka's broker that Waybill lacks.
fn is_left_out(api: ApiKey) -> bool {
    use ApiKey::*;
    let name = format!("{api:?}");
    ["ShareGroupState", "Streams"].iter().any(|kind| name.contains(kind))
        || matches!(api, CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken)
        || matches!(api, UnregisterBroker | UnregisterController | AddRaftVoter | RemoveRaftVoter)
}

pub fn compare(both: &mut Both) {
    let [kafka, waybill] = both.brokers.each_mut().map(|broker| {
        let apis = broker.ask(5, &greeting()).api_keys;
        BTreeMap::from_iter(apis.iter().map(|api| (api.api_key, api.max_version)))
    });
    for (key, newest) in kafka {
        let api = ApiKey::try_from(key).expect("an API of Kafka 4.4");
        if waybill.get(&key).map_or(!is_left_out(api), |ours| *ours != newest) {
            both.differences.push(format!("{api:?}: Kafka {newest}, Waybill {:?}", waybill.get(&key)));
        }
    }
    for name in ["metadata.version", "group.version", "share.version", "transaction.version"] {
        both.agree(name, |broker| {
            let features = broker.ask(5, &greeting()).finalized_features;
            features.iter().find(|feature| feature.name.as_str() == name).map(|feature| feature.max_version_level)
        });
    }
    meant_brokers(both);

    both.agree("a new topic", |broker| create(broker, TOPIC, &[], false));
    for broker in &mut both.brokers {
        eventually("the topic is served", LIMIT, || (listed(broker, 11, -1).0 == 0).then_some(()));
    }
    for (version, timestamp) in [(10, -6), (11, -6), (11, -7)] {
        both.agree(&format!("ListOffsets {version} at {timestamp}"), |broker| listed(broker, version, timestamp));
    }
    offsets_by_id(both);
    both.agree("a reassignment that must keep its replication factor", |broker| {
        let replicas = described(broker).partitions.remove(0).replica_nodes;
        let partition = ReassignablePartition::default().with_replicas(Some(replicas));
        let topic = ReassignableTopic::default().with_name(TopicName(text(TOPIC))).with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_allow_replication_factor_change(false);
        let response = broker.ask(1, &request.with_topics(vec![topic]));
        (response.allow_replication_factor_change, response.responses[0].partitions[0].error_code)
    });
    both.agree("a deletion of groups", |broker| {
        let names = [GROUP, "compared-nobody"].map(|name| GroupId(text(name)));
        let results = broker.ask(3, &DeleteGroupsRequest::default().with_groups_names(names.into())).results;
        BTreeMap::from_iter(results.into_iter().map(|it| (it.group_id, (it.error_code, it.error_message))))
    });
    both.agree("a cordon", |broker| broker.ask(5, &DescribeLogDirsRequest::default()).results[0].is_cordoned);
}

fn greeting() -> ApiVersionsRequest {
    ApiVersionsRequest::default().with_client_software_name(text("comparison")).with_client_software_version(text("1"))
}

fn meant_brokers(both: &mut Both) {
    for cluster in [None, Some("own"), Some("other")] {
        for node in [None, Some(0), Some(50)] {
            both.agree(&format!("a client that means cluster {cluster:?} and its node plus {node:?}"), |broker| {
                let own = broker.ask(0, &DescribeClusterRequest::default());
                let cluster = cluster.map(|name| if name == "own" { own.cluster_id } else { text(name) });
                let node = node.map_or(-1, |distance| own.controller_id.0 + distance);
                let response = broker.ask(5, &greeting().with_cluster_id(cluster).with_node_id(node));
                (response.error_code, response.api_keys.is_empty())
            });
        }
    }
}

fn offsets_by_id(both: &mut Both) {
    // The topic, an unknown one, and the nil id.
    let ids = |broker: &mut Client| {
        let known = described(broker).topic_id;
        let nil = MetadataResponseTopic::default().topic_id;
        [known, "00000000-0000-0000-0000-000000000007".parse().expect("an id"), nil]
    };
    let commit = |broker: &mut Client, which: usize, index: i32| {
        let id = ids(broker)[which];
        let partition = OffsetCommitRequestPartition::default().with_partition_index(index).with_committed_offset(3);
        let topic = OffsetCommitRequestTopic::default().with_topic_id(id).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default().with_group_id(GroupId(text(GROUP))).with_topics(vec![topic]);
        let answer = broker.ask(10, &request).topics.remove(0);
        (answer.topic_id == id, answer.partitions[0].error_code)
    };
    for broker in &mut both.brokers {
        // Kafka makes its topic of offsets when it is first asked for a coordinator.
        broker.ask(6, &FindCoordinatorRequest::default().with_coordinator_keys(vec![text(GROUP)]));
        eventually("the group has a coordinator", LIMIT, || (commit(broker, 0, 0) == (true, 0)).then_some(()));
    }
    for (which, index) in [(0, 0), (0, 5), (1, 0), (2, 0)] {
        both.agree(&format!("a commit for id {which}, partition {index}"), |broker| commit(broker, which, index));
    }
    for wanted in [None, Some((0, 0)), Some((0, 5)), Some((1, 0)), Some((2, 0))] {
        both.agree(&format!("the offsets of {wanted:?}"), |broker| {
            let ids = ids(broker);
            let topics = wanted.map(|(which, index)| {
                vec![OffsetFetchRequestTopics::default().with_topic_id(ids[which]).with_partition_indexes(vec![index])]
            });
            let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(text(GROUP))).with_topics(topics);
            let answer = broker.ask(10, &OffsetFetchRequest::default().with_groups(vec![group])).groups.remove(0);
            let topics = answer.topics.into_iter();
            (answer.error_code, Vec::from_iter(topics.map(|it| (ids.map(|id| id == it.topic_id), it.partitions))))
        });
    }
}

fn described(broker: &mut Client) -> MetadataResponseTopic {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(TOPIC))));
    broker.ask(13, &MetadataRequest::default().with_topics(Some(vec![topic]))).topics.remove(0)
}

/// The code and the offset.
fn listed(broker: &mut Client, version: i16, timestamp: i64) -> (i16, i64) {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(TopicName(text(TOPIC))).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let answer = &broker.ask(version, &request).topics[0].partitions[0];
    (answer.error_code, answer.offset)
}
