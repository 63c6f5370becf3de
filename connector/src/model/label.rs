//! Each payload is stored with a label, so that its fate can be decided even when no ledger entry names it.

use bytes::{Buf, BufMut};
use waybill_types::{Commitment, Digest, Height, LedgerId, NodeId, Offset, TopicId};

/// Which ledger a payload belongs to, and how it came to be stored. Labels sort as their encodings do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Label {
    /// The ledger of the partition that the payload belongs to.
    pub ledger: LedgerId,
    /// Whether the batch was already on the ledger when the payload was stored.
    pub origin: Origin,
}

/// Whether a batch was already sequenced, or only proposed, when its payload was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    /// It was on the ledger: the payload was pulled or restored, or is a rewrite from before rules 0.5.
    Ordered {
        /// The batch's first offset.
        first: Offset,
        /// The batch's last offset.
        last: Offset,
    },
    /// A node of ours was about to submit it, as a new batch or as a rewrite. It may never have reached the ledger.
    Proposed {
        /// The only node that can submit it.
        node: NodeId,
        /// The height of that node's last executed block at the time. If the batch was sequenced at all, it is in a
        /// later block.
        after: Height,
        /// The lowest offset that the batch can have: where the log ended then, or where a rewritten batch begins.
        from: Offset,
    },
}

/// A payload's key in its store, with its label. Stores list payloads in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labelled {
    /// The label that is stored with the payload.
    pub label: Label,
    /// The key under which the store has the payload.
    pub key: Commitment,
}

impl Label {
    /// The length of the encoding: `topic[16] | partition u32 | kind u8 | node u32 | first or after u64 | last or from
    /// u64`.
    pub(crate) const BYTES: usize = 41;
    /// The length of the part that names the ledger.
    pub(crate) const LEDGER_BYTES: usize = 20;

    pub(crate) fn to_bytes(self) -> [u8; Self::BYTES] {
        let (kind, node, first, second) = match self.origin {
            Origin::Ordered { first, last } => (1, 0, first as u64, last),
            Origin::Proposed { node, after, from } => (2, node.0, after, from),
        };
        let mut bytes = [0; Self::BYTES];
        let mut out = &mut bytes[..];
        out.put_slice(&self.ledger.topic.0);
        out.put_u32(self.ledger.partition);
        out.put_u8(kind);
        out.put_u32(node);
        out.put_u64(first);
        out.put_i64(second);
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (topic, mut rest) = bytes.split_first_chunk().filter(|_| bytes.len() == Self::BYTES)?;
        let ledger = LedgerId::new(TopicId(*topic), rest.get_u32());
        let kind = rest.get_u8();
        let node = rest.get_u32();
        let first = rest.get_u64();
        let second = rest.get_i64();
        let origin = match (kind, node) {
            _ if second < 0 => return None,
            (1, 0) => Origin::Ordered { first: first.try_into().ok()?, last: second },
            (2, node) => Origin::Proposed { node: NodeId(node), after: first, from: second },
            _ => return None,
        };
        Some(Label { ledger, origin })
    }

    /// The place in a listing just before all payloads with this label.
    pub fn start(self) -> Labelled {
        Labelled { label: self, key: Commitment(Digest::ZERO) }
    }
}

impl Labelled {
    pub(crate) const BYTES: usize = Label::BYTES + 32;

    /// The place in a listing just before all payloads of a ledger.
    pub fn start_of(ledger: LedgerId) -> Self {
        Label { ledger, origin: Origin::Ordered { first: 0, last: 0 } }.start()
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        [&self.label.to_bytes()[..], &self.key.0.0].concat()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (label, key) = bytes.split_last_chunk()?;
        Some(Labelled { label: Label::from_bytes(label)?, key: Commitment(Digest(*key)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ascending() -> Vec<Label> {
        let proposed = |node, after, from| Origin::Proposed { node: NodeId(node), after, from };
        let origins = [
            Origin::Ordered { first: 0, last: 300 },
            Origin::Ordered { first: 256, last: 256 },
            proposed(0, 0, 0),
            proposed(1, 255, 900),
            proposed(1, 256, 0),
            proposed(256, 0, 0),
        ];
        let ledgers = [(1, 255), (1, 256), (2, 0)].map(|(topic, index)| LedgerId::new(TopicId([topic; 16]), index));
        ledgers.into_iter().flat_map(|ledger| origins.map(|origin| Label { ledger, origin })).collect()
    }

    #[test]
    fn labels_sort_as_their_encodings_do() {
        assert!(ascending().is_sorted_by(|left, right| left < right && left.to_bytes() < right.to_bytes()));
    }

    #[test]
    fn the_encoding_is_pinned() {
        let pinned = "01010101010101010101010101010101000000ff020000000100000000000000ff0000000000000384";
        assert_eq!(waybill_types::hex::encode(&ascending()[3].to_bytes()), pinned);
    }

    #[test]
    fn whatever_decodes_has_exactly_that_encoding() {
        for label in ascending() {
            let bytes = label.start().to_bytes();
            assert_eq!(Labelled::from_bytes(&bytes), Some(label.start()));
            assert!((0..bytes.len()).all(|length| Labelled::from_bytes(&bytes[..length]).is_none()));
            for bit in 0..8 * bytes.len() {
                let mut changed = bytes.clone();
                changed[bit / 8] ^= 1 << (bit % 8);
                assert!(Labelled::from_bytes(&changed).is_none_or(|decoded| decoded.to_bytes() == changed));
            }
        }
    }
}
