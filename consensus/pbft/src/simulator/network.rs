//! Simulates the links between nodes, which drop, duplicate, reorder, delay and partition. Faulty nodes' messages are
//! tampered with here.

use super::byzantine::{Attacker, Behaviour, Sent};
use super::describe::describe_message;
use super::keys::Keys;
use super::random::mix;
use super::world::{Event, World};
use crate::answer_straggler;
use crate::io::{Input, To};
use crate::message::Message;
use bytes::Bytes;
use waybill_types::Epoch;

impl World {
    /// A replica sends.
    pub(super) fn send(&mut self, node: usize, to: To, message: Bytes) -> Result<(), String> {
        let speaker = &self.nodes[node];
        let Some(config) = speaker.config.clone() else { return Ok(()) };
        let number = speaker.number;
        if speaker.correct {
            let (epoch, decoded) = Message::from_wire(&message)
                .map_err(|error| format!("node {number} sent what does not decode: {error}"))?;
            if epoch != config.membership.epoch {
                return Err(format!("node {number} speaks of epoch {epoch} in epoch {}", config.membership.epoch));
            }
            if !self.nodes[node].disk.vouches_for(&config, &decoded) {
                return Err(format!("node {number} says what is not durable: {}", describe_message(&decoded)));
            }
            self.oracle.on_send(&config, number, to, &decoded, &message)?;
            self.count_message(&decoded);
            for peer in receivers(&config, to) {
                self.transmit_to(node, Sent { to: peer, bytes: message.clone(), delay_us: 0 });
            }
            return Ok(());
        }
        let behaviours = self.plan.nodes[usize::from(number)].behaviours.clone();
        let keys = Keys::of(number, self.plan.real_keys);
        let mind = self.mind_of(number);
        self.minds[mind].see(&message);
        let mut sent = Vec::new();
        for peer in receivers(&config, to) {
            let mut attacker = Attacker {
                config: &config,
                keys: &keys,
                node: number,
                mind: &mut self.minds[mind],
                random: &mut self.random,
                counts: &mut self.counts,
            };
            sent.extend(attacker.distort(&behaviours, peer, &message));
        }
        sent.into_iter().for_each(|one| self.transmit_to(node, one));
        Ok(())
    }

    /// Accomplices share one `Mind`.
    pub(super) fn mind_of(&self, number: u8) -> usize {
        if self.plan.collusion { 0 } else { usize::from(number) }
    }

    fn count_message(&mut self, message: &Message) {
        match message {
            Message::Fetch(_) => self.count("core: fetches"),
            Message::Body(_) => self.count("core: bodies fetched"),
            Message::Complain(_) => self.count("core: complaints"),
            Message::NewView(_) => self.count("core: new views shown"),
            Message::Reminder(_) => self.count("core: reminders"),
            Message::Recollection(_) => self.count("core: recollections"),
            _ => {}
        }
    }

    fn transmit_to(&mut self, node: usize, sent: Sent) {
        let Some(to) = self.nodes[node].number_of(sent.to) else { return };
        let from = self.nodes[node].number;
        if from != to && self.half_is_linked(node, to, 1) {
            self.transmit(from, to, sent.bytes, sent.delay_us);
        }
    }

    fn transmit(&mut self, from: u8, to: u8, bytes: Bytes, held_us: u64) {
        let faulty = self.healed_at_us.is_none();
        if self.is_cut(from, to) || (faulty && self.random.permille(self.plan.lost_permille)) {
            self.count("fault: messages lost");
            self.lose(from, to);
            return;
        }
        let repeats = faulty && self.random.permille(self.plan.repeated_permille);
        for _ in 0..1 + u64::from(repeats) {
            let longest = self.as_healed(self.plan.delay_us_max);
            let delay = self.random.between(50, longest.max(51));
            self.after(held_us + delay, Event::Deliver { from, to, bytes: bytes.clone() });
        }
    }

    /// A message reaches its node, or both halves of a twin.
    pub(super) fn deliver(&mut self, from: u8, to: u8, bytes: Bytes) -> Result<(), String> {
        if !self.nodes[usize::from(to)].up || self.is_cut(from, to) {
            self.lose(from, to);
            return Ok(());
        }
        for node in self.behind(to) {
            if self.nodes[node].up && self.half_is_linked(node, from, 0) && !self.is_censored(node, from, &bytes) {
                self.hear(node, from, bytes.clone())?;
            }
        }
        Ok(())
    }

    fn hear(&mut self, node: usize, from: u8, bytes: Bytes) -> Result<(), String> {
        let number = self.nodes[node].number;
        if !self.nodes[node].correct {
            let mind = self.mind_of(number);
            self.minds[mind].see(&bytes);
        }
        let listener = &self.nodes[node];
        let own = listener.epoch();
        if let Some(epoch) = Message::epoch_of(&bytes).filter(|epoch| *epoch < own) {
            return self.answer(node, from, epoch, &bytes);
        }
        // Messages from nodes that are not members of this epoch are not delivered to the replica.
        match listener.index_of(from) {
            Some(from) if listener.replica.is_some() => self.input(node, Input::Message { from, bytes }),
            _ => Ok(()),
        }
    }

    /// Tells a node that is still in an old epoch how that epoch ended.
    fn answer(&mut self, node: usize, from: u8, epoch: Epoch, bytes: &Bytes) -> Result<(), String> {
        let last = self.nodes[node].ended.get(&epoch);
        let answer = last.and_then(|last| answer_straggler(bytes, last));
        if let Some(answer) = answer {
            self.count("core: stragglers answered");
            self.transmit(self.nodes[node].number, from, answer, 0);
        }
        Ok(())
    }

    /// Which half of a twin a link leads to, in this direction: one, the other or both, for a while.
    fn half_is_linked(&self, node: usize, peer: u8, direction: u64) -> bool {
        let number = self.nodes[node].number;
        if !self.plan.behaves(number, Behaviour::Twin) {
            return true;
        }
        let phase = self.now_us / self.plan.twin_phase_us;
        // Twins that collude split the others alike.
        let secret = self.minds[self.mind_of(number)].split;
        let halves = mix(secret ^ mix(phase ^ mix(u64::from(peer) * 2 + direction))) % 5;
        match (halves, node < self.plan.nodes.len()) {
            (0 | 1, true) | (2 | 3, false) | (4, _) => true,
            (_, true) | (_, false) => false,
        }
    }

    /// A censor never sees what its victim submits.
    fn is_censored(&mut self, node: usize, from: u8, bytes: &Bytes) -> bool {
        let number = self.nodes[node].number;
        if !self.plan.behaves(number, Behaviour::Censoring) {
            return false;
        }
        let victim =
            (u64::from(number) + 1 + self.minds[self.mind_of(number)].split % 3) % self.plan.nodes.len() as u64;
        let origin = match Message::from_wire(bytes) {
            Ok((_, Message::Submit(it) | Message::Complain(it))) => it.header.origin.0,
            _ => return false,
        };
        let censored = u64::from(origin) == victim && from != number;
        if censored {
            self.count("attack: censored");
        }
        censored
    }

    fn is_cut(&self, from: u8, to: u8) -> bool {
        let is_inside = |node: u8| (self.cut >> node) & 1 == 1;
        is_inside(from) != is_inside(to) && (is_inside(to) || !self.cut_is_one_way)
    }

    pub(super) fn are_linked(&self, one: u8, other: u8) -> bool {
        !self.is_cut(one, other) && !self.is_cut(other, one)
    }

    /// A message was lost: the link will say so to both ends.
    pub(super) fn lose(&mut self, from: u8, to: u8) {
        let link = (from.min(to), from.max(to));
        if self.broken.insert(link) {
            let delay = self.random.between(5_000, 200_000);
            self.after(delay, Event::Reconnect { one: link.0, other: link.1 });
        }
    }

    pub(super) fn reconnect(&mut self, one: u8, other: u8) -> Result<(), String> {
        let up = |number: u8| self.nodes[usize::from(number)].up;
        if !self.are_linked(one, other) || !up(one) || !up(other) {
            // It is tried again when the cut ends or the node comes back.
            return Ok(());
        }
        self.broken.remove(&(one, other));
        for (here, there) in [(one, other), (other, one)] {
            for node in self.behind(here) {
                if let Some(peer) = self.nodes[node].index_of(there) {
                    self.input(node, Input::Reconnected { peer })?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn reconnect_all(&mut self) -> Result<(), String> {
        for (one, other) in self.broken.clone() {
            self.reconnect(one, other)?;
        }
        Ok(())
    }
}

fn receivers(config: &crate::Config, to: To) -> Vec<u8> {
    match to {
        To::All => config.peers().collect(),
        To::One(peer) => vec![peer],
    }
}
