//! Indexes topics by id, name and owner, and counts each organisation's use of its limits.
//!
//! The system ledger's state and an organisation's home each keep their topics in such a table.

use super::sharded::Sharded;
use super::topic::Topic;
use super::topics::collision_key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, OrgId, TopicId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topics {
    pub by_id: Sharded<TopicId, LiveTopic>,
    /// Derived: owners and ids by [`collision_key`], ascending. A thousand suppliers may each have a topic of one name.
    by_name: Sharded<String, Arc<Vec<(OrgId, TopicId)>>>,
    /// The ids of deleted topics, with their owners.
    pub deleted: Sharded<TopicId, OrgId>,
    /// Derived: each owner's topics and totals, so that a change for one organisation need not scan everybody's topics.
    by_owner: Sharded<OrgId, Owned>,
    /// Derived: the topics that a partner has not accepted.
    pub unaccepted: Arc<BTreeSet<TopicId>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Owned {
    totals: Totals,
    topics: Arc<BTreeMap<(NamePrefixBytes, TopicId), Flags>>,
}

/// The first bytes of a topic's name, padded with zeros. Unlike whole names, thousands of these can be copied quickly.
type NamePrefixBytes = [u8; 40];

/// Rare properties of a topic. They are in the index, so that a search for them need not load each topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flags {
    /// Whether its name has a dot.
    pub has_dot: bool,
    /// Whether it was created with readers or writers.
    pub has_first_partners: bool,
}

fn head_of(name: &str, filler: u8) -> NamePrefixBytes {
    std::array::from_fn(|place| name.as_bytes().get(place).copied().unwrap_or(filler))
}

/// A topic that is not deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LiveTopic {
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

    /// Lists one owner's topics whose names collide with this name in Kafka's metrics.
    pub fn colliding_of(&self, owner: &OrgId, name: &str) -> impl Iterator<Item = &Arc<Topic>> {
        let all = self.named_like(name);
        let from = &all[all.partition_point(|(other, _)| other < owner)..];
        self.listed(&from[..from.iter().take_while(|(other, _)| other == owner).count()])
    }

    /// An owner's topics whose names begin with a prefix, and whose flags fit.
    pub fn owned_by<'a>(
        &'a self,
        owner: &OrgId,
        prefix: &'a str,
        fits: fn(&Flags) -> bool,
    ) -> impl Iterator<Item = &'a Arc<Topic>> + use<'a> {
        let [first, last] = [0, u8::MAX].map(|filler| (head_of(prefix, filler), TopicId([filler; 16])));
        let listed = self.by_owner.get(owner).into_iter().flat_map(move |owned| owned.topics.range(first..=last));
        let found = listed.filter(move |(_, flags)| fits(flags)).filter_map(|((_, id), _)| self.by_id.get(id));
        found.map(|living| &living.topic).filter(move |topic| topic.name.starts_with(prefix))
    }

    pub fn totals(&self, owner: &OrgId) -> Totals {
        self.by_owner.get(owner).map(|owned| owned.totals).unwrap_or_default()
    }

    pub fn all_totals(&self) -> impl Iterator<Item = (&OrgId, Totals)> {
        self.by_owner.iter().map(|(owner, owned)| (owner, owned.totals))
    }

    fn owned_mut(&mut self, owner: &OrgId) -> &mut Owned {
        self.by_owner.shard_mut(owner).entry(owner.clone()).or_default()
    }

    fn note_acceptance(&mut self, id: TopicId, is_unaccepted: bool) {
        if self.unaccepted.contains(&id) != is_unaccepted {
            let unaccepted = Arc::make_mut(&mut self.unaccepted);
            _ = if is_unaccepted { unaccepted.insert(id) } else { unaccepted.remove(&id) };
        }
    }

    fn named_like(&self, name: &str) -> &[(OrgId, TopicId)] {
        self.by_name.get(&*collision_key(name)).map_or(&[], |all| all)
    }

    fn listed<'a>(&'a self, list: &'a [(OrgId, TopicId)]) -> impl Iterator<Item = &'a Arc<Topic>> {
        list.iter().filter_map(|(_, id)| self.by_id.get(id)).map(|living| &living.topic)
    }

    /// Lists the topics that only one of two tables has, or that differ between them. Only the shards that differ are
    /// searched.
    pub fn differing<'a>(&'a self, other: &'a Topics) -> impl Iterator<Item = TopicId> + use<'a> {
        self.by_id.differing(&other.by_id, |ours, theirs| ours.topic == theirs.topic).into_iter().copied()
    }

    pub fn add(&mut self, topic: Arc<Topic>) {
        let encoded = topic.to_bytes();
        self.insert(LiveTopic { topic, digest: Hasher::digest(b"waybill-topic-v1", &encoded), bytes: encoded.len() });
    }

    /// Adds a topic whose digest and size are already known, for example from another table.
    pub fn insert(&mut self, living: LiveTopic) {
        let LiveTopic { topic, bytes, .. } = &living;
        self.note_acceptance(topic.id, !topic.unaccepted.is_empty());
        let Owned { totals, topics } = self.owned_mut(&topic.owner);
        let has_first_partners = !topic.created_with.readers.is_empty() || !topic.created_with.writers.is_empty();
        let flags = Flags { has_dot: topic.name.contains('.'), has_first_partners };
        Arc::make_mut(topics).insert((head_of(&topic.name, 0), topic.id), flags);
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
            self.note_acceptance(topic.id, !topic.unaccepted.is_empty());
            self.by_id.insert(topic.id, LiveTopic { topic, ..living });
        }
    }

    pub fn delete(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.remove(id)?;
        self.bury(id, topic.owner.clone());
        Some(topic)
    }

    pub fn remove(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let LiveTopic { topic, bytes, .. } = self.by_id.remove(&id)?;
        self.note_acceptance(id, false);
        let Owned { totals, topics } = self.owned_mut(&topic.owner);
        Arc::make_mut(topics).remove(&(head_of(&topic.name, 0), id));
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
        self.owned_mut(&owner).totals.deleted += 1;
        self.deleted.insert(id, owner);
    }
}
