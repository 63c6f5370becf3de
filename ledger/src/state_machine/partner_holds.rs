//! Records holds on partners in the system ledger's state.
//!
//! Partitions learn of a hold through their configuration.

use super::topic::Topic;
use std::collections::BTreeMap;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::holds::{EndPartnerHold, HOLD_REASON_BYTES_MAX, HoldPartner, HoldScope};
use waybill_types::{OrgId, Rejection, TopicId, codec_struct};

/// How many holds one owner can have in force. Ended holds are remembered within the same limit, and the oldest are
/// forgotten to make room.
pub const PARTNER_HOLDS_MAX: usize = 4096;

/// The latest hold on one partner in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartnerHold {
    /// The operations that the hold pauses.
    pub scope: HoldScope,
    /// Why it was placed or last widened.
    pub reason: String,
    /// When the hold was placed or last widened: the system block's time, in milliseconds since 1970.
    pub since_ms: u64,
    /// When it was released or revoked; none while it is in force.
    pub ended_ms: Option<u64>,
}
codec_struct!(PartnerHold { scope, reason, since_ms, ended_ms });

type OfOwner = BTreeMap<TopicId, BTreeMap<OrgId, PartnerHold>>;

/// All holds, keyed by owner, topic and partner. None of the nested maps is ever empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PartnerHolds(BTreeMap<OrgId, OfOwner>);

impl PartnerHolds {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn of(&self, topic: &Topic) -> Option<&BTreeMap<OrgId, PartnerHold>> {
        self.0.get(&topic.owner)?.get(&topic.id)
    }

    pub fn check_hold(&self, topic: &Topic, hold: &HoldPartner) -> Result<(), Rejection> {
        let has_room = match topic.hold_on(&hold.partner) {
            Some(held) if held.scope.with(hold.scope) == held.scope => return Err(Rejection::AlreadyRecorded),
            Some(_) => true,
            None => self.all_of(&topic.owner).filter(|(.., it)| it.ended_ms.is_none()).count() < PARTNER_HOLDS_MAX,
        };
        let is_partner = hold.partner != topic.owner && topic.grantees().any(|party| *party == hold.partner);
        if has_room && is_partner && is_reason(&hold.reason) { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub fn check_end(topic: &Topic, end: &EndPartnerHold, now_ms: u64) -> Result<(), Rejection> {
        let held = topic.hold_on(&end.partner).ok_or(Rejection::NotHeld)?;
        let keeps_access = held.scope.operations().iter().any(|held| topic.grants(&end.partner, *held, now_ms));
        if is_reason(&end.reason) && !(end.revoked && keeps_access) { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub fn hold(&mut self, owner: &OrgId, hold: &HoldPartner, now_ms: u64) {
        let of_topic = self.0.entry(owner.clone()).or_default().entry(hold.topic).or_default();
        let in_force = of_topic.get(&hold.partner).filter(|held| held.ended_ms.is_none());
        let scope = in_force.map_or(hold.scope, |held| held.scope.with(hold.scope));
        let placed = PartnerHold { scope, reason: hold.reason.clone(), since_ms: now_ms, ended_ms: None };
        of_topic.insert(hold.partner.clone(), placed);
    }

    /// Forgets the hold that ended first if the owner has too many, and returns its topic.
    pub fn trim(&mut self, owner: &OrgId) -> Option<TopicId> {
        self.all_of(owner).nth(PARTNER_HOLDS_MAX)?;
        let ended = self.all_of(owner).filter_map(|(topic, partner, hold)| Some((hold.ended_ms?, topic, partner)));
        let (topic, partner) = ended.min().map(|(_, topic, partner)| (topic, partner.clone()))?;
        let of_topic = self.0.get_mut(owner)?.get_mut(&topic)?;
        of_topic.remove(&partner);
        if of_topic.is_empty() {
            self.forget(owner, topic);
        }
        Some(topic)
    }

    pub fn end(&mut self, owner: &OrgId, end: &EndPartnerHold, now_ms: u64) {
        let of_topic = self.0.get_mut(owner).and_then(|topics| topics.get_mut(&end.topic));
        if let Some(held) = of_topic.and_then(|partners| partners.get_mut(&end.partner)) {
            held.ended_ms = Some(now_ms);
        }
    }

    /// Removes a topic's holds, and returns whether it had any.
    pub fn forget(&mut self, owner: &OrgId, topic: TopicId) -> bool {
        let Some(topics) = self.0.get_mut(owner) else { return false };
        let had_some = topics.remove(&topic).is_some();
        if topics.is_empty() {
            self.0.remove(owner);
        }
        had_some
    }

    fn all_of(&self, owner: &OrgId) -> impl Iterator<Item = (TopicId, &OrgId, &PartnerHold)> {
        let topics = self.0.get(owner).into_iter().flatten();
        topics.flat_map(|(topic, holds)| holds.iter().map(|(partner, hold)| (*topic, partner, hold)))
    }
}

fn is_reason(text: &str) -> bool {
    (1..=HOLD_REASON_BYTES_MAX).contains(&text.len())
}

impl Codec for PartnerHolds {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let owners = BTreeMap::<OrgId, OfOwner>::decode(input)?;
        let is_hollow = |topics: &OfOwner| topics.is_empty() || topics.values().any(BTreeMap::is_empty);
        if owners.is_empty() || owners.values().any(is_hollow) {
            return Err(DecodeError::Invalid("an empty list of holds must be left out"));
        }
        Ok(PartnerHolds(owners))
    }
}
