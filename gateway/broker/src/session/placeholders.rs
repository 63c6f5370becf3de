//! The awaited topics that a connection has fetched from.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_node::names::NamedTopic;

/// A client learns of further ones when it renews its metadata by itself.
const PLACEHOLDERS_MAX: usize = 1000;

/// How many partitions each had, by its name. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Placeholders(Arc<Mutex<BTreeMap<String, usize>>>);

impl Placeholders {
    /// Notes a fetch. True for the first one after a placeholder has become a topic with other partitions.
    pub fn is_outdated_by(&self, named: &NamedTopic) -> bool {
        let mut fetched = self.0.lock();
        let partitions = named.topic.partitions.len();
        if !named.is_awaited() {
            return fetched.remove(&named.name).is_some_and(|before| before != partitions);
        }
        if fetched.len() < PLACEHOLDERS_MAX {
            fetched.insert(named.name.clone(), partitions);
        }
        false
    }
}
