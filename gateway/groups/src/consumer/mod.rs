//! This module is the state machine of a group that uses the consumer protocol (KIP-848).
//!
//! The coordinator assigns the partitions, and each member moves to its target without waiting for a group-wide
//! rebalance.
//!
//! ```text
//! members, subscriptions or topics change -> the group's epoch grows -> the assignor sets each member's target
//! a member's heartbeats: give up what is not its target -> enter the epoch -> take its target as others release it
//! ```
//!
//! No partition ever has two owners. For that to hold across coordinators, the shell
//! [saves](ConsumerGroup::take_unsaved) a change before any member hears of it. Like the [classic group](super::group),
//! this is a pure state machine. It also serves members of the [`classic`] protocol, so that a group can change
//! protocols one member at a time.

mod assign;
mod classic;
mod member;

pub use assign::Assignor;
pub use member::{Classic, Member};

use super::group::{Identity, Limits};
use super::subscriptions::{Catalog, Interest, Subscriptions, Topic};
use assign::Demand;
use bytes::Bytes;
use member::Held;
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::organisation::GROUP_METADATA_BYTES_MAX;
use waybill_protocol::error::GroupError;
use waybill_types::{Codec, LedgerId, codec_struct};

/// Partitions, by the topic ids that clients know.
pub type Partitions = BTreeSet<LedgerId>;

/// The epoch with which a member joins.
pub const JOINING: i32 = 0;
/// The epoch with which a member leaves.
pub const LEAVING: i32 = -1;
/// The epoch with which a static member leaves temporarily. It keeps its partitions.
pub const AWAY: i32 = -2;

/// The first byte of the saved form. Classic groups have 1 and 2, and share groups 4.
const SAVED_AS: u8 = 3;
/// A group whose saved form exceeds this accepts no more members, since a group that cannot be saved serves no one.
pub(crate) const FULL_BYTES: usize = GROUP_METADATA_BYTES_MAX / 4 * 3;

/// A ConsumerGroupHeartbeat request. A field that is `None` is unchanged since the last one.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeat {
    /// The sender's member id.
    pub member_id: String,
    /// The member's current epoch, or [`JOINING`], [`LEAVING`] or [`AWAY`].
    pub epoch: i32,
    /// A static member's name.
    pub instance_id: Option<String>,
    /// The member's `client.rack`.
    pub rack: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address from which the member connects.
    pub client_host: String,
    /// How long the member may go without a heartbeat, according to the group's settings.
    pub session_timeout_ms: u32,
    /// How long the member may take to give up partitions.
    pub rebalance_timeout_ms: Option<u32>,
    /// The topics that it subscribes to by name.
    pub names: Option<BTreeSet<String>>,
    /// The pattern that it subscribes to; empty for none.
    pub pattern: Option<String>,
    /// The assignor that it wants.
    pub assignor: Option<Assignor>,
    /// The partitions that the member currently reads.
    pub owned: Option<Partitions>,
}

/// The answer to a [`ConsumerHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// The member's epoch from now on.
    pub epoch: i32,
    /// The member's assignment, or `None` if it is unchanged.
    pub assignment: Option<Partitions>,
}

/// A group's persistent state, which is also what admin tools see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The group's epoch, which grows with each change that needs a new assignment.
    pub epoch: i32,
    /// The epoch for which the members' targets were set.
    pub assignment_epoch: i32,
    /// The members, by member id.
    pub members: BTreeMap<String, Member>,
    subscriptions: Subscriptions,
    saved_ms: u64,
}
codec_struct!(State { epoch, assignment_epoch, members, subscriptions, saved_ms });

impl State {
    /// Decodes a saved group. Returns `None` if the bytes are the saved form of another kind of group.
    pub fn from_saved(saved: &Bytes) -> Option<Self> {
        (saved.first() == Some(&SAVED_AS)).then(|| State::from_bytes(&saved.slice(1..)).ok())?
    }

    /// Kafka's name for the group's state.
    pub fn name(&self) -> &'static str {
        match self {
            _ if self.members.is_empty() => "Empty",
            _ if self.assignment_epoch != self.epoch => "Assigning",
            _ if self.is_stable() => "Stable",
            _ => "Reconciling",
        }
    }

    /// The assignor that most members want.
    pub fn assignor(&self) -> Assignor {
        let votes = |assignor| self.members.values().filter(|member| member.assignor == Some(assignor)).count();
        if votes(Assignor::Range) > votes(Assignor::Uniform) { Assignor::Range } else { Assignor::Uniform }
    }

    /// What a member subscribes to.
    pub fn interest(&self, member: &Member) -> Interest {
        self.subscriptions.interest(member.subscription)
    }

    /// A member's partitions by topic, leaving out topics that it no longer subscribes to.
    pub fn by_topic<'a>(
        &'a self,
        member: &Member,
        partitions: &'a Partitions,
    ) -> impl Iterator<Item = (&'a Topic, Vec<i32>)> {
        self.topics_of(member).iter().filter_map(|topic| {
            let of_topic = partitions.range(LedgerId::new(topic.id, 0)..=LedgerId::new(topic.id, u32::MAX));
            let indexes: Vec<_> = of_topic.map(|partition| partition.partition as i32).collect();
            (!indexes.is_empty()).then_some((topic, indexes))
        })
    }

    fn topics_of(&self, member: &Member) -> &[Topic] {
        self.subscriptions.topics(member.subscription)
    }

    fn is_stable(&self) -> bool {
        self.members.values().all(|member| member.has_reached(self.epoch))
    }

    fn with_instance(&self, instance_id: Option<&str>) -> Option<(&String, &Member)> {
        instance_id.and_then(|_| self.members.iter().find(|(_, member)| member.instance_id.as_deref() == instance_id))
    }

    fn member(&self, member_id: &str, instance_id: Option<&str>) -> Result<&Member, GroupError> {
        match self.members.get(member_id) {
            Some(member) if instance_id.is_none() || member.instance_id.as_deref() == instance_id => Ok(member),
            _ if self.with_instance(instance_id).is_some() => Err(GroupError::FencedInstance),
            _ => Err(GroupError::UnknownMember),
        }
    }

    /// Sets the members' targets for the current epoch.
    fn assign(&mut self) {
        let assignor = self.assignor();
        let mut members = Vec::from_iter(self.members.values_mut());
        // Sort by instance id, so that static members keep their ranges when they come back under another member id.
        members.sort_by(|one, other| one.instance_id.cmp(&other.instance_id));
        let mut places: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        members
            .iter()
            .enumerate()
            .for_each(|(place, member)| places.entry(member.subscription).or_default().push(place));
        self.subscriptions.by_number.retain(|number, _| places.contains_key(number));
        let subscriptions =
            self.subscriptions.by_number.values().map(|entry| &entry.topics[..]).zip(places.into_values());
        let demand = Demand {
            targets: members.iter().map(|member| &member.target).collect(),
            subscriptions: subscriptions.collect(),
        };
        for (target, member) in assignor.assign(&demand).into_iter().zip(members) {
            member.target = target;
        }
        self.assignment_epoch = self.epoch;
    }
}

/// One group of the consumer protocol.
#[derive(Debug)]
pub struct ConsumerGroup {
    limits: Limits,
    state: State,
    held: Held,
    is_unsaved: bool,
    /// The size in bytes of the last saved form, plus the members that have joined since.
    saved_bytes: usize,
}

impl ConsumerGroup {
    /// Restores the group from its saved state, and restarts its members' time-outs.
    pub fn restore(limits: Limits, now_ms: u64, mut state: State) -> Self {
        for member in state.members.values_mut() {
            member.heard_ms = now_ms;
            member.awaited_ms = member.awaited_ms.and(Some(now_ms));
        }
        let held = state.members.values().flat_map(|member| member.assigned.union(&member.revoking)).copied().collect();
        ConsumerGroup { limits, saved_bytes: state.to_bytes().len(), state, held, is_unsaved: false }
    }

    /// The current state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the saved form if the group has changed since the last call, or if `again` is set.
    pub fn take_unsaved(&mut self, now_ms: u64, again: bool) -> Option<Bytes> {
        (std::mem::take(&mut self.is_unsaved) || again).then(|| {
            self.state.saved_ms = now_ms;
            let mut saved = vec![SAVED_AS];
            self.state.encode(&mut saved);
            self.saved_bytes = saved.len();
            saved.into()
        })
    }

    /// Handles a ConsumerGroupHeartbeat request.
    pub fn beat(
        &mut self,
        now_ms: u64,
        beat: ConsumerHeartbeat,
        catalog: &dyn Catalog,
    ) -> Result<HeartbeatReply, GroupError> {
        if beat.epoch == JOINING {
            return self.enter(now_ms, beat, None, catalog);
        }
        let member = self.state.member(&beat.member_id, beat.instance_id.as_deref())?;
        // Also accept the member's previous epoch, since the response that announced its current epoch may have been
        // lost.
        let has_missed_one = beat.epoch == member.previous_epoch
            && beat.owned.as_ref().is_some_and(|owned| owned.is_subset(&member.assigned));
        match beat.epoch {
            AWAY if member.instance_id.is_some() => self.change(&beat.member_id, |member, held| {
                member.release(&Partitions::new(), held);
                member.epoch = AWAY;
                member.previous_epoch = AWAY;
                member.heard_ms = now_ms;
            }),
            AWAY | LEAVING => self.remove(&beat.member_id),
            epoch if epoch == member.epoch || has_missed_one => return self.serve(now_ms, beat, catalog),
            _ => return Err(GroupError::FencedEpoch),
        }
        Ok(HeartbeatReply { epoch: beat.epoch, assignment: None })
    }

    /// Checks whether this member may commit offsets.
    pub fn may_commit(&self, identity: &Identity) -> Result<(), GroupError> {
        if identity.generation < 0 && self.state.members.is_empty() {
            return Ok(());
        }
        match self.state.member(&identity.member_id, identity.instance_id.as_deref())? {
            member if member.epoch == identity.generation => Ok(()),
            Member { classic: Some(_), .. } => Err(GroupError::IllegalGeneration),
            _ => Err(GroupError::StaleEpoch),
        }
    }

    /// When [`ConsumerGroup::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<u64> {
        self.state.members.values().map(Member::expires_ms).min()
    }

    /// Removes members that are silent, or do not give up partitions in time.
    pub fn handle_timeout(&mut self, now_ms: u64) {
        let expired = self.state.members.iter().filter(|(_, member)| member.expires_ms() <= now_ms);
        for id in Vec::from_iter(expired.map(|(id, _)| id.clone())) {
            self.remove(&id);
        }
    }

    /// A member joins or rejoins. A static member replaces its previous instance.
    fn enter(
        &mut self,
        now_ms: u64,
        beat: ConsumerHeartbeat,
        classic: Option<Classic>,
        catalog: &dyn Catalog,
    ) -> Result<HeartbeatReply, GroupError> {
        let id = beat.member_id.clone();
        let former = match self.state.with_instance(beat.instance_id.as_deref()).filter(|(former, _)| **former != id) {
            // The previous instance must have gone away first. A classic member is exempt, because only the consumer
            // protocol has a way to announce that.
            Some((_, member)) if member.epoch != AWAY && member.classic.is_none() => {
                return Err(GroupError::UnreleasedInstance);
            }
            Some((former, _)) => {
                let former = former.clone();
                self.remove(&id);
                self.state.members.remove(&former)
            }
            None => self.state.members.remove(&id),
        };
        if former.is_none() {
            if self.state.members.len() >= self.limits.members_max || self.saved_bytes > FULL_BYTES {
                return Err(GroupError::Full);
            }
            self.next_epoch();
        }
        let instance_id = beat.instance_id.clone();
        let client_id = beat.client_id.clone();
        let client_host = beat.client_host.clone();
        let member = Member { instance_id, client_id, client_host, classic, ..former.unwrap_or_default() };
        self.saved_bytes += id.len() + member.to_bytes().len();
        self.state.members.insert(id.clone(), member);
        self.is_unsaved = true;
        let whole = ConsumerHeartbeat {
            names: beat.names.or(Some(BTreeSet::new())),
            pattern: beat.pattern.or(Some(String::new())),
            ..beat
        };
        self.serve(now_ms, whole, catalog).inspect_err(|_| self.remove(&id))
    }

    fn serve(
        &mut self,
        now_ms: u64,
        beat: ConsumerHeartbeat,
        catalog: &dyn Catalog,
    ) -> Result<HeartbeatReply, GroupError> {
        // After an error or a lost response a client sends all fields again, and gets a full response.
        let is_whole = beat.epoch == JOINING || beat.rebalance_timeout_ms.is_some() && beat.owned.is_some();
        let has_other_wishes = self.update_subscription(&beat, catalog)?;
        if self.state.subscriptions.refresh(now_ms, catalog) || has_other_wishes {
            self.next_epoch();
        }
        if self.state.assignment_epoch != self.state.epoch {
            self.state.assign();
            self.is_unsaved = true;
        }
        let member = self.state.members.get_mut(&beat.member_id).ok_or(GroupError::UnknownMember)?;
        member.heard_ms = now_ms;
        let before = member.clone();
        member.session_timeout_ms = beat.session_timeout_ms;
        member.rebalance_timeout_ms = beat.rebalance_timeout_ms.unwrap_or(member.rebalance_timeout_ms);
        member.rack = beat.rack.or(member.rack.take());
        // A joining member has no assignment in flight, so take a second step at once, which frees the revoked
        // partitions that it does not own.
        for _ in 0..if beat.epoch == JOINING { 2 } else { 1 } {
            beat.owned.iter().for_each(|owned| member.release(owned, &mut self.held));
            member.reconcile(now_ms, self.state.epoch, &mut self.held);
        }
        self.is_unsaved |= *member != before;
        let is_new = is_whole || member.assigned != before.assigned || beat.epoch != before.epoch;
        Ok(HeartbeatReply { epoch: member.epoch, assignment: is_new.then(|| member.assigned.clone()) })
    }

    /// Records the subscription and assignor from a member's heartbeat. Returns true if either has changed.
    fn update_subscription(&mut self, beat: &ConsumerHeartbeat, catalog: &dyn Catalog) -> Result<bool, GroupError> {
        if beat.names.is_none() && beat.pattern.is_none() && beat.assignor.is_none() {
            return Ok(false);
        }
        let member = self.state.member(&beat.member_id, None)?;
        let mut interest = self.state.interest(member);
        let before = (member.subscription, member.assignor);
        interest.names = beat.names.clone().unwrap_or(interest.names);
        if let Some(pattern) = &beat.pattern {
            interest.pattern = (!pattern.is_empty()).then(|| (pattern.clone(), catalog.user()));
        }
        let subscription =
            self.state.subscriptions.number_of(interest, self.limits.member_bytes_max).ok_or(GroupError::TooLarge)?;
        let wishes = (subscription, beat.assignor.or(before.1));
        if wishes != before {
            self.change(&beat.member_id, |member, _| (member.subscription, member.assignor) = wishes);
        }
        Ok(wishes != before)
    }

    fn change(&mut self, member_id: &str, change: impl FnOnce(&mut Member, &mut Held)) {
        if let Some(member) = self.state.members.get_mut(member_id) {
            change(member, &mut self.held);
            self.is_unsaved = true;
        }
    }

    fn remove(&mut self, member_id: &str) {
        let Some(member) = self.state.members.remove(member_id) else { return };
        member.assigned.union(&member.revoking).for_each(|partition| _ = self.held.remove(partition));
        if self.state.members.is_empty() {
            self.state.subscriptions = Subscriptions::default();
        }
        self.next_epoch();
    }

    /// Advances the group's epoch. All changes between two assignments share one epoch.
    fn next_epoch(&mut self) {
        self.state.epoch = self.state.assignment_epoch.checked_add(1).unwrap_or(1);
        self.is_unsaved = true;
    }
}

#[cfg(test)]
mod tests;
