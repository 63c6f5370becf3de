//! Tests replay (row 16 of the test plan in `mod.rs`): a signature for one network, cluster, epoch, view, sequence or
//! type is not valid for any other.
//!
//! Each kind of message is built with a signature that was made for something else, and must have no effect. The
//! genuine message must have its effect, so that a replica that ignores everything cannot pass.

use super::cluster::{Cluster, body};
use super::normal::signed;
use crate::io::{Input, Signatures};
use crate::message::{
    CheckpointVote, Commit, Message, NewView, NewViewContent, PrePrepare, Prepare, Prepared, Proposal, ViewChange,
    ViewChangeContent,
};
use crate::vote::{Kind, Scope, preimage};
use crate::{Sequence, View};
use alloc::vec;
use alloc::vec::Vec;
use waybill_types::{
    Body, Certificate, Checkpoint, ClusterId, Codec, Digest, Envelope, Epoch, LedgerId, NetworkId, Signature,
};

const OTHER: Digest = Digest([0x77; 32]);

/// What a signature is given for.
#[derive(Clone, Debug, PartialEq)]
struct Place {
    network: NetworkId,
    cluster: ClusterId,
    ledger: LedgerId,
    epoch: Epoch,
    view: View,
    sequence: Sequence,
    /// None is the note of a checkpoint.
    kind: Option<Kind>,
}

/// A replay: where the signature, or the whole message, comes from.
type Change = fn(&mut Place);

const CHANGES: [(&str, Change); 13] = [
    ("another network", |place| place.network = NetworkId(OTHER)),
    ("another cluster", |place| place.cluster = ClusterId(OTHER)),
    ("another ledger", |place| place.ledger.partition += 1),
    ("the next epoch", |place| place.epoch += 1),
    ("the epoch before", |place| place.epoch -= 1),
    ("the next view", |place| place.view += 1),
    ("a later view of the same primary", |place| place.view += 4),
    ("the next sequence", |place| place.sequence += 1),
    ("the sequence before", |place| place.sequence = place.sequence.saturating_sub(1)),
    ("a pre-prepare", |place| place.kind = Some(Kind::PrePrepare)),
    ("a prepare", |place| place.kind = Some(Kind::Prepare)),
    ("a view change", |place| place.kind = Some(Kind::ViewChange)),
    ("a new view", |place| place.kind = Some(Kind::NewView)),
];

/// Which of the signatures in a message is the replayed one.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Part {
    PrePrepare,
    Prepare,
    Commit,
    Checkpoint,
    Stable,
    ViewChange,
    NewView,
    /// Within a new view: a view change, a prepared certificate's two signatures, a stable checkpoint, a proposal.
    ShownViewChange,
    CertifiedProposal,
    CertifiedPrepare,
    ShownStable,
    Reproposal,
    Submit,
    Complain,
}

const PARTS: [Part; 14] = [
    Part::PrePrepare,
    Part::Prepare,
    Part::Commit,
    Part::Checkpoint,
    Part::Stable,
    Part::ViewChange,
    Part::NewView,
    Part::ShownViewChange,
    Part::CertifiedProposal,
    Part::CertifiedPrepare,
    Part::ShownStable,
    Part::Reproposal,
    Part::Submit,
    Part::Complain,
];

/// A fresh cluster, and one signature in it that is replayed from elsewhere.
struct Replay {
    cluster: Cluster,
    part: Part,
    change: Option<Change>,
    /// The changed signature was made for something else than it is shown for.
    differs: core::cell::Cell<bool>,
}

impl Replay {
    fn new(part: Part, change: Option<Change>) -> Replay {
        let mut cluster = Cluster::new(4);
        cluster.pass_only(|_, _, _| false);
        cluster.fetches_blocks = false;
        cluster.nodes.iter_mut().for_each(|node| node.sent.clear());
        Replay { cluster, part, change, differs: false.into() }
    }

    /// Who is shown the message: a backup that does not lead the next view either, and has signed nothing of it.
    fn me(&self) -> usize {
        self.cluster.primary_of(2)
    }

    fn others(&self) -> impl Iterator<Item = usize> {
        let me = self.me();
        (0..4).filter(move |index| *index != me)
    }

    /// Where a signature of this part is given for.
    fn place(&self, part: Part, kind: Option<Kind>, view: View, sequence: Sequence) -> Place {
        let config = &self.cluster.nodes[0].config;
        let network = config.network;
        let cluster = config.cluster;
        let epoch = config.membership.epoch;
        let mut place = Place { network, cluster, ledger: config.ledger, epoch, view, sequence, kind };
        let meant = place.clone();
        if let Some(change) = self.change.filter(|_| part == self.part) {
            change(&mut place);
        }
        // A vote's signature says the ledger through its cluster, and a note says no view.
        let ignored = |place: &Place| match place.kind {
            None => Place { view: 0, ..place.clone() },
            Some(_) => Place { ledger: LedgerId::SYSTEM, ..place.clone() },
        };
        self.differs.set(self.differs.get() || ignored(&place) != ignored(&meant));
        place
    }

    fn vote(&self, part: Part, from: usize, kind: Kind, view: View, at: Sequence, digest: &Digest) -> Signature {
        let place = self.place(part, Some(kind), view, at);
        let kind = place.kind.unwrap_or(kind);
        let scope = Scope { network: place.network, cluster: place.cluster, epoch: place.epoch };
        self.cluster.nodes[from].keys.sign(&preimage(kind, scope, place.view, place.sequence, digest))
    }

    /// A vote for the state at a height, as the others would compute it. `whole` shows where it was signed.
    fn checkpoint(&self, part: Part, from: usize, height: Sequence, whole: bool) -> CheckpointVote {
        let node = &self.cluster.nodes[0];
        let mut meant = node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap();
        meant.height = height;
        let place = self.place(part, None, 0, height);
        let mut signed = meant.clone();
        signed.network = place.network;
        signed.cluster = place.cluster;
        signed.ledger = place.ledger;
        signed.epoch = place.epoch;
        signed.height = place.sequence;
        let keys = &self.cluster.nodes[from].keys;
        let signature = match place.kind {
            None => keys.sign(signed.text().as_bytes()),
            Some(kind) => {
                let digest = Digest(signed.head.0);
                let scope = Scope { network: place.network, cluster: place.cluster, epoch: place.epoch };
                keys.sign(&preimage(kind, scope, 0, height, &digest))
            }
        };
        let shown = if whole { Checkpoint { height, ..signed } } else { meant };
        CheckpointVote { checkpoint: shown, signature }
    }

    fn certificate(&self, part: Part, height: Sequence, whole: bool) -> Certificate {
        let votes = self.others().map(|from| (from, self.checkpoint(part, from, height, whole)));
        let votes: Vec<(usize, CheckpointVote)> = votes.collect();
        let signatures = votes.iter().map(|(from, vote)| (*from as u8, vote.signature)).collect();
        Certificate { checkpoint: votes[0].1.checkpoint.clone(), signatures }
    }

    fn envelope(&mut self, origin: usize) -> Envelope {
        let place = self.place(self.part, Some(Kind::PrePrepare), 0, 0);
        let mut envelope = self.cluster.envelope(origin);
        let meant = envelope.header.cluster;
        self.differs.set(place.cluster != meant);
        envelope.header.cluster = place.cluster;
        envelope.signature = self.cluster.nodes[origin].keys.sign(&envelope.header.preimage());
        envelope
    }

    /// The opening of view 1 after a null request was prepared at sequence 9, above a checkpoint at 8.
    fn opening(&self, whole: bool) -> NewView {
        let null = Body::digest(&Body::default().to_bytes());
        let stable = 8;
        let at = 9;
        let old = 0;
        let view = 1;
        let primary = self.cluster.primary_of(old);
        let certified =
            |from: usize| (from as u8, self.vote(Part::CertifiedPrepare, from, Kind::Prepare, old, at, &null));
        let proposal = self.vote(Part::CertifiedProposal, primary, Kind::PrePrepare, old, at, &null);
        let prepares = self.others().filter(|from| *from != primary).map(certified).collect();
        let prepared = vec![Prepared { view: old, sequence: at, digest: null, proposal, prepares }];
        let stable = Some(self.certificate(Part::ShownStable, stable, whole));
        let content = ViewChangeContent { stable, prepared }.to_bytes();
        let digest = ViewChange::digest(&content);
        let view_change = |from: usize| ViewChange {
            replica: from as u8,
            view,
            content: content.clone(),
            signature: self.vote(Part::ShownViewChange, from, Kind::ViewChange, view, 0, &digest),
        };
        let view_changes = self.others().map(view_change).collect();
        let next = self.cluster.primary_of(view);
        let signature = self.vote(Part::Reproposal, next, Kind::PrePrepare, view, at, &null);
        let proposals = vec![Proposal { sequence: at, digest: null, signature }];
        let content = NewViewContent { view_changes, proposals }.to_bytes();
        let signature = self.vote(Part::NewView, next, Kind::NewView, view, 0, &NewView::digest(&content));
        NewView { view, content, signature }
    }

    /// Shows the message to a backup; whether it had its effect there.
    fn takes_effect(&mut self, whole: bool, wire_epoch: Epoch) -> bool {
        let primary = self.cluster.primary_of(0);
        let third = self.cluster.primary_of(1);
        let me = self.me();
        let other = self.cluster.primary_of(3);
        let at = self.cluster.heights()[0] + 1;
        let batch = body(vec![self.cluster.envelope(primary)]);
        let digest = Body::digest(&batch);
        let proposal = signed(&self.cluster, primary, Kind::PrePrepare, 0, at, &digest);
        let proposed =
            Message::PrePrepare(PrePrepare { view: 0, sequence: at, digest, signature: proposal, body: batch.clone() });
        let stable = self.cluster.replica(me).stable();
        let show = |cluster: &mut Cluster, from: usize, message: Message| {
            cluster.input(me, Input::Message { from: from as u8, bytes: message.to_wire(wire_epoch) });
        };
        match self.part {
            Part::PrePrepare => {
                let signature = self.vote(self.part, primary, Kind::PrePrepare, 0, at, &digest);
                let message = PrePrepare { view: 0, sequence: at, digest, signature, body: batch };
                show(&mut self.cluster, primary, Message::PrePrepare(message));
                self.has_sent(me, |message| matches!(message, Message::Prepare(_)))
            }
            Part::Prepare => {
                self.cluster.inject(primary, me, &proposed);
                let signature = self.vote(self.part, other, Kind::Prepare, 0, at, &digest);
                let message = Prepare { view: 0, sequence: at, digest, proposal, signature };
                show(&mut self.cluster, other, Message::Prepare(message));
                self.has_sent(me, |message| matches!(message, Message::Commit(_)))
            }
            Part::Commit => {
                // Not signed: its link says who, and the wire says the epoch; the ledger is the link's stream.
                let place = self.place(self.part, None, 0, at);
                let differs = (place.epoch, place.sequence) != (1, at);
                self.differs.set(differs);
                self.cluster.inject(primary, me, &proposed);
                for from in [primary, third] {
                    self.cluster.inject(from, me, &Message::Commit(Commit { view: 0, sequence: at, digest }));
                }
                let message = Message::Commit(Commit { view: 0, sequence: place.sequence, digest });
                let bytes = message.to_wire(if wire_epoch == 1 { place.epoch } else { wire_epoch });
                self.cluster.input(me, Input::Message { from: other as u8, bytes });
                self.cluster.nodes[me].ledger.height() == at
            }
            Part::Checkpoint => {
                // A backup that has executed one more, and lacks one vote on it.
                self.cluster.inject(primary, me, &proposed);
                for from in [primary, other, third] {
                    self.cluster.inject(from, me, &Message::Commit(Commit { view: 0, sequence: at, digest }));
                }
                for from in [primary, third] {
                    let vote = self.checkpoint(Part::Stable, from, stable + 1000, false);
                    self.cluster.inject(from, me, &Message::Checkpoint(vote));
                }
                let vote = self.checkpoint(self.part, other, stable + 1000, whole);
                show(&mut self.cluster, other, Message::Checkpoint(vote));
                !self.cluster.nodes[me].need_sync.is_empty()
            }
            Part::Stable => {
                let certificate = self.certificate(self.part, stable + 1000, whole);
                show(&mut self.cluster, other, Message::Stable(certificate));
                !self.cluster.nodes[me].need_sync.is_empty()
            }
            Part::ViewChange => {
                let content = ViewChangeContent { stable: None, prepared: vec![] }.to_bytes();
                let signature = self.vote(self.part, other, Kind::ViewChange, 1, 0, &ViewChange::digest(&content));
                let message = ViewChange { replica: other as u8, view: 1, content, signature };
                show(&mut self.cluster, other, Message::ViewChange(message));
                self.cluster.replica(me).view_changes.contains_key(&(other as u8))
            }
            Part::Submit | Part::Complain => {
                let envelope = self.envelope(other);
                let complain = self.part == Part::Complain;
                let message = if complain { Message::Complain(envelope) } else { Message::Submit(envelope) };
                show(&mut self.cluster, other, message);
                self.cluster.replica(me).submissions.count(waybill_types::NodeId(other as u32)) == 1
            }
            _ => {
                let opening = self.opening(whole);
                show(&mut self.cluster, other, Message::NewView(opening));
                self.cluster.replica(me).view() == 1
            }
        }
    }

    fn has_sent(&self, from: usize, wanted: impl Fn(&Message) -> bool) -> bool {
        self.cluster.nodes[from].sent.iter().any(|(_, message)| wanted(message))
    }
}

#[test]
fn no_message_is_taken_for_another_networks_clusters_epochs_views_sequences_or_types() {
    for part in PARTS {
        assert!(Replay::new(part, None).takes_effect(false, 1), "{part:?} has its effect where it belongs");
        assert!(!Replay::new(part, None).takes_effect(false, 2), "{part:?} on the wire of another epoch");
        let mut replayed = 0;
        for (from, change) in CHANGES {
            // Its signature under what we expect, and the message as it was where it came from.
            for whole in [false, true] {
                let mut replay = Replay::new(part, Some(change));
                let effect = replay.takes_effect(whole, 1);
                assert_eq!(effect, !replay.differs.get(), "{part:?}, of {from}, whole: {whole}");
                replayed += usize::from(replay.differs.get() && !whole);
            }
        }
        let least = match part {
            // An envelope is for a cluster, in whatever epoch and view it is proposed.
            Part::Submit | Part::Complain => 1,
            Part::Commit => 4,
            _ => 10,
        };
        assert!(replayed >= least, "{part:?}: {replayed} replays");
    }
}
