//! This module sets up `quick_cache` for entries that are read soon after they are written.
//!
//! New entries wait in a queue, and an entry that is read there moves on to the hot part. By default the queue has only
//! 3 % of the capacity, so a payload would be evicted before its first reader came.

use parking_lot::Mutex;
use quick_cache::unsync::{self, DefaultLifecycle};
use quick_cache::{OptionsBuilder, UnitWeighter, Weighter};
use std::hash::{Hash, RandomState};

/// The hot part's share of the capacity. An entry that weighs more than this share is not admitted.
const HOT_SHARE: f64 = 0.25;

/// A cache with a single shard, because shards would divide both the capacity and the greatest weight that an entry may
/// have.
pub(crate) type Cache<K, V, W = UnitWeighter> = Mutex<unsync::Cache<K, V, W, RandomState>>;

/// A cache whose entries together never weigh more than `weight_limit`.
pub(crate) fn bounded<K: Eq + Hash, V, W: Weighter<K, V>>(weight_limit: usize, weighter: W) -> Cache<K, V, W> {
    let mut options = OptionsBuilder::new();
    options.weight_capacity(weight_limit as u64).hot_allocation(HOT_SHARE);
    // Evicted keys are not remembered. They would return to the hot part beyond its share, and squeeze out new entries.
    options.estimated_items_capacity(0).ghost_allocation(0.0);
    let options = options.build().expect("both capacities are set");
    Mutex::new(unsync::Cache::with_options(options, weighter, RandomState::new(), DefaultLifecycle::default()))
}
