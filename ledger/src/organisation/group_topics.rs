//! This module records the topic names that a consumer group uses.
//!
//! A group's offsets identify topics only by id, so the names must be stored separately. The module also records the
//! names that a group used before they meant a topic.

use std::collections::BTreeMap;
use waybill_types::ids::TopicId;
use waybill_types::{codec_enum, codec_struct};

/// The most names of each kind that one group has. Further ones are not noted.
pub const GROUP_TOPICS_MAX: usize = 1000;
/// An upper bound in bytes on a full name, which is a topic's name with its owner's in front.
pub const FULL_NAME_BYTES_MAX: usize = 320;

/// One group's names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTopics {
    /// For each topic, the name under which the group last committed, unless that is the name under which the topic is
    /// listed.
    pub committed_as: BTreeMap<TopicId, String>,
    /// The names that the group used before they meant a topic.
    pub early: BTreeMap<String, EarlyStart>,
}
codec_struct!(GroupTopics { committed_as, early });

/// The state of a group that subscribed to a topic before the topic existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum EarlyStart {
    /// The group's members may not know the topic's partitions yet.
    Waiting = 1,
    /// The members have the topic's partitions, or have been told to rebalance.
    Told = 2,
}
codec_enum!(EarlyStart as u8);

/// Changes of a group's names. `None` removes an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NoteTopics {
    /// The name of the group.
    pub group: String,
    /// See [`GroupTopics::committed_as`].
    pub committed_as: BTreeMap<TopicId, Option<String>>,
    /// See [`GroupTopics::early`].
    pub early: BTreeMap<String, Option<EarlyStart>>,
}
codec_struct!(NoteTopics { group, committed_as, early });

impl GroupTopics {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.committed_as.is_empty() && self.early.is_empty()
    }

    /// Returns whether applying the note would change anything, and so whether it is worth writing.
    pub fn is_changed_by(&self, note: &NoteTopics) -> bool {
        note.committed_as.iter().any(|(topic, name)| changes(&self.committed_as, topic, name.as_ref()))
            || note.early.iter().any(|(name, start)| changes(&self.early, name, start.as_ref()))
    }

    pub(super) fn apply(&mut self, note: NoteTopics) {
        for (topic, name) in note.committed_as {
            set(&mut self.committed_as, topic, name);
        }
        for (name, start) in note.early {
            set(&mut self.early, name, start);
        }
    }
}

fn changes<K: Ord, V: Eq>(map: &BTreeMap<K, V>, key: &K, value: Option<&V>) -> bool {
    map.get(key) != value && (map.contains_key(key) || map.len() < GROUP_TOPICS_MAX)
}

fn set<K: Ord, V: Eq>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    if changes(map, &key, value.as_ref()) {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}
