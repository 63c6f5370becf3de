//! Handles the messages between replicas, and between replicas and learners.
//!
//! ```text
//!   replica -> replica: PBFT
//!   replica -> learner: each new certificate with its blocks (`learning`), or alone: then the learner fetches them
//!   learner -> replica: the learner's envelopes, which the replica submits to its core
//! ```
//! Messages may be lost when a link breaks. Once the link is up again, certificates and envelopes are resent.

use super::{INPUTS_PER_TURN, Task};
use crate::replica::Placement;
use crate::replica::inbox::{Arrived, InboxReader};
use crate::replica::pushes::Push;
use bytes::Bytes;
use waybill_pbft::message::Message;
use waybill_pbft::{Input, ReplicaIndex};
use waybill_types::{Certificate, Envelope, Height, NodeId};

impl Task {
    pub(super) fn on_arrivals(&mut self, inbox: &InboxReader) {
        for _ in 0..INPUTS_PER_TURN {
            match inbox.take() {
                Some(Arrived::Message { from, bytes }) => self.on_message(from, bytes),
                Some(Arrived::Connected(node)) => self.on_connected(node),
                Some(Arrived::Placed(placement)) => self.on_placed(placement),
                Some(Arrived::LeaveSegmentsBefore(segment)) => self.leave_segments_before(segment),
                Some(Arrived::Anchored(height)) => self.on_anchored(height),
                Some(Arrived::PeerFellSilent) => self.voting.fit_timeout(self.clock.now_ms()),
                Some(Arrived::UpkeepDue) => self.deferring.end(),
                Some(Arrived::Hurried) => self.deferring.hurry(),
                Some(Arrived::HandedOver(from, epoch, view)) => self.voting.on_handed_over(from, epoch, view),
                Some(Arrived::Reclaimed(from, epoch, view)) => self.voting.on_reclaimed(from, epoch, view),
                Some(Arrived::Forked(reason)) => {
                    self.progress.send_modify(|progress| progress.forked = true);
                    return self.halt(&reason);
                }
                Some(Arrived::FetchFrom(node)) => self.fetch_from(node),
                Some(Arrived::TakeOver(takeover, changes)) => self.succeed_lost_replicas(takeover, changes),
                Some(Arrived::LateReceipt(envelope)) if self.voting.is_member() => {
                    self.voting.tell(Input::Submit(envelope));
                }
                Some(Arrived::LateReceipt(_)) => {}
                Some(Arrived::Overtaken(incarnation)) => self.on_overtaken(incarnation),
                None => break,
            }
        }
    }

    /// Handles a node's message, which may be of any epoch.
    fn on_message(&mut self, from: NodeId, bytes: Bytes) {
        #[cfg(feature = "misbehave")]
        if crate::misbehave::ignores(self.voting.config(), self.progress.borrow().view, &bytes) {
            return;
        }
        let Some(epoch) = Message::epoch_of(&bytes) else { return };
        let now = self.voting.epoch();
        if let Some(push) = Push::decode(&bytes) {
            self.on_push(from, push);
            if epoch > self.voting.epoch() && !self.voting.is_member() {
                self.catch_up();
            }
            return;
        }
        if epoch < now {
            return self.announcing.answer_straggler(from, epoch, &bytes);
        }
        if !self.voting.is_member() {
            self.on_announcement(from, &bytes);
            if epoch > now {
                self.catch_up();
            }
            return;
        }
        match self.voting.config().membership.index_of(from) {
            Some(index) => self.voting.tell(Input::Message { from: index as ReplicaIndex, bytes }),
            None => self.on_learners_message(from, &bytes),
        }
    }

    /// Handles a certificate that a replica announces to us while we have no vote.
    fn on_announcement(&mut self, from: NodeId, bytes: &Bytes) {
        if !self.participants.is_member_or_placed(from) {
            return;
        }
        if let Ok((_, Message::Stable(certificate))) = Message::from_wire(bytes) {
            self.on_announced(from, &certificate);
        }
    }

    /// Fetches the blocks up to a certificate, if it is valid and new.
    pub(super) fn on_announced(&mut self, from: NodeId, certificate: &Certificate) {
        let executed = self.execution.height();
        let members = &self.voting.config().membership;
        if self.fetching.on_announced(from, certificate, executed, members) {
            self.catch_up();
        }
    }

    /// Handles an envelope that a learner submits to this replica. The envelope must be the learner's own. On the
    /// system ledger, a hidden member may submit too.
    fn on_learners_message(&mut self, from: NodeId, bytes: &Bytes) {
        if !self.participants.is_learner(from) && self.execution.ledger().system().is_none() {
            return;
        }
        if let Ok((_, Message::Submit(envelope) | Message::Complain(envelope))) = Message::from_wire(bytes)
            && envelope.header.origin == from
        {
            self.voting.tell(Input::Submit(envelope));
        }
    }

    /// Abandons our envelopes in flight, after this node has used a later incarnation elsewhere. Replicas ignore
    /// envelopes of an earlier incarnation, so these would wait for ever, and would block later ones once our access is
    /// restored.
    fn on_overtaken(&mut self, incarnation: u64) {
        self.submitting.continue_after(incarnation);
        self.relaying.take_underway();
        self.note_progress();
    }

    /// The link to a node has been established. Earlier messages may have been lost.
    fn on_connected(&mut self, node: NodeId) {
        self.voting.on_connected(node);
        let is_member = self.participants.is_member(node);
        if self.voting.is_member() && !is_member && self.participants.is_learner(node) {
            if let Some(newest) = self.execution.newest_certificate() {
                self.announcing.tell_learners(vec![node], &newest);
            }
        } else if self.is_learner() && self.participants.sources().contains(&node) {
            self.relaying.submit_again(&self.participants.current());
            self.catch_up();
        }
    }

    /// The system ledger has changed the ledger's replicas or learners.
    fn on_placed(&mut self, placement: Placement) {
        if self.participants.set_learners(placement.learners) {
            self.note_progress();
            if let Some(newest) = self.execution.newest_certificate() {
                self.tell_learners(&newest);
            }
        }
        self.participants.place(placement.members, placement.sources);
        self.catch_up();
    }

    /// Sends a certificate to all learners, if this node is a replica.
    fn tell_learners(&self, certificate: &Certificate) {
        if self.voting.is_member() {
            self.announcing.tell_learners(self.entitled_learners(), certificate);
        }
    }

    /// Like `tell_learners`, but includes the blocks after the previous certificate's height where the rules allow
    /// that.
    pub(super) fn push_to_learners(&self, after: Height, certificate: &Certificate) {
        if self.voting.is_member() && self.voting.config().rules.deliver_at_once() {
            self.announcing.push_to_learners(self.entitled_learners(), after, certificate);
        } else {
            self.tell_learners(certificate);
        }
    }

    /// The learners that are not replicas and may get blocks. A decision to hide members applies from its own block on,
    /// before the placement reflects it.
    fn entitled_learners(&self) -> Vec<NodeId> {
        let mut learners = self.participants.learners_only();
        if let Some(system) = self.execution.ledger().system().filter(|system| system.hides_members()) {
            learners.retain(|node| system.org_of(*node).is_some_and(|org| !system.is_hidden(org)));
        }
        learners
    }

    /// Sends one of this learner's envelopes to replicas to be sequenced.
    pub(super) fn relay(&mut self, envelope: Envelope) {
        self.relaying.submit(envelope, &self.participants.current(), self.voting.round_trip());
        self.complain_in_time();
    }

    /// Schedules the next check for relayed envelopes that are not executed in time.
    pub(super) fn complain_in_time(&mut self) {
        if let Some(at) = self.relaying.complain_at() {
            self.fetching.retry_by(at);
        }
    }
}
