//! Topics by id and by name, with each organisation's use of its limits.

use super::sharded::Sharded;
use super::topic::Topic;
use super::topics::collision_key;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, OrgId, TopicId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topics {
    pub by_id: Sharded<TopicId, Living>,
    /// Derived: ids by [`collision_key`], ascending.
    by_name: Sharded<String, Vec<TopicId>>,
    /// The ids of deleted topics, with their owners.
    pub deleted: Sharded<TopicId, OrgId>,
    /// Derived: running totals, so that checking a limit does not scan all topics.
    pub totals: BTreeMap<OrgId, Totals>,
}

/// A topic that is not deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Living {
    pub topic: Arc<Topic>,
    /// The digest of its encoding. Cached, because a topic can be large and every state root needs it.
    pub digest: Digest,
    pub bytes: usize,
}

/// One organisation's usage of its limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub partitions: usize,
    pub bytes: usize,
    pub deleted: usize,
}

impl Topics {
    /// The topics whose names collide with this one in Kafka's metrics.
    pub fn colliding(&self, name: &str) -> impl Iterator<Item = &Arc<Topic>> {
        let ids = self.by_name.get(&*collision_key(name)).into_iter().flatten();
        ids.filter_map(|id| self.by_id.get(id)).map(|living| &living.topic)
    }

    pub fn add(&mut self, topic: Arc<Topic>) {
        let encoded = topic.to_bytes();
        self.insert(Living { topic, digest: Hasher::digest(b"waybill-topic-v1", &encoded), bytes: encoded.len() });
    }

    /// Adds a topic of another table.
    pub fn insert(&mut self, living: Living) {
        let Living { topic, bytes, .. } = &living;
        let totals = self.totals.entry(topic.owner.clone()).or_default();
        totals.partitions += topic.partitions.len();
        totals.bytes += bytes;
        let name = collision_key(&topic.name);
        let ids = self.by_name.shard_mut(&*name).entry(name.into_owned()).or_default();
        if let Err(place) = ids.binary_search(&topic.id) {
            ids.insert(place, topic.id);
        }
        self.by_id.insert(topic.id, living);
    }

    /// Replaces a stored topic by the same topic with a different policy.
    pub fn replace(&mut self, topic: Arc<Topic>) {
        if let Some(living) = self.by_id.get(&topic.id).cloned() {
            self.by_id.insert(topic.id, Living { topic, ..living });
        }
    }

    pub fn delete(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.remove(id)?;
        self.bury(id, topic.owner.clone());
        Some(topic)
    }

    pub fn remove(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let Living { topic, bytes, .. } = self.by_id.remove(&id)?;
        let totals = self.totals.entry(topic.owner.clone()).or_default();
        totals.partitions = totals.partitions.saturating_sub(topic.partitions.len());
        totals.bytes = totals.bytes.saturating_sub(bytes);
        let name = collision_key(&topic.name);
        let named = self.by_name.shard_mut(&*name);
        if let Some(ids) = named.get_mut(&*name) {
            ids.retain(|other| *other != id);
            if ids.is_empty() {
                named.remove(&*name);
            }
        }
        Some(topic)
    }

    pub fn bury(&mut self, id: TopicId, owner: OrgId) {
        self.totals.entry(owner.clone()).or_default().deleted += 1;
        self.deleted.insert(id, owner);
    }
}
