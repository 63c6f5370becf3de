//! This module holds the methods of [`Node`] that detect accidents and recover from them.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use waybill_ledger::partition::applied_heights;
use waybill_ledger::rebuild;
use waybill_storage::table::TableError;
use waybill_tasks::BoxFuture;
use waybill_types::{Height, LedgerId, Offset};

use crate::node::start::Mode;
use crate::node::{Diverged, History, Node, NodeError, NodeParts, Parts, Plan, Stop, Superseded, Time, Waits, start};

/// How long a shutdown waits for peers to take the last statement.
const LAST_STATEMENT_WITHIN: Duration = Duration::from_millis(300);
/// How long a node that runs alone may go without progress before it counts as settled.
const SETTLED_AFTER: Duration = Duration::from_secs(6);
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Node {
    /// Like [`start`](Self::start), but without any link, so nothing that the node signs leaves its directory.
    pub fn start_alone(parts: NodeParts) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(start::start(parts, Mode::Alone, None))
    }

    /// Waits until a node without links has certified all that it can alone, and has all certified blocks in its
    /// archive. Returns the heights of the ledgers that it sequences alone. It may still add blocks to them afterwards.
    pub fn settle(&self) -> BoxFuture<'_, Result<BTreeMap<LedgerId, Height>, TableError>> {
        Box::pin(async {
            let mut before = None;
            let mut since = Instant::now();
            loop {
                sleep(LOOK_EVERY).await;
                let archived: HashMap<_, _> = applied_heights(&self.0.storage.archive)?.into_iter().collect();
                let mut blocks_left = u64::from(self.has_unstarted());
                let mut heights = BTreeMap::new();
                for replica in self.replicas() {
                    let progress = *replica.progress.borrow();
                    let is_alone = progress.member && replica.membership().size() == 1;
                    let wanted = if is_alone { progress.executed } else { progress.stable };
                    heights.extend(is_alone.then_some((replica.ledger, wanted)));
                    let kept = archived
                        .get(&replica.ledger)
                        .copied()
                        .unwrap_or(0)
                        .min(self.global().whole_height(replica.ledger));
                    if kept < wanted && !progress.halted {
                        blocks_left += wanted - kept;
                        // No segment comes before 0, so this only flushes the replica's blocks to the archive.
                        replica.inbox.leave_segments_before(0);
                    }
                }
                if before.replace(blocks_left) != Some(blocks_left) {
                    since = Instant::now();
                } else if blocks_left == 0 || since.elapsed() > SETTLED_AFTER {
                    return Ok(heights);
                }
            }
        })
    }

    /// Whether a read has found damage in the archive, which only the next start repairs.
    pub fn has_damaged_archive(&self) -> bool {
        self.0.storage.archive.is_damaged()
    }

    /// The end of the offsets that a ledger with lost blocks is known to have used.
    pub fn known_end(&self, ledger: LedgerId) -> Result<Offset, TableError> {
        rebuild::known_end(&self.0.storage.archive, ledger)
    }

    /// How many entries of the organisation's ledger this node has applied.
    pub fn organisation_entries(&self) -> u64 {
        self.0.groups.organisation.watch().current().applied_index.unwrap_or(0)
    }

    /// The hash chain of this node's history.
    pub fn history(&self) -> &History {
        &self.0.history
    }

    /// The node's record of whether its clock is in doubt.
    pub fn time(&self) -> &Time {
        &self.0.time
    }

    /// The registry in which every part of this node notes work that is waiting.
    pub fn waits(&self) -> &Waits {
        &self.0.waits
    }

    /// How long the node waited for its peers at startup.
    pub fn waited_for_peers(&self) -> Duration {
        self.0.waited
    }

    /// Stops all signing at once and for good. The caller must have verified the proof.
    pub fn supersede(&self, reason: Superseded) -> Superseded {
        self.0.stop_signal.supersede(reason)
    }

    /// Why the node has stopped for good, if it has.
    pub fn superseded(&self) -> Option<Superseded> {
        self.0.stop_signal.superseded()
    }

    /// Asks the node's process to start it again.
    pub fn restart(&self, reason: &str) {
        self.0.stop_signal.restart(reason);
    }

    /// Waits until the process must shut the node down.
    pub async fn must_stop(&self) -> Stop {
        self.0.stop_signal.wait().await
    }

    /// The ledgers whose takeover this node cannot follow without leaving blocks behind.
    pub fn diverged(&self) -> Vec<Diverged> {
        self.0.oversight.diverged()
    }

    /// The ledgers whose takeover has left out blocks of this node, and whose successor does not let it follow. This
    /// node stays on those branches.
    pub fn left_behind(&self) -> Vec<Diverged> {
        self.0.oversight.left_behind()
    }

    /// The ledgers that our organisation sequences alone, and whose time is ahead of the clock.
    pub fn ledgers_ahead(&self) -> Vec<LedgerId> {
        self.0.oversight.ahead().into_iter().map(|replica| replica.ledger).collect()
    }

    /// Plans the step that sets back each ledger whose time is ahead. Pass it to [`take_over`](Self::take_over) once
    /// the root has signed it.
    pub fn plan_time_steps(&self) -> Vec<Plan> {
        self.0.oversight.plan_time_steps()
    }

    /// Announces the node's last history statement, and stores its peers' statements and its time. This runs during a
    /// shutdown, after the replicas' last writes.
    pub(crate) async fn leave_last_notes(&self) {
        let Parts { announcer, peer_statements, time, peers, .. } = &*self.0;
        if self.superseded().is_none() {
            let _ = timeout(LAST_STATEMENT_WITHIN, announcer.announce(peers)).await;
        }
        tokio::join!(peer_statements.store(), time.store());
    }
}
