//! Keeps a receipt archive from writing records that were erased while its node was away.
//!
//! An archive never removes a file, so such records would stay there for ever. After the node starts, or after its
//! process has hung, the archive therefore writes no content of a ledger until the node knows of that ledger's
//! erasures. The node knows of them once it has a block that was sequenced after its return, or once it has asked other
//! nodes.

use crate::erasure_news;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use waybill_consensus::node::{CLOCK_OFFSET_MS_MAX, Node};
use waybill_consensus::wall_ms;
use waybill_tasks::tick;
use waybill_types::LedgerId;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A process that has not looked at its clock for this long has hung, or its machine was suspended.
const HUNG_AFTER_MS: u64 = 5_000;

/// Tracks when this node last came back from an absence, and on which ledgers it has caught up since.
pub struct Absences {
    node: Node,
    known: Mutex<Known>,
}

struct Known {
    looked_ms: u64,
    returned_ms: u64,
    caught_up: BTreeSet<LedgerId>,
}

impl Absences {
    /// Creates the tracker for a node that has just started, and so has caught up on no ledger.
    pub fn new(node: Node) -> Self {
        let now_ms = wall_ms();
        let known = Known { looked_ms: now_ms, returned_ms: now_ms, caught_up: BTreeSet::new() };
        Absences { node, known: Mutex::new(known) }
    }

    /// Reads the clock every second, so that a longer gap reveals a hang. Never returns.
    pub async fn run(&self) {
        loop {
            tick(LOOK_EVERY).await;
            self.returned_ms();
        }
    }

    /// Returns false while some of a ledger's records may have been erased without this node knowing.
    pub async fn knows_erasures(&self, ledger: LedgerId) -> bool {
        let returned_ms = self.returned_ms();
        if self.known.lock().caught_up.contains(&ledger) {
            return true;
        }
        // The clocks of the replicas may be ahead of ours.
        let has_later_block =
            self.node.global().head(ledger).is_some_and(|tip| tip.time_ms > returned_ms + CLOCK_OFFSET_MS_MAX);
        let is_caught_up = has_later_block || erasure_news::catch_up(&self.node, ledger).await;
        let is_still_caught_up = is_caught_up && self.returned_ms() == returned_ms;
        if is_still_caught_up {
            self.known.lock().caught_up.insert(ledger);
        }
        is_still_caught_up
    }

    fn returned_ms(&self) -> u64 {
        let now_ms = wall_ms();
        let mut known = self.known.lock();
        if now_ms.abs_diff(known.looked_ms) > HUNG_AFTER_MS {
            known.returned_ms = now_ms;
            known.caught_up.clear();
        }
        known.looked_ms = now_ms;
        known.returned_ms
    }
}
