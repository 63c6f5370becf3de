//! Brings the ledger up to date while the replica votes ahead of it.
//!
//! The blocks come from our own journal if it has them, and otherwise from other replicas.

use super::Task;
use crate::replica::catch_up::{Fetched, Wanted};
use crate::replica::wake::Wake;
use waybill_pbft::Input;
use waybill_types::Height;

impl Task {
    /// Gets the next blocks for the ledger, if we vote ahead of it and no fetch for it is under way.
    pub(super) fn follow(&mut self) {
        let Some(ahead) = &mut self.ahead else { return };
        if !ahead.begin_ledger_fetch() {
            return;
        }
        if self.has_certified() {
            return self.fetching.go_on_behind_without_blocks();
        }
        let ledger = self.execution.ledger();
        let wanted = Wanted {
            ledger: self.voting.config().ledger,
            membership: ledger.membership().as_ref().clone(),
            tip: ledger.tip().clone(),
            target: Height::MAX,
            candidates: self.participants.others(),
            scrutiny: self.scrutiny.clone(),
        };
        self.fetching.fetch_blocks(wanted, Wake::FetchedBehind);
    }

    /// The ledger's fetch has ended. If it brought nothing, the next blocks may be in our own journal.
    pub(super) fn on_fetched_behind(&mut self, fetched: Option<Fetched>) {
        let Some(ahead) = &mut self.ahead else { return };
        ahead.end_ledger_fetch();
        let progress = match fetched {
            Some(Fetched::Cut(cut)) => {
                self.skip_to(*cut);
                true
            }
            Some(Fetched::Blocks(fetched)) => {
                self.apply_blocks(fetched.blocks.into_iter().map(|(block, _)| block))
                    && self.or_halt(self.recorder.note_certificate(&fetched.certificate)).is_some()
                    && self.certify(&fetched.certificate)
            }
            Some(Fetched::Unverified) | None => self.apply_certified(),
        };
        self.prepare_flush();
        if self.take_over() {
            return;
        }
        if progress {
            self.follow();
        } else {
            self.fetching.retry_later();
        }
    }

    /// Whether our journal has the ledger's next blocks up to a certificate.
    fn has_certified(&self) -> bool {
        self.recorder.decided().next_certified(self.execution.height()).is_some()
    }

    /// Executes blocks from our journal up to the next certificate. False if it lacks them.
    pub(super) fn apply_certified(&mut self) -> bool {
        let certificate = self.recorder.decided().next_certified(self.execution.height()).cloned();
        let Some(certificate) = certificate else { return false };
        let applied = self.apply_decided(certificate.checkpoint.height) && self.certify(&certificate);
        self.prepare_flush();
        applied
    }

    /// Executes blocks from our journal up to a height. False if it lacks them.
    fn apply_decided(&mut self, last: Height) -> bool {
        let executed = self.execution.height();
        self.recorder.decided().reaches(executed, last)
            && (executed + 1..=last).all(|height| {
                let read = self.or_halt(self.recorder.decided_body(height)).flatten();
                read.is_some_and(|body| self.apply(height, body).is_some())
            })
    }

    /// Switches back to voting on the ledger itself once it has caught up. The last, uncertified blocks come from our
    /// journal. Returns false if the ledger is still behind.
    fn take_over(&mut self) -> bool {
        let reached = self.reached();
        if reached > self.execution.height() && (self.has_certified() || !self.apply_decided(reached)) {
            return false;
        }
        let Some(ahead) = self.ahead.take() else { return false };
        self.voting.tell(Input::SetOrigins(self.execution.ledger().origins()));
        let height = self.execution.height();
        if ahead.height() < height {
            // The ledger has overtaken the votes.
            self.core_follows_ledger();
        } else if ahead.head().tip() != self.execution.ledger().tip() {
            self.halt("the ledger differs from what was certified and voted on");
        }
        tracing::info!(ledger = %self.voting.config().ledger, height, "the ledger has caught up");
        self.announcing.tell_anchor();
        self.note_progress();
        true
    }
}
