//! This module serves members of the classic protocol in a group of the consumer protocol.
//!
//! It also converts between the two kinds of group. A classic member sees its epoch as the generation, and is never the
//! leader. JoinGroup moves it one step towards its target, SyncGroup returns the result, and Heartbeat asks it to
//! rejoin when another step is due.

use super::{Catalog, Classic, ConsumerGroup, ConsumerHeartbeat, Held, Interest, JOINING, Member, Partitions, State};
use crate::group::{
    CONSUMER, Description, GroupMetadata, Identity, Join, JoinRefusal, Joined, Leave, Left, Limits, MemberDescription,
    MemberMetadata, Protocol, Synced, make_member_id,
};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName};
use kafka_protocol::protocol::Encodable;
use std::collections::BTreeSet;
use waybill_protocol::error::GroupError;
use waybill_protocol::wire::request::{consumer_assignment, consumer_subscription};
use waybill_types::LedgerId;

impl ConsumerGroup {
    /// Converts a classic group's last completed generation, continuing after `generation`. `None` if its members are
    /// not consumers.
    pub fn upgrade(
        limits: Limits,
        now_ms: u64,
        classic: GroupMetadata,
        generation: i32,
        catalog: &dyn Catalog,
    ) -> Option<Self> {
        let mut state = State { assignment_epoch: generation, ..State::default() };
        let mut held = Held::new();
        for member in classic.members {
            let (names, owned) = subscribed(classic.protocol_type.as_deref()?, &member.protocols, catalog)?;
            let assignment = if member.assignment.is_empty() {
                Default::default()
            } else {
                consumer_assignment(&member.assignment)?
            };
            let mut assigned =
                by_id(assignment.assigned_partitions.iter().map(|of| (&of.topic, &of.partitions)), catalog);
            assigned.retain(|partition| held.insert(*partition));
            let converted = Member {
                instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                epoch: classic.generation,
                target: assigned.clone(),
                assigned,
                revoking: owned,
                classic: Some(Classic::new(classic.protocol.clone()?, member.protocols)),
                subscription: state
                    .subscriptions
                    .number_of(Interest { names, pattern: None }, limits.member_bytes_max)?,
                session_timeout_ms: member.session_timeout_ms,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                ..Member::default()
            };
            state.members.insert(member.member_id, converted);
        }
        // A cooperative member may still be reading partitions that the leader has revoked and not yet reassigned.
        state.members.values_mut().for_each(|member| member.revoking.retain(|partition| held.insert(*partition)));
        state.subscriptions.refresh(now_ms, catalog);
        let mut group = ConsumerGroup::restore(limits, now_ms, state);
        group.next_epoch();
        Some(group)
    }

    /// Returns whether the group can continue [as a classic group](State::as_classic), which it can once no member of
    /// the consumer protocol is left.
    pub fn can_downgrade(&self) -> bool {
        self.state.members.values().all(|member| member.classic.is_some())
    }

    /// Handles a classic member's JoinGroup. Unlike in a classic group, the request does not wait for other members.
    pub fn join(&mut self, now_ms: u64, join: Join, catalog: &dyn Catalog) -> Result<Joined, JoinRefusal> {
        let refused = |error| JoinRefusal { error, member_id: join.member_id.clone() };
        let session_timeout_ms = self.check_join(&join).map_err(refused)?;
        let (names, owned) = subscribed(&join.protocol_type, &join.protocols, catalog)
            .ok_or_else(|| refused(GroupError::InconsistentProtocol))?;
        let member_id = if join.member_id.is_empty() { make_member_id(&join) } else { join.member_id.clone() };
        if join.member_id.is_empty() && join.instance_id.is_none() && join.requires_member_id {
            return Err(JoinRefusal { error: GroupError::MemberIdRequired, member_id });
        }
        let protocol = self
            .common_protocol(&member_id, &join.protocols)
            .ok_or_else(|| refused(GroupError::InconsistentProtocol))?;
        let beat = ConsumerHeartbeat {
            member_id: member_id.clone(),
            epoch: JOINING,
            instance_id: join.instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            session_timeout_ms,
            rebalance_timeout_ms: Some(u32::try_from(join.rebalance_timeout_ms).unwrap_or(session_timeout_ms)),
            names: Some(names),
            owned: Some(owned),
            ..ConsumerHeartbeat::default()
        };
        let told =
            self.enter(now_ms, beat, Some(Classic::new(protocol.clone(), join.protocols)), catalog).map_err(refused)?;
        Ok(Joined {
            member_id,
            generation: told.epoch,
            protocol_type: CONSUMER.into(),
            protocol,
            leader: String::new(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Handles a classic member's SyncGroup by returning its current assignment.
    pub fn sync(&self, identity: &Identity) -> Result<Synced, GroupError> {
        let (member, classic) = self.classic_member(identity)?;
        Ok(Synced {
            protocol_type: CONSUMER.into(),
            protocol: classic.protocol.clone(),
            assignment: self.state.assignment_of(member),
        })
    }

    /// Handles a classic member's Heartbeat, and asks the member to rejoin if its next step is due.
    pub fn heartbeat(&mut self, now_ms: u64, identity: &Identity) -> Result<(), GroupError> {
        self.classic_member(identity)?;
        let member = self.state.members.get_mut(&identity.member_id).ok_or(GroupError::UnknownMember)?;
        member.heard_ms = now_ms;
        let can_take_more = member.target.iter().any(|partition| !self.held.contains(partition));
        if member.epoch == self.state.epoch && member.revoking.is_empty() && !can_take_more {
            return Ok(());
        }
        member.awaited_ms.get_or_insert(now_ms);
        Err(GroupError::RebalanceInProgress)
    }

    /// Handles LeaveGroup. Administrators also use that request to remove members of either protocol.
    pub fn leave(&mut self, leave: Leave) -> Vec<Left> {
        let remove = |(member_id, instance_id): (String, Option<String>)| {
            let by_instance = self.state.with_instance(instance_id.as_deref()).filter(|_| member_id.is_empty());
            let id = by_instance.map_or(&member_id, |(id, _)| id).clone();
            let result = self.state.member(&id, instance_id.as_deref()).map(drop).inspect(|()| self.remove(&id));
            Left { member_id, instance_id, result }
        };
        leave.members.into_iter().map(remove).collect()
    }

    /// Validates a JoinGroup request, and returns its session time-out in milliseconds.
    fn check_join(&self, join: &Join) -> Result<u32, GroupError> {
        if !join.member_id.is_empty() && join.instance_id.is_some() {
            self.state.member(&join.member_id, join.instance_id.as_deref())?;
        }
        if join.protocols.iter().map(|protocol| protocol.name.len() + protocol.metadata.len()).sum::<usize>()
            > self.limits.member_bytes_max
        {
            return Err(GroupError::TooLarge);
        }
        let allowed = self.limits.session_timeout_ms_min..=self.limits.session_timeout_ms_max;
        let timeout_ms =
            u32::try_from(join.session_timeout_ms).ok().filter(|timeout_ms| allowed.contains(&u64::from(*timeout_ms)));
        timeout_ms.ok_or(GroupError::InvalidSessionTimeout)
    }

    /// Returns the first of these protocols that all other classic members support. The group needs such a protocol to
    /// become a classic group again.
    fn common_protocol(&self, member_id: &str, protocols: &[Protocol]) -> Option<String> {
        let others = || {
            self.state
                .members
                .iter()
                .filter(|(id, _)| *id != member_id)
                .filter_map(|(_, member)| member.classic.as_ref())
        };
        let is_common =
            |wanted: &&String| others().all(|classic| classic.protocols.iter().any(|(name, _)| name == *wanted));
        protocols.iter().map(|protocol| &protocol.name).find(is_common).cloned()
    }

    fn classic_member(&self, identity: &Identity) -> Result<(&Member, &Classic), GroupError> {
        let member = self.state.member(&identity.member_id, identity.instance_id.as_deref())?;
        let classic = member.classic.as_ref().ok_or(GroupError::UnknownMember)?;
        if member.epoch == identity.generation { Ok((member, classic)) } else { Err(GroupError::IllegalGeneration) }
    }
}

impl State {
    /// The group in the saved form of a classic one.
    pub fn as_classic(&self) -> GroupMetadata {
        let members = self.members.iter().map(|(id, member)| {
            let protocols = member.classic.iter().flat_map(|classic| classic.protocols.clone());
            MemberMetadata {
                member_id: id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                session_timeout_ms: member.session_timeout_ms,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                protocols: protocols.map(|(name, metadata)| Protocol { name, metadata }).collect(),
                assignment: self.assignment_of(member),
            }
        });
        GroupMetadata {
            generation: self.epoch,
            protocol_type: Some(CONSUMER.into()),
            protocol: self.members.values().find_map(|member| Some(member.classic.as_ref()?.protocol.clone())),
            leader: None,
            members: members.collect(),
            saved_ms: Some(self.saved_ms),
        }
    }

    /// The group as DescribeGroups shows it, for tools that know only classic groups.
    pub fn describe(&self) -> Description {
        let members = self.members.iter().map(|(id, member)| {
            let topics = self.topics_of(member).iter().map(|topic| topic.name.clone().into());
            MemberDescription {
                member_id: id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                metadata: in_version_0(&ConsumerProtocolSubscription::default().with_topics(topics.collect())),
                assignment: self.assignment_of(member),
            }
        });
        Description {
            state: self.name(),
            protocol_type: CONSUMER.into(),
            protocol: self.assignor().name().into(),
            members: members.collect(),
        }
    }

    fn assignment_of(&self, member: &Member) -> Bytes {
        let topics = self.by_topic(member, &member.assigned).map(|(topic, indexes)| {
            TopicPartition::default().with_topic(TopicName(topic.name.clone().into())).with_partitions(indexes)
        });
        in_version_0(&ConsumerProtocolAssignment::default().with_assigned_partitions(topics.collect()))
    }
}

impl Classic {
    fn new(protocol: String, protocols: Vec<Protocol>) -> Self {
        Classic {
            protocol,
            protocols: protocols.into_iter().map(|protocol| (protocol.name, protocol.metadata)).collect(),
        }
    }
}

/// The topics that a classic consumer subscribes to, and the partitions that it owns.
fn subscribed(
    protocol_type: &str,
    protocols: &[Protocol],
    catalog: &dyn Catalog,
) -> Option<(BTreeSet<String>, Partitions)> {
    let said = consumer_subscription(&protocols.first().filter(|_| protocol_type == CONSUMER)?.metadata)?;
    let owned = by_id(said.owned_partitions.iter().map(|of| (&of.topic, &of.partitions)), catalog);
    Some((said.topics.iter().map(ToString::to_string).collect(), owned))
}

fn by_id<'a>(named: impl Iterator<Item = (&'a TopicName, &'a Vec<i32>)>, catalog: &dyn Catalog) -> Partitions {
    let known = named.filter_map(|(name, indexes)| Some((catalog.named(name)?.id, indexes)));
    known.flat_map(|(id, indexes)| indexes.iter().map(move |index| LedgerId::new(id, *index as u32))).collect()
}

fn in_version_0(message: &impl Encodable) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(0);
    // Only a name beyond 32 KB could fail, and no topic has one.
    message.encode(&mut out, 0).map(|()| out.freeze()).unwrap_or_default()
}
