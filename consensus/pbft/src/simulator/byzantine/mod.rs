//! Makes a faulty node tamper with its replica's messages. The node only has its own key and, if it colludes, its
//! accomplice's.
//!
//! A faulty node runs an ordinary replica. Its behaviours form a chain between that replica and the network: each takes
//! a message for one peer and returns what is sent instead. Every attack therefore tracks the protocol's current views,
//! sequences and digests, and mostly has valid signatures.
//!
//! | module | attacks |
//! |---|---|
//! | `normal` | on proposals and votes: equivocation, holes, sequences out of bounds, delays |
//! | `bodies` | proposals and envelopes that no backup may accept |
//! | `views` | on view changes and new views: omitting or mixing their parts, or showing them only to some replicas |
//! | `floods` | large numbers of every kind of message |
//! | `mutations` | any message with one field changed, signed again where that is possible |
//!
//! Two more behaviours do not involve messages, and are implemented with the nodes: a *twin* is two replicas with one
//! key, and an *amnesiac* restarts from an old copy of its disk.

mod bodies;
mod floods;
mod mutations;
mod normal;
mod views;

use super::Counts;
use super::keys::Keys;
use super::random::{Random, mix};
use crate::config::Config;
use crate::io::Signatures;
use crate::message::{Message, PrePrepare};
use crate::vote::{Kind, preimage};
use crate::{ReplicaIndex, Sequence, View};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use waybill_types::{Body, Certificate, Digest, Envelope, LedgerEntry, NodeId, Signature, entry};

/// How many messages a faulty node remembers, to repeat them.
const SEEN_MAX: usize = 128;
/// How many extra messages it may inject. The limit ensures that each run ends.
const INJECTED_MAX: u32 = 1500;

/// What a faulty node does against the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantArray)]
#[strum(prefix = "node: ", serialize_all = "kebab-case")]
pub enum Behaviour {
    /// It says nothing, ever.
    Silent,
    /// It says different things to different peers: proposals, prepares, commits, checkpoints, envelopes.
    Equivocating,
    /// It leaves its certificates out of view changes, and opens views with proposals that do not follow.
    Lying,
    /// As primary, it proposes just before its backups time out.
    Slow,
    /// It ignores everything from one origin.
    Censoring,
    /// As primary it leaves sequences out.
    LeavingHoles,
    /// It proposes and votes beyond the watermarks and the window.
    Overreaching,
    /// Bodies and envelopes that are too large, forged, repeated, malformed.
    Overfeeding,
    /// Far views, huge view changes, the same again and again.
    Spamming,
    /// It votes, and keeps bodies, proposals and certificates from some.
    Withholding,
    /// Old checkpoints and mixed certificates in its view changes and new views.
    Stale,
    /// New views and view changes late, and to some only.
    Partial,
    /// It restarts from an old copy of its disk.
    Amnesiac,
    /// Two replicas share its key, and each sees a part of the network.
    Twin,
    /// It changes one field of a message, or repeats an old one.
    Mutating,
}

/// A message on its way to one peer.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub to: ReplicaIndex,
    pub bytes: Bytes,
    pub delay_us: u64,
}

/// A faulty node's knowledge and plans. Colluding nodes share one.
#[derive(Debug, Default)]
pub(crate) struct Mind {
    /// How the correct nodes are split.
    pub split: u64,
    /// Messages that it has seen, its own among them.
    seen: VecDeque<Bytes>,
    /// What was proposed besides a body, by view, sequence and digest.
    others: BTreeMap<(View, Sequence, Digest), Digest>,
    /// Certificates of checkpoints, the oldest and the newest.
    certificates: Vec<Certificate>,
    injected: u32,
}

impl Mind {
    pub(crate) fn new(split: u64) -> Mind {
        Mind { split, ..Mind::default() }
    }

    /// Remembers a message.
    pub(crate) fn see(&mut self, bytes: &Bytes) {
        if self.seen.len() == SEEN_MAX {
            self.seen.pop_front();
        }
        self.seen.push_back(bytes.clone());
        if let Ok((_, Message::Stable(certificate))) = Message::from_wire(bytes) {
            self.keep(&certificate);
        }
    }

    /// Remembers a certificate.
    pub(crate) fn keep(&mut self, certificate: &Certificate) {
        if self.certificates.len() > 3 {
            self.certificates.remove(1);
        }
        self.certificates.push(certificate.clone());
    }
}

/// One faulty node at the moment when it sends a message.
pub(crate) struct Attacker<'a> {
    pub config: &'a Config,
    pub keys: &'a Keys,
    pub node: u8,
    pub mind: &'a mut Mind,
    pub random: &'a mut Random,
    pub counts: &'a mut Counts,
}

impl Attacker<'_> {
    /// What goes to a peer instead of `message`.
    pub(crate) fn distort(&mut self, behaviours: &[Behaviour], to: ReplicaIndex, message: &Bytes) -> Vec<Sent> {
        let mut sent = vec![Sent { to, bytes: message.clone(), delay_us: 0 }];
        for behaviour in behaviours {
            sent = sent.into_iter().flat_map(|one| self.apply(*behaviour, one)).collect();
        }
        sent
    }

    fn apply(&mut self, behaviour: Behaviour, sent: Sent) -> Vec<Sent> {
        if behaviour == Behaviour::Silent {
            return Vec::new();
        }
        let Ok((epoch, message)) = Message::from_wire(&sent.bytes) else { return vec![sent] };
        if epoch != self.config.membership.epoch {
            return vec![sent];
        }
        match behaviour {
            Behaviour::Equivocating => self.equivocate(sent, message),
            Behaviour::Lying => self.lie(sent, message),
            Behaviour::Slow => self.dawdle(sent, &message),
            Behaviour::LeavingHoles => self.leave_holes(sent, &message),
            Behaviour::Overreaching => self.overreach(sent, message),
            Behaviour::Overfeeding => self.overfeed(sent, message),
            Behaviour::Spamming => self.spam(sent, &message),
            Behaviour::Withholding => self.withhold(sent, &message),
            Behaviour::Stale => self.show_stale(sent, message),
            Behaviour::Partial => self.show_to_some(sent, &message),
            Behaviour::Mutating => self.mutate(sent, message),
            Behaviour::Silent | Behaviour::Censoring | Behaviour::Amnesiac | Behaviour::Twin => vec![sent],
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Whether to inject a message: true `permille` times in 1,000, until the limit is reached.
    fn injects(&mut self, permille: u64) -> bool {
        let injects = self.random.permille(permille) && self.mind.injected < INJECTED_MAX;
        self.mind.injected += u32::from(injects);
        injects
    }

    fn leads(&self, view: View) -> bool {
        self.config.primary(view) == self.config.me
    }

    /// A deterministic number that is the same for all accomplices.
    fn split(&self, view: View, sequence: Sequence, to: ReplicaIndex) -> u64 {
        mix(self.mind.split ^ mix(view ^ mix(sequence ^ mix(u64::from(to)))))
    }

    fn wire(&self, message: &Message) -> Bytes {
        message.to_wire(self.config.membership.epoch)
    }

    fn sent(&self, to: ReplicaIndex, message: &Message) -> Sent {
        Sent { to, bytes: self.wire(message), delay_us: 0 }
    }

    fn sign(&self, kind: Kind, view: View, sequence: Sequence, digest: &Digest) -> Signature {
        let scope = self.config.vote_scope();
        self.keys.sign(&preimage(kind, scope, view, sequence, digest))
    }

    fn propose(&self, view: View, sequence: Sequence, body: Bytes) -> Message {
        let digest = Body::digest(&body);
        let signature = self.sign(Kind::PrePrepare, view, sequence, &digest);
        Message::PrePrepare(PrePrepare { view, sequence, digest, signature, body })
    }

    /// An envelope of this node's, of any number and content, validly signed.
    fn envelope(&self, incarnation: u64, number: u64, content: &[u8]) -> Envelope {
        let group = Body::digest(content);
        let entries = vec![LedgerEntry::Commit(entry::Commit { group, offset: number as i64 })];
        let origin = NodeId(u32::from(self.node));
        Envelope::new(self.config.cluster, origin, incarnation, number, entries, |bytes| self.keys.sign(bytes))
    }
}
