//! This module finds the topics to which the members of a classic consumer group subscribe (KIP-496).
//!
//! In a group of protocol type "consumer", each member's metadata has a known format: a version, followed by a
//! `ConsumerProtocolSubscription`.

use std::collections::HashSet;

use super::interface::{Description, GroupError, MemberDescription, Output};
use super::{Group, State};
use waybill_protocol::wire::request::{consumer_assignment, consumer_subscription};

/// The protocol type of groups that subscribe to topics.
pub const CONSUMER: &str = "consumer";

/// The topics whose committed offsets a group is using.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Subscription {
    /// Exactly these topics.
    Topics(HashSet<String>),
    /// Possibly any, because the group is rebalancing or a member's metadata is unreadable.
    Unknown,
}

impl Subscription {
    /// The union of the members' subscriptions. Only groups of protocol type "consumer" have one.
    pub fn of(group: &Description) -> Result<Self, GroupError> {
        if group.members.is_empty() {
            return Ok(Subscription::Topics(HashSet::new()));
        }
        if group.protocol_type != CONSUMER {
            return Err(GroupError::NotEmpty);
        }
        let mut all = HashSet::new();
        for member in &group.members {
            let Some(subscribed) = consumer_subscription(&member.metadata) else { return Ok(Subscription::Unknown) };
            all.extend(subscribed.topics.iter().map(ToString::to_string));
        }
        Ok(Subscription::Topics(all))
    }

    /// Whether a member may subscribe to the topic.
    pub fn may_include(&self, topic: &str) -> bool {
        match self {
            Subscription::Topics(topics) => topics.contains(topic),
            Subscription::Unknown => true,
        }
    }
}

impl Group {
    /// Starts a rebalance if members subscribe to the topic but have not been assigned all of its `partitions`. Returns
    /// `None` unless the group is stable.
    pub fn cover(&mut self, now_ms: u64, topic: &str, partitions: usize) -> Option<Vec<Output>> {
        let described = (self.state == State::Stable).then(|| self.describe())?;
        let count = |member: &MemberDescription| -> usize {
            let assigned = consumer_assignment(&member.assignment).unwrap_or_default().assigned_partitions;
            assigned.iter().filter(|it| it.topic.as_str() == topic).map(|it| it.partitions.len()).sum()
        };
        let is_subscribed = Subscription::of(&described).is_ok_and(|all| all.may_include(topic));
        if is_subscribed && described.members.iter().map(count).sum::<usize>() < partitions {
            // Make a member that already fetches from the topic the leader. A Java leader assigns from the metadata
            // that it has, and only a member that fetches is told to refresh its metadata.
            if let Some(fetching) = described.members.iter().find(|member| count(member) > 0) {
                self.leader = Some(fetching.member_id.clone());
            }
            self.rebalance(now_ms);
        }
        Some(std::mem::take(&mut self.outputs))
    }
}

#[cfg(test)]
mod tests {
    use super::super::interface::MemberDescription;
    use super::*;
    use bytes::{BufMut, Bytes, BytesMut};
    use kafka_protocol::messages::ConsumerProtocolSubscription;
    use kafka_protocol::protocol::{Encodable, StrBytes};
    use proptest::prelude::*;

    fn metadata(version: i16, topics: &[&'static str]) -> Bytes {
        let topics = topics.iter().map(|topic| StrBytes::from_static_str(topic)).collect();
        let mut out = BytesMut::new();
        out.put_i16(version);
        ConsumerProtocolSubscription::default().with_topics(topics).encode(&mut out, version).expect("encodes");
        out.freeze()
    }

    fn group(protocol_type: &str, members: &[Bytes]) -> Description {
        let member = |metadata: &Bytes| MemberDescription {
            member_id: String::new(),
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            metadata: metadata.clone(),
            assignment: Bytes::new(),
        };
        Description {
            state: "Stable",
            protocol_type: protocol_type.to_string(),
            protocol: "range".to_string(),
            members: members.iter().map(member).collect(),
        }
    }

    #[test]
    fn what_any_member_subscribes_to_is_in_use_whatever_the_version_of_its_metadata() {
        for version in 0..=3 {
            let members = [metadata(version, &["orders", "prices"]), metadata(0, &["returns"]), metadata(version, &[])];
            let subscription = Subscription::of(&group("consumer", &members)).expect("a consumer group");
            let included = ["orders", "prices", "returns", "order"].map(|topic| subscription.may_include(topic));
            assert_eq!(included, [true, true, true, false], "version {version}");
        }
    }

    #[test]
    fn a_later_version_is_read_as_far_as_it_is_known() {
        let mut later = metadata(3, &["orders"]).to_vec();
        later[1] = 9;
        later.extend(b"and more");
        let subscription = Subscription::of(&group("consumer", &[later.into()])).expect("a consumer group");
        assert_eq!(subscription, Subscription::Topics(HashSet::from(["orders".to_string()])));
    }

    #[test]
    fn a_group_without_members_uses_nothing_and_one_of_another_kind_does_not_say() {
        let nobody = Subscription::of(&group("connect", &[])).expect("no members");
        assert!(!nobody.may_include("orders"));
        assert_eq!(Subscription::of(&group("connect", &[metadata(0, &[])])), Err(GroupError::NotEmpty));
    }

    #[test]
    fn where_a_member_cannot_be_read_any_topic_may_be_in_use() {
        // Seven bytes that claim two thousand million topics.
        let bomb = Bytes::from_static(&[0, 0, 0x7f, 0xff, 0xff, 0xff, 0]);
        let negative = Bytes::from_static(&[0, 0, 0xff, 0xff, 0xff, 0xff]);
        for unreadable in [Bytes::new(), Bytes::from_static(b"subscription"), bomb, negative] {
            let members = [metadata(0, &["orders"]), unreadable];
            assert_eq!(Subscription::of(&group("consumer", &members)), Ok(Subscription::Unknown));
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100), small: bool) {
            let mut bytes = bytes;
            if small && bytes.len() > 5 {
                bytes[..5].copy_from_slice(&[0; 5]);
            }
            let _ = consumer_subscription(&bytes.into());
        }
    }
}
