//! Publishes a private topic, so that the network knows of it.
//!
//! The ids of the topic's ledgers derive from how the topic began, so the publishing entry repeats that beginning. No
//! other organisation saw it happen. The state machine therefore checks only that the topic could have begun that way,
//! on the owner's own nodes and with no partner.

use super::system::check_settings;
use super::{Call, Settings, SystemState, Topic};
use std::sync::Arc;
use waybill_types::entry::Beginning;
use waybill_types::entry::PublishTopic;
use waybill_types::{Member, OrgId, Rejection};

impl SystemState {
    pub(super) fn check_publish(&self, org: &OrgId, publish: &PublishTopic) -> Result<(), Rejection> {
        let PublishTopic { topic: create, settings, placements, .. } = publish;
        if self.topic(create.id).is_some_and(|topic| topic.owner == *org) {
            return Err(Rejection::AlreadyRecorded);
        }
        self.check_name_is_free(org, &create.name)?;
        let topic = Topic::new(org.clone(), create, publish.created_ms, 0);
        let has_begun = |partition: u32| {
            topic.founders(partition, self.founders()).rules.know_owner_ordering()
                && topic.first_membership(partition, self.founders()).is_some()
        };
        let valid = self.is_valid_topic(org, create)
            && !topic.is_shared()
            && create.partitions.iter().all(|placement| self.are_own(org, placement))
            && create.beginnings.is_sorted_by(|left, right| left.partition < right.partition)
            && create.beginnings.iter().all(|beginning| self.could_begin_at_home(beginning))
            && topic.ledgers().all(|ledger| has_begun(ledger.partition))
            && placements.is_sorted_by(|left, right| left.0 < right.0)
            && placements
                .iter()
                .all(|(at, nodes)| (*at as usize) < create.partitions.len() && self.are_own(org, nodes))
            && check_settings(settings, self.rules())
            && Settings::parse(settings).is_ok_and(|now| now.visibility == topic.visibility())
            && self.has_contract_of(org, settings)
            && (*settings == create.settings || self.access.has_room(org, create.id, settings));
        if valid { Ok(()) } else { Err(Rejection::Invalid) }
    }

    fn could_begin_at_home(&self, Beginning { with, policy, .. }: &Beginning) -> bool {
        let was_member = |member: &Member| self.org_of(member.node) == Some(&member.org);
        with.rules <= self.rules()
            && with.nodes.is_sorted_by(|left, right| left.node < right.node)
            && with.nodes.iter().all(was_member)
            && policy.as_ref().is_none_or(|policy| {
                policy.readers.is_empty() && policy.writers.is_empty() && check_settings(&policy.settings, self.rules())
            })
    }

    pub(super) fn publish(&mut self, owner: OrgId, publish: &PublishTopic, call: &Call) -> Arc<Topic> {
        let mut topic = Topic::new(owner, &publish.topic, publish.created_ms, call.height);
        if publish.settings != publish.topic.settings {
            Arc::make_mut(&mut self.access).set(&topic.owner, topic.id, publish.settings.clone());
        }
        if !publish.placements.is_empty() {
            Arc::make_mut(&mut self.moves).want(topic.id, &publish.placements);
        }
        self.apply_policy(&mut topic);
        let topic = Arc::new(topic);
        Arc::make_mut(&mut self.topics).add(topic.clone());
        self.renewed.push(topic.id);
        self.renew_schema_topic(&topic);
        topic
    }
}
