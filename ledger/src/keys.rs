//! This module defines the keys of the rows in the [archive](waybill_storage::archive).
//!
//! It says what each key means, and when its row is written and deleted. A node has one archive for all its ledgers,
//! and that archive may hold the only copy of a ledger that this node sequences alone. A key consists of a kind byte,
//! the ledger id and big-endian numbers, so the keys of one kind and ledger form one ascending range.
//!
//! Partitions and the global ledger share the rows of blocks and rewritten batches. Whichever of them gets a row first
//! writes it, and both would write the same bytes.
//!
//! | first byte | used by |
//! |---|---|
//! | `0x01` to `0x3f` | partitions ([`Key`]) |
//! | [`GLOBAL`] to `0x7f` | the global ledger |
//! | [`ORGANISATION`] and above | the organisation ledger |

use bytes::Bytes;
use waybill_types::{Codec, Height, LedgerId, Offset, OrgId};

/// The lowest kind byte of the global ledger, whose range ends at `0x7f`.
pub const GLOBAL: u8 = 0x40;
/// The kind byte of blocks. It is in the global ledger's range, but shared with partitions.
pub const BLOCK: u8 = GLOBAL + 4;
/// The kind byte of rewritten batches. Like blocks, they are in the global ledger's range, but shared with partitions.
pub const REWRITTEN: u8 = GLOBAL + 15;
/// The lowest kind byte of the organisation ledger.
pub const ORGANISATION: u8 = 0x80;

/// A key of a partition's ledger. Rows are written by flushes, never beyond a stable checkpoint, and deleted when the
/// ledger is deleted or cut. The values are defined in `partition::rows`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key<'a> {
    /// Where the chain ends in the archive. Overwritten by each flush. Kept small, since startup reads it for every
    /// ledger.
    Applied(LedgerId),
    /// The state machine's state at that height. Overwritten by each flush.
    StateMachine(LedgerId),
    /// A block, shared with the global ledger. Written once.
    Block(LedgerId, Height),
    /// A run of batches, by the base offset of the first. Written once.
    Entries(LedgerId, Offset),
    /// A tile of the Merkle tree: level and index. Rewritten until it is full.
    Tile(LedgerId, u8, u64),
    /// The first leaf of each block that has leaves; the value is the block's height. Written once.
    BlockOfLeaf(LedgerId, u64),
    /// The certificate of a stable checkpoint. Written once.
    Certificate(LedgerId, Height),
    /// Evidence of a delivery: see [`Delivered`]. Written once, so lookups always return the first evidence.
    Delivered(LedgerId, Delivered<'a>),
    /// A rewrite, by its leaf; the value has the first offsets of its batches. Written once.
    Rewrite(LedgerId, u64),
    /// The [cut](crate::partition::Cut) that the partition adopted from another node, if any.
    Cut(LedgerId),
    /// An aborted transaction, by its first offset. The value is an offset after its last. Written once.
    Aborted(LedgerId, Offset),
    /// The notices of the topic's contract in one block. Written once.
    Notices(LedgerId, Height),
    /// A quarantined batch that was rejected, by its first offset; the value is empty. Written once.
    Rejected(LedgerId, Offset),
    /// The drops of files in one block. Written once.
    Drops(LedgerId, Height),
    /// A second copy of one drop, indexed by its file and its leaf. Written once.
    Dropped(LedgerId, Offset, u64),
    /// A certificate up to which the stored blocks must be [executed again](crate::rebuild). The row at height 0 holds
    /// the cut from which to begin. These rows are deleted once the replay is done.
    Replay(LedgerId, Height),
}

/// Evidence for a range of offsets, as indexed by `partition::deliveries`. The value is the index of the leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivered<'a> {
    /// The organisation and the kind of evidence.
    pub track: Track<'a>,
    /// The level of the binary tree node that holds the range. A node spans 2^level offsets.
    pub level: u8,
    /// The node's index within its level.
    pub index: u64,
    /// The half of the node that this row covers.
    pub half: Half,
    /// How far the range reaches from the node's middle: its first offset on the left, its last on the right.
    pub reach: u64,
}

/// One organisation's evidence of one kind. A sender's report about a receiver only counts for that sender's batches,
/// so each sender has its own track.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Track<'a> {
    /// What kind of evidence.
    pub kind: DeliveryKind,
    /// The reporting organisation, if it is not the receiver itself.
    pub by: Option<&'a OrgId>,
    /// The organisation that the batches were delivered to.
    pub org: &'a OrgId,
}

/// The lower or upper half of the offsets that a node of the binary tree spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Half {
    /// The lower offsets.
    Left = 0,
    /// The upper offsets.
    Right = 1,
}

/// The levels of evidence that a delivery leaves on the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum DeliveryKind {
    /// The sender's connector served it.
    Retrieved = 1,
    /// The receiver's connector verified and stored it.
    Received = 2,
    /// A consumer group committed past it.
    Committed = 3,
    /// The reader claims that the batch was not served in time.
    NotServed = 4,
    /// The receiver refused it, because it fails the contract's `check`.
    FailedCheck = 5,
}

/// The first bytes of the keys' kinds.
mod kind {
    pub const APPLIED: u8 = 0x01;
    pub const ENTRIES: u8 = 0x03;
    pub const TILE: u8 = 0x04;
    pub const BLOCK_OF_LEAF: u8 = 0x05;
    pub const CERTIFICATE: u8 = 0x06;
    pub const DELIVERED: u8 = 0x07;
    pub const CONTRACT: u8 = 0x08;
    pub const REWRITE: u8 = 0x09;
    pub const CUT: u8 = 0x0a;
    pub const ABORTED: u8 = 0x0b;
    pub const NOTICES: u8 = 0x0c;
    pub const REJECTED: u8 = 0x0d;
    pub const DROPS: u8 = 0x0e;
    pub const DROPPED: u8 = 0x0f;
    pub const REPLAY: u8 = 0x10;
    /// The kinds of row that are deleted with a ledger. `APPLIED` comes first because the other rows count only while
    /// that row exists.
    pub const ALL: [u8; 14] = [
        APPLIED,
        ENTRIES,
        TILE,
        BLOCK_OF_LEAF,
        CERTIFICATE,
        DELIVERED,
        CONTRACT,
        REWRITE,
        CUT,
        ABORTED,
        NOTICES,
        REJECTED,
        DROPS,
        DROPPED,
    ];
}

impl Key<'_> {
    /// The key's bytes.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Key::Applied(ledger) => start(kind::APPLIED, *ledger),
            Key::Block(ledger, height) => numbered(BLOCK, *ledger, *height),
            Key::StateMachine(ledger) => start(kind::CONTRACT, *ledger),
            Key::Cut(ledger) => start(kind::CUT, *ledger),
            Key::Replay(ledger, height) => numbered(kind::REPLAY, *ledger, *height),
            Key::Entries(ledger, offset) => numbered(kind::ENTRIES, *ledger, *offset as u64),
            Key::Aborted(ledger, offset) => numbered(kind::ABORTED, *ledger, *offset as u64),
            Key::Notices(ledger, height) => numbered(kind::NOTICES, *ledger, *height),
            Key::Rejected(ledger, offset) => numbered(kind::REJECTED, *ledger, *offset as u64),
            Key::Drops(ledger, height) => numbered(kind::DROPS, *ledger, *height),
            Key::Dropped(ledger, file, leaf) => {
                let mut key = numbered(kind::DROPPED, *ledger, *file as u64);
                leaf.encode(&mut key);
                key
            }
            Key::Tile(ledger, level, index) => {
                let mut key = start(kind::TILE, *ledger);
                key.push(*level);
                index.encode(&mut key);
                key
            }
            Key::BlockOfLeaf(ledger, leaf) => numbered(kind::BLOCK_OF_LEAF, *ledger, *leaf),
            Key::Certificate(ledger, height) => numbered(kind::CERTIFICATE, *ledger, *height),
            Key::Rewrite(ledger, leaf) => numbered(kind::REWRITE, *ledger, *leaf),
            Key::Delivered(ledger, delivered) => {
                let mut key = delivered.half_prefix(*ledger);
                delivered.reach.encode(&mut key);
                key
            }
        }
    }
}

impl Delivered<'_> {
    /// The key prefix of one track in one half of a node. The reach follows it.
    pub fn half_prefix(&self, ledger: LedgerId) -> Vec<u8> {
        let mut key = self.track.prefix(ledger);
        key.push(self.level);
        self.index.encode(&mut key);
        key.push(self.half as u8);
        key
    }
}

impl Track<'_> {
    /// The key prefix of this track.
    pub fn prefix(&self, ledger: LedgerId) -> Vec<u8> {
        let mut key = tracks_prefix(ledger, self.kind, self.by);
        push_org(Some(self.org), &mut key);
        key
    }
}

/// The key prefix of all evidence in a ledger.
pub fn delivered_prefix(ledger: LedgerId) -> Vec<u8> {
    start(kind::DELIVERED, ledger)
}

/// The key prefix of all evidence of one kind reported by `by`. The receiver follows it: see [`receiver_in`].
pub fn tracks_prefix(ledger: LedgerId, kind: DeliveryKind, by: Option<&OrgId>) -> Vec<u8> {
    let mut key = delivered_prefix(ledger);
    key.push(kind as u8);
    push_org(by, &mut key);
    key
}

/// The receiver in a [`Key::Delivered`] that starts with `tracks_prefix`.
pub fn receiver_in(key: &[u8], tracks_prefix: &[u8]) -> Option<OrgId> {
    let (length, rest) = key.strip_prefix(tracks_prefix)?.split_first()?;
    OrgId::new(std::str::from_utf8(rest.get(..usize::from(*length))?).ok()?).ok()
}

/// An organisation's name has at most 63 bytes. A length of 0 means `None`.
fn push_org(org: Option<&OrgId>, key: &mut Vec<u8>) {
    let name = org.map_or("", OrgId::as_str);
    key.push(name.len() as u8);
    key.extend_from_slice(name.as_bytes());
}

/// What the keys [`Key::Applied`] of all ledgers start with.
pub fn applied_prefix() -> [u8; 1] {
    [kind::APPLIED]
}

/// The ledger of a [`Key::Applied`].
pub fn applied_ledger(key: &[u8]) -> Option<LedgerId> {
    LedgerId::from_bytes(&Bytes::copy_from_slice(key.strip_prefix(&applied_prefix())?)).ok()
}

/// The key of this leaf's [claim](crate::versions) about the batch that begins at an offset.
pub fn rewritten(ledger: LedgerId, offset: Offset, leaf: u64) -> Vec<u8> {
    let mut key = rewritten_batch(ledger, offset);
    leaf.encode(&mut key);
    key
}

/// What the keys of all claims about this batch start with; the leaf follows.
pub fn rewritten_batch(ledger: LedgerId, offset: Offset) -> Vec<u8> {
    numbered(REWRITTEN, ledger, offset as u64)
}

/// What the keys of all rewritten batches of a ledger start with.
pub fn rewritten_prefix(ledger: LedgerId) -> Vec<u8> {
    start(REWRITTEN, ledger)
}

/// The number at the end of a key that ends with one.
pub fn trailing_number(key: &[u8]) -> Option<u64> {
    let bytes = key.get(key.len().checked_sub(8)?..)?;
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// The key prefixes of a partition's ledger, one per kind. Used to delete a ledger.
pub fn prefixes(ledger: LedgerId) -> impl Iterator<Item = Vec<u8>> {
    kind::ALL.into_iter().map(move |kind| start(kind, ledger))
}

fn start(kind: u8, ledger: LedgerId) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    key.push(kind);
    ledger.encode(&mut key);
    key
}

fn numbered(kind: u8, ledger: LedgerId, number: u64) -> Vec<u8> {
    let mut key = start(kind, ledger);
    number.encode(&mut key);
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;

    const LEDGER: LedgerId = LedgerId { topic: TopicId([7; 16]), partition: 2 };

    #[test]
    fn keys_of_a_kind_ascend_with_their_numbers_and_stay_within_their_ledger() {
        let offsets = [0, 1, 255, 256, 1 << 40];
        let keys: Vec<_> = offsets.iter().map(|offset| Key::Entries(LEDGER, *offset).encode()).collect();
        assert!(keys.is_sorted_by(|left, right| left < right));
        let next = Key::Entries(LedgerId { partition: 3, ..LEDGER }, 0).encode();
        assert!(keys.iter().all(|key| *key < next));
        assert_eq!(
            keys.iter().map(|key| trailing_number(key)).collect::<Option<Vec<_>>>().unwrap(),
            [0, 1, 255, 256, 1 << 40]
        );
    }

    #[test]
    fn every_kind_is_found_by_a_prefix_of_its_ledger_and_lies_below_the_global_ledger() {
        let org = OrgId::new("acme").unwrap();
        let sender = OrgId::new("globex").unwrap();
        let track = Track { kind: DeliveryKind::Retrieved, by: Some(&sender), org: &org };
        let delivered = Delivered { track, level: 3, index: 9, half: Half::Right, reach: 77 };
        let keys = [
            Key::Applied(LEDGER),
            Key::StateMachine(LEDGER),
            Key::Entries(LEDGER, 1),
            Key::Tile(LEDGER, 1, 1),
            Key::BlockOfLeaf(LEDGER, 1),
            Key::Certificate(LEDGER, 1),
            Key::Delivered(LEDGER, delivered),
            Key::Rewrite(LEDGER, 1),
            Key::Cut(LEDGER),
        ];
        for key in &keys {
            let bytes = key.encode();
            assert!(prefixes(LEDGER).any(|prefix| bytes.starts_with(&prefix)), "{key:?}");
            assert!(bytes[0] < GLOBAL);
        }
        assert_eq!(applied_ledger(&keys[0].encode()), Some(LEDGER));
        assert_eq!(applied_ledger(&keys[1].encode()), None);
        let key = keys[6].encode();
        assert_eq!((trailing_number(&key), key.starts_with(&delivered.half_prefix(LEDGER))), (Some(77), true));
        let tracks = tracks_prefix(LEDGER, DeliveryKind::Retrieved, Some(&sender));
        assert_eq!(receiver_in(&key, &tracks), Some(org));
        assert_eq!(receiver_in(&key, &tracks_prefix(LEDGER, DeliveryKind::Retrieved, None)), None);
    }
}
