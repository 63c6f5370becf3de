//! Makes a faulty node attack the normal case, by tampering with proposals and votes.

use super::{Attacker, Sent};
use crate::message::{CheckpointVote, Commit, Message, PrePrepare, Prepare};
use crate::vote::Kind;
use crate::{Sequence, View};
use waybill_types::{Body, Codec, Digest};

/// What nobody proposed.
const NOTHING: Digest = Digest([0xee; 32]);

impl Attacker<'_> {
    /// Sends one version to some peers and another to the rest; some get both and a few get neither. All accomplices
    /// split the peers alike, so each half sees a consistent history.
    pub(super) fn equivocate(&mut self, sent: Sent, message: Message) -> Vec<Sent> {
        let place = match &message {
            Message::PrePrepare(it) => (it.view, it.sequence),
            Message::Prepare(it) => (it.view, it.sequence),
            Message::Commit(it) => (it.view, it.sequence),
            Message::Checkpoint(it) => (0, it.checkpoint.height),
            Message::Submit(it) | Message::Complain(it) => (it.header.incarnation, it.header.number),
            _ => return vec![sent],
        };
        let Some(other) = self.contradiction(message) else { return vec![sent] };
        let other = Sent { bytes: self.wire(&other), ..sent.clone() };
        self.count("attack: contradictions");
        match self.split(place.0, place.1, sent.to) % 8 {
            0..=2 => vec![sent],
            3..=5 => vec![other],
            6 => vec![sent, other],
            _ => Vec::new(),
        }
    }

    /// The same vote for something else, which accomplices vote for too.
    fn contradiction(&mut self, message: Message) -> Option<Message> {
        Some(match message {
            Message::PrePrepare(PrePrepare { view, sequence, digest, body, .. }) if self.leads(view) => {
                let mut body = Body::from_bytes(&body).ok()?;
                body.proposed_time_ms = body.proposed_time_ms.saturating_add(1);
                body.envelopes.pop();
                body.checkpoint = true;
                let other = self.propose(view, sequence, body.to_bytes());
                if let Message::PrePrepare(other) = &other {
                    self.mind.others.insert((view, sequence, digest), other.digest);
                    self.mind.others.insert((view, sequence, other.digest), digest);
                }
                other
            }
            Message::Prepare(Prepare { view, sequence, digest, proposal, .. }) => {
                let digest = self.other_than(view, sequence, digest);
                let signature = self.sign(Kind::Prepare, view, sequence, &digest);
                Message::Prepare(Prepare { view, sequence, digest, proposal, signature })
            }
            Message::Commit(Commit { view, sequence, digest }) => {
                Message::Commit(Commit { view, sequence, digest: self.other_than(view, sequence, digest) })
            }
            Message::Checkpoint(CheckpointVote { mut checkpoint, .. }) => {
                checkpoint.state_root = NOTHING;
                self.checkpoint_vote(checkpoint)
            }
            Message::Submit(it) | Message::Complain(it) if it.header.origin.0 == u32::from(self.node) => {
                Message::Submit(self.envelope(it.header.incarnation, it.header.number, b"another"))
            }
            _ => return None,
        })
    }

    fn other_than(&self, view: View, sequence: Sequence, digest: Digest) -> Digest {
        self.mind.others.get(&(view, sequence, digest)).copied().unwrap_or(NOTHING)
    }

    fn checkpoint_vote(&self, checkpoint: waybill_types::Checkpoint) -> Message {
        let signature = crate::io::Signatures::sign(self.keys, checkpoint.text().as_bytes());
        Message::Checkpoint(CheckpointVote { checkpoint, signature })
    }

    /// Delays its own proposals until the backups have almost timed out.
    pub(super) fn dawdle(&mut self, mut sent: Sent, message: &Message) -> Vec<Sent> {
        if matches!(message, Message::PrePrepare(it) if self.leads(it.view)) {
            let patience_us = self.config.timing.view_timeout_ms * 1000;
            sent.delay_us += self.random.between(patience_us / 2, patience_us * 9 / 10);
            self.count("attack: late proposals");
        }
        vec![sent]
    }

    /// Some of its proposals go to nobody, those after them to all.
    pub(super) fn leave_holes(&mut self, sent: Sent, message: &Message) -> Vec<Sent> {
        match message {
            Message::PrePrepare(it) if self.leads(it.view) && self.split(it.view, it.sequence, 0).is_multiple_of(3) => {
                self.count("attack: holes");
                Vec::new()
            }
            _ => vec![sent],
        }
    }

    /// Repeats the message at a later sequence, often far beyond the watermarks or the window.
    pub(super) fn overreach(&mut self, sent: Sent, message: Message) -> Vec<Sent> {
        if !self.injects(300) {
            return vec![sent];
        }
        let length = self.config.log_length();
        let far = [1, length, 2 * length, 4 * self.config.limits.window + 1, 1 << 40, Sequence::MAX / 2];
        let distance = self.random.one_of(&far);
        let message = match message {
            Message::PrePrepare(it) if self.leads(it.view) => {
                self.propose(it.view, it.sequence.saturating_add(distance), it.body)
            }
            Message::Prepare(it) => {
                let view = it.view;
                let sequence = it.sequence.saturating_add(distance);
                let digest = it.digest;
                let proposal = it.proposal;
                let signature = self.sign(Kind::Prepare, view, sequence, &digest);
                Message::Prepare(Prepare { view, sequence, digest, proposal, signature })
            }
            Message::Commit(it) => Message::Commit(Commit { sequence: it.sequence.saturating_add(distance), ..it }),
            Message::Checkpoint(CheckpointVote { mut checkpoint, .. }) => {
                checkpoint.height = checkpoint.height.saturating_add(distance);
                self.checkpoint_vote(checkpoint)
            }
            _ => return vec![sent],
        };
        self.count("attack: far sequences");
        let far = self.sent(sent.to, &message);
        vec![sent, far]
    }

    /// It takes part, and keeps what others need from some: proposals from one backup, bodies and certificates from
    /// all.
    pub(super) fn withhold(&mut self, sent: Sent, message: &Message) -> Vec<Sent> {
        let victim = (self.mind.split % self.config.n() as u64) as u8;
        let kept = match message {
            Message::PrePrepare(_) => sent.to == victim,
            Message::Body(_) | Message::Stable(_) => true,
            _ => false,
        };
        if kept {
            self.count("attack: withheld");
        }
        if kept { Vec::new() } else { vec![sent] }
    }
}
