//! What an admin client does to topics.

use super::{BROKER_TIMEOUT_MS, Client, KafkaError, check, retrying, text, topic_name};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};

const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;

/// A topic that is to be created.
#[derive(Clone, Debug)]
pub struct NewTopic(CreatableTopic);

impl NewTopic {
    /// The network chooses its replicas.
    pub fn new(name: &str, partitions: i32, settings: &[(&str, &str)]) -> Self {
        let setting = |(name, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(partitions);
        NewTopic(topic.with_replication_factor(-1).with_configs(settings.iter().map(setting).collect()))
    }

    /// With these nodes as the replicas of each partition.
    pub fn on(self, replicas: Vec<Vec<i32>>) -> Self {
        let assignment = |(partition, nodes): (i32, Vec<i32>)| {
            let nodes = nodes.into_iter().map(BrokerId).collect();
            CreatableReplicaAssignment::default().with_partition_index(partition).with_broker_ids(nodes)
        };
        NewTopic(self.0.with_num_partitions(-1).with_assignments((0..).zip(replicas).map(assignment).collect()))
    }
}

impl Client {
    pub async fn create_topic(&mut self, topic: NewTopic) -> Result<(), KafkaError> {
        let request = CreateTopicsRequest::default().with_topics(vec![topic.0]).with_timeout_ms(BROKER_TIMEOUT_MS);
        let mut attempts = 0;
        let created = retrying!(self, async {
            attempts += 1;
            check(self.ask_any(5, &request).await?.topics[0].error_code)
        });
        match created {
            Err(KafkaError::Refused(ResponseError::TopicAlreadyExists)) if attempts > 1 => Ok(()),
            created => created,
        }
    }

    /// Succeeds once the topic is unknown.
    pub async fn delete_topic(&mut self, topic: &str) -> Result<(), KafkaError> {
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![topic_name(topic)]).with_timeout_ms(BROKER_TIMEOUT_MS);
        retrying!(self, async {
            match check(self.ask_any(4, &request).await?.responses[0].error_code) {
                Err(KafkaError::Refused(ResponseError::UnknownTopicOrPartition)) => Ok(()),
                deleted => deleted,
            }
        })
    }

    /// Succeeds once the topic has so many partitions.
    pub async fn grow_topic(&mut self, topic: &str, partitions: i32) -> Result<(), KafkaError> {
        let grown = CreatePartitionsTopic::default().with_name(topic_name(topic)).with_count(partitions);
        let request = CreatePartitionsRequest::default().with_topics(vec![grown.with_assignments(None)]);
        let request = request.with_timeout_ms(BROKER_TIMEOUT_MS);
        retrying!(self, async {
            match check(self.ask_any(2, &request).await?.results[0].error_code) {
                // An earlier attempt has taken effect. If that is not the reason, writers and the verdict notice.
                Err(KafkaError::Refused(ResponseError::InvalidPartitions)) => Ok(()),
                grown => grown,
            }
        })
    }

    /// Sets these, and keeps the topic's other settings.
    pub async fn alter_topic(&mut self, topic: &str, settings: &[(String, String)]) -> Result<(), KafkaError> {
        self.alter(TOPIC_RESOURCE, topic, settings).await
    }

    /// The same for a group.
    pub async fn alter_group(&mut self, group: &str, settings: &[(String, String)]) -> Result<(), KafkaError> {
        self.alter(GROUP_RESOURCE, group, settings).await
    }

    async fn alter(&mut self, kind: i8, name: &str, settings: &[(String, String)]) -> Result<(), KafkaError> {
        let setting = |(name, value): &(String, String)| {
            AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)))
        };
        let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
        let resource = resource.with_configs(settings.iter().map(setting).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        retrying!(self, async { check(self.ask_any(1, &request).await?.responses[0].error_code) })
    }

    /// One attempt to learn a topic's setting.
    pub async fn try_describe_setting(&mut self, topic: &str, name: &str) -> Result<Option<String>, KafkaError> {
        let resource =
            DescribeConfigsResource::default().with_resource_type(TOPIC_RESOURCE).with_resource_name(text(topic));
        let resource = resource.with_configuration_keys(Some(vec![text(name)]));
        let response = self.ask_any(4, &DescribeConfigsRequest::default().with_resources(vec![resource])).await?;
        let answer = &response.results[0];
        check(answer.error_code).map(|()| answer.configs.first().and_then(|it| Some(it.value.as_ref()?.to_string())))
    }

    /// One attempt to move the log start of partition 0.
    pub async fn try_delete_records(&mut self, topic: &str, before: i64) -> Result<(), KafkaError> {
        let leader = self.leader(topic, 0).await?;
        let partitions = vec![DeleteRecordsPartition::default().with_offset(before)];
        let topic = DeleteRecordsTopic::default().with_name(topic_name(topic)).with_partitions(partitions);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(BROKER_TIMEOUT_MS);
        check(self.ask(&leader, 2, &request).await?.topics[0].partitions[0].error_code)
    }
}
