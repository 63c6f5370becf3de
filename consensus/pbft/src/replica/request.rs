//! Forwards envelopes to the primary, and deals with a primary that does not sequence them.
//!
//! The replica that an envelope was submitted to is responsible for it. That replica sends the envelope to each new
//! primary, and complains to all replicas if it is not executed in time. They forward it and start a timer, so a
//! primary that censors one origin loses its view even though everything else makes progress.

use super::Replica;
use crate::config::NEWER_THAN_THE_RULES;
use crate::io::{Event, Output, Signatures, To};
use crate::message::Message;
use crate::submissions::Taken;
use alloc::vec::Vec;
use waybill_types::{Codec, Envelope};

/// How many envelopes of an origin one complaint carries.
const COMPLAINTS_MAX: usize = 64;

impl<S: Signatures> Replica<S> {
    /// Handles an envelope from our own node, or from a node that submits through ours.
    pub(crate) fn handle_submit(&mut self, envelope: Envelope, out: &mut Vec<Output>) {
        let own = self.config.membership.members.get(usize::from(self.config.me));
        if let Some(own) = own.filter(|own| own.node == envelope.header.origin) {
            self.keys.trust_envelope(&own.key, &envelope);
        }
        let bytes = envelope.to_bytes().len();
        if self.take_envelope(&envelope, bytes, true, false, out) {
            self.forward(envelope, out);
        }
    }

    /// Handles an envelope sent to us as primary. We keep it even if we are not the primary, since we may soon be.
    pub(crate) fn on_submit(&mut self, envelope: Envelope, bytes: usize, out: &mut Vec<Output>) {
        self.take_envelope(&envelope, bytes, false, false, out);
    }

    /// Handles an envelope that the primary has not sequenced in time.
    pub(crate) fn on_complain(&mut self, envelope: Envelope, bytes: usize, out: &mut Vec<Output>) {
        if self.take_envelope(&envelope, bytes, false, true, out) && self.is_voting() {
            self.forward(envelope, out);
        }
    }

    /// Validates and stores an envelope. Returns true if it is now held, whether or not it is new.
    fn take_envelope(
        &mut self,
        envelope: &Envelope,
        bytes: usize,
        ours: bool,
        complained: bool,
        out: &mut Vec<Output>,
    ) -> bool {
        let header = &envelope.header;
        let taken = self.submissions.judge(header, bytes, &self.delivered.origins, &self.config.limits);
        let why = match taken {
            Taken::Stale => return false,
            Taken::Refused(why) => Some(why),
            Taken::New | Taken::Known if header.cluster != self.config.cluster => Some("for another cluster"),
            Taken::New | Taken::Known if !self.config.allows(envelope) => Some(NEWER_THAN_THE_RULES),
            Taken::New | Taken::Known => match self.origins.get(&header.origin).copied() {
                None => Some("its origin may not submit"),
                Some(key) if !self.keys.verifies_envelope(&key, envelope) => Some("its origin has not signed it"),
                Some(_) => None,
            },
        };
        if let Some(why) = why {
            let origin = header.origin;
            let incarnation = header.incarnation;
            let number = header.number;
            out.push(Output::Event(Event::SubmissionDropped { origin, incarnation, number, why }));
            return false;
        }
        self.submissions.insert(envelope.clone(), bytes, ours, complained);
        true
    }

    /// Sends an envelope to the primary. During a view change the next primary is uncertain, so it goes to all
    /// replicas.
    fn forward(&mut self, envelope: Envelope, out: &mut Vec<Output>) {
        let to = if self.is_voting() { To::One(self.primary()) } else { To::All };
        if to != To::One(self.config.me) {
            self.send(to, &Message::Submit(envelope), out);
        }
    }

    /// Resends the envelopes that we are responsible for, because the primary is new or the link to it was lost.
    pub(crate) fn resubmit(&mut self, out: &mut Vec<Output>) {
        let ours: Vec<Envelope> = self.submissions.ours().cloned().collect();
        for envelope in ours {
            self.forward(envelope, out);
        }
    }

    /// Complains to all replicas about overdue envelopes.
    pub(crate) fn fire_complaints(&mut self, out: &mut Vec<Output>) {
        let now = self.now;
        let mut complaints = Vec::new();
        for (_, queue) in self.submissions.queues_mut() {
            if queue.complain_at.take_if(|at| *at <= now).is_some() {
                complaints.extend(queue.complain(COMPLAINTS_MAX));
            }
        }
        for envelope in complaints {
            self.send(To::All, &Message::Complain(envelope), out);
        }
    }
}
