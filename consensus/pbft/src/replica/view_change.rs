//! Changes the view in three steps: a replica wishes for a view, requests it, and enters it.
//!
//! We add one step to classic PBFT. When its timer expires, a replica first only *wishes* for the next view, in its
//! status messages, and keeps voting. It sends its VIEW-CHANGE, which gives up the current view, once a quorum wishes
//! for that view or a later one. Without this step, a replica that was cut off for a while would be the only one to
//! leave its view, and after reconnecting could not vote until the others happened to change views too. A wish promises
//! nothing, so it is neither signed nor stored. Safety still rests on the VIEW-CHANGE alone.
//!
//! The stateless part, verifying view changes and choosing proposals, is in [`new_view`](crate::new_view).

use super::Replica;
use crate::io::{Event, Evidence, Output, Reason, Signatures};
use crate::journal::DeferredAction;
use crate::log::{Accepted, Durability};
use crate::message::{Message, NewView, NewViewContent, Prepare, Proposal, ViewChange, ViewChangeContent};
use crate::new_view::{Claim, choose, prove, verify_opening};
use crate::record::Record;
use crate::vote::Kind;
use crate::{ReplicaIndex, Sequence, View};
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Certificate, Codec, Digest, Signature};

/// A view change whose signature has been verified. Its content is only verified once a new view may depend on it.
#[derive(Debug)]
pub(crate) struct ReceivedViewChange {
    pub message: ViewChange,
    /// `None` until the content is checked, then `Some(None)` if it is invalid.
    pub claim: Option<Option<Claim>>,
}

/// How the current view began.
#[derive(Debug)]
pub(crate) struct Opening {
    pub message: NewView,
    /// Whether we may send the opening. Backups always may, but the primary must wait until it is durable.
    pub shown: bool,
    /// The sequence after which its proposals start (min-s). Everything up to there is already decided, so nothing is
    /// proposed there in this view, even if we or the primary have not executed that far.
    pub min: Sequence,
    /// The proposals that the opening carries over from earlier views (O), ascending by sequence.
    pub proposals: Vec<Proposal>,
}

impl<S: Signatures> Replica<S> {
    /// Wishes for the next view, after a timer has expired.
    pub(crate) fn wish_next(&mut self, reason: Reason, out: &mut Vec<Output>) {
        self.wish(self.view.saturating_add(1), reason, out);
        self.check_wishes(out);
    }

    /// Wishes for the next view when the current primary gives up its own. This gives the primary no new power, since
    /// it could also end its view by falling silent. Like any wish, this one promises nothing.
    pub(crate) fn handle_handed_over(&mut self, from: ReplicaIndex, view: View, out: &mut Vec<Output>) {
        if view == self.view && from == self.primary() {
            self.wish_next(Reason::HandOver, out);
        }
    }

    pub(crate) fn wish(&mut self, view: View, reason: Reason, out: &mut Vec<Output>) {
        if view > self.wish {
            self.wish = view;
            self.wish_reason = reason;
            out.push(Output::Event(Event::ViewWished { view, reason }));
            self.tell_status(out);
        }
    }

    /// Records that a peer wishes for a view, or is in it.
    pub(crate) fn on_wish(&mut self, from: ReplicaIndex, view: View, out: &mut Vec<Output>) {
        self.wishes.insert(from, view);
        self.check_wishes(out);
    }

    /// Joins a view that a peer has requested or entered, in a cluster that only tolerates crashes. There no replica
    /// lies, so a quorum must have wished for that view, and we may be the only other replica that is left.
    pub(crate) fn on_view_reached(&mut self, view: View, out: &mut Vec<Output>) {
        if self.config.tolerates_crashes_only() {
            self.wish(view, Reason::Joined, out);
        }
    }

    /// Joins a wish that more than f others share: at least one of them is correct, so faulty replicas alone cannot
    /// cause a view change. In a cluster of three, one peer's wish is not enough either, since that peer may be the one
    /// that is cut off. Requests the view once a quorum wishes for it.
    pub(crate) fn check_wishes(&mut self, out: &mut Vec<Output>) {
        if self.is_recalling() {
            return;
        }
        let mut wishes: Vec<View> = self.wishes.values().copied().collect();
        wishes.sort_unstable_by(|left, right| right.cmp(left));
        if let Some(joined) = wishes.get(self.config.f().max(1)) {
            self.wish(*joined, Reason::Joined, out);
        }
        wishes.push(self.wish);
        wishes.sort_unstable_by(|left, right| right.cmp(left));
        let wanted = wishes.get(self.config.quorum() - 1).copied().unwrap_or(0);
        if wanted > self.view {
            self.start_view_change(wanted, out);
        }
    }

    /// Stops voting in all earlier views, and requests this one with all our prepared certificates (P).
    pub(crate) fn start_view_change(&mut self, view: View, out: &mut Vec<Output>) {
        self.view = view;
        self.wish = self.wish.max(view);
        self.changing = true;
        self.opening = None;
        self.note_view();
        self.failed_views = self.failed_views.saturating_add(1);
        self.restart_view_timers();
        self.forget_proposals();
        let low = self.log.low();
        let prepared = self.log.after(low).filter_map(|(_, slot)| slot.claimed_for(view).cloned()).collect();
        let content = ViewChangeContent { stable: self.checkpoints.stable.clone(), prepared }.to_bytes();
        let signature = self.keys.sign(Kind::ViewChange, view, 0, &ViewChange::digest(&content));
        let view_change = ViewChange { replica: self.config.me, view, content, signature };
        let record = Record::ViewChange(view_change.clone());
        self.journal.persist(&record, DeferredAction::ViewChange(view_change), out);
        out.push(Output::Event(Event::ViewChangeStarted { view, reason: self.wish_reason }));
    }

    /// Drops the proposals of earlier views, which we will no longer vote on.
    fn forget_proposals(&mut self) {
        let view = self.view;
        for slot in self.log.slots_mut() {
            slot.offer.take_if(|offer| offer.view < view);
        }
        self.tip = self.delivered.clone();
        let low = self.log.low();
        // Only fetch decided bodies for now. The new view will say which others are needed.
        let decided: Vec<_> = self.log.after(low).filter_map(|(at, slot)| Some((at, slot.decided?.1))).collect();
        self.wanted.retain(|wanted| decided.contains(wanted));
    }

    /// Handles `<VIEW-CHANGE, v, n, C, P, i>`, which must come directly from its signer.
    pub(crate) fn on_view_change(&mut self, from: ReplicaIndex, message: ViewChange, out: &mut Vec<Output>) {
        if message.replica != from {
            return self.blame(from, "another replica's view change", out);
        }
        if message.view < self.view || (message.view == self.view && !self.changing) {
            // The sender is behind, or has missed the opening.
            if self.may_answer(from) {
                self.show_view(from, out);
            }
            return;
        }
        if let Some(ReceivedViewChange { message: known, .. }) = self.view_changes.get(&from)
            && known.view >= message.view
        {
            if known.view == message.view {
                let votes = [(known.content.clone(), known.signature), (message.content, message.signature)];
                self.compare(from, Kind::ViewChange, message.view, ViewChange::digest, votes, out);
            }
            return;
        }
        let digest = ViewChange::digest(&message.content);
        if !self.keys.verifies(from, Kind::ViewChange, message.view, 0, &digest, &message.signature) {
            return self.blame(from, "a view change that it has not signed", out);
        }
        self.count_view_change(message, out);
    }

    /// Counts a peer's verified view change, or our own durable one.
    pub(crate) fn count_view_change(&mut self, message: ViewChange, out: &mut Vec<Output>) {
        let known = self.view_changes.get(&message.replica).map(|known| known.message.view);
        if known.is_some_and(|view| view >= message.view) {
            return;
        }
        let replica = message.replica;
        let view = message.view;
        self.view_changes.insert(replica, ReceivedViewChange { message, claim: None });
        if replica != self.config.me {
            self.on_view_reached(view, out);
            self.on_wish(replica, view, out);
        }
        self.open_view(out);
    }

    /// As the new primary, opens the view once we have a quorum of valid view changes and the bodies that they may
    /// carry over. We wait for the bodies because a correct replica that prepared one can supply it, whereas a faulty
    /// one may hold the only trace of a body that all others lost in machine crashes.
    pub(crate) fn open_view(&mut self, out: &mut Vec<Output>) {
        if !self.changing || self.primary() != self.config.me || self.is_recalling() {
            return;
        }
        let view = self.view;
        let quorum = self.config.quorum();
        let mut proven = Vec::new();
        for received in self.view_changes.values_mut().filter(|received| received.message.view == view) {
            let claim = received.claim.get_or_insert_with(|| prove(&self.config, &mut self.keys, &received.message));
            proven.extend(claim.clone().map(|claim| (received.message.clone(), claim)));
        }
        let shown = |(_, claim): &(ViewChange, Claim)| self.lacking(claim).next().is_none();
        let (shown, unshown): (Vec<_>, Vec<_>) = proven.into_iter().partition(shown);
        if shown.len() < quorum {
            for (view_change, claim) in unshown {
                let missing: Vec<_> = self.lacking(&claim).collect();
                missing.into_iter().for_each(|(at, digest)| self.want_from(view_change.replica, at, digest, out));
            }
            return;
        }
        let (view_changes, claims): (Vec<_>, Vec<_>) = shown.into_iter().take(quorum).unzip();
        if !self.remembers_claims(&claims, out) {
            return;
        }
        let (stable, chosen) = choose(&self.config, &claims);
        let sign = |(sequence, digest)| Proposal {
            sequence,
            digest,
            signature: self.keys.sign(Kind::PrePrepare, view, sequence, &digest),
        };
        let proposals: Vec<Proposal> = chosen.into_iter().map(sign).collect();
        let content = NewViewContent { view_changes, proposals: proposals.clone() }.to_bytes();
        let signature = self.keys.sign(Kind::NewView, view, 0, &NewView::digest(&content));
        self.enter_view(NewView { view, content, signature }, stable, proposals, out);
    }

    /// The missing bodies between our watermarks that a claim may carry over.
    fn lacking(&self, claim: &Claim) -> impl Iterator<Item = (Sequence, Digest)> {
        let prepared = claim.prepared.iter().map(|prepared| (prepared.sequence, prepared.digest));
        prepared.filter(|(sequence, digest)| {
            let known = self.log.get(*sequence).is_some_and(|slot| slot.body(digest).is_some());
            self.log.contains(*sequence) && !known && self.given_body(*sequence, digest).is_none()
        })
    }

    /// Handles `<NEW-VIEW, v, V, O>`. It is signed, so any replica may forward it.
    pub(crate) fn on_new_view(&mut self, from: ReplicaIndex, message: NewView, out: &mut Vec<Output>) {
        if self.is_recalling() {
            return;
        }
        let awaited = message.view > self.view || (message.view == self.view && self.changing);
        if !awaited {
            if let Some(Opening { message: known, .. }) = self.opening.as_ref().filter(|_| message.view == self.view) {
                let votes = [(known.content.clone(), known.signature), (message.content, message.signature)];
                self.compare(self.primary(), Kind::NewView, message.view, NewView::digest, votes, out);
            }
            return;
        }
        match verify_opening(&self.config, &mut self.keys, &message) {
            Ok(opening) if self.remembers_opening(message.view, &opening, out) => {
                self.enter_view(message, opening.stable, opening.proposals, out)
            }
            Ok(_) => {}
            Err(what) => self.blame(from, what, out),
        }
    }

    /// Reports two conflicting votes about one view, if the second one's signature is valid too.
    fn compare(
        &mut self,
        replica: ReplicaIndex,
        kind: Kind,
        view: View,
        digest: fn(&[u8]) -> Digest,
        votes: [(Bytes, Signature); 2],
        out: &mut Vec<Output>,
    ) {
        if votes[0].0 == votes[1].0 || self.reported.contains(&replica) {
            return;
        }
        let [first, second] = votes.map(|(content, signature)| (digest(&content), signature));
        if self.keys.verifies(replica, kind, view, 0, &second.0, &second.1) {
            self.report(Evidence { replica, kind, view, sequence: 0, first, second }, out);
        }
    }

    /// The sequence up to which nothing can be proposed in this view.
    pub(crate) fn view_floor(&self) -> Sequence {
        self.opening.as_ref().map_or(self.config.base, |opening| opening.min)
    }

    /// Starts voting in a view. Its opening is made durable before we send anything in it.
    fn enter_view(
        &mut self,
        message: NewView,
        stable: Option<Certificate>,
        proposals: Vec<Proposal>,
        out: &mut Vec<Output>,
    ) {
        let view = message.view;
        self.view = view;
        self.changing = false;
        self.wish = self.wish.max(view);
        self.note_view();
        self.view_changes.retain(|_, known| known.message.view > view);
        self.forget_proposals();
        self.restart_view_timers();
        let primary = self.primary();
        self.submissions.note_backlog();
        let wire = Message::NewView(message.clone()).to_wire(self.config.membership.epoch);
        self.journal.record(&Record::NewView(message.clone()), true, out);
        if primary == self.config.me {
            self.journal.when_durable(DeferredAction::NewView { view, message: wire });
        }
        let min = stable.as_ref().map_or(self.config.base, |certificate| certificate.checkpoint.height);
        self.opening = Some(Opening { message, shown: primary != self.config.me, min, proposals });
        out.push(Output::Event(Event::ViewEntered { view, primary }));
        if let Some(stable) = stable {
            self.on_certificate(stable, out);
            // No votes in this view can bring us up to that checkpoint.
            self.request_sync(out);
        }
        self.adopt_opening(out);
        self.resubmit(out);
        self.accept_offers(out);
    }

    /// Accepts the opening's proposals between our watermarks, and votes on those whose bodies we have.
    pub(crate) fn adopt_opening(&mut self, out: &mut Vec<Output>) {
        if self.changing {
            return;
        }
        let view = self.view;
        let Some(opening) = &self.opening else { return };
        let mut adopted = Vec::new();
        for Proposal { sequence, digest, signature } in &opening.proposals {
            let Some(slot) = self.log.open(*sequence) else { continue };
            if slot.accepted.as_ref().is_none_or(|accepted| accepted.view < view) {
                slot.accepted = Some(Accepted { view, digest: *digest, proposal: *signature, voted: false });
                slot.offer = None;
                adopted.push(*sequence);
            }
        }
        for sequence in adopted {
            self.vote_adopted(sequence, out);
        }
        self.advance_tip();
    }

    /// Votes on a proposal of the view's opening, once its body is known.
    pub(crate) fn vote_adopted(&mut self, sequence: Sequence, out: &mut Vec<Output>) {
        let view = self.view;
        let me = self.config.me;
        let limit = self.config.limits.slot_bodies;
        let Some(slot) = self.log.get(sequence) else { return };
        let accepted = slot.accepted.as_ref().filter(|accepted| accepted.view == view && !accepted.voted);
        let Some((digest, proposal)) = accepted.map(|accepted| (accepted.digest, accepted.proposal)) else { return };
        if let Some(given) = self.given_body(sequence, &digest)
            && let Some(slot) = self.log.get_mut(sequence)
        {
            slot.keep(view, given, limit);
        }
        let stored = self.log.get(sequence).and_then(|slot| slot.body(&digest));
        let Some(durability) = stored.map(|stored| stored.durability) else {
            return self.want(sequence, digest, out);
        };
        let backs = self.primary() != me;
        let prepare = backs.then(|| self.keys.sign(Kind::Prepare, view, sequence, &digest));
        let message = prepare.map(|signature| Prepare { view, sequence, digest, proposal, signature });
        let message = message.map(|prepare| Message::Prepare(prepare).to_wire(self.config.membership.epoch));
        let then = DeferredAction::Voted { view, sequence, digest, message, prepare };
        if durability == Durability::Loose {
            self.record_accepted(sequence, digest, proposal, then, out);
        } else {
            // The opening's record already covers this vote.
            self.journal.when_written(then);
        }
    }
}
