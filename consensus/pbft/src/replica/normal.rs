//! Implements PBFT's normal case, in which a body is pre-prepared, prepared, committed and then executed.

use super::Replica;
use crate::io::{Event, Evidence, Output, Signatures, To};
use crate::journal::DeferredAction;
use crate::log::{Accepted, Content, Durability, Offer, PrepareVote};
use crate::message::{Commit, Message, PrePrepare, Prepare, Prepared, Reminder};
use crate::record::{self, Record};
use crate::submissions::BODY_FRAME_BYTES;
use crate::vote::Kind;
use crate::{ReplicaIndex, Sequence, View};
use alloc::vec::Vec;
use waybill_types::{Body, Digest, Signature};

/// How many windows a proposal may be ahead of our execution. A correct primary is at most one window ahead of its
/// *own* execution, but we may lag behind it. This bounds the bodies that a primary can make us hold.
const WINDOWS_AHEAD: u64 = 4;

/// The longest that an origin without a replica waits for the checkpoint that covers its envelope.
const LEARNERS_WAIT_MS: u64 = 5;

impl<S: Signatures> Replica<S> {
    /// As primary, proposes the waiting envelopes while the window has room. Each batch takes whatever is waiting, so
    /// batches grow when the window is full.
    pub(crate) fn propose(&mut self, out: &mut Vec<Output>) {
        while let Some(body) = self.next_proposal() {
            let content = Content::encode(&body);
            self.accept_own(content, out);
        }
    }

    fn next_proposal(&mut self) -> Option<Body> {
        self.advance_tip();
        if !self.can_propose() {
            return None;
        }
        if self.tip.sequence == 0 {
            return Content::parse(&self.config.first_body).map(|(_, body)| body);
        }
        let limits = self.config.limits;
        let bytes_limit = limits.body_bytes.saturating_sub(BODY_FRAME_BYTES);
        let envelopes = self.submissions.next_batch(&self.tip.origins, self.now, bytes_limit, limits.body_envelopes);
        if envelopes.is_empty() && !self.idle_checkpoint_due() {
            return None;
        }
        let mut body = Body { proposed_time_ms: self.now, checkpoint: false, config: None, envelopes };
        body.checkpoint = self.wants_checkpoint(&body);
        Some(body)
    }

    /// Whether the next sequence is ours to assign, and the window and the watermarks leave room for it.
    pub(crate) fn can_propose(&self) -> bool {
        let sequence = self.tip.sequence + 1;
        self.leads()
            && self.log.contains(sequence)
            && sequence > self.view_floor()
            && !self.is_silent_about(sequence)
            && self.is_drained()
            && self.tip.sequence - self.executed < self.config.limits.window
            && self.log.get(sequence).is_none_or(|slot| slot.digest(self.view).is_none())
    }

    /// Whether to set the checkpoint flag: rarely under load, and promptly when the queue runs empty.
    fn wants_checkpoint(&self, body: &Body) -> bool {
        if body.envelopes.is_empty() {
            return true;
        }
        let mut after = self.tip.origins.clone();
        let advanced = body.envelopes.iter().filter(|envelope| after.advance(&envelope.header)).count();
        let runs_empty = advanced == body.envelopes.len() && self.submissions.is_empty_after(&after, self.now);
        // An origin without a replica only learns of a block through its certificate, so it is waiting for one.
        let has_replica = |origin| self.config.membership.index_of(origin).is_some();
        let all_have = body.envelopes.iter().all(|envelope| has_replica(envelope.header.origin));
        let idle_ms = self.checkpoint_idle_ms();
        let idle_ms = if all_have { idle_ms.max(self.lazy_ms()) } else { idle_ms.min(LEARNERS_WAIT_MS) };
        let flagged_long_ago = self.timers.flagged_at.is_none_or(|at| self.now >= at + idle_ms);
        (runs_empty && flagged_long_ago) || self.covering_is_late()
    }

    fn accept_own(&mut self, content: Content, out: &mut Vec<Output>) {
        let view = self.view;
        let sequence = self.tip.sequence + 1;
        let digest = content.digest;
        if content.checkpoint {
            self.timers.flagged_at = Some(self.now);
        }
        self.timers.proposed_at = self.now;
        let signature = self.keys.sign(Kind::PrePrepare, view, sequence, &digest);
        let body = content.bytes.clone();
        let message = Message::PrePrepare(PrePrepare { view, sequence, digest, signature, body });
        let message = message.to_wire(self.config.membership.epoch);
        self.accept(sequence, content, signature);
        let then = DeferredAction::Voted { view, sequence, digest, message: Some(message), prepare: None };
        self.record_accepted(sequence, digest, signature, then, out);
        self.advance_tip();
    }

    /// Handles `<<PRE-PREPARE, v, n, d>, m>`. It is signed, so any replica may forward it.
    pub(crate) fn on_pre_prepare(&mut self, from: ReplicaIndex, message: PrePrepare, out: &mut Vec<Output>) {
        let PrePrepare { view, sequence, digest, signature, body } = message;
        if self.is_beyond(view) || sequence > self.log.high() {
            self.ask(from, out);
        }
        if sequence > self.farthest() {
            self.timers.behind = true;
        }
        if view > self.view || !self.log.contains(sequence) || sequence > self.farthest() {
            return;
        }
        let known = self.log.get(sequence).filter(|slot| slot.body(&digest).is_some());
        if known.and_then(|slot| slot.proposal(view)).is_some_and(|known| known.0 == digest) {
            return;
        }
        if body.len() > self.config.limits.body_bytes.max(self.config.first_body.len()) {
            return self.blame(from, "a body beyond the limit", out);
        }
        let primary = self.config.primary(view);
        if Body::digest(&body) != digest
            || !self.keys.verifies(primary, Kind::PrePrepare, view, sequence, &digest, &signature)
        {
            return self.blame(from, "a proposal that its primary has not signed", out);
        }
        if primary == self.config.me && !self.remembers_vote(view, sequence, out) {
            return;
        }
        if self.contradicts_proposal(view, sequence, (digest, signature), out) {
            return;
        }
        let Some((content, body)) = Content::parse_as(digest, &body) else {
            return self.blame(primary, "a body that does not decode", out);
        };
        let current = self.view;
        let me = self.config.me;
        let limit = self.config.limits.slot_bodies;
        // A proposal may arrive before the opening of its view, so it can become an offer even during a view change.
        let votable = view == current && primary != me;
        let f = self.config.f();
        let Some(slot) = self.log.open(sequence) else { return };
        let committed = slot.commits.values().filter(|vote| vote.1 == digest).count() > f;
        if view < current && !committed {
            // We do not need an uncommitted proposal of an earlier view, and any former primary could fill our memory
            // with them.
            return;
        }
        slot.keep(view, content, limit);
        if votable && slot.proposal(view).is_none() {
            slot.offer = Some(Offer { view, digest, proposal: signature, body, refused: false });
        }
        self.on_body_known(sequence, digest, out);
        self.accept_offers(out);
    }

    /// Whether a vote in this view shows that we have missed the view's opening.
    fn is_beyond(&self, view: View) -> bool {
        view > self.view || (view == self.view && self.changing)
    }

    /// The highest sequence that we hold proposals for.
    fn farthest(&self) -> Sequence {
        self.delivered.sequence.saturating_add(WINDOWS_AHEAD * self.config.limits.window)
    }

    /// Accepts offers in sequence order, stopping at the first that is missing or unacceptable.
    pub(crate) fn accept_offers(&mut self, out: &mut Vec<Output>) {
        while self.is_voting() {
            self.advance_tip();
            let sequence = self.tip.sequence + 1;
            let view = self.view;
            let Some(slot) = self.log.get_mut(sequence) else { return };
            let Some(mut offer) = slot.offer.take_if(|offer| offer.view == view) else { return };
            match self.judge(sequence, &offer) {
                Ok(content) => self.agree(sequence, offer, content, out),
                Err(why) => {
                    if !offer.refused {
                        out.push(Output::Event(Event::ProposalRefused { sequence, why }));
                    }
                    offer.refused = true;
                    if let Some(slot) = self.log.get_mut(sequence) {
                        slot.offer = Some(offer);
                    }
                    return;
                }
            }
        }
    }

    fn agree(&mut self, sequence: Sequence, offer: Offer, content: Content, out: &mut Vec<Output>) {
        let Offer { view, digest, proposal, .. } = offer;
        let signature = self.keys.sign(Kind::Prepare, view, sequence, &digest);
        let message = Message::Prepare(Prepare { view, sequence, digest, proposal, signature });
        let message = message.to_wire(self.config.membership.epoch);
        self.accept(sequence, content, proposal);
        let then = DeferredAction::Voted { view, sequence, digest, message: Some(message), prepare: Some(signature) };
        self.record_accepted(sequence, digest, proposal, then, out);
    }

    /// Enters a proposal of the current view into the log.
    fn accept(&mut self, sequence: Sequence, content: Content, proposal: Signature) {
        let view = self.view;
        let limit = self.config.limits.slot_bodies;
        let Some(slot) = self.log.open(sequence) else { return };
        let digest = slot.keep(view, content, limit);
        slot.accepted = Some(Accepted { view, digest, proposal, voted: false });
    }

    /// Records an accepted proposal with its body. Where allowed, our vote is sent as soon as the record is written:
    /// the sync for the prepared certificate will make it durable.
    pub(crate) fn record_accepted(
        &mut self,
        sequence: Sequence,
        digest: Digest,
        proposal: Signature,
        then: DeferredAction,
        out: &mut Vec<Output>,
    ) {
        let view = self.view;
        let Some(slot) = self.log.get_mut(sequence) else { return };
        let Some(body) = slot.body(&digest).map(|stored| stored.content.bytes.clone()) else { return };
        let record = Record::Accepted(record::Accepted { view, sequence, proposal, body });
        let early = self.may_speak_early(sequence);
        let id = self.journal.record(&record, !early, out);
        if let Some(slot) = self.log.get_mut(sequence) {
            slot.set_durability(&digest, Durability::Queued(id));
        }
        if early {
            self.journal.when_written(then);
        } else {
            self.journal.when_durable(then);
        }
        self.journal.when_durable(DeferredAction::Stored { sequence, digest });
    }

    /// Counts our vote on a proposal, now that it may be sent.
    pub(crate) fn on_voted(
        &mut self,
        view: View,
        sequence: Sequence,
        digest: Digest,
        prepare: Option<Signature>,
        out: &mut Vec<Output>,
    ) {
        let me = self.config.me;
        let Some(slot) = self.log.get_mut(sequence) else { return };
        if let Some(accepted) = slot.accepted.as_mut().filter(|accepted| accepted.view == view) {
            accepted.voted = true;
        }
        if let Some(signature) = prepare {
            slot.prepares.insert(me, PrepareVote { view, digest, signature });
        }
        self.check_prepared(sequence, out);
    }

    /// Records that a body is durable, which allows it to execute.
    pub(crate) fn on_stored(&mut self, sequence: Sequence, digest: Digest, out: &mut Vec<Output>) {
        self.silence.on_durable(sequence);
        if let Some(slot) = self.log.get_mut(sequence) {
            slot.set_durability(&digest, Durability::Durable);
        }
        self.deliver(out);
    }

    /// Handles `<PREPARE, v, n, d, i>`. A prepare from the primary never counts: its pre-prepare is its vote.
    pub(crate) fn on_prepare(&mut self, from: ReplicaIndex, message: Prepare, out: &mut Vec<Output>) {
        let Prepare { view, sequence, digest, proposal, signature } = message;
        if sequence > self.log.high() {
            return self.ask(from, out);
        }
        if !self.log.contains(sequence) || view < self.view || from == self.config.primary(view) {
            return;
        }
        if self.is_beyond(view) {
            self.ask(from, out);
        }
        let Some(slot) = self.log.open(sequence) else { return };
        let done = slot.prepared.as_ref().is_some_and(|prepared| prepared.view >= view && prepared.digest == digest);
        let known = slot.prepares.get(&from).map(|vote| (vote.view, vote.digest, vote.signature));
        match known {
            Some((known_view, known_digest, _)) if known_view == view && known_digest == digest => return,
            Some((known_view, ..)) if known_view > view => return,
            // The sequence is already prepared, so this vote only matters if it contradicts the sender's known prepare.
            _ if done && known.is_none_or(|known| known.0 < view) => return,
            _ => {}
        }
        if !self.keys.verifies(from, Kind::Prepare, view, sequence, &digest, &signature) {
            return self.blame(from, "a prepare that it has not signed", out);
        }
        if let Some((known_view, known_digest, known_signature)) = known
            && known_view == view
        {
            let first = (known_digest, known_signature);
            let second = (digest, signature);
            return self.report(Evidence { replica: from, kind: Kind::Prepare, view, sequence, first, second }, out);
        }
        let primary = self.config.primary(view);
        let ours = primary == self.config.me;
        let differs = self.log.get(sequence).and_then(|slot| slot.proposal(view)).map_or(ours, |own| own.0 != digest);
        if differs && self.keys.verifies(primary, Kind::PrePrepare, view, sequence, &digest, &proposal) {
            if ours && !self.remembers_vote(view, sequence, out) {
                return;
            }
            self.contradicts_proposal(view, sequence, (digest, proposal), out);
        }
        if let Some(slot) = self.log.open(sequence) {
            slot.prepares.insert(from, PrepareVote { view, digest, signature });
        }
        self.check_prepared(sequence, out);
    }

    /// Checks `prepared(m, v, n, i)`: the proposal and quorum - 1 matching prepares from distinct backups. Our own
    /// prepare only counts once it may be sent.
    pub(crate) fn check_prepared(&mut self, sequence: Sequence, out: &mut Vec<Output>) {
        if !self.is_voting() {
            return;
        }
        let view = self.view;
        let others = self.config.quorum() - 1;
        let Some(slot) = self.log.get_mut(sequence) else { return };
        let Some(accepted) = slot.accepted.as_ref().filter(|accepted| accepted.view == view && accepted.voted) else {
            return;
        };
        if slot.prepared.as_ref().is_some_and(|prepared| prepared.view == view) {
            return;
        }
        let digest = accepted.digest;
        let matching = slot.prepares.iter().filter(|(_, vote)| vote.view == view && vote.digest == digest);
        let prepares: Vec<_> = matching.map(|(index, vote)| (*index, vote.signature)).take(others).collect();
        if prepares.len() < others {
            return;
        }
        let prepared = Prepared { view, sequence, digest, proposal: accepted.proposal, prepares };
        slot.prepared = Some(prepared.clone());
        let then = DeferredAction::Prepared { view, sequence, digest };
        self.journal.persist(&Record::Prepared(prepared), then, out);
    }

    /// Handles `<COMMIT, v, n, d, i>`.
    pub(crate) fn on_commit(&mut self, from: ReplicaIndex, message: Commit, out: &mut Vec<Output>) {
        let Commit { view, sequence, digest } = message;
        if self.is_beyond(view) || sequence > self.log.high() {
            self.ask(from, out);
        }
        self.count_commit(from, view, sequence, digest, out);
    }

    /// Counts a commit and checks `committed-local(m, v, n, i)`, for any view. A quorum of commits in one view implies
    /// that more than f correct replicas have prepared. No later view can then decide differently, so any replica that
    /// sees the quorum may execute.
    pub(crate) fn count_commit(
        &mut self,
        from: ReplicaIndex,
        view: View,
        sequence: Sequence,
        digest: Digest,
        out: &mut Vec<Output>,
    ) {
        let quorum = self.config.quorum();
        let Some(slot) = self.log.open(sequence) else { return };
        if slot.commits.get(&from).is_some_and(|known| known.0 >= view) {
            return;
        }
        slot.commits.insert(from, (view, digest));
        if slot.decided.is_some() || slot.commits.values().filter(|vote| **vote == (view, digest)).count() < quorum {
            return;
        }
        slot.decided = Some((view, digest));
        let mistaken = slot.accepted.as_ref().is_some_and(|accepted| accepted.digest != digest);
        if mistaken && sequence <= self.tip.sequence {
            self.tip = self.delivered.clone();
        }
        self.deliver(out);
        self.accept_offers(out);
    }

    /// Delivers decided bodies for execution in sequence order, each once it is durable.
    pub(crate) fn deliver(&mut self, out: &mut Vec<Output>) {
        // A closing body may be the epoch's last. We only know once the ledger has executed it.
        while self.delivered.closing <= self.executed {
            let sequence = self.delivered.sequence + 1;
            let Some(slot) = self.log.get(sequence) else { return };
            let Some((view, digest)) = slot.decided else { return };
            let durability = slot.body(&digest).map(|stored| stored.durability);
            match durability {
                None => return self.want(sequence, digest, out),
                Some(Durability::Queued(id)) => return self.journal.sync(id, out),
                Some(Durability::Loose) => return self.learn(view, sequence, digest, out),
                Some(Durability::Durable) => {}
            }
            let Some(content) = slot.body(&digest).map(|stored| stored.content.clone()) else { return };
            self.delivered.advance(&content, self.config.checkpoint_interval);
            out.push(Output::Execute { sequence, view, body: content.bytes, digest });
            for header in &content.headers {
                self.submissions.on_executed(header.origin, &self.delivered.origins);
            }
            self.on_progress();
            if self.is_voting() && view == self.view && !self.has_backlog() {
                self.failed_views = 0;
            }
        }
    }

    /// Whether anything that was waiting when this view started is still unexecuted.
    fn has_backlog(&self) -> bool {
        let brought_back = self.opening.as_ref().and_then(|opening| opening.proposals.last());
        brought_back.is_some_and(|last| last.sequence > self.delivered.sequence) || self.submissions.has_backlog()
    }

    /// Records a body that was decided without our vote.
    fn learn(&mut self, view: View, sequence: Sequence, digest: Digest, out: &mut Vec<Output>) {
        let Some(slot) = self.log.get_mut(sequence) else { return };
        let Some(body) = slot.body(&digest).map(|stored| stored.content.bytes.clone()) else { return };
        let record = Record::Learned(record::Learned { view, sequence, body });
        let id = self.journal.record(&record, true, out);
        slot.set_durability(&digest, Durability::Queued(id));
        self.journal.when_durable(DeferredAction::Stored { sequence, digest });
    }

    /// Advances the tip over accepted and decided bodies, up to the first gap.
    pub(crate) fn advance_tip(&mut self) {
        if self.tip.sequence < self.delivered.sequence {
            self.tip = self.delivered.clone();
        }
        loop {
            let next = self.log.get(self.tip.sequence + 1);
            let content = next.and_then(|slot| slot.body(&slot.digest(self.view)?));
            let Some(content) = content.map(|stored| &stored.content) else { return };
            self.tip.advance(content, self.config.checkpoint_interval);
        }
    }

    /// Whether the primary has already signed a different digest for this view and sequence. If so, reports it.
    fn contradicts_proposal(
        &mut self,
        view: View,
        sequence: Sequence,
        second: (Digest, Signature),
        out: &mut Vec<Output>,
    ) -> bool {
        let first = self.log.get(sequence).and_then(|slot| slot.proposal(view));
        let Some(first) = first.filter(|first| first.0 != second.0) else { return false };
        let replica = self.config.primary(view);
        self.report(Evidence { replica, kind: Kind::PrePrepare, view, sequence, first, second }, out);
        true
    }

    /// Reports an equivocation: at most once per replica and sequence, and once per replica for view changes and
    /// openings.
    pub(crate) fn report(&mut self, evidence: Evidence, out: &mut Vec<Output>) {
        if evidence.replica == self.config.me {
            return self.forget("two contents for one place", evidence.view, evidence.sequence, out);
        }
        let reported = match evidence.kind {
            Kind::ViewChange | Kind::NewView => Some(&mut self.reported),
            Kind::PrePrepare | Kind::Prepare => self.log.get_mut(evidence.sequence).map(|slot| &mut slot.reported),
        };
        if !reported.is_some_and(|reported| reported.insert(evidence.replica)) {
            return;
        }
        if evidence.kind == Kind::Prepare {
            // If the replica has lost its journal rather than lied, the reminder makes it halt.
            let Evidence { replica, view, sequence, first: (digest, signature), .. } = evidence;
            self.send(To::One(replica), &Message::Reminder(Reminder { view, sequence, digest, signature }), out);
        }
        out.push(Output::Evidence(evidence));
    }
}
