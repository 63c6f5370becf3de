//! Tests every version of OffsetCommit, OffsetFetch and OffsetDelete.

use super::Clients;
use super::data::Topic;
use crate::groups::Member;
use crate::requests::*;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest};
use uuid::Uuid;
use waybill_test_wire::Client;

type Stored = Vec<(String, i32, i64, i32, String)>;

/// The first version with topic ids.
const BY_ID_SINCE: i16 = 10;

/// The id of a topic, or one that no topic has.
pub(super) fn id_of(client: &mut Client, name: &str) -> Uuid {
    Some(described(client, name).topic_id).filter(|id| !id.is_nil()).unwrap_or(Uuid::from_u128(7))
}

fn commit_request(version: i16, group_name: &str, topics: &[(&str, i32, i64, &str)]) -> OffsetCommitRequest {
    let topics = topics.iter().map(|(name, partition, offset, note)| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(*offset)
            .with_committed_metadata(Some(text(note)));
        let partition = if version < 6 { partition } else { partition.with_committed_leader_epoch(EPOCH) };
        OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(vec![partition])
    });
    OffsetCommitRequest::default()
        .with_group_id(group_id(group_name))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect())
}

pub(super) fn offset_commit(version: i16, clients: &mut Clients, data: &Topic) {
    let name = format!("table-commit-{version}");
    let note = "n".repeat(4097);
    let topics = [
        (data.name, 0, 4, "a note"),
        (data.name, 1, 4, ""),
        ("table-unknown", 0, 4, ""),
        (data.name, 0, 3, note.as_str()),
    ];
    let mut request = commit_request(version, &name, &topics);
    if version >= BY_ID_SINCE {
        request.topics.iter_mut().for_each(|topic| topic.topic_id = id_of(&mut clients.owner, &topic.name));
    }
    let response = clients.owner.ask(version, &request);
    assert!(response.topics.iter().map(|topic| topic.topic_id).eq(request.topics.iter().map(|topic| topic.topic_id)));
    let codes: Vec<i16> = response.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
    let unknown = if version >= BY_ID_SINCE { code::UNKNOWN_TOPIC_ID } else { code::UNKNOWN_TOPIC_OR_PARTITION };
    assert_eq!(codes, [0, code::UNKNOWN_TOPIC_OR_PARTITION, unknown, code::OFFSET_METADATA_TOO_LARGE]);
    let epoch = if version < 6 { -1 } else { EPOCH };
    let expected = vec![(data.name.to_string(), 0, 4, epoch, "a note".to_string())];
    assert_eq!(stored(8, clients, &name, None), (0, expected));
    let mut code_of =
        |request: &OffsetCommitRequest| clients.owner.ask(version, request).topics[0].partitions[0].error_code;
    let good = request.clone().with_topics(request.topics[..1].to_vec());
    if version >= BY_ID_SINCE {
        assert_eq!(code_of(&commit_request(version, &name, &topics[..1])), unknown, "the nil id is no topic's");
    }
    assert_eq!(code_of(&good.clone().with_member_id(text("nobody"))), 0, "as in Kafka: nobody else is there");
    assert_eq!(code_of(&good.clone().with_generation_id_or_member_epoch(3)), code::UNKNOWN_MEMBER_ID);
    assert_eq!(code_of(&good.clone().with_group_id(group_id(""))), code::INVALID_GROUP_ID);
    assert_eq!(code_of(&good.clone().with_group_id(group_id(&"g".repeat(1025)))), code::INVALID_GROUP_ID);
    let denied = clients.witness.ask(version, &good);
    assert_eq!(denied.topics[0].partitions[0].error_code, unknown);
}

/// The error of the whole and what is stored; none for all topics.
fn stored(version: i16, clients: &mut Clients, name: &str, wanted: Option<&[(&str, i32)]>) -> (i16, Stored) {
    if version < 8 {
        let topics = wanted.map(|wanted| {
            let topics = wanted.iter().map(|(name, partition)| {
                OffsetFetchRequestTopic::default().with_name(topic_name(name)).with_partition_indexes(vec![*partition])
            });
            topics.collect()
        });
        let request = OffsetFetchRequest::default().with_group_id(group_id(name)).with_topics(topics);
        let response = clients.owner.ask(version, &request);
        let partitions = response.topics.into_iter().flat_map(|topic| {
            topic.partitions.into_iter().map(move |partition| {
                assert_eq!(partition.error_code, 0);
                let metadata = partition.metadata.expect("a note").to_string();
                let index = partition.partition_index;
                let epoch = partition.committed_leader_epoch;
                (topic.name.to_string(), index, partition.committed_offset, epoch, metadata)
            })
        });
        return (response.error_code, partitions.collect());
    }
    let topics = wanted.map(|wanted| {
        let topics = wanted.iter().map(|(name, partition)| {
            OffsetFetchRequestTopics::default().with_name(topic_name(name)).with_partition_indexes(vec![*partition])
        });
        topics.collect()
    });
    let other = OffsetFetchRequestGroup::default().with_group_id(group_id("table-nobody")).with_topics(None);
    let asked = OffsetFetchRequestGroup::default().with_group_id(group_id(name)).with_topics(topics);
    let response = clients.owner.ask(version, &OffsetFetchRequest::default().with_groups(vec![other, asked]));
    let [other, asked] = &response.groups[..] else { panic!("two groups") };
    assert_eq!((other.group_id.as_str(), other.error_code, other.topics.len()), ("table-nobody", 0, 0));
    assert_eq!(asked.group_id.as_str(), name);
    let partitions = asked.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            assert_eq!(partition.error_code, 0);
            let metadata = partition.metadata.as_ref().expect("a note").to_string();
            let index = partition.partition_index;
            let epoch = partition.committed_leader_epoch;
            (topic.name.to_string(), index, partition.committed_offset, epoch, metadata)
        })
    });
    (asked.error_code, partitions.collect())
}

pub(super) fn offset_fetch(version: i16, clients: &mut Clients, data: &Topic) {
    let name = format!("table-fetch-{version}");
    let committed = clients.owner.ask(8, &commit_request(8, &name, &[(data.name, 0, 2, "seen")]));
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    if version >= BY_ID_SINCE {
        return offset_fetch_by_id(version, &mut clients.owner, &name, data.id);
    }
    let epoch = if version < 5 { -1 } else { EPOCH };
    let entry = (data.name.to_string(), 0, 2, epoch, "seen".to_string());
    let none = |name: &str, partition| (name.to_string(), partition, -1, -1, String::new());
    let wanted = [(data.name, 0), (data.name, 5), ("table-unknown", 0)];
    let expected = vec![entry.clone(), none(data.name, 5), none("table-unknown", 0)];
    assert_eq!(stored(version, clients, &name, Some(&wanted)), (0, expected));
    let unknown = stored(version, clients, "table-nobody", Some(&wanted[..1]));
    assert_eq!(unknown, (0, vec![none(data.name, 0)]), "an unknown group has no offsets and makes no error");
    if version >= 2 {
        assert_eq!(stored(version, clients, &name, None), (0, vec![entry]));
    }
}

fn offset_fetch_by_id(version: i16, client: &mut Client, name: &str, id: Uuid) {
    let mut positions = |name: &str, wanted: Option<&[(Uuid, i32)]>| {
        let asked = |(id, index): &(Uuid, i32)| {
            OffsetFetchRequestTopics::default().with_topic_id(*id).with_partition_indexes(vec![*index])
        };
        let topics = wanted.map(|wanted| wanted.iter().map(asked).collect());
        let asked = OffsetFetchRequestGroup::default().with_group_id(group_id(name)).with_topics(topics);
        let answer = client.ask(version, &OffsetFetchRequest::default().with_groups(vec![asked])).groups.remove(0);
        assert_eq!(answer.error_code, 0);
        Vec::from_iter(answer.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| (topic.topic_id, it.partition_index, it.committed_offset, it.error_code))
        }))
    };
    let unknown = Uuid::from_u128(7);
    let nil = Uuid::nil();
    let refused = |id| (id, 0, -1, code::UNKNOWN_TOPIC_ID);
    let wanted = [(id, 0), (id, 5), (unknown, 0), (nil, 0)];
    assert_eq!(positions(name, Some(&wanted)), [(id, 0, 2, 0), (id, 5, -1, 0), refused(unknown), refused(nil)]);
    assert_eq!(positions("table-nobody", Some(&wanted[..1])), [(id, 0, -1, 0)]);
    assert_eq!(positions(name, None), [(id, 0, 2, 0)]);
}

pub(super) fn offset_delete(version: i16, clients: &mut Clients, data: &Topic) {
    let name = format!("table-forget-{version}");
    let committed = clients.owner.ask(8, &commit_request(8, &name, &[(data.name, 0, 2, "")]));
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    let partitions = [0, 5].map(|index| OffsetDeleteRequestPartition::default().with_partition_index(index));
    let forget =
        OffsetDeleteRequestTopic::default().with_name(topic_name(data.name)).with_partitions(partitions.to_vec());
    let request = OffsetDeleteRequest::default().with_group_id(group_id(&name)).with_topics(vec![forget]);
    let response = clients.owner.ask(version, &request);
    assert_eq!(response.error_code, 0);
    let codes: Vec<i16> = response.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    assert_eq!(codes, [0, code::UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(stored(8, clients, &name, None), (0, Vec::new()));
    let unknown = clients.owner.ask(version, &request);
    assert_eq!(unknown.error_code, code::GROUP_ID_NOT_FOUND, "a group of nothing is no group");
    let busy = Member::join(&mut clients.owner, &name);
    let response = clients.owner.ask(version, &request);
    let codes: Vec<i16> = response.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    let expected = (0, vec![code::GROUP_SUBSCRIBED_TO_TOPIC, code::UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!((response.error_code, codes), expected, "its member may read the topic");
    busy.leave(&mut clients.owner);
}
