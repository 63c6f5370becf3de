//! This module resolves a member's subscription to topics, as the member's user may see them.

use crate::access::Session;
use waybill_groups::subscriptions::{Catalog, Topic};
use waybill_ledger::organisation::AclOperation;
use waybill_node::names::NamedTopic;
use waybill_protocol::pattern;

impl Catalog for Session {
    fn named(&self, name: &str) -> Option<Topic> {
        self.names().find(name).as_ref().ok().map(subscribed)
    }

    fn matching(&self, pattern: &str) -> Vec<Topic> {
        let Ok(pattern) = pattern::compile(pattern) else { return Vec::new() };
        self.topics(AclOperation::Describe)
            .iter()
            .filter(|topic| pattern.is_match(&topic.name))
            .map(|topic| subscribed(topic))
            .collect()
    }

    fn user(&self) -> String {
        self.context.principal.to_string()
    }
}

fn subscribed(named: &NamedTopic) -> Topic {
    Topic { name: named.name.clone(), id: named.id(), partitions: named.topic.partitions.len() as u32 }
}
