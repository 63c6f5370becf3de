//! Provides what a PBFT core needs to take part in an epoch: its configuration, and the key to sign with.

use std::sync::Arc;
use waybill_identity::Identity;
use waybill_ledger::partition::Partition;
use waybill_pbft::{self as pbft, ReplicaIndex};
use waybill_types::{Height, Member, Membership, PublicKey, Signature};

/// The epoch that decides the next block, or that has yet to certify its last one.
pub(super) struct Term {
    pub(super) membership: Arc<Membership>,
    /// The last height of the previous epoch.
    pub(super) base: Height,
    /// Whether the last executed block ends the epoch and is not certified yet.
    pub(super) ended: bool,
}

impl Term {
    pub(super) fn of(partition: &Partition) -> Term {
        match partition.ended() {
            Some(last) => Term { membership: last.membership.clone(), base: last.base, ended: true },
            None => Term { membership: partition.membership().clone(), base: partition.epoch_base(), ended: false },
        }
    }

    /// The configuration of our core, if we have a vote: the epoch must name this node with a key that it holds.
    pub(super) fn config(&self, like: &pbft::Config, partition: &Partition, we: &Identity) -> Option<pbft::Config> {
        let is_ours = |member: &Member| member.node == we.node && we.has(&member.key);
        let me = self.membership.members.iter().position(is_ours)? as ReplicaIndex;
        let mut config = pbft::Config { me, base: self.base, ..like.clone() };
        config.membership = self.membership.as_ref().clone();
        config.rules = partition.rules_at(self.base + 1).unwrap_or(like.rules);
        if partition.config().is_some() {
            config.origins = partition.origins();
        }
        Some(config)
    }
}

/// Signs with the key under which an epoch knows this node.
pub(super) struct Signer {
    identity: Arc<Identity>,
    known_as: PublicKey,
}

impl Signer {
    pub(super) fn new(identity: Arc<Identity>, config: &pbft::Config) -> Self {
        let member = config.membership.members.get(usize::from(config.me));
        let known_as = member.map_or_else(|| identity.public_key(), |member| member.key);
        Signer { identity, known_as }
    }
}

impl pbft::Signatures for Signer {
    fn sign(&self, preimage: &[u8]) -> Signature {
        self.identity.sign_as(&self.known_as, preimage)
    }
    fn verify(&self, key: &PublicKey, preimage: &[u8], signature: &Signature) -> bool {
        waybill_ledger::signatures::verify(key, preimage, signature)
    }
}
