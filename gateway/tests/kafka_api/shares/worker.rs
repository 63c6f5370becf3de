//! Provides a member of a share group, with its own connection and share session.

use crate::requests::*;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
    share_acknowledge_request as acknowledging, share_fetch_request as fetching,
};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use uuid::Uuid;
use waybill_test_wire::Client;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// Offsets, and their delivery count.
pub type Acquired = Vec<(RangeInclusive<i64>, i16)>;

/// It reads partition 0 of one topic.
pub struct Worker {
    pub client: Client,
    pub version: i16,
    pub topic_id: Uuid,
    group: String,
    id: String,
    session_epoch: i32,
}

pub fn join_request(group_name: &str, id: &str, name: &str) -> ShareGroupHeartbeatRequest {
    let request = ShareGroupHeartbeatRequest::default().with_group_id(group_id(group_name)).with_member_id(text(id));
    request.with_subscribed_topic_names(Some(vec![topic_name(name)]))
}

/// A group's start offset and lag in partition 0.
pub fn position(client: &mut Client, version: i16, group_name: &str, name: &str) -> (i64, i64) {
    let wanted =
        DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)).with_partitions(vec![0]);
    let wanted = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group_id(group_name))
        .with_topics(Some(vec![wanted]));
    let response = client.ask(version, &DescribeShareGroupOffsetsRequest::default().with_groups(vec![wanted]));
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.start_offset, partition.lag)
}

pub fn acquired(partition: &PartitionData) -> Acquired {
    partition.acquired_records.iter().map(|it| (it.first_offset..=it.last_offset, it.delivery_count)).collect()
}

impl Worker {
    /// Joins a group that is named like the topic, and reads from its start.
    pub fn join(gateway: SocketAddr, id: &str, name: &str) -> Self {
        let mut client = Client::connect(gateway);
        wait_until_known(&mut client, name);
        set_group_config(&mut client, name, "share.auto.offset.reset", "earliest");
        Worker::join_with(client, name, id, name)
    }

    pub fn join_with(mut client: Client, group_name: &str, id: &str, name: &str) -> Self {
        let told = client.ask(1, &join_request(group_name, id, name));
        assert_eq!(told.error_code, 0, "{told:?}");
        let topic_id = told.assignment.expect("an assignment").topic_partitions[0].topic_id;
        Worker { client, version: 2, topic_id, group: group_name.into(), id: id.into(), session_epoch: 0 }
    }

    pub fn leave(&mut self) {
        let request = join_request(&self.group, &self.id, "").with_subscribed_topic_names(None).with_member_epoch(-1);
        assert_eq!(self.client.ask(1, &request).error_code, 0);
    }

    /// The session's next fetch. It waits for no records.
    pub fn fetch_request(&mut self, records_max: i32, acknowledged: &[(RangeInclusive<i64>, i8)]) -> ShareFetchRequest {
        let batches = acknowledged.iter().map(|(offsets, outcome)| {
            let batch = fetching::AcknowledgementBatch::default().with_acknowledge_types(vec![*outcome]);
            batch.with_first_offset(*offsets.start()).with_last_offset(*offsets.end())
        });
        let partition = fetching::FetchPartition::default().with_acknowledgement_batches(batches.collect());
        ShareFetchRequest::default()
            .with_group_id(Some(group_id(&self.group)))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(self.next_epoch())
            .with_max_records(records_max)
            .with_topics(vec![
                fetching::FetchTopic::default().with_topic_id(self.topic_id).with_partitions(vec![partition]),
            ])
    }

    pub fn ask(&mut self, request: &ShareFetchRequest) -> PartitionData {
        let response = self.client.ask(self.version, request);
        assert_eq!(response.error_code, 0, "{response:?}");
        response.responses.first().map(|topic| topic.partitions[0].clone()).unwrap_or_default()
    }

    /// One fetch that does not wait.
    pub fn poll(&mut self) -> PartitionData {
        let request = self.fetch_request(500, &[]);
        self.ask(&request)
    }

    /// Fetches until there are records.
    pub fn fetch_whole(&mut self, records_max: i32) -> PartitionData {
        let mut found = PartitionData::default();
        eventually("records are acquired", || {
            let request = self.fetch_request(records_max, &[]).with_max_wait_ms(1000);
            found = self.ask(&request);
            !found.acquired_records.is_empty()
        });
        found
    }

    pub fn fetch(&mut self, records_max: i32) -> Acquired {
        acquired(&self.fetch_whole(records_max))
    }

    pub fn acknowledge_request(&mut self, acknowledged: &[(RangeInclusive<i64>, i8)]) -> ShareAcknowledgeRequest {
        let batches = acknowledged.iter().map(|(offsets, outcome)| {
            let batch = acknowledging::AcknowledgementBatch::default().with_acknowledge_types(vec![*outcome]);
            batch.with_first_offset(*offsets.start()).with_last_offset(*offsets.end())
        });
        let partition = acknowledging::AcknowledgePartition::default().with_acknowledgement_batches(batches.collect());
        let topic =
            acknowledging::AcknowledgeTopic::default().with_topic_id(self.topic_id).with_partitions(vec![partition]);
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(group_id(&self.group)))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(self.next_epoch())
            .with_is_renew_ack(self.version >= 2 && acknowledged.iter().any(|(_, outcome)| *outcome == RENEW))
            .with_topics(vec![topic])
    }

    /// Returns the partition's error code.
    pub fn acknowledge(&mut self, acknowledged: &[(RangeInclusive<i64>, i8)]) -> i16 {
        let request = self.acknowledge_request(acknowledged);
        let response = self.client.ask(self.version, &request);
        assert_eq!(response.error_code, 0, "{response:?}");
        response.responses[0].partitions[0].error_code
    }

    pub fn position(&mut self, name: &str) -> (i64, i64) {
        position(&mut self.client, 1, &self.group, name)
    }

    fn next_epoch(&mut self) -> i32 {
        self.session_epoch += 1;
        self.session_epoch - 1
    }
}
