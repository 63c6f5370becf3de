//! This module tracks a share group's members, and the partitions that each of them reads.
//!
//! Record locks already keep members apart, so an assignment only spreads the work, and can take effect at once.

use crate::consumer::{FULL_BYTES, HeartbeatReply, JOINING, LEAVING};
use crate::group::Limits;
use crate::subscriptions::{Catalog, Interest, Subscriptions, Topic};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use waybill_protocol::error::GroupError;
use waybill_types::{Codec, LedgerId, TopicId, codec_struct};

/// The first byte of the saved form. Consumer groups have 1 to 3.
const SAVED_AS: u8 = 4;

/// A ShareGroupHeartbeat request. A field that is `None` is unchanged since the last one.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    /// The sender's member id.
    pub member_id: String,
    /// The member's current epoch, or [`JOINING`] or [`LEAVING`].
    pub epoch: i32,
    /// The member's `client.rack`.
    pub rack: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address from which the member connects.
    pub client_host: String,
    /// How long the member may go without a heartbeat, according to the group's settings.
    pub session_timeout_ms: u32,
    /// The topics that it subscribes to.
    pub names: Option<BTreeSet<String>>,
}

/// A member of a share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's `client.rack`.
    pub rack: Option<String>,
    /// The client id from the member's request header.
    pub client_id: String,
    /// The address from which the member connects.
    pub client_host: String,
    /// The epoch that it was last told.
    pub epoch: i32,
    previous_epoch: i32,
    subscription: u32,
    session_timeout_ms: u32,
    heard_ms: u64,
}
codec_struct!(Member {
    rack,
    client_id,
    client_host,
    epoch,
    previous_epoch,
    subscription,
    session_timeout_ms,
    heard_ms
});

/// The members of a share group, as they are saved and as admin tools see them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The group's epoch, which grows with each change that may alter the assignment.
    pub epoch: i32,
    /// The members, by member id.
    pub by_id: BTreeMap<String, Member>,
    subscriptions: Subscriptions,
    /// How many partitions each topic had when the group first fetched from it.
    pub(super) first_partitions: BTreeMap<TopicId, u32>,
}
codec_struct!(Members { epoch, by_id, subscriptions, first_partitions });

impl Members {
    /// Kafka's name for the only assignor.
    pub const ASSIGNOR: &str = "simple";

    /// `None` if this is the saved form of another kind of group.
    pub fn from_saved(saved: &Bytes) -> Option<Self> {
        (saved.first() == Some(&SAVED_AS)).then(|| Members::from_bytes(&saved.slice(1..)).ok())?
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Kafka's name for the group's state.
    pub fn state(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// The names that a member subscribes to.
    pub fn names(&self, member: &Member) -> BTreeSet<String> {
        self.subscriptions.interest(member.subscription).names
    }

    /// Returns each member's partitions of each of its topics, in the order of the members' ids.
    ///
    /// A topic's subscribers take its partitions in turn. If there are more subscribers than partitions, the partitions
    /// are handed out again from the start.
    pub fn assignments(&self) -> impl Iterator<Item = Vec<(&Topic, Vec<i32>)>> {
        let mut subscribers = HashMap::<(TopicId, &str), Turns>::new();
        for topic in self.by_id.values().flat_map(|member| self.subscriptions.topics(member.subscription)) {
            subscribers.entry((topic.id, &topic.name)).or_default().count += 1;
        }
        self.by_id.values().map(move |member| {
            let topics = self.subscriptions.topics(member.subscription).iter().filter(|topic| topic.partitions > 0);
            topics.map(|topic| (topic, subscribers.entry((topic.id, &topic.name)).or_default().take(topic))).collect()
        })
    }

    pub(super) fn to_saved(&self) -> Bytes {
        let mut saved = vec![SAVED_AS];
        self.encode(&mut saved);
        saved.into()
    }

    pub(super) fn restart_timeouts(&mut self, now_ms: u64) {
        self.by_id.values_mut().for_each(|member| member.heard_ms = now_ms);
    }

    pub(super) fn beat(
        &mut self,
        now_ms: u64,
        beat: ShareHeartbeat,
        catalog: &dyn Catalog,
        limits: &Limits,
        is_unsaved: &mut bool,
    ) -> Result<HeartbeatReply, GroupError> {
        let before = self.by_id.get(&beat.member_id).cloned();
        match &before {
            None if beat.epoch != JOINING => return Err(GroupError::UnknownMember),
            None if self.by_id.len() >= limits.share_members_max || self.to_saved().len() > FULL_BYTES => {
                return Err(GroupError::Full);
            }
            Some(_) if beat.epoch == LEAVING => {
                *is_unsaved |= self.remove_where(|id, _| *id == beat.member_id);
                return Ok(HeartbeatReply { epoch: LEAVING, assignment: None });
            }
            // The previous epoch is accepted too, since the response that announced the current one may have been lost.
            Some(member) if ![JOINING, member.epoch, member.previous_epoch].contains(&beat.epoch) => {
                return Err(GroupError::FencedEpoch);
            }
            _ => {}
        }
        let is_whole = beat.names.is_some();
        let mut member = before.clone().unwrap_or_default();
        if let Some(names) = beat.names {
            let number = self.subscriptions.number_of(Interest { names, pattern: None }, limits.member_bytes_max);
            member.subscription = number.ok_or(GroupError::TooLarge)?;
        }
        let has_other_topics = before.as_ref().is_none_or(|before| before.subscription != member.subscription);
        if self.subscriptions.refresh(now_ms, catalog) || has_other_topics {
            self.next_epoch();
        }
        if member.epoch != self.epoch {
            member.previous_epoch = beat.epoch;
            member.epoch = self.epoch;
        }
        member.rack = beat.rack.or(member.rack);
        member.client_id = beat.client_id;
        member.client_host = beat.client_host;
        member.session_timeout_ms = beat.session_timeout_ms;
        *is_unsaved |= before.as_ref() != Some(&member);
        self.by_id.insert(beat.member_id.clone(), Member { heard_ms: now_ms, ..member });
        if has_other_topics {
            self.drop_unused_subscriptions();
        }
        let assignment = (is_whole || beat.epoch != self.epoch).then(|| self.partitions_of(&beat.member_id));
        Ok(HeartbeatReply { epoch: self.epoch, assignment })
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.by_id.values().map(Member::expires_ms).min()
    }

    /// Removes the members that have been silent for too long, and returns whether there were any.
    pub(super) fn expire(&mut self, now_ms: u64) -> bool {
        self.remove_where(|_, member| member.expires_ms() <= now_ms)
    }

    fn partitions_of(&self, member_id: &str) -> BTreeSet<LedgerId> {
        let found = self.by_id.keys().zip(self.assignments()).find(|(id, _)| *id == member_id);
        let topics = found.into_iter().flat_map(|(_, topics)| topics);
        topics.flat_map(|(topic, its)| its.into_iter().map(|index| LedgerId::new(topic.id, index as u32))).collect()
    }

    fn remove_where(&mut self, goes: impl Fn(&String, &Member) -> bool) -> bool {
        let before = self.by_id.len();
        self.by_id.retain(|id, member| !goes(id, member));
        let has_changed = self.by_id.len() < before;
        if has_changed {
            self.drop_unused_subscriptions();
            self.next_epoch();
        }
        has_changed
    }

    fn drop_unused_subscriptions(&mut self) {
        let used: BTreeSet<_> = self.by_id.values().map(|member| member.subscription).collect();
        self.subscriptions.by_number.retain(|number, _| used.contains(number));
    }

    fn next_epoch(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }
}

impl Member {
    fn expires_ms(&self) -> u64 {
        self.heard_ms + u64::from(self.session_timeout_ms)
    }
}

/// Hands out one topic's partitions in turn. It counts the topic's subscribers, and those that have been served so far.
#[derive(Default)]
struct Turns {
    count: u32,
    taken: u32,
}

impl Turns {
    fn take(&mut self, topic: &Topic) -> Vec<i32> {
        let step = self.count.min(topic.partitions).max(1);
        // Each topic begins with another member, so that the first does not get all remainders.
        let first = (self.taken + u32::from(topic.id.0[0])) % step;
        self.taken += 1;
        (first..topic.partitions).step_by(step as usize).map(|index| index as i32).collect()
    }
}
