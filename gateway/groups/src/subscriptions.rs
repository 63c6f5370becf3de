//! This module stores members' subscriptions, and the topics that they resolve to.
//!
//! Consumer groups of KIP-848 and share groups both use it. Members with equal subscriptions share one entry.

use std::collections::{BTreeMap, BTreeSet};
use waybill_types::{Codec, TopicId, codec_struct};

/// The minimum interval between lookups of a subscription's topics. Heartbeats trigger them.
const REFRESH_EVERY_MS: u64 = 1000;

/// A topic as clients know it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// The name by which clients know the topic.
    pub name: String,
    /// The id that Metadata gives it under this name.
    pub id: TopicId,
    /// How many partitions it has.
    pub partitions: u32,
}
codec_struct!(Topic { name, id, partitions });

/// The topics that exist, as the member that is being served sees them.
pub trait Catalog: Send {
    /// Resolves a name. The result is the same for all members.
    fn named(&self, name: &str) -> Option<Topic>;
    /// The topics that match a pattern, as far as the member's user may describe them.
    fn matching(&self, pattern: &str) -> Vec<Topic>;
    /// The member's user.
    fn user(&self) -> String;
}

/// What a member subscribes to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    /// Names of topics.
    pub names: BTreeSet<String>,
    /// A regular expression, and the user whose permissions limit it.
    pub pattern: Option<(String, String)>,
}
codec_struct!(Interest { names, pattern });

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub interest: Interest,
    pub topics: Vec<Topic>,
    refreshed_ms: Option<u64>,
}
codec_struct!(Entry { interest, topics, refreshed_ms });

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscriptions {
    pub by_number: BTreeMap<u32, Entry>,
}
codec_struct!(Subscriptions { by_number });

impl Subscriptions {
    /// Interns a subscription. `None` if it is new and the total size would exceed `bytes_max`.
    pub fn number_of(&mut self, interest: Interest, bytes_max: usize) -> Option<u32> {
        if let Some((number, _)) = self.by_number.iter().find(|(_, entry)| entry.interest == interest) {
            return Some(*number);
        }
        let fits = self.to_bytes().len() + interest.to_bytes().len() <= bytes_max;
        let number = (0..=u32::MAX).find(|number| !self.by_number.contains_key(number)).filter(|_| fits)?;
        self.by_number.insert(number, Entry { interest, topics: Vec::new(), refreshed_ms: None });
        Some(number)
    }

    /// What a subscription says.
    pub fn interest(&self, number: u32) -> Interest {
        self.by_number.get(&number).map(|entry| entry.interest.clone()).unwrap_or_default()
    }

    /// The topics that it has resolved to.
    pub fn topics(&self, number: u32) -> &[Topic] {
        self.by_number.get(&number).map_or(&[], |entry| &entry.topics)
    }

    /// Resolves the subscriptions again, and returns true if any has changed. It skips those that were resolved
    /// recently, and those whose pattern belongs to a user other than the catalog's.
    pub fn refresh(&mut self, now_ms: u64, catalog: &dyn Catalog) -> bool {
        let mut has_changed = false;
        for Entry { interest, topics, refreshed_ms } in self.by_number.values_mut() {
            let is_fresh = refreshed_ms.is_some_and(|then_ms| now_ms.abs_diff(then_ms) < REFRESH_EVERY_MS);
            if is_fresh || interest.pattern.as_ref().is_some_and(|(_, user)| *user != catalog.user()) {
                continue;
            }
            let matching = interest.pattern.iter().flat_map(|(pattern, _)| catalog.matching(pattern));
            let found: BTreeSet<_> =
                interest.names.iter().filter_map(|name| catalog.named(name)).chain(matching).collect();
            has_changed |= !found.iter().eq(topics.iter());
            *topics = found.into_iter().collect();
            *refreshed_ms = Some(now_ms);
        }
        has_changed
    }
}
