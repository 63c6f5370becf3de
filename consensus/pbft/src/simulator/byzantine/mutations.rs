//! Makes a faulty node change one field of any message, or replay old messages.

use super::{Attacker, Sent};
use crate::io::Signatures;
use crate::message::{Message, NewView, NewViewContent, ViewChange, ViewChangeContent};
use crate::vote::Kind;
use bytes::Bytes;
use waybill_types::{Codec, Digest};

impl Attacker<'_> {
    /// A mutant instead of the message, or besides it; or something that was said before, by anybody.
    pub(super) fn mutate(&mut self, sent: Sent, message: Message) -> Vec<Sent> {
        if self.injects(120) && !self.mind.seen.is_empty() {
            self.count("attack: replays");
            let index = self.random.index(self.mind.seen.len());
            let old = Sent { bytes: self.mind.seen[index].clone(), ..sent.clone() };
            return vec![sent, old];
        }
        if !self.injects(300) {
            return vec![sent];
        }
        self.count("attack: mutants");
        let mutant = Sent { bytes: self.mutant(message, &sent.bytes), ..sent.clone() };
        if self.random.permille(400) { vec![mutant] } else { vec![sent, mutant] }
    }

    fn mutant(&mut self, mut message: Message, original: &Bytes) -> Bytes {
        let epoch = self.config.membership.epoch;
        match self.random.between(0, 6) {
            0 => shift(view_of(&mut message), self.random.permille(500)),
            1 => shift(sequence_of(&mut message), self.random.permille(500)),
            2 => return message.to_wire(if self.random.permille(500) { epoch + 1 } else { epoch - 1 }),
            3 => {
                if let Some(digest) = digest_of(&mut message) {
                    *digest = self.older_digest();
                }
            }
            4 => self.change_index(&mut message),
            5 => self.change_list(&mut message),
            _ => return self.flipped(original),
        }
        if self.random.permille(800) {
            self.sign_again(&mut message);
        }
        message.to_wire(epoch)
    }

    fn flipped(&mut self, original: &Bytes) -> Bytes {
        let mut bytes = original.to_vec();
        let at = self.random.index(bytes.len());
        bytes[at] ^= 1 << self.random.between(0, 7);
        Bytes::from(bytes)
    }

    /// A digest that something had before.
    fn older_digest(&mut self) -> Digest {
        let index = self.random.next() as usize;
        let seen = &self.mind.seen;
        let digests = (0..seen.len()).filter_map(|at| {
            let (_, mut message) = Message::from_wire(&seen[(index.wrapping_add(at)) % seen.len()]).ok()?;
            digest_of(&mut message).copied()
        });
        digests.into_iter().next().unwrap_or(Digest::ZERO)
    }

    fn change_index(&mut self, message: &mut Message) {
        let other = self.random.index(self.config.n() + 1) as u8;
        match message {
            Message::ViewChange(it) => it.replica = other,
            Message::Stable(it) => {
                if let Some(first) = it.signatures.first_mut() {
                    first.0 = other;
                }
            }
            Message::Submit(it) | Message::Complain(it) => it.header.origin.0 = u32::from(other),
            Message::NewView(it) => {
                let Ok(mut content) = NewViewContent::from_bytes(&it.content) else { return };
                if let Some(first) = content.view_changes.first_mut() {
                    first.replica = other;
                }
                it.content = content.to_bytes();
            }
            _ => {}
        }
    }

    fn change_list(&mut self, message: &mut Message) {
        let truncates = self.random.permille(500);
        match message {
            Message::ViewChange(it) => {
                let Ok(mut content) = ViewChangeContent::from_bytes(&it.content) else { return };
                cut_or_double(&mut content.prepared, truncates);
                it.content = content.to_bytes();
            }
            Message::NewView(it) => {
                let Ok(mut content) = NewViewContent::from_bytes(&it.content) else { return };
                if self.random.permille(500) {
                    cut_or_double(&mut content.view_changes, truncates);
                } else {
                    cut_or_double(&mut content.proposals, truncates);
                }
                it.content = content.to_bytes();
            }
            Message::Stable(it) => cut_or_double(&mut it.signatures, truncates),
            Message::Status(it) => {
                let mut slots = it.slots.to_vec();
                cut_or_double(&mut slots, truncates);
                it.slots = Bytes::from(slots);
            }
            Message::Submit(it) | Message::Complain(it) => cut_or_double(&mut it.entries, truncates),
            _ => {}
        }
    }

    /// Its own signature over what the message says now. Where another's is due this forges nothing.
    fn sign_again(&self, message: &mut Message) {
        match message {
            Message::PrePrepare(it) => it.signature = self.sign(Kind::PrePrepare, it.view, it.sequence, &it.digest),
            Message::Prepare(it) => it.signature = self.sign(Kind::Prepare, it.view, it.sequence, &it.digest),
            Message::ViewChange(it) => {
                it.signature = self.sign(Kind::ViewChange, it.view, 0, &ViewChange::digest(&it.content));
            }
            Message::NewView(it) => {
                it.signature = self.sign(Kind::NewView, it.view, 0, &NewView::digest(&it.content));
            }
            Message::Checkpoint(it) => it.signature = self.keys.sign(it.checkpoint.text().as_bytes()),
            Message::Submit(it) | Message::Complain(it) => it.signature = self.keys.sign(&it.header.preimage()),
            _ => {}
        }
    }
}

fn shift(number: Option<&mut u64>, up: bool) {
    if let Some(number) = number {
        *number = if up { number.saturating_add(1) } else { number.saturating_sub(1) };
    }
}

fn cut_or_double<T: Clone>(list: &mut Vec<T>, truncates: bool) {
    match list.last().cloned() {
        Some(_) if truncates => drop(list.pop()),
        Some(last) => list.push(last),
        None => {}
    }
}

fn view_of(message: &mut Message) -> Option<&mut u64> {
    match message {
        Message::PrePrepare(it) => Some(&mut it.view),
        Message::Prepare(it) => Some(&mut it.view),
        Message::Reminder(it) => Some(&mut it.view),
        Message::Commit(it) => Some(&mut it.view),
        Message::ViewChange(it) => Some(&mut it.view),
        Message::NewView(it) => Some(&mut it.view),
        Message::Status(it) => Some(&mut it.view),
        Message::Submit(it) | Message::Complain(it) => Some(&mut it.header.incarnation),
        _ => None,
    }
}

fn sequence_of(message: &mut Message) -> Option<&mut u64> {
    match message {
        Message::PrePrepare(it) => Some(&mut it.sequence),
        Message::Prepare(it) => Some(&mut it.sequence),
        Message::Reminder(it) => Some(&mut it.sequence),
        Message::Commit(it) => Some(&mut it.sequence),
        Message::Checkpoint(it) => Some(&mut it.checkpoint.height),
        Message::Status(it) => Some(&mut it.executed),
        Message::Fetch(it) => Some(&mut it.sequence),
        Message::Body(it) => Some(&mut it.sequence),
        Message::Stable(it) => Some(&mut it.checkpoint.height),
        Message::Submit(it) | Message::Complain(it) => Some(&mut it.header.number),
        _ => None,
    }
}

fn digest_of(message: &mut Message) -> Option<&mut Digest> {
    match message {
        Message::PrePrepare(it) => Some(&mut it.digest),
        Message::Prepare(it) => Some(&mut it.digest),
        Message::Reminder(it) => Some(&mut it.digest),
        Message::Commit(it) => Some(&mut it.digest),
        Message::Checkpoint(it) => Some(&mut it.checkpoint.state_root),
        Message::Fetch(it) => Some(&mut it.digest),
        Message::Stable(it) => Some(&mut it.checkpoint.state_root),
        _ => None,
    }
}
