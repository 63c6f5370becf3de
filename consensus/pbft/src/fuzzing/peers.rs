//! Simulates the two correct members beside the replica under test and the Byzantine member. They follow the protocol
//! in lockstep, one step per choice of the input. Without them nothing would ever be decided.

use crate::config::{Config, Limits, Timing};
use crate::io::Signatures;
use crate::message::{
    CheckpointVote, Commit, Message, NewView, NewViewContent, PrePrepare, Prepare, Prepared, Proposal, Status,
    ViewChange, ViewChangeContent,
};
use crate::new_view::{choose, prove};
use crate::vote::{Keys, Kind, preimage};
use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::digest::Hasher;
use waybill_types::entry::Commit as GroupCommit;
use waybill_types::fuzzing::org;
use waybill_types::{
    Body, Certificate, Checkpoint, ClusterId, Codec, Digest, Envelope, LedgerEntry, LedgerId, Member, Membership,
    NetworkId, NodeId, Origins, PublicKey, Rules, Signature,
};

/// A member's key. Signatures are keyed hashes, which nothing here forges.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key(PublicKey);

impl Key {
    pub(super) fn of(index: ReplicaIndex) -> Key {
        Key(PublicKey([index + 1; 32]))
    }
}

impl Signatures for Key {
    fn sign(&self, preimage: &[u8]) -> Signature {
        let mut hasher = Hasher::new(b"fuzzing");
        hasher.update(&self.0.0);
        hasher.update(preimage);
        let mut bytes = [0; 64];
        bytes[..32].copy_from_slice(&hasher.finish().0);
        Signature(bytes)
    }

    fn verify(&self, key: &PublicKey, preimage: &[u8], signature: &Signature) -> bool {
        Key(*key).sign(preimage) == *signature
    }
}

/// Four members, small limits.
pub(super) fn config(me: ReplicaIndex) -> Config {
    let member = |index: ReplicaIndex| Member {
        node: NodeId(u32::from(index)),
        org: org(["acme", "globex", "initech", "umbrella"][usize::from(index)]),
        key: Key::of(index).0,
    };
    let members: Vec<Member> = (0..4).map(member).collect();
    let first_body = Body { proposed_time_ms: 1, ..Body::default() }.to_bytes();
    let network = NetworkId(Digest([9; 32]));
    let ledger = LedgerId::SYSTEM;
    Config {
        rules: Rules::SECOND,
        network,
        ledger,
        cluster: ClusterId::new(network, ledger, Body::digest(&first_body)),
        me,
        base: 0,
        origins: members.iter().map(|member| (member.node, member.key)).collect(),
        membership: Membership { epoch: 1, members },
        first_body,
        checkpoint_interval: 4,
        limits: Limits {
            window: 2,
            body_bytes: 4096,
            body_envelopes: 4,
            origin_envelopes: 8,
            origin_bytes: 8192,
            slot_bodies: 4,
            verified_signatures: 64,
            peer_fetches: 8,
        },
        timing: Timing::default(),
    }
}

pub(super) fn sign(
    config: &Config,
    index: ReplicaIndex,
    kind: Kind,
    view: View,
    sequence: Sequence,
    digest: &Digest,
) -> Signature {
    let scope = config.vote_scope();
    Key::of(index).sign(&preimage(kind, scope, view, sequence, digest))
}

/// An envelope of a member's node with one entry.
pub(super) fn envelope(config: &Config, origin: ReplicaIndex, (incarnation, number): (u64, u64)) -> Envelope {
    let commit = LedgerEntry::Commit(GroupCommit { group: Digest([origin; 32]), offset: number as i64 });
    let sign = |preimage: &[u8]| Key::of(origin).sign(preimage);
    Envelope::new(config.cluster, NodeId(u32::from(origin)), incarnation, number, vec![commit], sign)
}

/// A toy ledger: a chain of body digests, and how far each origin has come.
#[derive(Clone, Debug)]
pub(super) struct Ledger {
    heads: Vec<(Digest, Origins)>,
}

impl Ledger {
    pub(super) fn new() -> Self {
        Ledger { heads: vec![(Digest::ZERO, Origins::default())] }
    }

    pub(super) fn height(&self) -> Sequence {
        self.heads.len() as Sequence - 1
    }

    pub(super) fn origins(&self) -> Origins {
        self.heads.last().map(|last| last.1.clone()).unwrap_or_default()
    }

    /// The state after `body`, if a checkpoint falls there.
    pub(super) fn apply(&mut self, config: &Config, body: &Bytes) -> Option<Checkpoint> {
        let decoded = Body::from_bytes(body).unwrap_or_default();
        let mut hasher = Hasher::new(b"toy-head");
        let mut origins = self.origins();
        hasher.update(&self.heads.last().map_or([0; 32], |last| last.0.0));
        hasher.update(&Body::digest(body).0);
        for envelope in &decoded.envelopes {
            let _skipped = origins.advance(&envelope.header);
        }
        self.heads.push((hasher.finish(), origins));
        let falls = decoded.asks_checkpoint() || self.height().is_multiple_of(config.checkpoint_interval);
        falls.then(|| self.checkpoint(config, self.height()))
    }

    fn checkpoint(&self, config: &Config, height: Sequence) -> Checkpoint {
        let head = self.heads.get(height as usize).map_or(Digest::ZERO, |state| state.0);
        Checkpoint {
            network: config.network,
            ledger: config.ledger,
            cluster: config.cluster,
            epoch: config.membership.epoch,
            height,
            head,
            time_ms: height,
            tree_size: height,
            tree_root: head,
            state_root: head,
        }
    }

    /// Takes over what another has, up to a height.
    pub(super) fn sync(&mut self, from: &Ledger, height: Sequence) {
        let known = self.heads.len();
        self.heads.extend(from.heads.iter().take(height as usize + 1).skip(known).cloned());
    }
}

/// What the correct members have done.
pub(super) struct Correct {
    pub config: Config,
    pub pair: [ReplicaIndex; 2],
    byzantine: ReplicaIndex,
    pub view: View,
    changing: bool,
    /// The proposal of each place that they would vote for, and its signature.
    offered: BTreeMap<(View, Sequence), (Digest, Signature)>,
    /// What they have prepared, newest view last.
    prepared: BTreeMap<Sequence, Prepared>,
    /// What they have committed, so it is decided: the next body for their ledger.
    decided: BTreeMap<Sequence, Digest>,
    pub bodies: BTreeMap<Digest, Bytes>,
    pub ledger: Ledger,
    pub checkpoints: BTreeMap<Sequence, Checkpoint>,
    stable: Option<Certificate>,
    /// Requests for `view` of other members.
    asked: BTreeMap<ReplicaIndex, ViewChange>,
}

impl Correct {
    pub(super) fn new(config: Config, byzantine: ReplicaIndex) -> Self {
        let others: Vec<ReplicaIndex> = config.peers().filter(|peer| *peer != byzantine).collect();
        let bodies = [config.first_body.clone(), Body::default().to_bytes()];
        Correct {
            pair: [others[0], others[1]],
            byzantine,
            view: 0,
            changing: false,
            offered: BTreeMap::new(),
            prepared: BTreeMap::new(),
            decided: BTreeMap::new(),
            bodies: bodies.into_iter().map(|body| (Body::digest(&body), body)).collect(),
            ledger: Ledger::new(),
            checkpoints: BTreeMap::new(),
            stable: None,
            asked: BTreeMap::new(),
            config,
        }
    }

    fn leads(&self) -> Option<ReplicaIndex> {
        self.pair.into_iter().find(|index| *index == self.config.primary(self.view) && !self.changing)
    }

    /// The replica under test has proposed or agreed to something, or the Byzantine primary has proposed it to them
    /// too.
    pub(super) fn learn(&mut self, view: View, sequence: Sequence, digest: Digest, proposal: Signature) {
        if view == self.view && !self.changing {
            self.offered.entry((view, sequence)).or_insert((digest, proposal));
        }
    }

    /// The replica under test, or the Byzantine one, asks for a view.
    pub(super) fn on_view_change(&mut self, message: &ViewChange) {
        let mut keys = Keys::new(Key::of(self.pair[0]), &self.config);
        let digest = ViewChange::digest(&message.content);
        if message.view == self.view
            && keys.verifies(message.replica, Kind::ViewChange, message.view, 0, &digest, &message.signature)
            && prove(&self.config, &mut keys, message).is_some()
        {
            self.asked.insert(message.replica, message.clone());
        }
    }

    /// Whether they have not decided otherwise.
    pub(super) fn agrees(&self, sequence: Sequence, digest: &Digest) -> bool {
        self.decided.get(&sequence).is_none_or(|decided| decided == digest)
    }

    /// Proposes the next body, if one of them leads.
    pub(super) fn propose(&mut self, now_ms: u64, checkpoint: bool) -> Vec<(ReplicaIndex, Message)> {
        let Some(primary) = self.leads() else { return Vec::new() };
        let after = self.offered.range((self.view, 0)..).map(|((_, sequence), _)| *sequence).max();
        let sequence = after.unwrap_or(0).max(self.ledger.height()) + 1;
        if sequence > self.stable_height() + self.config.log_length() {
            return Vec::new();
        }
        let body = if sequence == 1 {
            self.config.first_body.clone()
        } else {
            let (incarnation, next) = self.ledger.origins().next_of(NodeId(u32::from(primary)));
            let under_way = sequence - self.ledger.height() - 1;
            let envelopes = vec![envelope(&self.config, primary, (incarnation, next + under_way))];
            Body { proposed_time_ms: now_ms, checkpoint, config: None, envelopes }.to_bytes()
        };
        let digest = Body::digest(&body);
        self.bodies.insert(digest, body.clone());
        let signature = sign(&self.config, primary, Kind::PrePrepare, self.view, sequence, &digest);
        self.learn(self.view, sequence, digest, signature);
        vec![(primary, Message::PrePrepare(PrePrepare { view: self.view, sequence, digest, signature, body }))]
    }

    /// Prepares and commits the lowest place that is not committed in this view: with the Byzantine member's vote they
    /// are a quorum.
    pub(super) fn vote(&mut self) -> Vec<(ReplicaIndex, Message)> {
        let undecided = self.offered.range((self.view, 0)..=(self.view, u64::MAX));
        let next = undecided
            .map(|((_, sequence), offer)| (*sequence, *offer))
            .find(|(sequence, _)| self.prepared.get(sequence).is_none_or(|prepared| prepared.view < self.view));
        let Some((sequence, (digest, proposal))) = next.filter(|_| !self.changing) else { return Vec::new() };
        let view = self.view;
        let primary = self.config.primary(self.view);
        if self.decided.get(&sequence).is_some_and(|decided| *decided != digest) || !self.bodies.contains_key(&digest) {
            return Vec::new();
        }
        let signed = |index| (index, sign(&self.config, index, Kind::Prepare, view, sequence, &digest));
        // Their own first, then the Byzantine member's, if one of them is the primary.
        let voters = self.pair.into_iter().chain([self.byzantine]).filter(|index| *index != primary);
        let mut prepares: Vec<_> = voters.map(signed).take(self.config.quorum() - 1).collect();
        prepares.sort_unstable_by_key(|(index, _)| *index);
        let own = prepares.iter().filter(|(index, _)| self.pair.contains(index));
        let mut messages: Vec<_> = own
            .map(|(index, signature)| {
                (*index, Message::Prepare(Prepare { view, sequence, digest, proposal, signature: *signature }))
            })
            .collect();
        messages.extend(self.pair.map(|index| (index, Message::Commit(Commit { view, sequence, digest }))));
        self.prepared.insert(sequence, Prepared { view, sequence, digest, proposal, prepares });
        self.decided.insert(sequence, digest);
        self.execute();
        messages
    }

    fn execute(&mut self) {
        while let Some(digest) = self.decided.get(&(self.ledger.height() + 1)) {
            let Some(body) = self.bodies.get(digest).cloned() else { return };
            if let Some(checkpoint) = self.ledger.apply(&self.config, &body) {
                self.checkpoints.insert(checkpoint.height, checkpoint);
            }
        }
    }

    /// Both sign their newest checkpoint; with the Byzantine member's signature it is stable.
    pub(super) fn sign_checkpoint(&mut self) -> Vec<(ReplicaIndex, Message)> {
        let Some(checkpoint) = self.checkpoints.values().next_back().cloned() else { return Vec::new() };
        self.stable = Some(self.certificate(checkpoint.clone()));
        let low = checkpoint.height;
        self.offered.retain(|(_, sequence), _| *sequence > low);
        self.prepared = self.prepared.split_off(&(low + 1));
        let text = checkpoint.text();
        let vote = |index| {
            let signature = Key::of(index).sign(text.as_bytes());
            (index, Message::Checkpoint(CheckpointVote { checkpoint: checkpoint.clone(), signature }))
        };
        self.pair.map(vote).to_vec()
    }

    fn certificate(&self, checkpoint: Checkpoint) -> Certificate {
        let mut signers = [self.pair[0], self.pair[1], self.byzantine];
        signers.sort_unstable();
        let text = checkpoint.text();
        Certificate {
            checkpoint,
            signatures: signers.map(|index| (index, Key::of(index).sign(text.as_bytes()))).to_vec(),
        }
    }

    pub(super) fn stable(&self) -> Option<Message> {
        self.stable.clone().map(Message::Stable)
    }

    fn stable_height(&self) -> Sequence {
        self.stable.as_ref().map_or(0, |stable| stable.checkpoint.height)
    }

    /// Wish for the next view.
    pub(super) fn wish(&self) -> Vec<(ReplicaIndex, Message)> {
        let wish = self.view + u64::from(!self.changing);
        self.pair.map(|index| (index, Message::Status(self.status(wish)))).to_vec()
    }

    /// Tell what they have.
    pub(super) fn status(&self, wish: View) -> Status {
        Status {
            view: self.view,
            changing: self.changing,
            wish,
            stable: self.stable_height(),
            executed: self.ledger.height(),
            slots: Bytes::new(),
        }
    }

    /// Ask for the next view, or for the one that is asked for by the replica under test.
    pub(super) fn change_view(&mut self, view: View) -> Vec<(ReplicaIndex, Message)> {
        if view <= self.view || view > self.view + 8 {
            return Vec::new();
        }
        self.view = view;
        self.changing = true;
        self.asked.clear();
        // What is stable needs no certificate, and a view change that brings one proves nothing.
        let stable = self.stable_height();
        let prepared = self.prepared.values().filter(|prepared| prepared.sequence > stable).cloned().collect();
        let content = ViewChangeContent { stable: self.stable.clone(), prepared }.to_bytes();
        for replica in self.pair {
            let signature = sign(&self.config, replica, Kind::ViewChange, view, 0, &ViewChange::digest(&content));
            self.asked.insert(replica, ViewChange { replica, view, content: content.clone(), signature });
        }
        self.pair
            .iter()
            .filter_map(|index| Some((*index, Message::ViewChange(self.asked.get(index)?.clone()))))
            .collect()
    }

    /// Opens the view that they ask for, if one of them is to lead it and a third member asks for it too.
    pub(super) fn open_view(&mut self) -> Vec<(ReplicaIndex, Message)> {
        let primary = self.config.primary(self.view);
        if !self.changing || !self.pair.contains(&primary) || self.asked.len() < self.config.quorum() {
            return Vec::new();
        }
        let view_changes: Vec<_> = self.asked.values().take(self.config.quorum()).cloned().collect();
        let mut keys = Keys::new(Key::of(primary), &self.config);
        let claims: Vec<_> =
            view_changes.iter().filter_map(|message| prove(&self.config, &mut keys, message)).collect();
        let propose = |(sequence, digest): (Sequence, Digest)| {
            let signature = sign(&self.config, primary, Kind::PrePrepare, self.view, sequence, &digest);
            Proposal { sequence, digest, signature }
        };
        let proposals: Vec<_> = choose(&self.config, &claims).1.into_iter().map(propose).collect();
        let content = NewViewContent { view_changes, proposals }.to_bytes();
        let signature = sign(&self.config, primary, Kind::NewView, self.view, 0, &NewView::digest(&content));
        let message = NewView { view: self.view, content, signature };
        self.enter(&message);
        vec![(primary, Message::NewView(message))]
    }

    /// A view begins whose opening somebody else has sent.
    pub(super) fn enter(&mut self, message: &NewView) {
        let mut keys = Keys::new(Key::of(self.pair[0]), &self.config);
        let Ok(opening) = crate::new_view::verify_opening(&self.config, &mut keys, message) else { return };
        if message.view < self.view || (message.view == self.view && !self.changing) {
            return;
        }
        self.view = message.view;
        self.changing = false;
        for Proposal { sequence, digest, signature } in opening.proposals {
            self.learn(message.view, sequence, digest, signature);
        }
    }
}
