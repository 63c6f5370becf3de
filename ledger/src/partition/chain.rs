//! Turns a body into the next block of a chain.
//!
//! Replicas that execute blocks and nodes that only verify them share this code. They differ only in where the outcomes
//! come from.

use bytes::Bytes;
use waybill_types::codec_struct;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::merkle::{self, Frontier};
use waybill_types::{
    Body, ClusterId, Codec, DecodeError, Digest, Header, Height, Leaf, LedgerEntry, LedgerId, NetworkId, Offset,
    Origins, Outcome,
};

/// The end of a chain: everything needed to append or verify the next block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tip {
    /// The network that the ledger belongs to.
    pub network: NetworkId,
    /// The ledger that this chain records.
    pub ledger: LedgerId,
    /// The cluster that sequences the ledger.
    pub cluster: ClusterId,
    /// The height of the last block, or 0 before the first.
    pub height: Height,
    /// The hash of the last block's header, or zero before the first block.
    pub head: Digest,
    /// The last block's executed time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The offset that the next batch gets.
    pub next_offset: Offset,
    /// The Merkle tree of all leaves.
    pub tree: Frontier,
    /// The next expected envelope of each origin.
    pub origins: Origins,
}
codec_struct!(Tip { network, ledger, cluster, height, head, time_ms, next_offset, tree, origins });

impl Tip {
    /// A chain without blocks.
    pub fn new(network: NetworkId, ledger: LedgerId, cluster: ClusterId) -> Self {
        Tip {
            network,
            ledger,
            cluster,
            height: 0,
            head: Digest::ZERO,
            time_ms: 0,
            next_offset: 0,
            tree: Frontier::default(),
            origins: Origins::default(),
        }
    }

    /// Whether this is the chain's first body, from which the cluster id derives.
    pub(super) fn begins_with(&self, body: Digest) -> bool {
        self.cluster == ClusterId::new(self.network, self.ledger, body)
    }
}

/// Decodes a body. The null body of a view change may be encoded as zero bytes.
pub fn decode_body(encoded: &Bytes) -> Result<Body, DecodeError> {
    if encoded.is_empty() { Ok(Body::default()) } else { Body::from_bytes(encoded) }
}

/// Decodes a body that a quorum has agreed on, see [`Body::from_agreed`].
pub(super) fn decode_agreed(encoded: &Bytes) -> Result<Body, DecodeError> {
    if encoded.is_empty() { Ok(Body::default()) } else { Body::from_agreed(encoded) }
}

/// A ledger entry's position in the block being processed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place<'a> {
    pub height: Height,
    pub time_ms: u64,
    pub next_offset: Offset,
    /// None for the first block's configuration.
    pub envelope: Option<&'a EnvelopeHeader>,
}

/// Supplies the outcomes of a body's ledger entries, and receives the results.
pub(super) trait Execution {
    type Error;
    /// The outcome of the next ledger entry.
    fn outcome(&mut self, place: &Place, entry: &LedgerEntry) -> Result<Outcome, Self::Error>;
    /// Called when a ledger entry has been added to the tree at this index.
    fn leaf(&mut self, leaf_index: u64, leaf: Leaf);
    /// A hash for the tree's tiles: the root of a perfect subtree of 256^level leaves.
    fn tile_hash(&mut self, level: u8, hash: Digest);
    /// Called when the envelope at this index is skipped, because it is not the next of its origin.
    fn skipped(&mut self, index: u32, envelope: &EnvelopeHeader);
}

impl Tip {
    /// Appends the block for `body`, which has the given digest. After an error the tip must be discarded.
    ///
    /// A configuration outside the first body, and an envelope for another cluster, are ignored. Replicas refuse such
    /// bodies, but if one gets through, every node must treat it alike.
    pub(super) fn advance<E: Execution>(
        &mut self,
        digest: Digest,
        body: Body,
        execution: &mut E,
    ) -> Result<Header, E::Error> {
        self.height += 1;
        self.time_ms = self.time_ms.max(body.proposed_time_ms);
        let mut buffer = Vec::with_capacity(512);
        if let Some(config) = body.config.filter(|_| self.height == 1) {
            self.add(None, LedgerEntry::Config(config), execution, &mut buffer)?;
        }
        for (index, envelope) in body.envelopes.into_iter().enumerate() {
            let header = envelope.header;
            if header.cluster != self.cluster || !self.origins.advance(&header) {
                execution.skipped(index as u32, &header);
                continue;
            }
            for (place, entry) in envelope.entries.into_iter().enumerate() {
                self.add(Some((header, place as u32)), entry, execution, &mut buffer)?;
            }
        }
        let header = Header {
            ledger: self.ledger,
            height: self.height,
            previous: self.head,
            body: digest,
            time_ms: self.time_ms,
            next_offset: self.next_offset,
            tree_size: self.tree.size(),
            tree_root: self.tree.root(),
        };
        self.head = header.hash();
        Ok(header)
    }

    fn add<E: Execution>(
        &mut self,
        origin: Option<(EnvelopeHeader, u32)>,
        entry: LedgerEntry,
        execution: &mut E,
        buffer: &mut Vec<u8>,
    ) -> Result<(), E::Error> {
        let place = Place {
            height: self.height,
            time_ms: self.time_ms,
            next_offset: self.next_offset,
            envelope: origin.as_ref().map(|(header, _)| header),
        };
        let outcome = execution.outcome(&place, &entry)?;
        if let Outcome::Appended { base_offset } = outcome {
            self.next_offset = base_offset.saturating_add(entry.offset_count().into());
            if let LedgerEntry::TakeOver(takeover) = &entry {
                self.time_ms = takeover.set_back_to_ms.unwrap_or(self.time_ms);
            }
        }
        let leaf = Leaf { height: self.height, time_ms: self.time_ms, origin, entry, outcome };
        let leaf_index = self.tree.size();
        self.tree.push_each(merkle::leaf_hash_of(&leaf, buffer), |height, hash| {
            if height % 8 == 0 {
                execution.tile_hash((height / 8) as u8, hash);
            }
        });
        execution.leaf(leaf_index, leaf);
        Ok(())
    }
}
