//! Builds the requests that many tests need. A test changes further fields with kafka-protocol's `with_` methods.

use bytes::Bytes;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteRecordsRequest, FetchRequest, GroupId, IncrementalAlterConfigsRequest,
    ListOffsetsRequest, MetadataRequest, ProduceRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;

/// The timestamp with which ListOffsets asks for the log start offset.
pub const EARLIEST: i64 = -2;

/// The isolation level of a Fetch that returns only committed records.
pub const READ_COMMITTED: i8 = 1;

/// The kinds of resources that have settings, with Kafka's numbers for them.
#[derive(Clone, Copy, Debug)]
pub enum ConfigResource {
    /// A topic.
    Topic = 2,
    /// A consumer group or a share group.
    Group = 32,
}

/// Copies a string into kafka-protocol's type for strings.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Copies a string into kafka-protocol's type for a topic's name.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Copies a string into kafka-protocol's type for a group's id.
pub fn group_id(id: &str) -> GroupId {
    GroupId(text(id))
}

/// Asks for one topic's metadata. By default the request lets the broker create the topic.
pub fn metadata_request(topic: &str) -> MetadataRequest {
    MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name(topic)))]))
}

/// Sends records to one partition, with `acks=all`.
pub fn produce_request(topic: &str, partition: i32, records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_index(partition).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

/// Names a partition for [`fetch_request`], and asks for up to 1 MiB from this offset on.
pub fn fetch_partition(partition: i32, offset: i64) -> FetchPartition {
    FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(1 << 20)
}

/// Fetches partitions of one topic as a consumer does, but does not wait for records.
pub fn fetch_request(topic: &str, partitions: Vec<FetchPartition>) -> FetchRequest {
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(0)
        .with_min_bytes(1)
        .with_max_bytes(50 << 20)
        .with_topics(vec![FetchTopic::default().with_topic(topic_name(topic)).with_partitions(partitions)])
}

/// Asks for the first offset at or after a timestamp, or for a special offset such as [`EARLIEST`].
pub fn list_offsets_request(topic: &str, partition: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic])
}

/// Deletes a partition's records before this offset.
pub fn delete_records_request(topic: &str, partition: i32, offset: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
    DeleteRecordsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic])
}

/// Describes a new topic with one partition, whose replicas the broker chooses.
pub fn creatable(topic: &str) -> CreatableTopic {
    CreatableTopic::default().with_name(topic_name(topic)).with_num_partitions(1).with_replication_factor(-1)
}

/// Describes one setting of a new topic.
pub fn config(name: &str, value: &str) -> CreatableTopicConfig {
    CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
}

/// Creates these topics.
pub fn create_request(topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(120_000)
}

/// Describes a topic that CreatePartitions is to grow to `count` partitions in all.
pub fn enlarged(topic: &str, count: i32) -> CreatePartitionsTopic {
    CreatePartitionsTopic::default().with_name(topic_name(topic)).with_count(count).with_assignments(None)
}

/// Changes these settings of a topic or a group, and keeps its other settings.
pub fn set_configs_request(
    kind: ConfigResource,
    name: &str,
    settings: &[(impl AsRef<str>, impl AsRef<str>)],
) -> IncrementalAlterConfigsRequest {
    let configs = settings.iter().map(|(setting, value)| {
        AlterableConfig::default().with_name(text(setting.as_ref())).with_value(Some(text(value.as_ref())))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind as i8)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}
