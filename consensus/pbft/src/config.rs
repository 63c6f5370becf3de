//! Defines the configuration of one replica for one epoch. Only the origins can change while the replica runs.

use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::BTreeMap;
use bytes::Bytes;
use waybill_types::digest::Hasher;
use waybill_types::membership::{Membership, faults, quorum};
use waybill_types::vote::Scope;
use waybill_types::{Body, ClusterId, Codec, Digest, Envelope, LedgerId, NetworkId, NodeId, PublicKey, Rules};

/// Why an envelope is refused although this build can decode it: replicas on the rules in force may be unable to.
pub(crate) const NEWER_THAN_THE_RULES: &str = "a transaction that the rules in force do not know";

/// One replica's identity, and the parameters that all replicas of its cluster share.
#[derive(Clone, Debug)]
pub struct Config {
    /// The network's id. Every signature covers it, so a vote is worthless in another network.
    pub network: NetworkId,
    /// The ledger that the cluster sequences.
    pub ledger: LedgerId,
    /// The cluster id, derived from the network, the ledger and the first body.
    pub cluster: ClusterId,
    /// The epoch and its replicas. Each epoch has its own `Replica`.
    pub membership: Membership,
    /// The rules of this epoch. They determine which entries are allowed.
    pub rules: Rules,
    /// Our index in the membership.
    pub me: ReplicaIndex,
    /// The last sequence of the previous epoch, or 0 in the first. It counts as stable without a certificate from this
    /// epoch.
    pub base: Sequence,
    /// Every node that may submit, with its key. [`Input::SetOrigins`](crate::Input::SetOrigins) replaces them.
    pub origins: BTreeMap<NodeId, PublicKey>,
    /// The encoded body of sequence 1, the only one acceptable there.
    pub first_body: Bytes,
    /// A checkpoint is made at every multiple of this (K), and whenever a body asks for one.
    pub checkpoint_interval: u64,
    /// Limits on memory and message sizes.
    pub limits: Limits,
    /// Timeouts and intervals.
    pub timing: Timing,
}

/// Limits on what a replica holds and accepts, so that no peer or origin can make its memory grow without bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How many of a primary's proposals may be unexecuted at a time. A smaller window gives larger batches.
    pub window: u64,
    /// The largest encoded body.
    pub body_bytes: usize,
    /// The maximum number of envelopes in a body.
    pub body_envelopes: usize,
    /// The maximum number of unexecuted envelopes held per origin.
    pub origin_envelopes: usize,
    /// The maximum size of the unexecuted envelopes held per origin.
    pub origin_bytes: usize,
    /// The maximum number of bodies kept per sequence. Each view may have proposed a different one.
    pub slot_bodies: usize,
    /// How many verified signatures are cached, to avoid verifying them again.
    pub verified_signatures: usize,
    /// How many bodies a peer may fetch from us within one status interval.
    pub peer_fetches: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            window: 8,
            body_bytes: 1 << 20,
            body_envelopes: 4096,
            origin_envelopes: 4096,
            origin_bytes: 8 << 20,
            slot_bodies: 8,
            verified_signatures: 1 << 14,
            peer_fetches: 32,
        }
    }
}

/// Timeouts and intervals, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// After this long without progress, a replica wishes for the next view. Doubles with each failed view.
    pub view_timeout_ms: u64,
    /// The maximum number of doublings.
    pub view_timeout_doublings_max: u32,
    /// If one of our submissions is not executed within this time, we send it to all replicas.
    pub complaint_timeout_ms: u64,
    /// The primary asks for a checkpoint when the ledger has been idle for this long. It is also the minimum interval
    /// between checkpoints while the queue keeps running empty.
    pub checkpoint_idle_ms: u64,
    /// After waiting this long without progress, a replica sends its status to the others.
    pub status_interval_ms: u64,
    /// If a requested body does not arrive within this time, we ask the next peer.
    pub fetch_retry_ms: u64,
    /// After this long behind a certified checkpoint without progress, we ask the shell to fetch blocks. Also the retry
    /// interval.
    pub sync_delay_ms: u64,
    /// How far a fresh proposal's time may be from our clock.
    pub proposed_time_tolerance_ms: u64,
    /// How long one of three replicas waits after a restart for its second peer, which may know of votes that it has
    /// forgotten.
    pub recall_wait_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            view_timeout_ms: 1000,
            view_timeout_doublings_max: 6,
            complaint_timeout_ms: 400,
            checkpoint_idle_ms: 20,
            status_interval_ms: 250,
            fetch_retry_ms: 100,
            sync_delay_ms: 200,
            proposed_time_tolerance_ms: 60_000,
            recall_wait_ms: 20_000,
        }
    }
}

/// Why a replica cannot start from a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Our index is not in the membership, or there are more than 100 members.
    #[error("our index is not in the membership")]
    Membership,
    /// The first body is not a canonical [`Body`].
    #[error("the first body is not canonically encoded")]
    FirstBody,
    /// The cluster id does not match the network, ledger and first body.
    #[error("the cluster id does not match the network, ledger and first body")]
    Cluster,
    /// A limit or an interval is zero or unreasonably large (over a day, or over a million).
    #[error("a limit or an interval is zero or too large")]
    Range,
    /// The ledger follows rules that this build does not support.
    #[error("{}", .0.needed_by("the ledger"))]
    NewerRules(Rules),
}

impl Config {
    /// Checks what a replica relies on.
    pub fn check(&self) -> Result<(), ConfigError> {
        const MEMBERS_MAX: usize = 100;
        if usize::from(self.me) >= self.n() || self.n() > MEMBERS_MAX {
            return Err(ConfigError::Membership);
        }
        if !self.rules.are_known() {
            return Err(ConfigError::NewerRules(self.rules));
        }
        Body::from_bytes(&self.first_body).map_err(|_| ConfigError::FirstBody)?;
        if self.cluster != ClusterId::new(self.network, self.ledger, Body::digest(&self.first_body)) {
            return Err(ConfigError::Cluster);
        }
        const DAY_MS: u64 = 24 * 60 * 60 * 1000;
        const COUNT_MAX: u64 = 1_000_000;
        let Timing { view_timeout_ms, view_timeout_doublings_max, complaint_timeout_ms, .. } = self.timing;
        let Timing { checkpoint_idle_ms, status_interval_ms, fetch_retry_ms, sync_delay_ms, .. } = self.timing;
        let intervals = [
            view_timeout_ms,
            complaint_timeout_ms,
            checkpoint_idle_ms,
            status_interval_ms,
            fetch_retry_ms,
            sync_delay_ms,
        ];
        let Limits { window, body_envelopes, origin_envelopes, slot_bodies, .. } = self.limits;
        let counts = [self.checkpoint_interval, window, body_envelopes as u64, origin_envelopes as u64];
        let sensible = intervals.iter().all(|interval| (1..=DAY_MS).contains(interval))
            && counts.iter().all(|count| (1..=COUNT_MAX).contains(count))
            && view_timeout_doublings_max <= 16
            && slot_bodies >= 4;
        if sensible { Ok(()) } else { Err(ConfigError::Range) }
    }

    /// Whether the rules in force allow all of an envelope's entries.
    pub(crate) fn allows(&self, envelope: &Envelope) -> bool {
        envelope.entries.iter().all(|entry| self.rules.allow(entry))
    }

    /// How many replicas there are.
    pub fn n(&self) -> usize {
        self.membership.size()
    }

    /// How many of them may be faulty.
    pub fn f(&self) -> usize {
        faults(self.n())
    }

    /// Whether a replica may be down although none may be faulty, as with three of them.
    pub fn tolerates_crashes_only(&self) -> bool {
        self.f() == 0 && self.quorum() < self.n()
    }

    /// The scope that the votes of this epoch's replicas sign.
    pub fn vote_scope(&self) -> Scope {
        Scope { network: self.network, cluster: self.cluster, epoch: self.membership.epoch }
    }

    /// Whether proposals and prepares are signed. Those signatures only keep a liar from misquoting others in a view
    /// change. Replicas of one organisation that are too few to outvote a liar have to believe each other anyway, and
    /// their links authenticate them.
    pub fn signs_votes(&self) -> bool {
        self.f() > 0 || !self.membership.is_of_one_organisation() || !self.rules.trust_own_replicas()
    }

    /// The quorum size.
    pub fn quorum(&self) -> usize {
        quorum(self.n())
    }

    /// How many sequences lie between the watermarks (L = 2K).
    pub fn log_length(&self) -> u64 {
        self.checkpoint_interval.saturating_mul(2)
    }

    /// The primary of a view: see [`primary_of`].
    pub fn primary(&self, view: View) -> ReplicaIndex {
        primary_of(self.ledger, self.n(), view)
    }

    /// The indices of the other replicas.
    pub fn peers(&self) -> impl Iterator<Item = ReplicaIndex> + use<> {
        let me = self.me;
        (0..self.n() as ReplicaIndex).filter(move |index| *index != me)
    }

    /// The digest of the only body acceptable at sequence 1.
    pub fn first_digest(&self) -> Digest {
        Body::digest(&self.first_body)
    }

    /// The largest message that a correct peer can send: a full body, or a new view over full logs.
    pub fn message_bytes_limit(&self) -> usize {
        const FRAME_BYTES: usize = 4096;
        const VOTE_BYTES: usize = 65;
        const PROOF_BYTES: usize = 256;
        let proof = PROOF_BYTES + VOTE_BYTES * self.n();
        let view_change = FRAME_BYTES + VOTE_BYTES * self.n() + proof * self.log_length() as usize;
        let new_view = FRAME_BYTES + view_change * self.n() + PROOF_BYTES * self.log_length() as usize;
        new_view.max(self.limits.body_bytes.max(self.first_body.len()) + FRAME_BYTES)
    }
}

/// The primary of a view among `n` replicas: `(view + hash(ledger)) mod n`, so that the ledgers' primaries spread over
/// the nodes.
pub fn primary_of(ledger: LedgerId, n: usize, view: View) -> ReplicaIndex {
    let hash = Hasher::digest(b"waybill-primary-v1", &ledger.to_bytes()).0;
    let offset = u64::from(u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]));
    let n = n.max(1) as u64;
    ((view % n + offset % n) % n) as ReplicaIndex
}
