//! These types say how a producer's batch must be stored before it is acknowledged.

use super::originals::InPlace;
use waybill_types::LedgerId;

/// Where a batch goes, and what must be true before it is acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keeping {
    /// The ledger of the partition that the batch is produced to.
    pub ledger: LedgerId,
    /// Whether the batch is encrypted before it is stored.
    pub is_sealed: bool,
    /// The producer's `acks`, which decides how many nodes must have the batch.
    pub acks: Acks,
    /// Where the batch's bytes can be read again, if it stays in place. The original then counts as the durable store,
    /// and no other node gets a copy.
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
    /// Returns how many nodes must have a batch, in an organisation with `nodes` nodes that count for copies. With
    /// two nodes one is enough, because the failure of either would otherwise stop all writes.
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
