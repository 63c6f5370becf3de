//! Fuzzes the core: one replica with its disk and ledger, two correct peers, and a Byzantine peer that the input
//! controls.
//!
//! # Properties
//! The replica never panics, and stays within its memory limits. It never reports a broken shell contract, since the
//! shell keeps it. It never contradicts its own messages, even across restarts. At each sequence it executes what the
//! correct members decided, or something that they never contradict. It never halts as diverged or as having lost its
//! votes.

use super::peers::{Correct, Key, Ledger, config, envelope, sign};
use crate::config::Config;
use crate::io::{Event, Input, Output, PersistId, Restored, Signatures};
use crate::message::{
    CheckpointVote, Commit, Fetch, FetchedBody, Message, NewView, NewViewContent, PrePrepare, Prepare, Prepared,
    Proposal, Reminder, Status, ViewChange, ViewChangeContent,
};
use crate::record;
use crate::replica::Replica;
use crate::vote::Kind;
use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::digest::Hasher;
use waybill_types::fuzzing::{Choices, Target};
use waybill_types::{Body, Certificate, Checkpoint, Codec, Digest, Epoch, LedgerEntry, Membership};

/// The replica's place, then one step after the other: see [`World::step`].
pub(super) const REPLICA: Target =
    Target { name: "pbft_replica", run: run_replica, seeds: replica_seeds, memory_bytes: (4 << 20, 0) };

const NOW_MS: u64 = 1_800_000_000_000;
const STEPS_MAX: usize = 2000;
/// Messages that can be repeated.
const POOL_MAX: usize = 64;

fn run_replica(input: &[u8]) -> bool {
    let mut choices = Choices::new(input);
    let mut world = World::new(choices.below(4));
    for _ in 0..STEPS_MAX {
        if choices.is_empty() {
            break;
        }
        world.step(&mut choices);
    }
    world.executed > 0
}

struct World {
    config: Config,
    byzantine: ReplicaIndex,
    correct: Correct,
    now_ms: u64,
    replica: Replica<Key>,
    /// Its journal: how many of the records are durable, and how many there were at this start.
    records: Vec<Bytes>,
    durable: usize,
    base: usize,
    ledger: Ledger,
    to_execute: VecDeque<(Sequence, Bytes)>,
    executed: u64,
    stable: Option<Certificate>,
    behind: Option<Certificate>,
    wanted: Vec<Fetch>,
    asked_view: View,
    submitted: (u64, u64),
    /// What it has sent: kind, view and sequence, and the digest of what was said there.
    promises: BTreeMap<(u8, View, Sequence), Digest>,
    /// What it was told to execute.
    decided: BTreeMap<Sequence, Digest>,
    /// Messages of all members, for the Byzantine one to repeat.
    pool: VecDeque<Bytes>,
}

impl World {
    fn new(me: ReplicaIndex) -> Self {
        let config = config(me);
        let byzantine = (me + 1) % 4;
        let mut out = Vec::new();
        let replica = Replica::start(config.clone(), Key::of(me), Restored::default(), NOW_MS, &mut out);
        let Ok(replica) = replica else { unreachable!("a replica starts with nothing") };
        let mut world = World {
            correct: Correct::new(config.clone(), byzantine),
            config,
            byzantine,
            now_ms: NOW_MS,
            replica,
            records: Vec::new(),
            durable: 0,
            base: 0,
            ledger: Ledger::new(),
            to_execute: VecDeque::new(),
            executed: 0,
            stable: None,
            behind: None,
            wanted: Vec::new(),
            asked_view: 0,
            submitted: (1, 0),
            promises: BTreeMap::new(),
            decided: BTreeMap::new(),
            pool: VecDeque::new(),
        };
        world.perform(out);
        world
    }

    /// One step: of time, of the shell, of the correct members, or of the Byzantine one.
    fn step(&mut self, choices: &mut Choices<'_>) {
        match choices.byte() % 24 {
            0 => {
                let steps_ms = [0, 1, 20, 100, 250, 1_000, 10_000, 200_000];
                self.now_ms += steps_ms[usize::from(choices.below(8))];
                self.input(Input::Tick);
            }
            1 | 2 => self.persisted(self.records.len()),
            3 => self.persisted(self.durable + usize::from(choices.below(4))),
            4 | 5 => self.execute(),
            6 => self.submit(),
            7 => self.input(Input::Reconnected { peer: choices.below(4) }),
            8 => self.sync(),
            9 => self.restart(usize::from(choices.below(8))),
            10 => {
                let messages = self.correct.propose(self.now_ms, choices.below(4) == 0);
                self.deliver(messages, choices.byte());
            }
            11..=13 => {
                let messages = self.correct.vote();
                self.deliver(messages, choices.byte());
            }
            14 => {
                let messages = self.correct.sign_checkpoint();
                self.deliver(messages, choices.byte());
            }
            15 => {
                let messages = self.correct.wish();
                self.deliver(messages, choices.byte());
            }
            16 => {
                let messages = self.correct.change_view(self.asked_view);
                self.deliver(messages, choices.byte());
            }
            17 => {
                let messages = self.correct.open_view();
                self.deliver(messages, choices.byte());
            }
            18 => self.answer(choices),
            19 => self.say(Bytes::copy_from_slice(choices.bytes())),
            20 => {
                let again = self.pool.get(usize::from(choices.byte()) % POOL_MAX).cloned();
                self.say(again.unwrap_or_default());
            }
            21 => {
                let again = self.pool.get(usize::from(choices.byte()) % POOL_MAX).cloned();
                self.say(flipped(again.unwrap_or_default(), choices));
            }
            _ => {
                let message = self.lie(choices);
                let epoch: Epoch = if choices.below(16) == 0 { 2 } else { 1 };
                self.say(message.to_wire(epoch));
            }
        }
    }

    fn input(&mut self, input: Input) {
        let mut out = Vec::new();
        self.replica.handle(self.now_ms, input, &mut out);
        self.perform(out);
    }

    /// Correct members' messages; a bit says of each whether it is lost.
    fn deliver(&mut self, messages: Vec<(ReplicaIndex, Message)>, lost: u8) {
        for (place, (from, message)) in messages.into_iter().enumerate() {
            let bytes = message.to_wire(self.config.membership.epoch);
            self.keep(bytes.clone());
            if lost >> (place % 8) & 1 == 0 {
                self.input(Input::Message { from, bytes });
            }
        }
    }

    fn keep(&mut self, message: Bytes) {
        self.pool.push_front(message);
        self.pool.truncate(POOL_MAX);
    }

    /// The Byzantine member says something; the correct ones hear what concerns all.
    fn say(&mut self, bytes: Bytes) {
        match Message::from_wire(&bytes) {
            Ok((1, Message::PrePrepare(PrePrepare { view, sequence, digest, signature, body })))
                if self.config.primary(view) == self.byzantine
                    && Body::digest(&body) == digest
                    && Body::from_bytes(&body).is_ok()
                    && signature == sign(&self.config, self.byzantine, Kind::PrePrepare, view, sequence, &digest) =>
            {
                self.correct.bodies.insert(digest, body);
                // They check a proposal as the replica does. The input decides whether they saw it first.
                self.heard(view, sequence, digest);
            }
            Ok((1, Message::ViewChange(message))) if message.replica == self.byzantine => {
                self.correct.on_view_change(&message);
            }
            Ok((1, Message::NewView(message))) => self.correct.enter(&message),
            _ => {}
        }
        self.input(Input::Message { from: self.byzantine, bytes });
    }

    /// The correct members accept a proposal of the Byzantine primary only where the replica has accepted it, too: they
    /// learn of it from its prepare.
    fn heard(&mut self, view: View, sequence: Sequence, digest: Digest) {
        if self.promises.get(&(KIND_PREPARE, view, sequence)) == Some(&digest) {
            let proposal = sign(&self.config, self.byzantine, Kind::PrePrepare, view, sequence, &digest);
            self.correct.learn(view, sequence, digest, proposal);
        }
    }

    fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Persist { record, .. } => self.records.push(record),
                // The input decides when the disk is in step.
                Output::Sync(_) => {}
                Output::Send { message, .. } => self.sent(message),
                Output::Execute { sequence, body, digest, .. } => self.decide(sequence, body, digest),
                Output::Stable(certificate) => self.stable = Some(certificate),
                Output::NeedSync { certificate, .. } => self.behind = Some(certificate),
                Output::Evidence(evidence) => {
                    assert_eq!(evidence.replica, self.byzantine, "only one member signs two contents for one place");
                    assert_ne!(evidence.first.0, evidence.second.0);
                }
                Output::Diverged { certificate, .. } => unreachable!("diverged at {}", certificate.checkpoint.height),
                Output::Forgotten { what, sequence, .. } => unreachable!("forgotten: {what} at {sequence}"),
                Output::EpochEnded(_) => unreachable!("nothing ends this epoch"),
                Output::Event(Event::ShellMisbehaved(what)) => unreachable!("the shell keeps its contract: {what}"),
                Output::Event(Event::PeerMisbehaved { peer, what }) => {
                    assert_eq!(peer, self.byzantine, "a correct member is blamed: {what}");
                }
                Output::Event(_) => {}
            }
        }
    }

    /// Nothing is sent that contradicts what was sent before.
    fn sent(&mut self, message: Bytes) {
        self.keep(message.clone());
        let Ok((_, message)) = Message::from_wire(&message) else { unreachable!("it sends messages") };
        let me = self.config.me;
        let promise = match &message {
            Message::PrePrepare(said) if self.config.primary(said.view) == me => {
                self.correct.bodies.insert(said.digest, said.body.clone());
                self.correct.learn(said.view, said.sequence, said.digest, said.signature);
                ((KIND_PRE_PREPARE, said.view, said.sequence), said.digest)
            }
            Message::Prepare(said) => {
                self.correct.learn(said.view, said.sequence, said.digest, said.proposal);
                ((KIND_PREPARE, said.view, said.sequence), said.digest)
            }
            Message::Commit(said) => ((KIND_COMMIT, said.view, said.sequence), said.digest),
            Message::Checkpoint(said) => {
                let text = said.checkpoint.text();
                ((KIND_CHECKPOINT, 0, said.checkpoint.height), Hasher::digest(b"said", text.as_bytes()))
            }
            Message::ViewChange(said) if said.replica == me => {
                self.asked_view = self.asked_view.max(said.view);
                self.correct.on_view_change(said);
                ((KIND_VIEW_CHANGE, said.view, 0), ViewChange::digest(&said.content))
            }
            Message::NewView(said) if self.config.primary(said.view) == me => {
                self.correct.enter(said);
                ((KIND_NEW_VIEW, said.view, 0), NewView::digest(&said.content))
            }
            Message::Status(said) => {
                self.asked_view = self.asked_view.max(said.wish);
                return;
            }
            Message::Fetch(said) => {
                self.wanted.insert(0, said.clone());
                return self.wanted.truncate(8);
            }
            _ => return,
        };
        let before = self.promises.insert(promise.0, promise.1);
        assert!(before.is_none_or(|before| before == promise.1), "it contradicts itself: {:?}", promise.0);
    }

    fn decide(&mut self, sequence: Sequence, body: Bytes, digest: Digest) {
        assert_eq!(Body::digest(&body), digest);
        assert_eq!(sequence, self.ledger.height() + self.to_execute.len() as Sequence + 1, "there is no gap");
        let before = self.decided.insert(sequence, digest);
        assert!(before.is_none_or(|before| before == digest), "one body for each sequence");
        assert!(self.correct.agrees(sequence, &digest), "the correct members have decided otherwise at {sequence}");
        self.to_execute.push_back((sequence, body));
    }

    fn persisted(&mut self, upto: usize) {
        let upto = upto.min(self.records.len());
        if upto > self.durable {
            self.durable = upto;
            self.input(Input::Persisted(PersistId((upto - self.base) as u64)));
        }
    }

    fn execute(&mut self) {
        let Some((sequence, body)) = self.to_execute.pop_front() else { return };
        let checkpoint = self.ledger.apply(&self.config, &body);
        self.executed += 1;
        self.input(Input::Executed { sequence, checkpoint, ends_epoch: false });
    }

    fn submit(&mut self) {
        if self.replica.room() > 0 {
            let (incarnation, number) = self.submitted;
            self.submitted.1 += 1;
            let envelope = envelope(&self.config, self.config.me, (incarnation, number));
            self.input(Input::Submit(envelope));
        }
    }

    /// Blocks come from the correct members.
    fn sync(&mut self) {
        let Some(certificate) = self.behind.take() else { return };
        let height = certificate.checkpoint.height;
        assert!(height <= self.correct.ledger.height(), "nobody else has certified anything");
        if height > self.ledger.height() + self.to_execute.len() as Sequence {
            self.to_execute.clear();
            let ours = self.ledger.height();
            self.ledger.sync(&self.correct.ledger, height);
            self.executed += self.ledger.height() - ours;
            let origins = self.ledger.origins();
            let executed = self.ledger.height();
            self.input(Input::Synced { certificate, origins, executed, ends_epoch: false });
        }
    }

    /// It crashes, keeps some of what was not synced, and starts again.
    fn restart(&mut self, kept: usize) {
        self.records.truncate(self.durable + kept);
        let stable = self.stable.as_ref().map_or(0, |certificate| certificate.checkpoint.height);
        self.records.retain(|record| record::needed(record, stable));
        self.durable = self.records.len();
        self.base = self.records.len();
        self.to_execute.clear();
        self.submitted = (self.submitted.0 + 1, 0);
        let restored = Restored {
            stable: self.stable.clone(),
            executed: self.ledger.height(),
            ends_epoch: false,
            origins: self.ledger.origins(),
            records: self.records.clone(),
            // Its machine has stopped, too.
            boot: u128::from(self.submitted.0).to_be_bytes(),
            ..Restored::default()
        };
        let mut out = Vec::new();
        match Replica::start(self.config.clone(), Key::of(self.config.me), restored, self.now_ms, &mut out) {
            Ok(replica) => self.replica = replica,
            Err(error) => unreachable!("it starts again: {error}"),
        }
        self.perform(out);
    }

    /// A correct member answers what the replica asks for.
    fn answer(&mut self, choices: &mut Choices<'_>) {
        let from = self.correct.pair[usize::from(choices.below(2))];
        let message = match choices.below(3) {
            0 => self.wanted.pop().and_then(|fetch| {
                let body = self.correct.bodies.get(&fetch.digest)?.clone();
                Some(Message::Body(FetchedBody { sequence: fetch.sequence, body }))
            }),
            1 => Some(Message::Status(self.correct.status(self.correct.view))),
            _ => self.correct.stable(),
        };
        self.deliver(Vec::from_iter(message.map(|message| (from, message))), 0);
    }

    /// A message from the Byzantine member, signed where possible, for views and sequences near the current ones.
    fn lie(&self, choices: &mut Choices<'_>) -> Message {
        let config = &self.config;
        let me = self.byzantine;
        let near = |from: u64, offset: u8| match offset {
            255 => u64::MAX,
            254 => u64::MAX - 1,
            offset => from.saturating_add(u64::from(offset % 16)).saturating_sub(2),
        };
        let kind = choices.below(12);
        let view = near(self.correct.view, choices.byte());
        let sequence = near(self.ledger.height() + 1, choices.byte());
        let (body, digest) = self.some_body(choices);
        let signed = |kind: Kind, digest: &Digest| sign(config, me, kind, view, sequence, digest);
        match kind {
            0 | 1 => {
                let origin = choices.below(4);
                let number = (u64::from(choices.below(3)), near(0, choices.byte()));
                let envelope = envelope(config, origin, number);
                if kind == 0 { Message::Submit(envelope) } else { Message::Complain(envelope) }
            }
            2 => {
                let signature = signed(Kind::PrePrepare, &digest);
                Message::PrePrepare(PrePrepare { view, sequence, digest, signature, body })
            }
            3 => {
                let proposal = signed(Kind::PrePrepare, &digest);
                let signature = signed(Kind::Prepare, &digest);
                Message::Prepare(Prepare { view, sequence, digest, proposal, signature })
            }
            4 => Message::Commit(Commit { view, sequence, digest }),
            5 => {
                let checkpoint = self.some_checkpoint(sequence, choices);
                let signature = Key::of(me).sign(checkpoint.text().as_bytes());
                Message::Checkpoint(CheckpointVote { checkpoint, signature })
            }
            6 => {
                let prepares = vec![(me, signed(Kind::Prepare, &digest)); usize::from(choices.below(4))];
                let proposal = signed(Kind::PrePrepare, &digest);
                let prepared = vec![Prepared { view: view.saturating_sub(1), sequence, digest, proposal, prepares }];
                let prepared = if choices.below(2) == 0 { Vec::new() } else { prepared };
                let content = ViewChangeContent { stable: self.some_certificate(choices), prepared }.to_bytes();
                let signature = sign(config, me, Kind::ViewChange, view, 0, &ViewChange::digest(&content));
                Message::ViewChange(ViewChange { replica: me, view, content, signature })
            }
            7 => {
                let proposals = vec![Proposal { sequence, digest, signature: signed(Kind::PrePrepare, &digest) }];
                let view_changes = self.pool.iter().filter_map(|bytes| match Message::from_wire(bytes) {
                    Ok((_, Message::ViewChange(message))) if message.view == view => Some(message),
                    _ => None,
                });
                let mut view_changes: Vec<ViewChange> = view_changes.collect();
                view_changes.sort_by_key(|message| message.replica);
                view_changes.dedup_by_key(|message| message.replica);
                view_changes.truncate(usize::from(choices.below(5)));
                let proposals = if choices.below(2) == 0 { Vec::new() } else { proposals };
                let content = NewViewContent { view_changes, proposals }.to_bytes();
                let signature = sign(config, me, Kind::NewView, view, 0, &NewView::digest(&content));
                Message::NewView(NewView { view, content, signature })
            }
            8 => Message::Status(Status {
                view,
                changing: choices.below(2) == 1,
                wish: near(view, choices.byte()),
                stable: near(0, choices.byte()),
                executed: sequence,
                slots: Bytes::copy_from_slice(choices.bytes()),
            }),
            // What the replica has said itself must never stop it.
            9 => match self.promises.get(&(KIND_PREPARE, view, sequence)) {
                Some(said) if digest.0[0] % 2 == 0 => {
                    let signature = sign(config, config.me, Kind::Prepare, view, sequence, said);
                    Message::Reminder(Reminder { view, sequence, digest: *said, signature })
                }
                _ => Message::Fetch(Fetch { sequence, digest }),
            },
            10 => Message::Body(FetchedBody { sequence, body }),
            _ => match self.some_certificate(choices) {
                Some(certificate) => Message::Stable(certificate),
                None => Message::Commit(Commit { view, sequence, digest }),
            },
        }
    }

    fn some_body(&self, choices: &mut Choices<'_>) -> (Bytes, Digest) {
        let next = self.ledger.origins().next_of(waybill_types::NodeId(u32::from(self.byzantine)));
        let own = envelope(&self.config, self.byzantine, next);
        let body = match choices.below(8) {
            0 => Body::default(),
            1 => Body { proposed_time_ms: self.now_ms, checkpoint: true, ..Body::default() },
            2 | 3 => Body { proposed_time_ms: self.now_ms, envelopes: vec![own], ..Body::default() },
            4 => {
                // A consent to other members: it closes, and no quorum joins in.
                let members = Membership { epoch: 2, members: self.config.membership.members.clone() };
                let entries = vec![LedgerEntry::Reconfigure(members.into())];
                let header = own.header;
                let sign = |preimage: &[u8]| Key::of(self.byzantine).sign(preimage);
                let incarnation = header.incarnation;
                let number = header.number;
                let closing =
                    waybill_types::Envelope::new(header.cluster, header.origin, incarnation, number, entries, sign);
                Body { proposed_time_ms: self.now_ms, envelopes: vec![closing], ..Body::default() }
            }
            5 => {
                let bytes = Bytes::copy_from_slice(choices.bytes());
                return (bytes.clone(), Body::digest(&bytes));
            }
            _ => {
                // One that somebody has proposed.
                let place = usize::from(choices.byte()) % self.correct.bodies.len();
                let known = self.correct.bodies.iter().nth(place).map(|(digest, body)| (body.clone(), *digest));
                return known.unwrap_or((Bytes::new(), Digest::ZERO));
            }
        };
        let bytes = body.to_bytes();
        (bytes.clone(), Body::digest(&bytes))
    }

    fn some_checkpoint(&self, height: Sequence, choices: &mut Choices<'_>) -> Checkpoint {
        let known = self.correct.checkpoints.values().next_back().cloned();
        let base = known.or_else(|| self.stable.as_ref().map(|stable| stable.checkpoint.clone()));
        let digest = Digest([choices.byte(); 32]);
        match base {
            Some(checkpoint) if choices.below(2) == 0 => checkpoint,
            Some(checkpoint) => Checkpoint { height, head: digest, ..checkpoint },
            None => Checkpoint {
                network: self.config.network,
                ledger: self.config.ledger,
                cluster: self.config.cluster,
                epoch: self.config.membership.epoch,
                height,
                head: digest,
                time_ms: 0,
                tree_size: 0,
                tree_root: digest,
                state_root: digest,
            },
        }
    }

    /// A true certificate, or one with the Byzantine member's signature alone, as often as it likes.
    fn some_certificate(&self, choices: &mut Choices<'_>) -> Option<Certificate> {
        let checkpoint = self.some_checkpoint(u64::from(choices.byte()), choices);
        let signature = Key::of(self.byzantine).sign(checkpoint.text().as_bytes());
        match choices.below(4) {
            0 => None,
            1 => self.stable.clone(),
            2 => match self.correct.stable() {
                Some(Message::Stable(certificate)) => Some(certificate),
                _ => None,
            },
            _ => Some(Certificate {
                checkpoint,
                signatures: vec![(self.byzantine, signature); usize::from(choices.below(5))],
            }),
        }
    }
}

const KIND_PRE_PREPARE: u8 = 1;
const KIND_PREPARE: u8 = 2;
const KIND_COMMIT: u8 = 3;
const KIND_CHECKPOINT: u8 = 4;
const KIND_VIEW_CHANGE: u8 = 5;
const KIND_NEW_VIEW: u8 = 6;

fn flipped(message: Bytes, choices: &mut Choices<'_>) -> Bytes {
    let mut bytes = message.to_vec();
    let at = usize::from(u16::from_be_bytes([choices.byte(), choices.byte()]));
    let mask = choices.byte();
    if !bytes.is_empty() {
        let length = bytes.len();
        bytes[at % length] ^= mask;
    }
    Bytes::from(bytes)
}

fn replica_seeds() -> Vec<Vec<u8>> {
    // The first body; then rounds of proposals, votes, disk and ledger, with a checkpoint behind each.
    let round: &[u8] = &[6, 1, 10, 1, 0, 1, 11, 0, 1, 4, 12, 0, 1, 4, 14, 0, 1, 4];
    let change: &[u8] = &[15, 0, 0, 5, 1, 16, 0, 1, 17, 0, 1, 11, 0, 1, 4];
    let crash: &[u8] = &[9, 2, 8, 18, 0, 1, 18, 0, 2, 1, 7, 2];
    let lies: Vec<u8> = (0..12).flat_map(|kind| [22, kind, 2, 2, 2, 0, 1, 2, 3, 1, 1]).collect();
    let repeats: Vec<u8> = (0..8).flat_map(|place| [20, place, 21, place, 0, 40 + place, 1]).collect();
    (0..4)
        .flat_map(|me| {
            // A Byzantine primary does nothing by itself: the next one is correct.
            let first = if config(me).primary(0) == (me + 1) % 4 { change } else { &[] };
            let begin = [&[me][..], first, round, round].concat();
            [
                [&begin[..], round, round].concat(),
                [&begin[..], change, round, change, round].concat(),
                [&begin[..], crash, round, crash, change, round].concat(),
                [&begin[..], &lies, round, &repeats, round].concat(),
            ]
        })
        .collect()
}
