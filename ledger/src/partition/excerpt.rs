//! Splits a stored block into its leaves, envelope by envelope.
//!
//! An archived block holds only the body and the outcomes, so its leaves are rebuilt whenever they are needed.

use super::chain::decode_agreed;
use super::{BlockRow, ReadError, SignedLeaf};
use std::ops::Range;
use waybill_types::{Body, Envelope, Header, Height, Leaf, LedgerEntry, Outcome, codec_struct};

const MISFIT: ReadError = ReadError::Corrupt("a block's outcomes");

/// One executed envelope. This is the smallest part of a block that can show leaves with their origin's signature.
#[derive(Clone, Debug)]
pub struct Excerpt {
    /// The height of the block that contains the envelope.
    pub height: Height,
    /// The time of that block, in milliseconds since 1970.
    pub time_ms: u64,
    /// The index of the envelope's first leaf in the ledger's tree.
    pub first_leaf: u64,
    /// The entries, with their origin's signature.
    pub envelope: Envelope,
    /// The outcome of each entry, in the envelope's order.
    pub outcomes: Vec<Outcome>,
}
codec_struct!(Excerpt { height, time_ms, first_leaf, envelope, outcomes });

impl Excerpt {
    /// The indices of its leaves in the ledger's tree.
    pub fn indices(&self) -> Range<u64> {
        self.first_leaf..self.first_leaf + self.outcomes.len() as u64
    }

    /// Returns one leaf for each entry of the envelope.
    pub fn leaves(&self) -> impl Iterator<Item = Leaf> {
        (0..).map_while(|place| self.leaf(place))
    }

    /// The leaf with this index in the ledger's tree, if it is here.
    pub fn signed_leaf(&self, index: u64) -> Option<SignedLeaf> {
        let place = usize::try_from(index.checked_sub(self.first_leaf)?).ok()?;
        Some(SignedLeaf { leaf: self.leaf(place)?, signed: Some((self.envelope.signature, self.envelope.path(place))) })
    }

    fn leaf(&self, place: usize) -> Option<Leaf> {
        let entry = self.envelope.entries.get(place)?.clone();
        let outcome = *self.outcomes.get(place)?;
        let origin = Some((self.envelope.header, place as u32));
        Some(Leaf { height: self.height, time_ms: self.time_ms, origin, entry, outcome })
    }
}

impl BlockRow {
    pub fn body(&self) -> Result<Body, ReadError> {
        if Body::digest(&self.block.body) != self.block.header.body {
            return Err(ReadError::Corrupt("a block has another block's body"));
        }
        decode_agreed(&self.block.body).map_err(|_| ReadError::Corrupt("a block's body"))
    }

    /// Splits the block into the envelopes that were executed. For the first block, also returns the leaf of the
    /// configuration, which is in no envelope.
    pub fn parts(&self) -> Result<(Option<Leaf>, Vec<Excerpt>), ReadError> {
        let Header { height, time_ms, tree_size, .. } = self.block.header.clone();
        let body = self.body()?;
        let mut rest = &self.block.outcomes[..];
        let mut first = None;
        let mut excerpts = Vec::new();
        if let Some(config) = body.config.filter(|_| height == 1) {
            let outcome = *rest.split_off_first().ok_or(MISFIT)?;
            first = Some(Leaf { height, time_ms, origin: None, entry: LedgerEntry::Config(config), outcome });
        }
        for (_, envelope) in (0..).zip(body.envelopes).filter(|(index, _)| self.skipped.binary_search(index).is_err()) {
            let first_leaf = tree_size.saturating_sub(rest.len() as u64);
            let outcomes = rest.split_off(..envelope.entries.len()).ok_or(MISFIT)?.to_vec();
            excerpts.push(Excerpt { height, time_ms, first_leaf, envelope, outcomes });
        }
        if rest.is_empty() { Ok((first, excerpts)) } else { Err(MISFIT) }
    }

    /// All its leaves, in order.
    pub fn leaves(&self) -> Result<Vec<Leaf>, ReadError> {
        let (first, excerpts) = self.parts()?;
        Ok(first.into_iter().chain(excerpts.iter().flat_map(Excerpt::leaves)).collect())
    }

    /// The leaf with this index in the ledger's tree, if it is in this block.
    pub fn signed_leaf(&self, index: u64) -> Result<Option<SignedLeaf>, ReadError> {
        Ok(match self.parts()? {
            (Some(leaf), _) if index == 0 => Some(SignedLeaf { leaf, signed: None }),
            (_, excerpts) => excerpts.iter().find_map(|excerpt| excerpt.signed_leaf(index)),
        })
    }
}
