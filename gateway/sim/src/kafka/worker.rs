//! Acts as a member of a share group that is subscribed to one topic. The member stays with one gateway until that
//! fails, whichever node leads the partition.

use super::{Client, Consumed, KafkaError, check, retrying};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest};
use std::time::Duration;
use tokio::time::Instant;
use waybill_test_wire::batches;
use waybill_test_wire::requests::{group_id, text, topic_name};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// What a member says of a record, with Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is processed.
    Accept = 1,
    /// It is to be delivered again.
    Release = 2,
    /// The member needs more time.
    Renew = 4,
}

/// A record that a member has acquired.
#[derive(Clone, Debug)]
pub struct Delivered {
    /// Its partition.
    pub partition: i32,
    /// The record.
    pub record: Consumed,
    /// 1 for the first delivery.
    pub count: i16,
}

/// One member.
pub struct Worker {
    client: Client,
    group: String,
    topic: String,
    id: String,
    /// What to set whenever it joins, since a restore may have lost the group's settings.
    settings: Vec<(String, String)>,
    /// Its epoch, and when it was told that.
    member: Option<(i32, Instant)>,
    assigned: Vec<FetchTopic>,
    session_epoch: i32,
}

impl Worker {
    /// It joins with its first fetch.
    pub fn new(client: Client, group: &str, id: &str, topic: &str, settings: &[(&str, &str)]) -> Self {
        let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Worker {
            client,
            group: group.into(),
            topic: topic.into(),
            id: id.into(),
            settings,
            member: None,
            assigned: Vec::new(),
            session_epoch: 0,
        }
    }

    /// One attempt, after a heartbeat if that is due.
    pub async fn fetch(&mut self, records_max: i32) -> Result<Vec<Delivered>, KafkaError> {
        if self.member.is_none_or(|(_, at)| at.elapsed() >= HEARTBEAT_INTERVAL) || self.assigned.is_empty() {
            self.heartbeat().await?;
        }
        let request = ShareFetchRequest::default()
            .with_group_id(Some(group_id(&self.group)))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(self.session_epoch)
            .with_max_wait_ms(2_000)
            .with_max_records(records_max)
            .with_topics(self.assigned.clone());
        let response = self.client.ask_any(2, &request).await;
        let response = self.in_session(response.and_then(|it| check(it.error_code).map(|()| it)))?;
        let mut delivered = Vec::new();
        let mut error = Ok(());
        for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            error = error.and(check(partition.error_code));
            let batches = partition.records.iter().flat_map(batches::split);
            let records: Vec<_> = batches.flat_map(|batch| batch.records()).collect();
            for acquired in partition.acquired_records {
                for offset in acquired.first_offset..=acquired.last_offset {
                    let record = records.iter().find(|record| record.offset == offset).expect("no gap is acquired");
                    let partition = partition.partition_index;
                    let count = acquired.delivery_count;
                    delivered.push(Delivered { partition, record: record.clone().into(), count });
                }
            }
        }
        if delivered.is_empty() { error.map(|()| delivered) } else { Ok(delivered) }
    }

    /// One attempt for records of one partition.
    pub async fn acknowledge(&mut self, partition: i32, verdicts: &[(i64, Verdict)]) -> Result<(), KafkaError> {
        let batches = verdicts.iter().map(|(offset, verdict)| {
            let batch = AcknowledgementBatch::default().with_first_offset(*offset).with_last_offset(*offset);
            batch.with_acknowledge_types(vec![*verdict as i8])
        });
        let partition = AcknowledgePartition::default()
            .with_partition_index(partition)
            .with_acknowledgement_batches(batches.collect());
        let topic =
            AcknowledgeTopic::default().with_topic_id(self.assigned[0].topic_id).with_partitions(vec![partition]);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(group_id(&self.group)))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(self.session_epoch)
            .with_is_renew_ack(verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Renew))
            .with_topics(vec![topic]);
        let response = self.client.ask_any(2, &request).await;
        check(
            self.in_session(response.and_then(|it| check(it.error_code).map(|()| it)))?.responses[0].partitions[0]
                .error_code,
        )
    }

    /// The machine of the group's coordinator, with its port.
    pub async fn coordinator(&mut self) -> Result<String, KafkaError> {
        retrying!(&mut self.client, self.client.coordinator(&self.group, 0))
    }

    async fn heartbeat(&mut self) -> Result<(), KafkaError> {
        let member = self.member.take();
        if member.is_none() {
            self.client.alter_group(&self.group, &self.settings).await?;
        }
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(group_id(&self.group))
            .with_member_id(text(&self.id))
            .with_member_epoch(member.map_or(0, |(epoch, _)| epoch))
            .with_subscribed_topic_names(Some(vec![topic_name(&self.topic)]));
        let coordinator = self.coordinator().await?;
        let told = self.client.ask(&coordinator, 1, &request).await?;
        check(told.error_code)?;
        self.member = Some((told.member_epoch, Instant::now()));
        let topics = told.assignment.into_iter().flat_map(|it| it.topic_partitions).map(|topic| {
            let partitions =
                topic.partitions.iter().map(|index| FetchPartition::default().with_partition_index(*index));
            FetchTopic::default().with_topic_id(topic.topic_id).with_partitions(partitions.collect())
        });
        self.assigned = topics.collect();
        if self.assigned.is_empty() { Err(KafkaError::Refused(ResponseError::UnknownTopicOrPartition)) } else { Ok(()) }
    }

    /// After a failure, the member joins again and begins a session at the next gateway.
    fn in_session<T>(&mut self, response: Result<T, KafkaError>) -> Result<T, KafkaError> {
        self.session_epoch += 1;
        if response.is_err() {
            self.member = None;
            self.session_epoch = 0;
            self.client.turn += 1;
        }
        response
    }
}
