//! Creates, changes and deletes topics, as an admin client does.

use super::{BROKER_TIMEOUT_MS, Client, KafkaError, check, retrying};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{BrokerId, CreatePartitionsRequest, DeleteTopicsRequest, DescribeConfigsRequest};
use waybill_test_wire::requests::{
    ConfigResource, config, creatable, create_request, delete_records_request, enlarged, set_configs_request, text,
    topic_name,
};

/// A topic that is to be created.
#[derive(Clone, Debug)]
pub struct NewTopic(CreatableTopic);

impl NewTopic {
    /// The network chooses its replicas.
    pub fn new(name: &str, partitions: i32, settings: &[(&str, &str)]) -> Self {
        let configs = settings.iter().map(|(name, value)| config(name, value));
        NewTopic(creatable(name).with_num_partitions(partitions).with_configs(configs.collect()))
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
        let request = create_request(vec![topic.0]).with_timeout_ms(BROKER_TIMEOUT_MS);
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
        let request = CreatePartitionsRequest::default().with_topics(vec![enlarged(topic, partitions)]);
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
        self.alter(ConfigResource::Topic, topic, settings).await
    }

    /// The same for a group.
    pub async fn alter_group(&mut self, group: &str, settings: &[(String, String)]) -> Result<(), KafkaError> {
        self.alter(ConfigResource::Group, group, settings).await
    }

    async fn alter(
        &mut self,
        kind: ConfigResource,
        name: &str,
        settings: &[(String, String)],
    ) -> Result<(), KafkaError> {
        let request = set_configs_request(kind, name, settings);
        retrying!(self, async { check(self.ask_any(1, &request).await?.responses[0].error_code) })
    }

    /// One attempt to learn a topic's setting.
    pub async fn try_describe_setting(&mut self, topic: &str, name: &str) -> Result<Option<String>, KafkaError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(ConfigResource::Topic as i8)
            .with_resource_name(text(topic));
        let resource = resource.with_configuration_keys(Some(vec![text(name)]));
        let response = self.ask_any(4, &DescribeConfigsRequest::default().with_resources(vec![resource])).await?;
        let answer = &response.results[0];
        check(answer.error_code).map(|()| answer.configs.first().and_then(|it| Some(it.value.as_ref()?.to_string())))
    }

    /// One attempt to move the log start of partition 0.
    pub async fn try_delete_records(&mut self, topic: &str, before: i64) -> Result<(), KafkaError> {
        let leader = self.leader(topic, 0).await?;
        let request = delete_records_request(topic, 0, before).with_timeout_ms(BROKER_TIMEOUT_MS);
        check(self.ask(&leader, 2, &request).await?.topics[0].partitions[0].error_code)
    }
}
