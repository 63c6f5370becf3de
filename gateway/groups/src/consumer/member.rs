//! This module holds one member of a consumer group, and moves it from its current partitions to its target.

use super::{Assignor, Partitions};
use bytes::Bytes;
use std::collections::HashSet;
use waybill_types::{LedgerId, codec_struct};

/// A member of a [`ConsumerGroup`](super::ConsumerGroup).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// A static member's name (KIP-345).
    pub instance_id: Option<String>,
    /// The member's `client.rack`.
    pub rack: Option<String>,
    /// The client id from the member's request header.
    pub client_id: String,
    /// The address from which the member connects.
    pub client_host: String,
    /// The epoch of the assignment that it has reached, or [`AWAY`](super::AWAY).
    pub epoch: i32,
    /// The partitions that the assignor has given the member.
    pub target: Partitions,
    /// The partitions that the member has been told to read.
    pub assigned: Partitions,
    /// What the member joined with if it speaks the classic protocol, or `None` if it speaks the consumer protocol.
    pub classic: Option<Classic>,
    pub(super) previous_epoch: i32,
    /// The partitions that the member has been told to give up, and may still be reading.
    pub(super) revoking: Partitions,
    pub(super) subscription: u32,
    pub(super) assignor: Option<Assignor>,
    pub(super) session_timeout_ms: u32,
    pub(super) rebalance_timeout_ms: u32,
    pub(super) heard_ms: u64,
    /// Since when we have been waiting for it to give up partitions, or to rejoin.
    pub(super) awaited_ms: Option<u64>,
}
codec_struct!(Member {
    instance_id,
    rack,
    client_id,
    client_host,
    epoch,
    target,
    assigned,
    classic,
    previous_epoch,
    revoking,
    subscription,
    assignor,
    session_timeout_ms,
    rebalance_timeout_ms,
    heard_ms,
    awaited_ms
});

/// What a member of the classic protocol has joined with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Classic {
    /// The protocol name that the member was told the group uses.
    pub(super) protocol: String,
    /// The assignment protocols that the member supports, each with its metadata.
    pub(super) protocols: Vec<(String, Bytes)>,
}
codec_struct!(Classic { protocol, protocols });

/// The partitions that some member has or is giving up.
pub(super) type Held = HashSet<LedgerId>;

impl Member {
    /// When it expires, unless it sends a heartbeat.
    pub(super) fn expires_ms(&self) -> u64 {
        let session_ms = self.heard_ms + u64::from(self.session_timeout_ms);
        self.awaited_ms.map_or(session_ms, |since_ms| session_ms.min(since_ms + u64::from(self.rebalance_timeout_ms)))
    }

    pub(super) fn has_reached(&self, epoch: i32) -> bool {
        self.epoch == epoch && self.revoking.is_empty() && self.assigned == self.target
    }

    /// Frees its revoked partitions, if it reports that it has given them up.
    pub(super) fn release(&mut self, owned: &Partitions, held: &mut Held) {
        if self.revoking.is_disjoint(owned) {
            std::mem::take(&mut self.revoking).iter().for_each(|partition| _ = held.remove(partition));
            self.awaited_ms = None;
        }
    }

    /// Takes one step towards the member's target. The member first gives up the partitions that are not in its target.
    /// Only then does it enter the new epoch and take the target's partitions that are free.
    pub(super) fn reconcile(&mut self, now_ms: u64, epoch: i32, held: &mut Held) {
        if self.revoking.is_empty() {
            self.revoking = &self.assigned - &self.target;
            self.assigned.retain(|partition| self.target.contains(partition));
        }
        if !self.revoking.is_empty() {
            self.awaited_ms.get_or_insert(now_ms);
            return;
        }
        self.assigned.extend(self.target.iter().filter(|partition| held.insert(**partition)));
        if self.epoch != epoch {
            self.previous_epoch = std::mem::replace(&mut self.epoch, epoch);
        }
    }
}
