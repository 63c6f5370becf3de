//! How a producer's batch is to be kept.

use super::originals::InPlace;
use waybill_types::LedgerId;

/// Where a batch goes, and what must be true before it is acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keeping {
    /// The partition.
    pub ledger: LedgerId,
    /// Whether it is encrypted first.
    pub is_sealed: bool,
    /// On how many nodes it must be.
    pub acks: Acks,
    /// If set, its original counts as its durable store, and no other node gets a copy.
    pub in_place: Option<Box<InPlace>>,
}

/// Kafka's `acks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// 0 or 1.
    One,
    /// `all`, with the topic's `min.insync.replicas`.
    All(u8),
}

impl Acks {
    /// How many of an organisation's nodes that store payloads must have a batch. Of two, one is enough: otherwise either could stop
    /// all writes.
    pub fn nodes_needed(self, nodes: usize) -> usize {
        match self {
            Acks::All(min) if nodes > 2 => (nodes / 2 + 1).max(if usize::from(min) <= nodes { min.into() } else { 0 }),
            Acks::All(_) | Acks::One => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_needed_or_more_if_asked_for_and_they_exist() {
        let needed = |acks: Acks| [1, 2, 3, 4, 5].map(|nodes| acks.nodes_needed(nodes));
        assert_eq!(needed(Acks::One), [1; 5]);
        assert_eq!(needed(Acks::All(1)), [1, 1, 2, 3, 3]);
        assert_eq!(needed(Acks::All(2)), [1, 1, 2, 3, 3]);
        assert_eq!(needed(Acks::All(3)), [1, 1, 3, 3, 3]);
        assert_eq!(needed(Acks::All(5)), [1, 1, 2, 3, 5]);
    }
}
