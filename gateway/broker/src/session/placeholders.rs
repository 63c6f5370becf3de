//! This module detects a connection that still uses a placeholder's metadata to fetch or write, after the real topic
//! has replaced the placeholder.

use kafka_protocol::messages::fetch_request::FetchTopic;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_node::names::NamedTopic;

/// The limit on the topics that are tracked for one connection. For any further topic, the client has to wait until it
/// refreshes its metadata on its own.
const NAMES_MAX: usize = 1000;
/// How often a client is prompted to refresh its metadata. Once is not enough, because the Java client drops an error
/// that arrives during a rebalance. There is a limit because a client that never sends leader epochs must get through
/// in the end.
const REMINDERS_MAX: u8 = 3;

/// What is known of a connection's topics, by their names. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Placeholders(Arc<Mutex<BTreeMap<String, Seen>>>);

#[derive(Debug, Default)]
struct Seen {
    /// How many partitions the placeholder had, if the last fetch was from that.
    awaited_partitions: Option<usize>,
    reminders: u8,
    /// Whether the last write was refused, because the grant had not come.
    is_write_refused: bool,
}

impl Placeholders {
    /// Notes a write that must wait for its grant.
    pub fn note_refused_write(&self, name: String) {
        let mut all = self.0.lock();
        if all.len() < NAMES_MAX {
            all.entry(name).or_default().is_write_refused = true;
        }
    }

    /// Returns `true` once, for the first write after a refused write, if the topic has more partitions than the
    /// producer knows of.
    pub fn is_write_outdated(&self, named: &NamedTopic) -> bool {
        named.topic.partitions.len() > 1
            && self.0.lock().get_mut(&named.name).is_some_and(|seen| std::mem::take(&mut seen.is_write_refused))
    }

    /// Notes a fetch, and says whether its client should be made to renew its metadata.
    pub fn is_outdated(&self, named: &NamedTopic, asked: &FetchTopic) -> bool {
        let partitions = named.topic.partitions.len();
        // The client may have seen the placeholder on another connection. It then has that id, and no leader epoch.
        let looks_outdated = partitions > 1
            && !asked.topic_id.is_nil()
            && named.id() != named.topic.id
            && asked.partitions.iter().all(|partition| partition.current_leader_epoch < 0);
        let mut all = self.0.lock();
        if (named.is_awaited() || looks_outdated) && all.len() < NAMES_MAX {
            all.entry(named.name.clone()).or_default();
        }
        let Some(fetched) = all.get_mut(&named.name) else { return false };
        let before = std::mem::replace(&mut fetched.awaited_partitions, named.is_awaited().then_some(partitions));
        let is_reminded = looks_outdated && fetched.reminders < REMINDERS_MAX;
        fetched.reminders += u8::from(is_reminded);
        is_reminded || before.is_some_and(|before| before != partitions)
    }
}
