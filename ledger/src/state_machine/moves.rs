//! Records the placements that owners have requested for their partitions.
//!
//! A placement here is only a request. A ledger's replicas change when a quorum of the current replicas votes for it on
//! that ledger (`epochs`).

use std::collections::BTreeMap;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::{Digest, LedgerId, NodeId, TopicId};

/// The requested placements, kept for as long as the topic exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Moves(BTreeMap<LedgerId, Vec<NodeId>>);

impl Moves {
    pub(super) fn wanted(&self, ledger: LedgerId) -> Option<&[NodeId]> {
        self.0.get(&ledger).map(Vec::as_slice)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LedgerId, &[NodeId])> {
        self.0.iter().map(|(ledger, nodes)| (*ledger, nodes.as_slice()))
    }

    pub(super) fn want(&mut self, topic: TopicId, placements: &[(u32, Vec<NodeId>)]) {
        let placements = placements.iter().cloned();
        self.0.extend(placements.map(|(partition, nodes)| (LedgerId::new(topic, partition), nodes)));
    }

    /// Returns the requested placements of one topic, each with its partition number.
    pub(super) fn of(&self, topic: TopicId) -> Vec<(u32, Vec<NodeId>)> {
        let of_topic = self.0.range(LedgerId::new(topic, 0)..=LedgerId::new(topic, u32::MAX));
        of_topic.map(|(ledger, nodes)| (ledger.partition, nodes.clone())).collect()
    }

    pub(super) fn forget(&mut self, topic: TopicId) {
        self.of(topic).into_iter().for_each(|(partition, _)| drop(self.0.remove(&LedgerId::new(topic, partition))));
    }

    /// `None` while there are no moves, so that older state roots stay valid.
    pub(super) fn root(&self) -> Option<Digest> {
        (!self.0.is_empty()).then(|| {
            let mut encoded = Vec::new();
            self.encode_before(false, &mut encoded);
            Hasher::digest(b"waybill-moves-v1", &encoded)
        })
    }
}

/// Flag in the list's length: more state follows. No list is that long.
const MORE_FOLLOWS: u32 = 0x8000_0000;

impl Moves {
    /// Encodes the list, with a flag in its length if more state follows.
    pub(super) fn encode_before(&self, more_follows: bool, out: &mut Vec<u8>) {
        let mark = if more_follows { MORE_FOLLOWS } else { 0 };
        (self.0.len() as u32 | mark).encode(out);
        for (ledger, nodes) in &self.0 {
            ledger.encode(out);
            nodes.encode(out);
        }
    }

    /// Decodes the list, and whether more state follows.
    pub(super) fn decode_before(input: &mut Reader) -> Result<(Self, bool), DecodeError> {
        let length = u32::decode(input)?;
        let mut moves = BTreeMap::new();
        for _ in 0..length & !MORE_FOLLOWS {
            let ledger = LedgerId::decode(input)?;
            let nodes = Codec::decode(input)?;
            if moves.last_key_value().is_some_and(|(last, _)| *last >= ledger) {
                return Err(DecodeError::Invalid("moves are not in ascending order"));
            }
            moves.insert(ledger, nodes);
        }
        Ok((Moves(moves), length & MORE_FOLLOWS != 0))
    }
}
