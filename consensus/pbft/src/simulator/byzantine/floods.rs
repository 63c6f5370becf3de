//! Makes a faulty node flood its peers with every kind of message, and with unsolicited views.

use super::{Attacker, Sent};
use crate::message::{Fetch, Message, Status, ViewChange};
use crate::vote::Kind;
use bytes::Bytes;
use waybill_types::Digest;

impl Attacker<'_> {
    pub(super) fn spam(&mut self, sent: Sent, message: &Message) -> Vec<Sent> {
        if !self.injects(150) {
            return vec![sent];
        }
        self.count("attack: floods");
        let to = sent.to;
        let far = 1u64 << self.random.between(0, 62);
        let mut all = vec![sent.clone()];
        match self.random.between(0, 5) {
            0 => all.push(self.sent(to, &self.far_view_change(far, Bytes::from_static(b"nothing")))),
            1 => all.push(self.sent(to, &self.far_view_change(far, Bytes::from(vec![9; 60_000])))),
            2 => all.push(self.sent(to, &Message::Status(self.wishful(far)))),
            3 => {
                let fetch = |sequence| Message::Fetch(Fetch { sequence, digest: Digest([1; 32]) });
                all.extend((0..40).map(|sequence| self.sent(to, &fetch(sequence))));
            }
            4 => all.extend((0..20).map(|_| sent.clone())),
            _ => all.push(Sent { bytes: Bytes::from_static(b"\0\0\0\x01 no message"), ..sent }),
        }
        if let Message::ViewChange(it) = message {
            let far = self.far_view_change(it.view.saturating_add(1), it.content.clone());
            all.push(self.sent(to, &far));
        }
        all
    }

    fn far_view_change(&self, view: u64, content: Bytes) -> Message {
        let signature = self.sign(Kind::ViewChange, view, 0, &ViewChange::digest(&content));
        Message::ViewChange(ViewChange { replica: self.config.me, view, content, signature })
    }

    fn wishful(&self, far: u64) -> Status {
        Status { view: 0, wish: far, changing: true, stable: 0, executed: 0, slots: Bytes::from(vec![3; 1000]) }
    }
}
