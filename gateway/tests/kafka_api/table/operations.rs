//! Tests every version of the APIs that operators' tools use, such as ElectLeaders and DescribeQuorum.

use super::Clients;
use super::data::Topic;
use crate::network::network;
use crate::requests::*;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, DescribeDelegationTokenRequest, DescribeLogDirsRequest, DescribeQuorumRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, ListConfigResourcesRequest, UpdateFeaturesRequest,
};
use waybill_test_wire::Client;

pub(super) fn alter_replica_log_dirs(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let only = owner.ask(4, &DescribeLogDirsRequest::default()).results.remove(0).log_dir;
    for (path, expected) in [(only, 0), (text("/elsewhere"), code::LOG_DIR_NOT_FOUND)] {
        let moved = AlterReplicaLogDirTopic::default().with_name(topic_name(data.name)).with_partitions(vec![0]);
        let dir = AlterReplicaLogDir::default().with_path(path).with_topics(vec![moved]);
        let result = owner.ask(version, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])).results.remove(0);
        assert_eq!((result.topic_name.as_str(), result.partitions[0].error_code), (data.name, expected));
    }
}

pub(super) fn elect_leaders(version: i16, Clients { owner, .. }: &mut Clients, data: &Topic) {
    let some = vec![TopicPartitions::default().with_topic(topic_name(data.name)).with_partitions(vec![0, 7])];
    for (asked, expected) in
        [(Some(some), vec![code::ELECTION_NOT_NEEDED, code::UNKNOWN_TOPIC_OR_PARTITION]), (None, Vec::new())]
    {
        let response = owner.ask(version, &ElectLeadersRequest::default().with_topic_partitions(asked));
        let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        assert_eq!((response.error_code, Vec::from_iter(results.map(|result| result.error_code))), (0, expected));
    }
}

pub(super) fn describe_quorum(version: i16, Clients { owner, .. }: &mut Clients) {
    let [quorum, other] = ["__cluster_metadata", "table-unknown"].map(|name| {
        let asked =
            TopicData::default().with_topic_name(topic_name(name)).with_partitions(vec![PartitionData::default()]);
        owner.ask(version, &DescribeQuorumRequest::default().with_topics(vec![asked])).topics[0].partitions[0].clone()
    });
    assert_eq!((quorum.error_code, other.error_code), (0, code::UNKNOWN_TOPIC_OR_PARTITION));
    assert!(quorum.current_voters.iter().any(|voter| voter.replica_id == quorum.leader_id), "{quorum:?}");
}

pub(super) fn list_config_resources(version: i16, Clients { owner, witness, .. }: &mut Clients, data: &Topic) {
    let of = |kinds: &[i8]| ListConfigResourcesRequest::default().with_resource_types(kinds.to_vec());
    if version == 0 {
        let response = owner.ask(version, &of(&[]));
        assert_eq!((response.error_code, response.config_resources.len()), (0, 0), "subscriptions to metrics only");
        return;
    }
    let has = |client: &mut Client, kinds: &[i8]| {
        let all = client.ask(version, &of(kinds)).config_resources;
        [(2, data.name.to_string()), (4, network().acme.node.to_string())]
            .map(|(kind, name)| all.iter().any(|one| one.resource_type == kind && one.resource_name.as_str() == name))
    };
    assert_eq!([has(owner, &[]), has(owner, &[2]), has(witness, &[])], [[true, true], [true, false], [false, false]]);
    assert_eq!(owner.ask(version, &of(&[77])).error_code, code::UNSUPPORTED_VERSION);
}

pub(super) fn describe_topic_partitions(version: i16, Clients { owner, witness, .. }: &mut Clients, data: &Topic) {
    let paged = "table-paged";
    assert_eq!(create(owner, creatable(paged).with_num_partitions(3)).error_code, 0);
    let of = |names: &[&str]| {
        let topics = names.iter().map(|name| TopicRequest::default().with_name(topic_name(name)));
        DescribeTopicPartitionsRequest::default().with_topics(topics.collect())
    };
    let mut request = of(&[paged, data.name]).with_response_partition_limit(2);
    for expected in [[(data.name, 0), (paged, 0)], [(paged, 1), (paged, 2)]] {
        let page = owner.ask(version, &request);
        let found = page.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |one| (topic.name.as_ref().expect("a name").as_str(), one.partition_index))
        });
        assert_eq!(Vec::from_iter(found), expected);
        request.cursor = page
            .next_cursor
            .map(|next| Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index));
    }
    assert_eq!(request.cursor, None);
    assert_eq!(owner.ask(version, &of(&["table-unknown"])).topics[0].error_code, code::UNKNOWN_TOPIC_OR_PARTITION);
    let among_all = |client: &mut Client| {
        let found = client.ask(version, &of(&[])).topics.into_iter().find(|topic| topic.topic_id == data.id);
        found.map(|topic| (topic.partitions[0].leader_id.0, topic.partitions[0].leader_epoch))
    };
    assert_eq!((among_all(owner), among_all(witness)), (Some((network().acme.node as i32, EPOCH)), None));
}

pub(super) fn update_features(version: i16, Clients { owner, .. }: &mut Clients) {
    for (level, expected) in [(2, (0, usize::from(version < 2))), (1, (code::INVALID_UPDATE_VERSION, 0))] {
        let update =
            FeatureUpdateKey::default().with_feature(text("transaction.version")).with_max_version_level(level);
        let response = owner.ask(version, &UpdateFeaturesRequest::default().with_feature_updates(vec![update]));
        assert_eq!((response.error_code, response.results.len()), expected);
    }
}

pub(super) fn describe_delegation_token(version: i16, Clients { owner, .. }: &mut Clients) {
    assert_eq!(
        owner.ask(version, &DescribeDelegationTokenRequest::default()).error_code,
        code::DELEGATION_TOKEN_AUTH_DISABLED
    );
}
