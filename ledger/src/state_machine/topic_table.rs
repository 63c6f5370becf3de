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
    /// Derived: owners and ids by [`collision_key`], ascending. A thousand suppliers may each have a topic of one name.
    by_name: Sharded<String, Arc<Vec<(OrgId, TopicId)>>>,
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
        self.listed(self.named_like(name))
    }

    /// Those of one owner.
    pub fn colliding_of(&self, owner: &OrgId, name: &str) -> impl Iterator<Item = &Arc<Topic>> {
        let all = self.named_like(name);
        let from = &all[all.partition_point(|(other, _)| other < owner)..];
        self.listed(&from[..from.iter().take_while(|(other, _)| other == owner).count()])
    }

    fn named_like(&self, name: &str) -> &[(OrgId, TopicId)] {
        self.by_name.get(&*collision_key(name)).map_or(&[], |all| all)
    }

    fn listed<'a>(&'a self, list: &'a [(OrgId, TopicId)]) -> impl Iterator<Item = &'a Arc<Topic>> {
        list.iter().filter_map(|(_, id)| self.by_id.get(id)).map(|living| &living.topic)
    }

    /// The topics that only one of two tables has, or that differ. That takes time for the shards that differ only.
    pub fn differing<'a>(&'a self, other: &'a Topics) -> impl Iterator<Item = TopicId> + use<'a> {
        self.by_id.differing(&other.by_id, |ours, theirs| ours.topic == theirs.topic).into_iter().copied()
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
        let ids = Arc::make_mut(self.by_name.shard_mut(&*name).entry(name.into_owned()).or_default());
        let listed = (topic.owner.clone(), topic.id);
        if let Err(place) = ids.binary_search(&listed) {
            ids.insert(place, listed);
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
            Arc::make_mut(ids).retain(|(_, other)| *other != id);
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
