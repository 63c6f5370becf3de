//! Acts as a member of a share group (KIP-932). librdkafka's Rust client has no such member, so this one sends Kafka's
//! requests with the raw client.
//!
//! Its calls return errors and do not panic, because the checker kills the nodes that it talks to.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use waybill_test_wire::Client;
use waybill_test_wire::requests::{ConfigResource, set_configs_request};

/// A request fails after this long, so that the caller can leave a node that hangs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// A share group that reads one topic.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// The group's id.
    pub id: &'static str,
    /// The topic, as the group's organisation calls it.
    pub topic: &'static str,
    /// How many partitions the topic has.
    pub partition_count: i32,
}

/// A member with a share session at one gateway. After an error the session is unusable, and the member must join
/// again.
#[derive(Debug)]
pub struct Member {
    group: GroupId,
    id: StrBytes,
    gateway: Client,
    session_epoch: i32,
    topic: FetchTopic,
}

/// What a member says of records that it has fetched. The numbers are those of Kafka's protocol.
#[derive(Clone, Copy, Debug)]
pub enum Acknowledgement {
    /// The records are processed.
    Accept = 1,
    /// The records are to be delivered again.
    Release = 2,
    /// The records cannot be processed, and are not to be delivered again.
    Reject = 3,
}

impl Group {
    /// Sets some of the group's settings, as `kafka-configs.sh` does.
    pub fn configure(self, broker: &str, settings: &[(&'static str, &'static str)]) -> io::Result<()> {
        let request = set_configs_request(ConfigResource::Group, self.id, settings);
        check(connect(broker)?.try_ask(1, &request)?.responses[0].error_code)
    }

    /// Joins the group. This fails until the coordinator assigns the topic.
    ///
    /// The member fetches from all partitions, whichever it was assigned, so that it needs no further heartbeat.
    pub fn join(self, broker: &str, member_id: &str) -> io::Result<Member> {
        let group = GroupId(self.id.into());
        let id = StrBytes::from(member_id.to_owned());
        let mut gateway = connect(broker)?;
        let coordinator = gateway.try_ask(3, &FindCoordinatorRequest::default().with_key(self.id.into()))?;
        check(coordinator.error_code)?;

        let heartbeat = ShareGroupHeartbeatRequest::default()
            .with_group_id(group.clone())
            .with_member_id(id.clone())
            .with_subscribed_topic_names(Some(vec![TopicName(self.topic.into())]));
        let response = connect(&format!("{}:{}", coordinator.host, coordinator.port))?.try_ask(1, &heartbeat)?;
        let assigned = response.assignment.and_then(|mut it| it.topic_partitions.pop());
        let assigned = assigned.ok_or(io::ErrorKind::NotFound)?;

        let partitions = (0..self.partition_count).map(|index| FetchPartition::default().with_partition_index(index));
        let topic = FetchTopic::default().with_topic_id(assigned.topic_id).with_partitions(partitions.collect());
        Ok(Member { group, id, gateway, session_epoch: 0, topic })
    }
}

impl Member {
    /// Fetches once, and waits up to a second for records. Each partition has an error code of its own: see [`check`].
    pub fn fetch(&mut self, records_max: i32) -> io::Result<Vec<PartitionData>> {
        let request = ShareFetchRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.id.clone()))
            .with_share_session_epoch(self.next_epoch())
            .with_max_wait_ms(1_000)
            .with_max_records(records_max)
            .with_topics(vec![self.topic.clone()]);
        let response = self.gateway.try_ask(2, &request)?;
        check(response.error_code)?;
        Ok(response.responses.into_iter().flat_map(|topic| topic.partitions).collect())
    }

    /// Acknowledges these ranges of a partition's offsets, and waits for the confirmation.
    pub fn acknowledge(
        &mut self,
        partition: i32,
        ranges: impl IntoIterator<Item = RangeInclusive<i64>>,
        acknowledgement: Acknowledgement,
    ) -> io::Result<()> {
        let batches = ranges.into_iter().map(|offsets| {
            AcknowledgementBatch::default()
                .with_first_offset(*offsets.start())
                .with_last_offset(*offsets.end())
                .with_acknowledge_types(vec![acknowledgement as i8])
        });
        let partition = AcknowledgePartition::default()
            .with_partition_index(partition)
            .with_acknowledgement_batches(batches.collect());
        let topic = AcknowledgeTopic::default().with_topic_id(self.topic.topic_id).with_partitions(vec![partition]);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.id.clone()))
            .with_share_session_epoch(self.next_epoch())
            .with_topics(vec![topic]);
        let response = self.gateway.try_ask(2, &request)?;
        check(response.error_code)?;
        check(response.responses[0].partitions[0].error_code)
    }

    fn next_epoch(&mut self) -> i32 {
        self.session_epoch += 1;
        self.session_epoch - 1
    }
}

/// Turns one of Kafka's error codes into an error, unless it is 0.
pub fn check(code: i16) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::other(format!("error code {code}"))) }
}

fn connect(broker: &str) -> io::Result<Client> {
    Ok(Client::try_connect(broker)?.with_time_limit(RESPONSE_TIMEOUT))
}
