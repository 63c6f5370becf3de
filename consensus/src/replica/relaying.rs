//! Sends a learner's envelopes to replicas to be sequenced, since a learner has no vote.
//!
//! ```text
//!   envelope -> f + 1 replicas, at least one of which is correct and gets it executed
//!            -> all replicas, if it is not executed in time
//! ```

use crate::load::Load;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_links::Peers;
use waybill_pbft::message::Message;
use waybill_types::{ClusterId, Envelope, Membership, NodeId};

/// How long we wait for the first replicas before complaining to all.
const COMPLAIN_AFTER: Duration = Duration::from_secs(1);
/// The wait before a complaint is longer by this many round trips: to a replica, on to the primary, the votes, the
/// checkpoint, and back.
const ROUND_TRIPS: u32 = 4;

/// Sends our envelopes to replicas until they are executed here.
pub(super) struct Relaying {
    me: NodeId,
    cluster: ClusterId,
    peers: Peers,
    load: Arc<Load>,
    /// Envelopes that this node has not seen executed, in order.
    underway: VecDeque<Envelope>,
    /// When we last sent the pending envelopes to replicas.
    told_at: Option<Instant>,
    /// How long after `told_at` we complain to all replicas.
    patience: Duration,
}

impl Relaying {
    pub(super) fn new(me: NodeId, cluster: ClusterId, peers: Peers, load: Arc<Load>) -> Self {
        Relaying { me, cluster, peers, load, underway: VecDeque::new(), told_at: None, patience: COMPLAIN_AFTER }
    }

    /// Sends a new envelope.
    pub(super) fn submit(&mut self, envelope: Envelope, members: &Membership, round_trip: Duration) {
        self.patience = COMPLAIN_AFTER + round_trip * ROUND_TRIPS;
        self.tell_contacts(&Message::Submit(envelope.clone()), members);
        self.underway.push_back(envelope);
        self.told_at.get_or_insert_with(Instant::now);
    }

    /// Sends all envelopes again: a link or the replicas have changed.
    pub(super) fn submit_again(&mut self, members: &Membership) {
        for envelope in &self.underway {
            self.tell_contacts(&Message::Submit(envelope.clone()), members);
        }
        self.restart_timer();
    }

    /// Sends a message to f + 1 replicas, or to two of three, so that at least one is correct and running. Learners
    /// start at different replicas, which spreads the load, and avoid slow ones.
    fn tell_contacts(&self, message: &Message, members: &Membership) {
        let start = self.me.0 as usize % members.size().max(1);
        let mut contacts: Vec<NodeId> = members.members.iter().map(|member| member.node).collect();
        contacts.rotate_left(start);
        self.load.slow_last(&mut contacts);
        let message = message.to_wire(members.epoch);
        for contact in contacts.into_iter().take(members.size() / 3 + 1) {
            self.peers.send(contact, self.cluster, message.clone());
        }
    }

    /// The incarnation and number of the envelope that has waited longest.
    pub(super) fn oldest(&self) -> Option<(u64, u64)> {
        self.underway.front().map(|envelope| (envelope.header.incarnation, envelope.header.number))
    }

    /// When to tell all replicas.
    pub(super) fn complain_at(&self) -> Option<Instant> {
        self.told_at.map(|told_at| told_at + self.patience)
    }

    /// Tells all replicas of envelopes that were not executed in time.
    pub(super) fn complain_if_late(&mut self, members: &Membership) {
        if self.told_at.is_none_or(|told_at| told_at.elapsed() < self.patience) {
            return;
        }
        for envelope in &self.underway {
            let message = Message::Complain(envelope.clone()).to_wire(members.epoch);
            for member in &members.members {
                self.peers.send(member.node, self.cluster, message.clone());
            }
        }
        self.told_at = Some(Instant::now());
    }

    /// Drops the envelopes that have been executed. `next` is the incarnation and number that the ledger expects from
    /// us next.
    pub(super) fn on_executed(&mut self, next: (u64, u64)) {
        let before = self.underway.len();
        self.underway.retain(|envelope| (envelope.header.incarnation, envelope.header.number) >= next);
        // Blocks without envelopes of ours do not count: a replica may be censoring them.
        if self.underway.len() < before || self.underway.is_empty() {
            self.restart_timer();
        }
    }

    fn restart_timer(&mut self) {
        self.told_at = (!self.underway.is_empty()).then(Instant::now);
    }

    /// Hands the envelopes over to a core of our own.
    pub(super) fn take_underway(&mut self) -> VecDeque<Envelope> {
        std::mem::take(&mut self.underway)
    }

    pub(super) fn underway_mut(&mut self) -> impl Iterator<Item = &mut Envelope> {
        self.underway.iter_mut()
    }
}
