//! Helpers for requests about many topics. Their changes run concurrently, so that they share blocks of the system
//! ledger.

use futures_util::stream::{self, StreamExt};
use std::collections::HashMap;
use std::hash::Hash;

/// The most changes of one request that run concurrently.
const AT_ONCE: usize = 1024;

/// Runs the changes concurrently. They start, and their results come, in the order given.
pub(super) async fn together<T, F: Future>(wanted: Vec<T>, change: impl Fn(T) -> F) -> Vec<F::Output> {
    stream::iter(wanted).map(change).buffered(AT_ONCE).collect().await
}

/// The first item with each key, and whether that key has duplicates.
pub(super) fn distinct<T, K: Hash + Eq>(items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<(T, bool)> {
    let mut counts: HashMap<K, usize> = HashMap::new();
    items.iter().for_each(|item| *counts.entry(key(item)).or_default() += 1);
    items.into_iter().filter_map(|item| counts.remove(&key(&item)).map(|count| (item, count > 1))).collect()
}
