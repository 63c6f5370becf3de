//! Performs the outputs of the PBFT core, in order.

use super::Task;
use crate::replica::events;
use bytes::Bytes;
use waybill_ledger::partition::Applied;
use waybill_pbft::{Event, Input, Output};
use waybill_types::{Certificate, Digest, Height};

impl Task {
    pub(super) fn perform(&mut self, output: Output) {
        match output {
            Output::Persist { id, record, sync } => {
                let persisted = self.recorder.persist(self.voting.core_number(), id, record, sync);
                self.or_halt(persisted);
            }
            Output::Sync(id) => {
                self.or_halt(self.recorder.sync(self.voting.core_number(), id));
            }
            Output::Send { to, message } => self.voting.send(to, message),
            Output::Execute { sequence, body, digest, .. } => self.execute(sequence, body, digest),
            Output::Stable(certificate) => self.on_stable(certificate),
            Output::NeedSync { certificate, candidates, .. } => {
                self.bring_forward(certificate.checkpoint.height, self.voting.nodes(&candidates));
            }
            Output::Diverged { .. } => {
                self.halt("what was executed here differs from what a quorum certified");
            }
            Output::EpochEnded(_) => self.next_epoch(),
            Output::Forgotten { what, view, sequence } => {
                self.halt(&format!(
                    "its key has signed {what} in view {view} at {sequence}, but its journal has no record of that"
                ));
            }
            Output::Evidence(evidence) => {
                for accused in self.voting.nodes(&[evidence.replica]) {
                    self.checks.on_equivocation(accused, &evidence);
                }
                // Votes without signatures prove nothing to others.
                if self.voting.config().signs_votes() {
                    self.accusations.bring(self.voting.epoch(), evidence);
                }
            }
            Output::Event(event) => {
                if let Event::PeerMisbehaved { peer, what } = event {
                    self.voting.nodes(&[peer]).into_iter().for_each(|node| self.checks.on_invalid_message(node, what));
                }
                let is_in_another_view = matches!(event, Event::ViewEntered { .. });
                events::report(self.voting.config(), event);
                if is_in_another_view {
                    self.note_progress();
                }
            }
        }
    }

    /// Executes a decided body in the state in which we vote: the ledger, unless we vote ahead of it.
    fn execute(&mut self, height: Height, body: Bytes, digest: Digest) {
        if self.ahead.is_some() {
            return self.execute_ahead(height, &body, digest);
        }
        // It was fetched in the meantime, and a queued `Synced` will tell the core.
        if height <= self.execution.height() {
            return;
        }
        if !self.recorder.has(height, digest) {
            return self.halt("a decided body is missing from the journal");
        }
        if let Some(applied) = self.apply(height, body) {
            debug_assert_eq!(applied.header.body, digest, "the ledger must execute the body that the core has decided");
            // Throttle origins that waste space. Fetched blocks skip this step: they are old, and the other replicas
            // have already throttled their origins.
            let mut wasted = applied.wasted();
            for envelope in applied.envelopes.iter().filter(|envelope| envelope.overhead_bytes > 0) {
                let charged = self.overhead.spend(envelope.header.origin, envelope.overhead_bytes);
                if charged > 0 && self.voting.config().rules.bound_overhead() {
                    *wasted.entry(envelope.header.origin).or_default() += charged;
                }
            }
            if !wasted.is_empty() {
                self.voting.tell(Input::Rejected(wasted));
            }
            let ends_epoch = self.execution.has_ended(self.voting.epoch());
            self.voting.tell(Input::Executed { sequence: height, checkpoint: applied.checkpoint, ends_epoch });
        }
    }

    fn execute_ahead(&mut self, height: Height, body: &Bytes, digest: Digest) {
        let Some(ahead) = &mut self.ahead else { return };
        let advanced = ahead.execute(height, body);
        let (Some(Some(advanced)), Some(ahead)) = (self.or_halt(advanced), &self.ahead) else { return };
        debug_assert_eq!(advanced.header.body, digest, "the head must execute the body that the core has decided");
        if advanced.config_changed {
            self.voting.tell(Input::SetOrigins(ahead.head().origins()));
        }
        let ends_epoch = ahead.has_ended(self.voting.epoch());
        // The core will sign this state, so the journal must first record that the ledger has yet to execute the body.
        let noted = self.recorder.note_decided(height, digest);
        if self.or_halt(noted).is_some() {
            self.voting.tell(Input::Executed { sequence: height, checkpoint: advanced.checkpoint, ends_epoch });
        }
    }

    /// Executes the ledger's next body, and answers submitters and readers. None if the replica has to stop.
    pub(super) fn apply(&mut self, height: Height, body: Bytes) -> Option<Applied> {
        let applied = self.execution.apply(height, body);
        let applied = self.or_halt(applied)?;
        self.submitting.on_applied(&applied);
        self.submitting.follow_incarnation(&self.execution.ledger().tip().origins, self.clock.now_ms());
        self.checks.on_block(&applied);
        self.deferring.on_block(&applied);
        if !applied.entries.is_empty() {
            self.overhead.earn(applied.entries.len(), self.execution.readers());
        }
        if applied.config_changed && self.ahead.is_none() {
            self.voting.tell(Input::SetOrigins(self.execution.ledger().origins()));
        }
        if applied.config_changed && self.is_learner() {
            // This block may have admitted us, or our new key.
            self.sign_as_known();
            self.relaying.submit_again(&self.participants.current());
        }
        self.note_progress();
        let noted = self.recorder.note_executed(height, applied.header.body);
        self.or_halt(noted).map(|()| applied)
    }

    /// A checkpoint has become stable: a quorum has signed it.
    pub(super) fn on_stable(&mut self, certificate: Certificate) {
        if self.or_halt(self.recorder.note_certificate(&certificate)).is_none() {
            return;
        }
        if self.ahead.is_some() {
            return self.recorder.on_certified_ahead(&certificate);
        }
        let certified_before = self.execution.ledger().stable_height();
        if !self.certify(&certificate) {
            return;
        }
        self.note_progress();
        self.push_to_learners(certified_before, &certificate);
        self.prepare_flush();
    }

    /// Adds a certificate to the ledger. False if it contradicts the ledger, and the replica has to stop.
    pub(super) fn certify(&mut self, certificate: &Certificate) -> bool {
        self.recorder.on_ledger_certified(certificate.checkpoint.height);
        let certified = self.execution.certify(certificate);
        self.or_halt(certified).is_some()
    }

    /// Moves what the replica needs out of the journal's segments before this one, so that they can be removed. A
    /// ledger that is far behind keeps them until it has caught up.
    pub(super) fn leave_segments_before(&mut self, segment: u64) {
        if self.ahead.is_some() || self.or_halt(self.recorder.leave_segments_before(segment)).is_none() {
            return;
        }
        if self.execution.begin_flush_at_once() {
            self.or_halt(self.recorder.sync_certificates());
        }
    }

    /// Begins a flush if enough derived state has accumulated. The certificates that cover it must become durable
    /// first.
    pub(super) fn prepare_flush(&mut self) {
        if self.execution.begin_flush() {
            self.or_halt(self.recorder.sync_certificates());
        }
    }
}
