//! Announces certificates: to the anchor, to learners, and to nodes that have missed the end of an epoch. Announces other changes to our own node.

use super::Progress;
use crate::events::EventSender;
use crate::peers::Peers;
use bytes::Bytes;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use waybill_ledger::partition::Reader;
use waybill_pbft::answer_straggler;
use waybill_pbft::message::Message;
use waybill_types::{Certificate, Epoch, Height, LedgerId, NodeId, Offset};

/// Nodes that are still in an earlier epoch get at most one answer in this time.
const STRAGGLER_INTERVAL: Duration = Duration::from_millis(20);

/// Sends certificates to those who need them.
pub(super) struct Announcing {
    anchor: mpsc::UnboundedSender<LedgerId>,
    peers: Peers,
    reader: Reader,
    straggler_answered_at: Instant,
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

impl Announcing {
    pub(super) fn new(
        anchor: mpsc::UnboundedSender<LedgerId>,
        events: EventSender,
        peers: Peers,
        reader: Reader,
    ) -> Self {
        Announcing { anchor, peers, reader, straggler_answered_at: Instant::now(), events, announced: Mutex::default() }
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

    /// Tells our node without looking at the ledger.
    pub(super) fn tell_node_of_halt(&self) {
        self.events.replica_changed(self.reader.ledger());
    }

    /// Tells the anchor that there are more certified blocks for the global ledger.
    pub(super) fn tell_anchor(&self) {
        // The anchor may have ended meanwhile.
        let _ = self.anchor.send(self.reader.ledger());
    }

    /// Sends a certificate to learners, which then fetch the blocks up to it.
    pub(super) fn tell_learners(&self, learners: Vec<NodeId>, certificate: &Certificate) {
        let message = Message::Stable(certificate.clone()).to_wire(certificate.checkpoint.epoch);
        for learner in learners {
            self.peers.send(learner, self.reader.cluster(), message.clone());
        }
    }

    /// Answers a message of an earlier epoch with the certificate of that epoch's end.
    pub(super) fn answer_straggler(&mut self, from: NodeId, epoch: Epoch, message: &Bytes) {
        if self.straggler_answered_at.elapsed() < STRAGGLER_INTERVAL {
            return;
        }
        let Ok(Some(last)) = self.reader.last_of_epoch(epoch) else { return };
        if let Some(answer) = answer_straggler(message, &last) {
            self.straggler_answered_at = Instant::now();
            self.peers.send(from, self.reader.cluster(), answer);
        }
    }
}
