//! Executes, on a learner, the certified blocks that replicas push to it.

use super::Task;
use crate::replica::pushes::Push;
use waybill_types::NodeId;

impl Task {
    /// Handles a push. One that cannot be used still counts as an announcement of its certificate.
    pub(super) fn on_push(&mut self, from: NodeId, push: Push) {
        if self.voting.is_member() || !self.participants.is_member_or_placed(from) {
            return;
        }
        if self.apply_push(&push) {
            self.fetching.on_pushed(self.execution.height());
            return self.on_copied(true);
        }
        self.on_announced(from, &push.certificate);
        if self.fetching.is_underway() && push.certificate.checkpoint.height > self.execution.height() {
            self.fetching.keep_early(push);
        }
    }

    /// Executes the pushes that came during a fetch, as far as they continue it. Returns whether any did.
    pub(super) fn apply_early_pushes(&mut self) -> bool {
        self.fetching.take_early().filter(|push| self.apply_push(push)).count() > 0
    }

    /// Verifies and executes pushed blocks. Unlike fetched blocks, they are executed before they are durable here. If
    /// the machine stops, they are simply fetched again: a learner has promised nothing, and the archive gets only what
    /// a durable certificate covers.
    fn apply_push(&mut self, push: &Push) -> bool {
        let ledger = self.execution.ledger();
        let certificate = &push.certificate;
        // The next epoch's blocks must wait until the end of this one is certified, and we know whether we vote in
        // them.
        let is_in_epoch = ledger.ended().is_none() && ledger.membership().epoch == self.voting.epoch();
        let is_ready = is_in_epoch && self.is_learner() && self.ahead.is_none() && !self.has_halted();
        if !is_ready || certificate.checkpoint.height <= ledger.tip().height {
            return false;
        }
        let Some(blocks) = push.blocks_after(ledger.tip().height) else { return false };
        if let Err(error) = self.scrutiny.verify_range(ledger.tip(), &blocks, certificate, ledger.membership()) {
            tracing::debug!(ledger = %self.voting.config().ledger, %error, "pushed blocks are invalid");
            return false;
        }
        metrics::counter!("waybill_blocks_pushed_total").increment(blocks.len() as u64);
        let is_applied = self.or_halt(self.recorder.note_pushed(&blocks)).is_some() && self.apply_blocks(blocks);
        if is_applied {
            self.on_stable(certificate.clone());
        }
        is_applied
    }
}
