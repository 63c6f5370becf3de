//! Requests about many topics. Their changes are made together, so that they share blocks of the system ledger.

use futures_util::stream::{FuturesOrdered, StreamExt};
use std::collections::HashMap;
use std::hash::Hash;

/// Changes of one request that are under way at a time.
const AT_ONCE: usize = 1024;

/// Begins the changes in their order, and returns their results in it.
pub(super) async fn together<T, F: Future>(wanted: Vec<T>, change: impl Fn(T) -> F) -> Vec<F::Output> {
    let (mut results, mut under_way) = (Vec::with_capacity(wanted.len()), FuturesOrdered::new());
    for item in wanted {
        if under_way.len() == AT_ONCE {
            results.extend(under_way.next().await);
        }
        under_way.push_back(change(item));
    }
    results.extend(under_way.collect::<Vec<_>>().await);
    results
}

/// The first item with each key, and whether there are more with it.
pub(super) fn distinct<T, K: Hash + Eq>(items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<(T, bool)> {
    let mut counts: HashMap<K, usize> = HashMap::new();
    items.iter().for_each(|item| *counts.entry(key(item)).or_default() += 1);
    items.into_iter().filter_map(|item| counts.remove(&key(&item)).map(|count| (item, count > 1))).collect()
}
