//! Lets an owner repeat a topic's creation, or an addition of partitions, that a takeover has left out.
//!
//! The ids of a topic's ledgers derive from how the topic began, which includes nodes that may be lost by now. So a new
//! entry could not begin the same ledgers, and the repeating entry cannot be checked like a new one. It carries the
//! proof that the lost replicas accepted it instead. An owner can therefore neither invent a beginning, nor change who
//! sequences.

use super::left_out::LeftOutLeaf;
use super::system::{PARTITIONS_PER_ORGANISATION_MAX, TOPIC_BYTES_PER_ORGANISATION_MAX, check_settings};
use super::{Call, Cluster, Ordering, Settings, SystemEvent, SystemState, Topic};
use crate::epochs::Terms;
use std::sync::Arc;
use waybill_types::entry::RepeatTopic;
use waybill_types::{Codec, Member, Membership, OrgId, Rejection};

impl SystemState {
    /// Whether the entry repeats exactly what its author's organisation had on the ledger before a takeover. Only a
    /// replica can check that, because the state does not include the ledger's epochs.
    pub(super) fn is_proved(&self, call: &Call, repeat: &RepeatTopic, cluster: &Cluster, terms: &Terms) -> bool {
        let (Some(owner), Ok(proof)) = (self.org_of(call.origin), LeftOutLeaf::from_bytes(&repeat.proof)) else {
            return false;
        };
        let leaf = &proof.certified.leaf;
        let Some(original) = Topic::from_leaf(owner, leaf) else { return false };
        let repeated = Topic::new(owner.clone(), &repeat.topic, repeat.created_ms, original.created_height);
        // The leaf names its author only by a node's number, which this history may have given to somebody else.
        let is_author = leaf.origin.is_some_and(|(header, _)| self.org_of(header.origin) == Some(owner))
            && original.founders(0, self.founders()).nodes.iter().any(|member| member.org == *owner);
        // An organisation that once sequenced the ledger alone can sign any history of that time. It must not be able
        // to use that against organisations that have joined the replicas since.
        let could_forge = |lost: &Membership| {
            let was_replica = |org: &OrgId| lost.members.iter().any(|member| member.org == *org);
            was_replica(owner) && !terms.current().membership.members.iter().all(|member| was_replica(&member.org))
        };
        repeated == original
            && is_author
            && proof.verify(cluster, terms, self.roster()).is_some_and(|lost| !could_forge(&lost.membership))
    }

    /// Checks that a proved entry still fits the network as it is now.
    pub(super) fn check_repeat(&self, org: &OrgId, repeat: &RepeatTopic) -> Result<(), Rejection> {
        let topic = Topic::new(org.clone(), &repeat.topic, repeat.created_ms, 0);
        let known = self.topics.by_id.get(&topic.id);
        match known.map(|known| &known.topic) {
            Some(known) if topic.is_start_of(known) => return Err(Rejection::AlreadyRecorded),
            Some(known) if !known.is_start_of(&topic) => return Err(Rejection::Invalid),
            Some(_) => {}
            None if self.is_deleted(topic.id) => return Err(Rejection::UnknownTopic),
            None => {
                self.check_name_is_free(org, &topic.name)?;
                self.check_repeated_settings(&topic, &repeat.settings)?;
            }
        }

        let was_member = |member: &Member| self.org_of(member.node) == Some(&member.org);
        let mut beginnings = topic.beginnings.iter().map(|beginning| &beginning.with);
        let is_known = beginnings.all(|with| with.rules <= self.rules() && with.nodes.iter().all(was_member))
            && topic.parties().all(|party| self.roster().has_known(party));
        if !is_known {
            return Err(Rejection::NotAuthorised);
        }
        let totals = self.topics.totals(org);
        let (partitions, bytes) = known.map_or((0, 0), |known| (known.topic.partitions.len(), known.bytes));
        let fits = totals.partitions - partitions + topic.partitions.len() <= PARTITIONS_PER_ORGANISATION_MAX
            && totals.bytes - bytes + topic.to_bytes().len() <= TOPIC_BYTES_PER_ORGANISATION_MAX;
        if fits { Ok(()) } else { Err(Rejection::TooLarge) }
    }

    /// The ordering must be the first one, because a change of it may need the partners' consent.
    fn check_repeated_settings(&self, topic: &Topic, settings: &[(String, String)]) -> Result<(), Rejection> {
        let first = &topic.created_with.settings;
        let is_valid = check_settings(settings, self.rules())
            && Settings::parse(settings).is_ok_and(|now| now.visibility == topic.visibility())
            && Ordering::of(settings) == Ordering::of(first)
            && self.has_contract_of(&topic.owner, settings)
            && (settings == first || self.access.has_room(&topic.owner, topic.id, settings));
        if is_valid { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub(super) fn repeat(&mut self, owner: OrgId, repeat: &RepeatTopic, call: &Call) -> SystemEvent {
        let created_height = self.topic(repeat.topic.id).map(|known| known.created_height);
        let mut topic = Topic::new(owner, &repeat.topic, repeat.created_ms, created_height.unwrap_or(call.height));
        if created_height.is_none() && repeat.settings != repeat.topic.settings {
            Arc::make_mut(&mut self.access).set(&topic.owner, topic.id, repeat.settings.clone());
        }
        self.apply_policy(&mut topic);
        let topic = Arc::new(topic);
        let topics = Arc::make_mut(&mut self.topics);
        topics.remove(topic.id);
        topics.add(topic.clone());
        self.renewed.push(topic.id);
        self.renew_schema_topic(&topic);
        match created_height {
            Some(_) => SystemEvent::PartitionsAdded(topic),
            None => SystemEvent::TopicCreated(topic),
        }
    }
}

impl Topic {
    /// Whether `later` is this topic, with the same partitions and possibly further ones.
    pub(super) fn is_start_of(&self, later: &Topic) -> bool {
        let beginnings = later.beginnings.iter().filter(|it| (it.partition as usize) < self.partitions.len());
        (self.id, &self.owner, &self.name) == (later.id, &later.owner, &later.name)
            && (self.created_ms, &self.created_with) == (later.created_ms, &later.created_with)
            && later.partitions.starts_with(&self.partitions)
            && beginnings.eq(&self.beginnings)
    }
}
