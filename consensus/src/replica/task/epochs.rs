//! Moves a replica from one epoch of its ledger to the next.
//!
//! | this node is | what it does |
//! |---|---|
//! | a replica of the current epoch | votes, until the epoch's last block is stable |
//! | a replica of a later epoch | copies certified blocks, epoch by epoch, until that epoch starts |
//! | a learner | copies certified blocks when replicas announce them |
//! | the successor of lost replicas | appends the takeover, and votes alone once that is durable |
//! | none of these | keeps the ledger as it is, and serves it to others |

use super::Task;
use crate::replica::term::Term;
use waybill_pbft::{Input, Restored};
use waybill_types::{Body, Codec, NetworkChange, Takeover};

impl Task {
    /// The core's epoch is over, and the next one begins.
    pub(super) fn next_epoch(&mut self) {
        self.voting.end();
        if self.ahead.take().is_some() {
            // The ledger does not have the block that names the next replicas yet.
            return self.observe();
        }
        let term = Term::of(self.execution.ledger());
        tracing::info!(ledger = %self.voting.config().ledger, epoch = term.membership.epoch, after = term.base, "an epoch begins");
        self.enter(&term);
    }

    /// Carries out a takeover, which ends the epoch without its replicas. It does nothing if the ledger has advanced
    /// since the root signed the takeover.
    pub(super) fn succeed_lost_replicas(&mut self, takeover: Box<Takeover>, changes: Vec<NetworkChange>) {
        let ledger = self.execution.ledger();
        let is_current = (ledger.tip().head, ledger.stable_height()) == (takeover.last.hash(), takeover.certified);
        if !is_current || self.ahead.is_some() || !self.fetching.begin() {
            return;
        }
        let height = takeover.last.height + 1;
        let epoch = takeover.epoch;
        self.voting.end();
        drop((self.voting.take_submissions(), self.relaying.take_underway()));
        let envelopes = vec![self.submitting.begin_anew(takeover, changes)];
        let body = Body { proposed_time_ms: self.clock.now_ms(), checkpoint: true, config: None, envelopes }.to_bytes();
        if self.or_halt(self.recorder.note_body(height, body.clone())).and_then(|()| self.apply(height, body)).is_none()
        {
            return;
        }
        if self.execution.ledger().membership().epoch != epoch {
            return self.halt("the ledger has rejected its takeover");
        }
        tracing::warn!(ledger = %self.voting.config().ledger, epoch, height, "this node takes the ledger over from its lost replicas");
        // Vote only once the block is durable. Signing a block that a crash could still undo could lead to two
        // histories.
        self.or_halt(self.recorder.end_fetch_when_durable());
    }

    /// Enters an epoch, at its beginning or at a cut, and starts a core if we have a vote.
    pub(super) fn enter(&mut self, term: &Term) {
        self.voting.enter(term.membership.as_ref().clone());
        self.sign_as_known();
        self.participants.enter(term.membership.clone());
        let ledger = self.execution.ledger();
        let Some(config) = self.voting.config_in(term, ledger) else { return self.observe() };
        self.fetching.set_retry(None);
        let executed = ledger.executed_height();
        let origins = ledger.tip().origins.clone();
        let stable = self.execution.newest_certificate().as_deref().cloned();
        let checkpoints = ledger.uncertified().cloned().collect();
        let restored = Restored { stable, executed, origins, checkpoints, ..Restored::default() };
        let mut outputs = Vec::new();
        if let Err(error) = self.voting.start(config, restored, self.clock.now_ms(), &mut outputs) {
            return self.halt(&format!("the next epoch's replica cannot start: {error}"));
        }
        for envelope in self.relaying.take_underway() {
            self.voting.tell(Input::Submit(envelope));
        }
        self.voting.reconnect_all();
        for output in outputs {
            self.perform(output);
        }
        self.note_progress();
    }

    /// Switches to the key that the ledger now lists for this node.
    pub(super) fn sign_as_known(&mut self) {
        let origins = self.execution.ledger().origins();
        if let Some(known_as) = origins.get(&self.participants.me()) {
            let underway = self.voting.submissions_mut().chain(self.relaying.underway_mut());
            self.submitting.sign_as(*known_as, underway);
        }
    }

    /// Continues without a vote.
    fn observe(&mut self) {
        let unexecuted = self.voting.take_submissions();
        if self.is_learner() {
            // Drop other learners' envelopes. They will notice and turn to other replicas.
            let me = self.participants.me();
            for envelope in unexecuted.filter(|envelope| envelope.header.origin == me) {
                self.relay(envelope);
            }
            self.relaying.submit_again(&self.participants.current());
        } else {
            self.submitting.give_up();
        }
        self.note_progress();
        self.catch_up();
    }
}
