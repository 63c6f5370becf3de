//! Generates random runs of four replicas, of which one is faulty. Messages arrive in any order, more than once or
//! never, disks are slow, nodes crash and come back, and time jumps.

use crate::io::Input;
use crate::message::{
    Commit, Message, NewView, NewViewContent, PrePrepare, Prepare, Prepared, Proposal, ViewChange, ViewChangeContent,
};
use crate::new_view::{choose, prove};
use crate::record::Record;
use crate::tests::cluster::{Cluster, NOW_MS, envelope};
use crate::tests::normal::signed;
use crate::tests::opening::keys;
use crate::vote::Kind;
use crate::{ReplicaIndex, Sequence, View};
use alloc::vec::Vec;
use waybill_types::{Body, ClusterId, Codec, Digest, Signature};

/// How many things happen in a run.
const ACTIONS: usize = 1_200;
/// The most messages under way.
const QUEUE_MAX: usize = 300;

pub(super) struct Chaos {
    pub cluster: Cluster,
    faulty: usize,
    random: u64,
    left: usize,
    first: Sequence,
    /// What the faulty node proposes.
    bodies: Vec<bytes::Bytes>,
}

impl Chaos {
    pub(super) fn new(faulty: ReplicaIndex, seed: u64) -> Chaos {
        let mut cluster = Cluster::with(4, |config| {
            config.ledger = super::config().ledger;
            config.cluster = ClusterId::new(config.network, config.ledger, config.first_digest());
        });
        let faulty = usize::from(faulty);
        cluster.nodes[faulty].replica = None;
        let first = cluster.heights()[0] + 1;
        let bodies = [1, 2].map(|step| {
            let origin = (faulty + step) % 4;
            let node = &cluster.nodes[origin];
            let envelopes = [envelope(&node.config, &node.keys, origin as u32, 0)].to_vec();
            Body { proposed_time_ms: NOW_MS, envelopes, ..Body::default() }.to_bytes()
        });
        let random = (seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        Chaos { cluster, faulty, random, left: ACTIONS, first, bodies: bodies.to_vec() }
    }

    /// The highest stable checkpoint of a correct replica.
    pub(super) fn covered(&self) -> Sequence {
        let replicas = self.cluster.nodes.iter().filter_map(|node| node.replica.as_ref());
        replicas.map(|replica| replica.stable()).max().unwrap_or(0)
    }

    /// Lets one thing happen. False when the run is over.
    pub(super) fn act(&mut self) -> bool {
        self.left -= 1;
        match self.below(100) {
            0..62 => self.deliver(),
            62..72 => drop(self.take()),
            72..76 => self.repeat(),
            76..84 => self.pass(),
            84..87 => self.submit(),
            87..90 => self.disk(),
            90..91 => self.restart(),
            _ => self.lie(),
        }
        while self.cluster.queue.len() > QUEUE_MAX {
            self.take();
        }
        self.left > 0
    }

    /// A number below a limit (xorshift).
    fn below(&mut self, limit: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 16) as usize % limit.max(1)
    }

    fn correct(&mut self) -> usize {
        (self.faulty + 1 + self.below(3)) % 4
    }

    /// Any message under way, sooner one that has waited long.
    fn take(&mut self) -> Option<(ReplicaIndex, ReplicaIndex, bytes::Bytes)> {
        let reach = self.cluster.queue.len().min(24);
        let at = self.below(reach);
        self.cluster.queue.remove(at)
    }

    fn deliver(&mut self) {
        if let Some((from, to, bytes)) = self.take() {
            self.cluster.input(usize::from(to), Input::Message { from, bytes });
        }
    }

    fn repeat(&mut self) {
        if let Some(message) = self.take() {
            self.cluster.queue.extend([message.clone(), message]);
        }
    }

    fn pass(&mut self) {
        self.cluster.now += self.below(300) as u64;
        for index in 0..4 {
            if self.below(4) > 0 {
                self.cluster.input(index, Input::Tick);
            }
        }
    }

    fn submit(&mut self) {
        let index = self.correct();
        let envelope = self.cluster.envelope(index);
        self.cluster.input(index, Input::Submit(envelope));
    }

    fn disk(&mut self) {
        let index = self.correct();
        self.cluster.nodes[index].slow_disk = self.below(2) == 0;
        self.cluster.sync_disk(index);
    }

    fn restart(&mut self) {
        let index = self.correct();
        let keeps_all = self.below(2) == 0;
        self.cluster.crash(index, keeps_all);
        self.cluster.start(index);
    }

    /// The faulty node says something, to some.
    fn lie(&mut self) {
        let view = self.below(3) as View;
        let sequence = self.first + self.below(2) as Sequence;
        let (body, proposal) = self.proposal(sequence);
        let digest = Body::digest(&body);
        let faulty = self.faulty;
        let primary = self.cluster.primary_of(view);
        let sign = |cluster: &Cluster, kind| signed(cluster, faulty, kind, view, sequence, &digest);
        let message = match self.below(5) {
            0 if primary == faulty => {
                let signature = sign(&self.cluster, Kind::PrePrepare);
                Some(Message::PrePrepare(PrePrepare { view, sequence, digest, signature, body }))
            }
            1 if primary != faulty => {
                let signature = sign(&self.cluster, Kind::Prepare);
                Some(Message::Prepare(Prepare { view, sequence, digest, proposal, signature }))
            }
            2 => Some(Message::Commit(Commit { view, sequence, digest })),
            3 => Some(Message::ViewChange(self.request(view + 1))),
            _ => self.opening().map(Message::NewView),
        };
        let Some(message) = message else { return };
        let bytes = message.to_wire(self.cluster.nodes[faulty].config.membership.epoch);
        for to in (0..4_u8).filter(|to| usize::from(*to) != faulty) {
            if self.below(3) > 0 {
                self.cluster.queue.push_front((faulty as u8, to, bytes.clone()));
            }
        }
        self.cluster.nodes[faulty].sent.push((crate::To::All, message));
    }

    /// A body that the faulty node makes, or that somebody has proposed at a sequence, then with that one's signature.
    fn proposal(&mut self, sequence: Sequence) -> (bytes::Bytes, Signature) {
        let said = self.cluster.nodes.iter().flat_map(|node| &node.sent);
        let proposed = said.filter_map(|(_, message)| match message {
            Message::PrePrepare(it) if it.sequence == sequence => Some((it.body.clone(), it.signature)),
            _ => None,
        });
        let own = self.bodies.iter().map(|body| (body.clone(), Signature([0; 64])));
        let mut all: Vec<_> = own.chain(proposed).collect();
        let at = self.below(all.len());
        all.swap_remove(at)
    }

    /// A request for a view that shows some of the certificates that there are, or none.
    fn request(&mut self, view: View) -> ViewChange {
        let mut prepared: Vec<Prepared> = Vec::new();
        for sequence in self.first..self.first + 2 {
            let all = self.cluster.nodes.iter().flat_map(|node| &node.records);
            let known: Vec<Prepared> = all
                .filter_map(|record| match Record::parse(record) {
                    Ok((_, Record::Prepared(known))) if known.sequence == sequence && known.view < view => Some(known),
                    _ => None,
                })
                .collect();
            let at = self.below(known.len() + 1);
            prepared.extend(known.get(at).cloned());
        }
        let stable = self.cluster.nodes[self.faulty].stable.clone();
        let content = ViewChangeContent { stable, prepared }.to_bytes();
        let digest = ViewChange::digest(&content);
        let signature = signed(&self.cluster, self.faulty, Kind::ViewChange, view, 0, &digest);
        ViewChange { replica: self.faulty as u8, view, content, signature }
    }

    /// An opening of its view over some quorum of requests: what follows from them, or, now and then, something else.
    fn opening(&mut self) -> Option<NewView> {
        let view = (1..3).find(|view| self.cluster.primary_of(*view) == self.faulty)?;
        let config = self.cluster.nodes[self.faulty].config.clone();
        let said = self.cluster.nodes.iter().flat_map(|node| &node.sent);
        let mut requests: Vec<ViewChange> = said
            .filter_map(|(_, message)| match message {
                Message::ViewChange(it) if it.view == view && usize::from(it.replica) != self.faulty => {
                    Some(it.clone())
                }
                _ => None,
            })
            .collect();
        requests.push(self.request(view));
        requests.sort_by_key(|request| request.replica);
        requests.dedup_by_key(|request| request.replica);
        while requests.len() > config.quorum() {
            let at = self.below(requests.len());
            requests.remove(at);
        }
        let mut keys = keys(&config);
        let claims: Option<Vec<_>> = requests.iter().map(|request| prove(&config, &mut keys, request)).collect();
        let (_, chosen) = choose(&config, &claims?);
        let turned = self.below(8) == 0;
        let propose = |(sequence, digest): (Sequence, Digest)| {
            let digest = if turned { Body::digest(&self.bodies[0]) } else { digest };
            let signature = signed(&self.cluster, self.faulty, Kind::PrePrepare, view, sequence, &digest);
            Proposal { sequence, digest, signature }
        };
        let proposals = chosen.into_iter().map(propose).collect();
        let content = NewViewContent { view_changes: requests, proposals }.to_bytes();
        let digest = NewView::digest(&content);
        let signature = signed(&self.cluster, self.faulty, Kind::NewView, view, 0, &digest);
        Some(NewView { view, content, signature })
    }
}
