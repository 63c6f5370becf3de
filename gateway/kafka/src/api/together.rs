//! This module has helpers for requests that name many topics or other resources.
//!
//! Their changes run concurrently, so that they share blocks of the system ledger. Further helpers find or remove the
//! items that a request repeats.

use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::Hash;
use waybill_broker::access::{Authorised, Session};
use waybill_ledger::organisation::AclOperation;
use waybill_node::names::NamedTopic;

/// The most changes of one request that run concurrently.
const AT_ONCE: usize = 1024;

/// Runs the changes concurrently. They start in the given order, and their results are returned in that order.
pub(super) async fn together<T, F: Future>(wanted: Vec<T>, change: impl Fn(T) -> F) -> Vec<F::Output> {
    stream::iter(wanted).map(change).buffered(AT_ONCE).collect().await
}

/// The first item with each key, and whether that key has duplicates.
pub(super) fn distinct<T, K: Hash + Eq>(items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<(T, bool)> {
    let mut counts: HashMap<K, usize> = HashMap::new();
    items.iter().for_each(|item| *counts.entry(key(item)).or_default() += 1);
    items.into_iter().filter_map(|item| counts.remove(&key(&item)).map(|count| (item, count > 1))).collect()
}

/// Keeps only the first item with each key. A repeated item is answered once, because a small request could otherwise
/// demand a response of any size.
pub(super) fn once<T, K: Hash + Eq>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = HashSet::new();
    items.retain(|item| seen.insert(key(item)));
    items
}

/// Removes each partition that an earlier entry of the request has named.
pub(super) fn partitions_once<T, P>(
    topics: &mut [T],
    parts: impl Fn(&mut T) -> (&str, &mut Vec<P>),
    index: impl Fn(&P) -> i32,
) {
    let mut seen = HashMap::<&str, HashSet<i32>>::new();
    for (name, partitions) in topics.iter_mut().map(parts) {
        let seen = seen.entry(name).or_default();
        partitions.retain(|partition| seen.insert(index(partition)));
    }
}

/// The keys that occur more than once.
pub(super) fn repeated<K: Hash + Eq>(keys: impl Iterator<Item = K>) -> HashSet<K> {
    let mut seen = HashSet::new();
    keys.filter_map(|key| seen.replace(key)).collect()
}

/// Returns the visible partitions that a request names, each once and under the topic name that the request uses.
/// `None` asks for all visible partitions.
pub(super) fn named_partitions<'a>(
    session: &Session,
    topics: Option<impl Iterator<Item = (&'a str, &'a Vec<i32>)>>,
) -> Vec<(Authorised<NamedTopic>, BTreeSet<i32>)> {
    let Some(topics) = topics else {
        let whole = |named: Authorised<NamedTopic>| {
            let indexes = (0..named.topic.partitions.len() as i32).collect();
            (named, indexes)
        };
        return session.topics(AclOperation::Describe).into_iter().map(whole).collect();
    };
    let mut found = BTreeMap::new();
    for (name, indexes) in topics {
        let Some(named) = session.visible_name(name) else { continue };
        let (named, asked) = found.entry(name).or_insert((named, BTreeSet::<i32>::new()));
        asked.extend(indexes.iter().filter(|index| named.has(**index)));
    }
    found.into_values().collect()
}
