//! This module defines the global ledger's keys in the archive.
//!
//! Numbers are big-endian, so keys of one kind and ledger sort numerically.

use crate::evidence::Level;
use crate::keys::{self, BLOCK, GLOBAL};
use waybill_types::txn::TxnId;
use waybill_types::{Codec, Epoch, Height, LedgerId, Offset, OrgId, TopicId};

/// The first byte of each kind of key. All are at least [`GLOBAL`] and below the organisation ledger's. A new kind that
/// outlasts a cut belongs in [`before_cut`](super::before_cut) too, or backups lack it.
const NETWORK: u8 = GLOBAL;
pub(crate) const APPLIED: u8 = GLOBAL + 1;
const REJECTED_ELSEWHERE: u8 = GLOBAL + 2;
pub(crate) const LEDGER: u8 = GLOBAL + 3;
pub(crate) const CERTIFICATE: u8 = GLOBAL + 5;
pub(super) const HASHES: u8 = GLOBAL + 6;
pub(super) const BLOCK_OF_LEAF: u8 = GLOBAL + 7;
pub(crate) const TOPIC: u8 = GLOBAL + 8;
pub(super) const SENT: u8 = GLOBAL + 9;
pub(super) const DELIVERED: u8 = GLOBAL + 10;
pub(super) const EQUIVOCATION: u8 = GLOBAL + 11;
pub(super) const EPOCH: u8 = GLOBAL + 12;
pub(super) const HEADER: u8 = GLOBAL + 13;
const SUCCESSION: u8 = GLOBAL + 14;
pub(crate) const CUT: u8 = keys::REWRITTEN + 1;
pub(super) const GAP: u8 = GLOBAL + 17;
pub(super) const OWN: u8 = GLOBAL + 18;
pub(super) const EXCERPT: u8 = GLOBAL + 19;
pub(super) const TXN_END: u8 = GLOBAL + 20;
pub(super) const OWN_TXN: u8 = GLOBAL + 21;
pub(crate) const HOME_TOPIC: u8 = GLOBAL + 22;
pub(crate) const COUNTERSIGNED: u8 = GLOBAL + 27;
pub(super) const EXCESS: u8 = GLOBAL + 28;
pub(super) const WRITERS: u8 = GLOBAL + 29;
pub(super) const HEARD: u8 = GLOBAL + 30;
pub(crate) const EXTRACT_LEAF: u8 = GLOBAL + 31;
pub(crate) const ATTESTATION: u8 = GLOBAL + 32;
pub(super) const FORGOTTEN: u8 = GLOBAL + 33;
pub(crate) const DECISIONS: u8 = GLOBAL + 40;

/// A key of the global ledger. Except for the first four kinds, a row is written once and stays unchanged until its
/// ledger is cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Key<'a> {
    /// The network's id.
    Network,
    /// Raft's log id of the last command.
    Applied,
    /// How many commands for unknown ledgers were rejected.
    RejectedElsewhere,
    /// A ledger's tip, and how many commands about it were rejected.
    Ledger(LedgerId),
    /// A block. The row is shared with the ledger's partition.
    Block(LedgerId, Height),
    /// The certificate of a height.
    Certificate(LedgerId, Height),
    /// Consecutive hashes within one tile of the Merkle tree, by level and first index.
    Hashes(LedgerId, u8, u64),
    /// The first leaf of each block that has leaves; the value is the height.
    BlockOfLeaf(LedgerId, u64),
    /// A topic, whether or not it still exists.
    Topic(TopicId),
    /// Batches that arrived in one command, by the base offset of the first.
    Sent(LedgerId, Offset),
    /// A range of an organisation's track, by its first offset. See [`super::deliveries`].
    Delivered(LedgerId, Track<'a>, Offset),
    /// A proof of equivocation, by the leaf that recorded it.
    Equivocation(LedgerId, u64),
    /// An epoch of a ledger other than its first.
    Epoch(LedgerId, Epoch),
    /// A header of a parties-only ledger.
    Header(LedgerId, Height),
    /// The proof of a parties-only ledger's next replicas, by the height at which an epoch ended.
    Succession(LedgerId, Height),
    /// A leaf's [claim](crate::versions) about the batch that starts at an offset. The row is shared with the ledger's
    /// partition.
    Rewritten(LedgerId, Offset, u64),
    /// A ledger's newest [cut](crate::partition::Cut).
    Cut(LedgerId),
    /// A range of leaves that this node never had, by the first leaf after it.
    Gap(LedgerId, u64),
    /// A range of offsets before the cut that involves our organisation, by its first offset. The value is the last.
    Own(LedgerId, Offset),
    /// What is kept of a block before the cut, by its first leaf.
    Excerpt(LedgerId, u64),
    /// A leaf that records how a transaction ended. The value is the [`Level`].
    TxnEnd(LedgerId, &'a TxnId, u64),
    /// A transaction with one of our own batches before the cut; the value is that batch's offset.
    OwnTxn(LedgerId, &'a TxnId),
    /// A topic that began as a private topic of our organisation. Once it has a [`Key::Topic`] too, that row takes
    /// precedence.
    HomeTopic(TopicId),
    /// A checkpoint with its countersignatures. Rewritten when more of them arrive.
    Countersigned(LedgerId, Height),
    /// A block that is [unusually large](super::sizes). The value is the block's ledger and its excess size in bytes.
    Excess(LedgerId, Height),
    /// The [estimated bytes](super::sizes) of each writer other than the owner in a range of leaves, by the range's
    /// number. The row is rewritten until the range is full.
    Writers(LedgerId, u64),
    /// The erasures after our last block that other nodes have [proved](super::deletions) to us. The row is rewritten
    /// when more arrive.
    Heard(LedgerId),
    /// How much of the evidence that was kept before the cut has since been [removed](super::forget).
    Forgotten(LedgerId),
    /// The remnants of the last batches whose evidence was removed. The row is rewritten when more evidence is removed.
    LastForgotten(LedgerId),
    /// A leaf of a hidden member's [extract](super::extract), with its proof.
    ExtractLeaf(u64),
    /// The core's signed statement that the extract was complete, by a running number. The last row may be rewritten.
    Attestation(u64),
    /// The organisation and its [decisions](super::decisions), while this node keeps them itself. The row is rewritten.
    Decisions,
}

/// One organisation's evidence of one level on a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Track<'a> {
    pub level: Level,
    /// The organisation that the evidence is about.
    pub org: &'a OrgId,
    /// The reporting sender, for reports that only count for the sender's own batches. This keeps one sender's report
    /// from hiding another's.
    pub by: Option<&'a OrgId>,
}

impl Key<'_> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut key = self.prefix();
        match self {
            Key::Network
            | Key::Applied
            | Key::RejectedElsewhere
            | Key::Decisions
            | Key::Ledger(_)
            | Key::Topic(_)
            | Key::HomeTopic(_)
            | Key::Cut(_)
            | Key::Heard(_)
            | Key::Forgotten(_)
            | Key::OwnTxn(..) => {}
            Key::LastForgotten(_) => key.push(0),
            Key::Gap(_, leaf) | Key::Excerpt(_, leaf) | Key::TxnEnd(_, _, leaf) => leaf.encode(&mut key),
            Key::Block(_, number) | Key::Certificate(_, number) | Key::Countersigned(_, number) => {
                number.encode(&mut key)
            }
            Key::Header(_, number) | Key::Succession(_, number) | Key::Rewritten(_, _, number) => {
                number.encode(&mut key)
            }
            Key::Hashes(_, _, number) | Key::BlockOfLeaf(_, number) | Key::Equivocation(_, number) => {
                number.encode(&mut key);
            }
            Key::Excess(_, number) | Key::Writers(_, number) => number.encode(&mut key),
            Key::ExtractLeaf(number) | Key::Attestation(number) => number.encode(&mut key),
            Key::Epoch(_, epoch) => u64::from(*epoch).encode(&mut key),
            // Offsets of batches are never negative.
            Key::Sent(_, offset) | Key::Delivered(_, _, offset) | Key::Own(_, offset) => offset.encode(&mut key),
        }
        key
    }

    /// The key without its trailing number: the common prefix for searches by number.
    pub(super) fn prefix(&self) -> Vec<u8> {
        match self {
            Key::Network => vec![NETWORK],
            Key::Applied => vec![APPLIED],
            Key::RejectedElsewhere => vec![REJECTED_ELSEWHERE],
            Key::Decisions => vec![DECISIONS],
            Key::Ledger(ledger) => of(LEDGER, ledger),
            Key::Block(ledger, _) => of(BLOCK, ledger),
            Key::Certificate(ledger, _) => of(CERTIFICATE, ledger),
            Key::Countersigned(ledger, _) => of(COUNTERSIGNED, ledger),
            Key::Excess(ledger, _) => of(EXCESS, ledger),
            Key::Writers(ledger, _) => of(WRITERS, ledger),
            Key::Hashes(ledger, level, _) => of(HASHES, &(*ledger, *level)),
            Key::BlockOfLeaf(ledger, _) => of(BLOCK_OF_LEAF, ledger),
            Key::Topic(topic) => of(TOPIC, topic),
            Key::HomeTopic(topic) => of(HOME_TOPIC, topic),
            Key::Sent(ledger, _) => of(SENT, ledger),
            Key::Delivered(ledger, track, _) => {
                let mut key = of(DELIVERED, &(*ledger, track.level as u8));
                track.org.encode(&mut key);
                track.by.cloned().encode(&mut key);
                key
            }
            Key::Equivocation(ledger, _) => of(EQUIVOCATION, ledger),
            Key::Epoch(ledger, _) => of(EPOCH, ledger),
            Key::Header(ledger, _) => of(HEADER, ledger),
            Key::Succession(ledger, _) => of(SUCCESSION, ledger),
            Key::Rewritten(ledger, offset, _) => keys::rewritten_batch(*ledger, *offset),
            Key::Heard(ledger) => of(HEARD, ledger),
            Key::Forgotten(ledger) | Key::LastForgotten(ledger) => of(FORGOTTEN, ledger),
            Key::ExtractLeaf(_) => of(EXTRACT_LEAF, &LedgerId::SYSTEM),
            Key::Attestation(_) => of(ATTESTATION, &LedgerId::SYSTEM),
            Key::Cut(ledger) => of(CUT, ledger),
            Key::Gap(ledger, _) => of(GAP, ledger),
            Key::Own(ledger, _) => of(OWN, ledger),
            Key::Excerpt(ledger, _) => of(EXCERPT, ledger),
            Key::TxnEnd(ledger, txn, _) => of(TXN_END, &(*ledger, (*txn).clone())),
            Key::OwnTxn(ledger, txn) => of(OWN_TXN, &(*ledger, (*txn).clone())),
        }
    }
}

/// Returns the prefix that the keys of all of a ledger's tracks share.
pub(super) fn tracks_prefix(ledger: LedgerId) -> Vec<u8> {
    of(DELIVERED, &ledger)
}

/// Returns the prefix of a ledger's [`Key::TxnEnd`] keys.
pub(super) fn txn_ends_prefix(ledger: LedgerId) -> Vec<u8> {
    of(TXN_END, &ledger)
}

/// Returns the prefix of a ledger's [`Key::OwnTxn`] keys.
pub(super) fn own_txns_prefix(ledger: LedgerId) -> Vec<u8> {
    of(OWN_TXN, &ledger)
}

fn of(kind: u8, rest: &impl Codec) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    key.push(kind);
    rest.encode(&mut key);
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_lie_in_the_global_range_and_ascend() {
        let ledger = LedgerId::new(TopicId([0xff; 16]), u32::MAX);
        let org = OrgId::new("acme").unwrap();
        let track = Track { level: Level::Received, org: &org, by: Some(&org) };
        let keys = |number: u64| {
            let offset = number as i64;
            [
                Key::Network,
                Key::Applied,
                Key::RejectedElsewhere,
                Key::Ledger(ledger),
                Key::Block(ledger, number),
                Key::Certificate(ledger, number),
                Key::Hashes(ledger, 1, number),
                Key::BlockOfLeaf(ledger, number),
                Key::Topic(ledger.topic),
                Key::Sent(ledger, offset),
                Key::Delivered(ledger, track, offset),
                Key::Equivocation(ledger, number),
                Key::Epoch(ledger, number as Epoch),
                Key::Header(ledger, number),
                Key::Succession(ledger, number),
                Key::Rewritten(ledger, 7, number),
                Key::Cut(ledger),
                Key::Gap(ledger, number),
                Key::Own(ledger, offset),
                Key::Excerpt(ledger, number),
            ]
        };
        for (low, high) in keys(255).iter().zip(&keys(256)) {
            assert!(low.encode() <= high.encode());
            assert_eq!(low.prefix(), high.prefix());
            assert!((GLOBAL..crate::keys::ORGANISATION).contains(&low.encode()[0]));
        }
        let all: Vec<_> = keys(1).iter().map(Key::encode).collect();
        assert!(all.is_sorted_by(|left, right| left < right), "kinds are distinct");
    }
}
