//! A *schema topic* carries the schemas of another topic's records.
//!
//! It is an ordinary topic of the same owner, except that no grant applies to it. Its partners are instead derived from
//! the partners of the topic that it describes, in the same block. A grant, a revocation, an expiry or a hold therefore
//! never reaches one of the two topics without the other.

use super::{SystemState, Topic};
use std::sync::Arc;
use waybill_types::access::PartnerOperation;
use waybill_types::entry::Policy;
use waybill_types::{OrgId, TopicId, hex};

/// The topic setting that names the organisation whose registry serves a topic.
pub const SCHEMAS: &str = "waybill.schemas";
/// A schema topic's name is this prefix, followed by the id of the topic that it describes.
const PREFIX: &str = "__waybill_schemas_";

/// The name of a topic's schema topic. A topic that is created again has another id, and so inherits no schema.
pub fn schema_topic_name(described: TopicId) -> String {
    format!("{PREFIX}{}", hex::encode(&described.0))
}

/// The topic that a schema topic of this name describes. `None` for any other name.
pub fn described_by(name: &str) -> Option<TopicId> {
    let id = TopicId(hex::decode_array(name.strip_prefix(PREFIX)?)?);
    (schema_topic_name(id) == name).then_some(id)
}

/// The organisation that these settings name in [`SCHEMAS`].
pub fn registry_in(settings: &[(String, String)]) -> Option<OrgId> {
    OrgId::new(&settings.iter().find(|(name, _)| name == SCHEMAS)?.1).ok()
}

impl SystemState {
    /// Returns a topic's schema topic, and the organisation whose registry fills it. That organisation never changes.
    pub fn schema_topic(&self, topic: &Topic) -> Option<(&Arc<Topic>, OrgId)> {
        let found = self.topic_of(&topic.owner, &schema_topic_name(topic.id)).filter(|it| self.is_schema_topic(it))?;
        Some((found, registry_in(&found.created_with.settings)?))
    }

    /// Returns the topic that a schema topic describes, as long as the described topic exists.
    pub fn described_topic(&self, schemas: &Topic) -> Option<&Arc<Topic>> {
        let described = self.topic(described_by(&schemas.name)?)?;
        let counts = described.owner == schemas.owner && described_by(&described.name).is_none();
        (counts && self.is_schema_topic(schemas)).then_some(described)
    }

    /// Whether a topic is a schema topic. A topic that was given such a name under earlier rules remains an ordinary
    /// topic.
    pub(super) fn is_schema_topic(&self, topic: &Topic) -> bool {
        described_by(&topic.name).is_some() && topic.founders(0, self.founders()).rules.know_schemas()
    }

    /// Computes a topic's policy.
    pub(super) fn apply_policy(&self, topic: &mut Topic) {
        let grants = self.access.grants_about(&topic.owner, &topic.name).map(|(grant, _)| grant);
        let everyone = self.reached_by_wildcard(topic.id, self.access.settings_of(topic));
        let allowed = self.access.allowed(topic, grants, |org| self.roster().part(org).is_some(), everyone);
        self.access.apply(topic, allowed);
        if !self.is_schema_topic(topic) {
            return self.withhold_unaccepted(topic);
        }
        let described = self.described_topic(topic);
        let registry = registry_in(&topic.created_with.settings);
        let mut policy = Policy { settings: topic.policy.settings.clone(), ..Policy::default() };
        (topic.ends, topic.partner_holds) = Default::default();
        if let Some(described) = described {
            let fills = |org: &OrgId| registry.as_ref() == Some(org);
            policy.readers.clone_from(&described.policy.readers);
            policy.writers.extend(described.policy.writers.iter().filter(|org| fills(org)).cloned());
            let mut ends = (*described.ends).clone();
            ends.retain(|(org, operation), _| *operation == PartnerOperation::Read || fills(org));
            topic.ends = Arc::new(ends);
            topic.partner_holds = described.partner_holds.clone();
        }
        topic.policy = if policy == *topic.created_with { topic.created_with.clone() } else { Arc::new(policy) };
    }

    /// Renews the policy of a topic's schema topic, after the topic has changed or gone.
    pub(super) fn renew_schema_topic(&mut self, topic: &Topic) {
        if let Some(schemas) = self.topic_of(&topic.owner, &schema_topic_name(topic.id)) {
            let mut renewed = (**schemas).clone();
            self.apply_policy(&mut renewed);
            self.renewed.push(renewed.id);
            Arc::make_mut(&mut self.topics).replace(Arc::new(renewed));
        }
    }

    /// Derives the policies of all schema topics, in a state that was just decoded.
    pub(super) fn renew_schema_topics(&mut self) {
        let all: Vec<_> = self.topics().filter(|topic| self.is_schema_topic(topic)).cloned().collect();
        for schemas in all {
            let mut renewed = (*schemas).clone();
            self.apply_policy(&mut renewed);
            Arc::make_mut(&mut self.topics).replace(Arc::new(renewed));
        }
    }
}
