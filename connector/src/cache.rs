//! Sets up `quick_cache` for entries that are wanted soon after they are written.
//!
//! New entries wait in a queue, and those that were read there move on to a hot part. By default that queue has 3 % of the
//! room, so a payload would be gone before its first reader comes.

use parking_lot::Mutex;
use quick_cache::unsync::{self, DefaultLifecycle};
use quick_cache::{OptionsBuilder, UnitWeighter, Weighter};
use std::hash::{Hash, RandomState};

/// The share of the hot part. No entry that is heavier than this is admitted.
const HOT_SHARE: f64 = 0.25;

/// One shard, because shards would divide both the bound and the weight that an entry may have.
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
