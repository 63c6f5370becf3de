//! Remembers when each other organisation was last connected to this node.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::{Node, SmallFile};
use waybill_types::OrgId;

const LOOK_EVERY: Duration = Duration::from_secs(10);
/// The file is written when an organisation disconnects, and otherwise this often. A restart loses any newer times.
const STORE_EVERY_MS: u64 = 3_600_000;

/// The time at which each other organisation was last connected, in milliseconds since 1970.
pub struct LastSeen {
    file: SmallFile,
    times: Mutex<BTreeMap<OrgId, u64>>,
}

impl LastSeen {
    /// Loads the times from a data directory.
    pub fn open(dir: &Path) -> Self {
        let file = SmallFile::new(dir.join("last-seen"));
        LastSeen { times: Mutex::new(file.load().unwrap_or_default()), file }
    }

    /// Returns when an organisation was last connected, or `None` if this node has never noted that.
    pub fn of(&self, org: &OrgId) -> Option<u64> {
        self.times.lock().get(org).copied()
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Self>, node: Node) {
        let mut before = BTreeSet::new();
        let mut stored_ms = node.clock().now_ms();
        loop {
            waybill_tasks::tick(LOOK_EVERY).await;
            let roster = node.roster();
            let now_ms = node.clock().now_ms();
            let owners = node.contacts().into_iter().filter_map(|contact| roster.owner(contact.node));
            let connected: BTreeSet<_> = owners.filter(|org| *org != node.org()).cloned().collect();
            let note = |org: &&OrgId| self.times.lock().insert((*org).clone(), now_ms).is_none();
            let has_new = connected.iter().filter(note).count() > 0;
            if has_new || !before.is_subset(&connected) || !connected.is_empty() && now_ms >= stored_ms + STORE_EVERY_MS
            {
                let times = self.times.lock().clone();
                let stored = self.file.store(&times).await;
                let _ = stored.inspect_err(|error| tracing::debug!(%error, "when partners were seen is not stored"));
                stored_ms = now_ms;
            }
            before = connected;
        }
    }
}
