//! Makes a faulty node send proposals and envelopes that no backup may accept.

use super::{Attacker, Sent};
use crate::message::{Message, PrePrepare};
use crate::simulator::ledger::newer_entry;
use bytes::Bytes;
use waybill_types::{Body, ClusterId, Codec, Digest, Envelope, NodeId, Signature};

impl Attacker<'_> {
    /// A bad body instead of, or after, its own proposal; a bad envelope after any other message.
    pub(super) fn overfeed(&mut self, sent: Sent, message: Message) -> Vec<Sent> {
        if !self.injects(400) {
            return vec![sent];
        }
        match message {
            Message::PrePrepare(it) if self.leads(it.view) => {
                self.count("attack: bad bodies");
                let bad = self.bad_proposal(it);
                let bad = self.sent(sent.to, &bad);
                if self.random.permille(500) { vec![bad] } else { vec![sent, bad] }
            }
            _ => {
                self.count("attack: bad envelopes");
                let envelope = self.bad_envelope();
                let complains = self.random.permille(500);
                let message = if complains { Message::Complain(envelope) } else { Message::Submit(envelope) };
                let bad = self.sent(sent.to, &message);
                vec![sent, bad]
            }
        }
    }

    fn bad_proposal(&mut self, it: PrePrepare) -> Message {
        let body = Body::from_bytes(&it.body).unwrap_or_default();
        let limits = self.config.limits;
        match self.random.between(0, 10) {
            0 => self.propose(it.view, it.sequence, Bytes::from(vec![7; limits.body_bytes.max(it.body.len()) + 1])),
            1 => self.propose(it.view, it.sequence, Bytes::from_static(b"no body")),
            // The digest and signature of another body.
            2 => Message::PrePrepare(PrePrepare { body: Body::default().to_bytes(), ..it }),
            kind => self.propose(it.view, it.sequence, self.bad_body(kind, body).to_bytes()),
        }
    }

    fn bad_body(&self, kind: u64, mut body: Body) -> Body {
        let own = || self.envelope(1, 0, b"fed");
        match kind {
            3 => body.envelopes = vec![body.envelopes.first().cloned().unwrap_or_else(own); 2],
            4 => {
                body.envelopes.push(Envelope { signature: Signature([3; 64]), ..self.envelope(1 << 40, 0, b"forged") })
            }
            5 => body.envelopes = vec![own(); (self.config.limits.body_envelopes + 1).min(200)],
            6 => body = Body { proposed_time_ms: body.proposed_time_ms, ..Body::default() },
            7 => body.proposed_time_ms += 10 * self.config.timing.proposed_time_tolerance_ms,
            8 => body.envelopes.push(self.foreign_envelope()),
            9 => body.envelopes.push(self.newer_envelope()),
            _ => body.envelopes.push(self.envelope(1, 1 << 50, b"far")),
        }
        body
    }

    fn foreign_envelope(&self) -> Envelope {
        let mut envelope = self.envelope(1 << 40, 0, b"foreign");
        envelope.header.cluster = ClusterId(Digest([4; 32]));
        envelope.signature = crate::io::Signatures::sign(self.keys, &envelope.header.preimage());
        envelope
    }

    /// Good, or too early: that depends on the rules that the ledger follows by now.
    fn newer_envelope(&self) -> Envelope {
        let sign = |bytes: &[u8]| crate::io::Signatures::sign(self.keys, bytes);
        let origin = NodeId(u32::from(self.node));
        Envelope::new(self.config.cluster, origin, 1 << 42, 0, vec![newer_entry()], sign)
    }

    fn bad_envelope(&mut self) -> Envelope {
        let number = self.random.between(0, 3);
        let mut envelope = self.envelope(1 << 41, number, b"bad");
        match self.random.between(0, 5) {
            0 => envelope.signature = Signature([3; 64]),
            1 => envelope.header.origin = NodeId(u32::from(self.node) + 1),
            2 => envelope.header.origin = NodeId(1_000_000),
            3 => return self.foreign_envelope(),
            4 => return self.newer_envelope(),
            _ => envelope.entries = vec![envelope.entries[0].clone(); 300],
        }
        if envelope.entries.len() > 1 {
            let origin = NodeId(u32::from(self.node));
            let sign = |bytes: &[u8]| crate::io::Signatures::sign(self.keys, bytes);
            return Envelope::new(self.config.cluster, origin, 1 << 41, 0, envelope.entries, sign);
        }
        envelope
    }
}
