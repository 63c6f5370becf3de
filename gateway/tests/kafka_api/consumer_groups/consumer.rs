//! Provides a group member that takes and gives up partitions as soon as it is told to.

use crate::requests::*;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;
use uuid::Uuid;
use waybill_test_wire::Client;

pub struct Consumer {
    group: GroupId,
    pub id: StrBytes,
    pub epoch: i32,
    /// Ascending.
    pub owned: Vec<(Uuid, i32)>,
}

pub fn join_topic(group_name: &str, id: &str, name: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id(group_name))
        .with_member_id(text(id))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic_name(name)]))
        .with_topic_partitions(Some(Vec::new()))
}

pub fn describe(client: &mut Client, version: i16, name: &str) -> DescribedGroup {
    client.ask(version, &ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(name)])).groups.remove(0)
}

/// Sends heartbeats for all members until the group is stable with this many partitions. Checks that no partition ever
/// has two owners.
pub fn settle(client: &mut Client, members: &mut [Consumer], partitions: usize) {
    eventually("a stable group", || {
        let mut owned: BTreeSet<_> = members.iter().flat_map(|member| member.owned.clone()).collect();
        assert_eq!(owned.len(), members.iter().map(|member| member.owned.len()).sum::<usize>());
        for member in &mut *members {
            owned.retain(|partition| !member.owned.contains(partition));
            assert_eq!(member.beat(client), 0);
            assert!(member.owned.iter().all(|partition| owned.insert(*partition)), "two owners");
        }
        owned.len() == partitions && describe(client, 1, members[0].group.as_str()).group_state.as_str() == "Stable"
    });
}

impl Consumer {
    pub fn join(client: &mut Client, request: ConsumerGroupHeartbeatRequest) -> Self {
        let mut response = ConsumerGroupHeartbeatResponse::default();
        eventually("the group is saved", || {
            response = client.ask(1, &request);
            response.error_code != code::COORDINATOR_LOAD_IN_PROGRESS
        });
        Self::joined(request.group_id.as_str(), response)
    }

    pub fn joined(name: &str, response: ConsumerGroupHeartbeatResponse) -> Self {
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        let id = response.member_id.clone().expect("an id");
        let mut consumer = Consumer { group: group_id(name), id, epoch: 0, owned: Vec::new() };
        consumer.take(response);
        consumer
    }

    pub fn request(&self) -> ConsumerGroupHeartbeatRequest {
        let topics = self.owned.chunk_by(|left, right| left.0 == right.0).map(|owned| {
            TopicPartitions::default()
                .with_topic_id(owned[0].0)
                .with_partitions(owned.iter().map(|(_, index)| *index).collect())
        });
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_topic_partitions(Some(topics.collect()))
    }

    pub fn beat(&mut self, client: &mut Client) -> i16 {
        let response = client.ask(1, &self.request());
        self.take(response)
    }

    pub fn take(&mut self, response: ConsumerGroupHeartbeatResponse) -> i16 {
        if response.error_code == 0 {
            self.epoch = response.member_epoch;
        }
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.owned =
                topics.flat_map(|topic| topic.partitions.iter().map(move |index| (topic.topic_id, *index))).collect();
            self.owned.sort_unstable();
        }
        response.error_code
    }

    pub fn leave(&self, client: &mut Client) {
        let left = client.ask(1, &self.request().with_member_epoch(-1));
        assert_eq!((left.error_code, left.member_epoch), (0, -1));
    }
}
