//! Acts as a member of a consumer group that is subscribed to one topic. The member stays
//! with one gateway until that fails, whichever node leads the partition.

use super::{Client, Consumed, Fetched, KafkaError, check};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, HeartbeatRequest,
    JoinGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use waybill_test_wire::requests::{EARLIEST, group_id, text, topic_name};

/// The timestamp with which ListOffsets asks for the end of the log.
const LATEST: i64 = -1;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);
/// Less than this client waits for a response, since a join is answered only when the rebalance is over.
const REBALANCE_TIMEOUT_MS: i32 = 10_000;
const SESSION_TIMEOUT_MS: i32 = 15_000;

/// How a group's members agree on their partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// They all join, and one of them assigns the partitions.
    Classic,
    /// The coordinator assigns them in its answers to heartbeats (KIP-848).
    Consumer,
}

/// Where a group without an offset begins: `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// At the log start.
    Earliest,
    /// At the end of the log, which is Kafka's default.
    Latest,
}

/// One member.
pub struct Member {
    client: Client,
    protocol: Protocol,
    reset: Reset,
    group: String,
    topic: String,
    id: StrBytes,
    membership: Option<Membership>,
    /// The next offset of each of its partitions. `None` until it has asked for the group's committed offset.
    positions: BTreeMap<i32, Option<i64>>,
    /// Counts its fetches, which go to its partitions in turn.
    fetches: usize,
}

struct Membership {
    coordinator: String,
    /// The generation, or under KIP-848 the member epoch.
    epoch: i32,
    next_heartbeat: Instant,
    /// How many partitions the topic had at the join. Only the classic protocol needs that.
    partitions: usize,
    /// Its assignment as the next heartbeat reports it. Only KIP-848 needs that.
    owned: Vec<TopicPartitions>,
}

impl Member {
    /// It joins with its first poll. Under the classic protocol, the coordinator gives it another id.
    pub fn new(client: Client, protocol: Protocol, reset: Reset, group: &str, id: &str, topic: &str) -> Self {
        Member {
            client,
            protocol,
            reset,
            group: group.into(),
            topic: topic.into(),
            id: text(if protocol == Protocol::Classic { "" } else { id }),
            membership: None,
            positions: BTreeMap::new(),
            fetches: 0,
        }
    }

    /// Joins the group or sends a heartbeat, if that is due. After a failure it joins again.
    pub async fn keep_membership(&mut self) -> Result<(), KafkaError> {
        if self.membership.as_ref().is_some_and(|membership| Instant::now() < membership.next_heartbeat) {
            return Ok(());
        }
        let renewed = match (self.protocol, self.membership.take()) {
            (Protocol::Classic, None) => self.join().await,
            (Protocol::Classic, Some(membership)) => self.heartbeat(membership).await,
            (Protocol::Consumer, membership) => self.reconcile(membership).await,
        };
        if renewed.is_err() {
            self.restart();
        }
        renewed.map(|membership| self.membership = Some(membership))
    }

    /// Forgets its positions, as a process that starts again does, and goes to the next gateway.
    pub fn restart(&mut self) {
        self.membership = None;
        self.positions.clear();
        self.client.turn += 1;
    }

    /// One fetch of the next of its partitions. Returns each record with its partition.
    pub async fn poll(&mut self) -> Result<Vec<(i32, Consumed)>, KafkaError> {
        self.fetches += 1;
        let next = self.positions.iter().nth(self.fetches % self.positions.len().max(1));
        let Some((&partition, &position)) = next else { return Ok(Vec::new()) };
        let fetched = self.fetch(partition, position).await.inspect_err(|_| self.client.turn += 1)?;
        self.positions.insert(partition, Some(fetched.next_offset));
        Ok(fetched.records.into_iter().map(|record| (partition, record)).collect())
    }

    /// The next offset of each partition that it has fetched from.
    pub fn positions(&self) -> Vec<(i32, i64)> {
        self.positions.iter().filter_map(|(index, position)| Some((*index, (*position)?))).collect()
    }

    /// One attempt to commit all that it has polled.
    pub async fn commit(&mut self) -> Result<(), KafkaError> {
        let partitions = Vec::from_iter(self.positions.iter().filter_map(|(index, position)| {
            Some(
                OffsetCommitRequestPartition::default()
                    .with_partition_index(*index)
                    .with_committed_offset((*position)?),
            )
        }));
        let Some(membership) = self.membership.as_ref().filter(|_| !partitions.is_empty()) else { return Ok(()) };
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(&self.topic)).with_partitions(partitions);
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(membership.epoch)
            .with_topics(vec![topic]);
        let response = self.client.ask(&membership.coordinator, 9, &request).await?;
        response.topics[0].partitions.iter().try_for_each(|partition| check(partition.error_code))
    }

    async fn fetch(&mut self, partition: i32, position: Option<i64>) -> Result<Fetched, KafkaError> {
        let next_offset = match position {
            Some(offset) => offset,
            None => match self.client.try_committed(&self.group, &self.topic, partition).await? {
                Some(offset) => offset,
                None => {
                    let timestamp = if self.reset == Reset::Latest { LATEST } else { EARLIEST };
                    self.client.offset_at(&self.topic, partition, timestamp).await?
                }
            },
        };
        let mut fetched = Fetched { next_offset, ..Fetched::default() };
        self.client.read_once(&self.topic, partition, &mut fetched).await.map(|()| fetched)
    }

    async fn join(&mut self) -> Result<Membership, KafkaError> {
        let coordinator = self.client.coordinator(&self.group, 0).await?;
        let partitions = self.count_partitions().await?;
        let subscription = ConsumerProtocolSubscription::default().with_topics(vec![text(&self.topic)]);
        let assignor = JoinGroupRequestProtocol::default().with_name(text("roundrobin"));
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![assignor.with_metadata(versioned(&subscription))]);
        let joined = self.client.ask(&coordinator, 5, &request).await?;
        match check(joined.error_code) {
            Ok(()) | Err(KafkaError::Refused(ResponseError::MemberIdRequired)) => self.id = joined.member_id,
            Err(KafkaError::Refused(ResponseError::UnknownMemberId)) => self.id = text(""),
            Err(_) => {}
        }
        check(joined.error_code)?;

        // Only the leader is told the members.
        let assignments = joined.members.iter().enumerate().map(|(place, member)| {
            let own = (0..partitions as i32).skip(place).step_by(joined.members.len()).collect();
            let topic = TopicPartition::default().with_topic(topic_name(&self.topic)).with_partitions(own);
            let assignment = versioned(&ConsumerProtocolAssignment::default().with_assigned_partitions(vec![topic]));
            SyncGroupRequestAssignment::default().with_member_id(member.member_id.clone()).with_assignment(assignment)
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id(joined.generation_id)
            .with_assignments(assignments.collect());
        let mut synced = self.client.ask(&coordinator, 3, &request).await?;
        check(synced.error_code)?;
        let version = synced.assignment.get_i16();
        let assignment =
            ConsumerProtocolAssignment::decode(&mut synced.assignment, version).expect("the leader's bytes");
        self.assign(assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions));
        let next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        Ok(Membership { coordinator, epoch: joined.generation_id, next_heartbeat, partitions, owned: Vec::new() })
    }

    async fn heartbeat(&mut self, membership: Membership) -> Result<Membership, KafkaError> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id(membership.epoch);
        check(self.client.ask(&membership.coordinator, 3, &request).await?.error_code)?;
        if self.count_partitions().await? != membership.partitions {
            return self.join().await;
        }
        Ok(Membership { next_heartbeat: Instant::now() + HEARTBEAT_INTERVAL, ..membership })
    }

    /// A heartbeat of KIP-848, which also joins. A changed assignment is acknowledged with the next poll.
    async fn reconcile(&mut self, membership: Option<Membership>) -> Result<Membership, KafkaError> {
        let (coordinator, epoch, mut owned) = match membership {
            Some(Membership { coordinator, epoch, owned, .. }) => (coordinator, epoch, owned),
            None => (self.client.coordinator(&self.group, 0).await?, 0, Vec::new()),
        };
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(vec![topic_name(&self.topic)]))
            .with_topic_partitions(Some(owned.clone()));
        let told = self.client.ask(&coordinator, 1, &request).await?;
        check(told.error_code)?;
        let mut next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        if let Some(assignment) = told.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let assigned = Vec::from_iter(
                topics.map(|it| TopicPartitions::default().with_topic_id(it.topic_id).with_partitions(it.partitions)),
            );
            if assigned != owned {
                next_heartbeat = Instant::now();
            }
            owned = assigned;
            self.assign(owned.iter().flat_map(|topic| topic.partitions.clone()));
        }
        Ok(Membership { coordinator, epoch: told.member_epoch, next_heartbeat, partitions: 0, owned })
    }

    /// Keeps its positions in the partitions that it had already.
    fn assign(&mut self, partitions: impl Iterator<Item = i32>) {
        self.positions = partitions.map(|index| (index, self.positions.get(&index).copied().flatten())).collect();
    }

    /// A topic that its organisation may not read has no partitions.
    async fn count_partitions(&mut self) -> Result<usize, KafkaError> {
        Ok(self.client.metadata(Some(&self.topic)).await?.topics[0].partitions.len())
    }

    fn group_id(&self) -> GroupId {
        group_id(&self.group)
    }
}

/// A subscription or an assignment of the classic protocol, behind its version.
fn versioned(message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    message.encode(&mut bytes, 0).expect("a message of version 0");
    bytes.freeze()
}
