//! Finds the grants that are not in force because their receivers have not accepted them.
//!
//! It also decides which of those receivers a sender waits for.

use super::{SystemState, Topic};
use serde::Serialize;
use waybill_types::OrgId;
use waybill_types::acceptance::Response;
use waybill_types::access::PartnerOperation;

/// Why an organisation does not accept what is granted to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Unaccepted {
    /// The organisation has neither accepted nor declined.
    Unanswered,
    /// The organisation has declined the topic, or all of its owner's topics.
    Declined,
}

impl Unaccepted {
    /// Classifies a response. Returns `None` for a response that accepts.
    pub fn of(response: Option<Response>) -> Option<Self> {
        match response {
            None => Some(Unaccepted::Unanswered),
            Some(response) => (!response.accepts()).then_some(Unaccepted::Declined),
        }
    }
}

impl SystemState {
    /// Returns why an organisation does not accept a topic, whether or not the topic is granted to it, or `None` if it
    /// accepts. A schema topic shares the response to the topic that it describes.
    pub fn why_unaccepted(&self, topic: &Topic, org: &OrgId) -> Option<Unaccepted> {
        let name = self.described_topic(topic).map_or(&topic.name, |described| &described.name);
        Unaccepted::of(self.response_to_topic(org, &topic.owner, name)).filter(|_| *org != topic.owner)
    }

    /// The organisations of the network that are granted an operation at this time, and do not accept it.
    pub fn unaccepted_grants<'a>(
        &'a self,
        topic: &'a Topic,
        operation: PartnerOperation,
        now_ms: u64,
    ) -> impl Iterator<Item = (&'a OrgId, Unaccepted)> {
        let granted = topic.unaccepted.iter().filter(move |(org, granted)| {
            *granted == operation && topic.grants(org, operation, now_ms) && self.roster().part(org).is_some()
        });
        granted.filter_map(move |(org, _)| Some((org, self.why_unaccepted(topic, org)?)))
    }

    /// The readers that senders wait for although they have not answered: those granted by name, and not only as part
    /// of `Org:*`.
    pub fn awaited_answers<'a>(&'a self, topic: &'a Topic, now_ms: u64) -> impl Iterator<Item = &'a OrgId> {
        self.unaccepted_grants(topic, PartnerOperation::Read, now_ms)
            .filter(|(_, why)| *why == Unaccepted::Unanswered)
            .map(|(org, _)| org)
            .filter(move |org| self.is_granted_by_name(topic, org, PartnerOperation::Read))
    }
}
