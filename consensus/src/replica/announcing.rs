//! Announces a replica's certificates and changes.
//!
//! Certificates go to the anchor, to learners, and to nodes that have missed the end of an epoch. Other changes are
//! announced to our own node.

use super::Progress;
use super::pushes::Push;
use crate::events::EventSender;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use waybill_ledger::partition::Reader;
use waybill_links::Peers;
use waybill_pbft::answer_straggler;
use waybill_pbft::message::Message;
use waybill_storage::hint::Hint;
use waybill_types::{Certificate, Epoch, Height, LedgerId, NodeId, Offset};

/// A node that is still in an earlier epoch gets at most one answer in this time, unless it has moved on to a later
/// epoch.
const STRAGGLER_INTERVAL: Duration = Duration::from_millis(20);

/// Sends certificates to the tasks and nodes that need them.
pub(super) struct Announcing {
    anchor: mpsc::UnboundedSender<LedgerId>,
    peers: Peers,
    reader: Reader,
    stragglers: Stragglers,
    events: EventSender,
    announced: Mutex<Outline>,
}

/// The state whose changes [`Changed::Replicas`](crate::node::Changed::Replicas) reports.
#[derive(Clone, Copy, Default, PartialEq)]
struct Outline {
    role: [bool; 3],
    epoch: Epoch,
    config_version: Option<u32>,
    log_start: Offset,
    is_empty: bool,
    newest_erasure: Height,
    is_rewritten: bool,
}

/// Limits the answers to nodes in earlier epochs. A replica of an idle ledger asks only once in each epoch, so a first
/// question must always be answered.
#[derive(Default)]
struct Stragglers {
    /// For each node, the latest epoch that it got an answer about, and the time of its last answer.
    answered: BTreeMap<NodeId, (Epoch, Instant)>,
}

impl Stragglers {
    fn is_due(&self, node: NodeId, epoch: Epoch) -> bool {
        self.answered.get(&node).is_none_or(|(latest, at)| epoch > *latest || at.elapsed() >= STRAGGLER_INTERVAL)
    }

    fn note_answer(&mut self, node: NodeId, epoch: Epoch) {
        self.answered.retain(|_, (_, at)| at.elapsed() < STRAGGLER_INTERVAL);
        let latest = self.answered.get(&node).map_or(epoch, |(latest, _)| epoch.max(*latest));
        self.answered.insert(node, (latest, Instant::now()));
    }
}

impl Announcing {
    pub(super) fn new(
        anchor: mpsc::UnboundedSender<LedgerId>,
        events: EventSender,
        peers: Peers,
        reader: Reader,
    ) -> Self {
        Announcing { anchor, peers, reader, stragglers: Stragglers::default(), events, announced: Mutex::default() }
    }

    /// Tells our node if the replica has changed by more than new entries.
    pub(super) fn tell_node(&self, progress: Progress, epoch: Epoch) {
        let outline = Outline {
            role: [progress.member, progress.learner, progress.halted],
            epoch,
            config_version: self.reader.config().map(|config| config.version),
            log_start: self.reader.log_start_offset(),
            is_empty: self.reader.is_empty(),
            newest_erasure: self.reader.erasures().newest(),
            is_rewritten: self.reader.is_rewritten(),
        };
        if std::mem::replace(&mut *self.announced.lock(), outline) != outline {
            self.events.replica_changed(self.reader.ledger());
        }
    }

    /// Tells our node that the replica has halted, without reading the ledger.
    pub(super) fn tell_node_of_halt(&self) {
        self.events.replica_changed(self.reader.ledger());
    }

    /// Tells the anchor that there are more certified blocks for the global ledger.
    pub(super) fn tell_anchor(&self) {
        // The anchor may already have stopped.
        let _ = self.anchor.send(self.reader.ledger());
    }

    /// Sends a certificate to learners, which then fetch the blocks up to it.
    pub(super) fn tell_learners(&self, learners: Vec<NodeId>, certificate: &Certificate) {
        let message = Message::Stable(certificate.clone()).to_wire(certificate.checkpoint.epoch);
        for learner in learners {
            self.peers.send(learner, self.reader.cluster(), message.clone());
        }
    }

    /// Sends learners a certificate together with its blocks after a height. If the blocks cannot be pushed, it sends
    /// only the certificate.
    pub(super) fn push_to_learners(&self, learners: Vec<NodeId>, after: Height, certificate: &Certificate) {
        if learners.is_empty() {
            return;
        }
        match Push::after(after, certificate, &self.reader) {
            Some(push) => learners.into_iter().for_each(|to| self.peers.send(to, self.reader.cluster(), push.clone())),
            None => self.tell_learners(learners, certificate),
        }
    }

    /// Answers a message of an earlier epoch with the certificate of that epoch's end.
    pub(super) fn answer_straggler(&mut self, from: NodeId, epoch: Epoch, message: &Bytes) {
        if !self.stragglers.is_due(from, epoch) {
            return;
        }
        let Some(Some(last)) = self.reader.last_of_epoch(epoch).or_log("a straggler gets no answer") else { return };
        if let Some(answer) = answer_straggler(message, &last) {
            self.stragglers.note_answer(from, epoch);
            self.peers.send(from, self.reader.cluster(), answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_straggler_is_answered_once_about_each_epoch_however_fast_it_moves_on() {
        let mut stragglers = Stragglers::default();
        let one = NodeId(1);
        let other = NodeId(2);
        for epoch in 1..=3 {
            for node in [one, other] {
                assert!(stragglers.is_due(node, epoch), "{node:?} in epoch {epoch}");
                stragglers.note_answer(node, epoch);
            }
        }
        assert!((1..=3).all(|epoch| !stragglers.is_due(one, epoch)), "a repeated question");
        tokio::time::advance(STRAGGLER_INTERVAL).await;
        assert!(stragglers.is_due(one, 1));
    }
}
