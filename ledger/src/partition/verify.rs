//! Verifies blocks that other nodes have executed, against a quorum's certificate.
//!
//! A ledger that is catching up uses this, and so does the global ledger.

use super::chain::{Execution, Place, Tip, decode_body};
use super::error::VerifyError;
use crate::epochs::{decided, may_follow, taken_over};
use crate::keyring::Keyring;
use std::slice;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::{
    Block, Body, Certificate, Checkpoint, Digest, Header, Height, Leaf, LedgerEntry, LedgerId, Membership, Outcome,
    Rules, Takeover, codec_struct,
};

/// Blocks that a quorum has certified. Only [`verify_range`] makes one.
#[derive(Clone, Debug)]
pub struct Verified {
    tip: Tip,
    blocks: Vec<VerifiedBlock>,
    next_membership: Option<Membership>,
}

/// A certified block, decoded.
#[derive(Clone, Debug)]
pub struct VerifiedBlock {
    /// The block's header, which matches its body and outcomes.
    pub header: Header,
    /// The executed ledger entries with their outcomes, in order; the first is leaf `header.tree_size - leaves.len()`.
    pub leaves: Vec<Leaf>,
    /// The indices of the body's envelopes that did not execute.
    pub skipped: Vec<u32>,
    /// The oldest rules under which the body can be decoded.
    pub rules: Rules,
}

impl Verified {
    /// Where the chain ends now.
    pub fn tip(&self) -> &Tip {
        &self.tip
    }

    /// The blocks, in order.
    pub fn blocks(&self) -> &[VerifiedBlock] {
        &self.blocks
    }

    /// The next epoch's replicas, if the last block ends its epoch.
    pub fn next_membership(&self) -> Option<&Membership> {
        self.next_membership.as_ref()
    }

    /// Splits this into the tip and the blocks.
    pub fn into_parts(self) -> (Tip, Vec<VerifiedBlock>) {
        (self.tip, self.blocks)
    }
}

/// The end of a chain of headers, whose blocks may not be stored here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainEnd {
    /// The last header's height; 0 before the first.
    pub height: Height,
    /// The hash of the last header, or zero before the first.
    pub head: Digest,
}
codec_struct!(ChainEnd { height, head });

impl ChainEnd {
    /// Checks that a header belongs to this ledger and directly follows this end.
    fn check_next(self, ledger: LedgerId, header: &Header) -> Result<(), VerifyError> {
        let height = header.height;
        if self.height.checked_add(1) != Some(height) {
            return Err(VerifyError::NotContiguous { height: self.height, got: height });
        }
        if header.ledger != ledger {
            return Err(VerifyError::OtherLedger(height));
        }
        if header.previous != self.head {
            return Err(VerifyError::WrongPrevious(height));
        }
        Ok(())
    }
}

/// Checks that `headers` continue the chain from `end`, and that `certificate` is signed by `membership` and covers the
/// last of them. `tip` only identifies the chain, and may be behind `end`. This reveals nothing about the blocks'
/// content, as parties-only ledgers require.
pub fn verify_headers(
    tip: &Tip,
    mut end: ChainEnd,
    headers: &[Header],
    certificate: &Certificate,
    membership: &Membership,
) -> Result<ChainEnd, VerifyError> {
    for header in headers {
        end.check_next(tip.ledger, header)?;
        if header.height == 1 && !tip.begins_with(header.body) {
            return Err(VerifyError::OtherBeginning);
        }
        end = ChainEnd { height: header.height, head: header.hash() };
    }
    let last = headers.last().ok_or(VerifyError::Empty)?;
    let checkpoint = check_certificate(tip, last, certificate, membership)?;
    if (last.time_ms, last.tree_size, last.tree_root)
        != (checkpoint.time_ms, checkpoint.tree_size, checkpoint.tree_root)
    {
        return Err(VerifyError::NotCertified(last.height));
    }
    Ok(end)
}

/// Checks that a quorum has certified `last` as the head of the chain that `tip` identifies.
fn check_certificate<'c>(
    tip: &Tip,
    last: &Header,
    certificate: &'c Certificate,
    membership: &Membership,
) -> Result<&'c Checkpoint, VerifyError> {
    let checkpoint = &certificate.checkpoint;
    if (checkpoint.network, checkpoint.ledger, checkpoint.cluster) != (tip.network, tip.ledger, tip.cluster) {
        return Err(VerifyError::OtherCluster);
    }
    if last.height != checkpoint.height || last.hash() != checkpoint.head {
        return Err(VerifyError::NotCertified(last.height));
    }
    certificate.verify_by(membership, crate::signatures::verify)?;
    Ok(checkpoint)
}

/// Checks that `blocks` continue the chain from `tip`, and that `certificate` is signed by `membership` and covers the
/// last of them. Through the hash chain it also covers the others.
///
/// Bodies are checked against the headers, ledger entries and outcomes against the tree, and times and offsets against
/// the bodies. The state machine is not run: the quorum vouches for the outcomes.
///
/// `membership` is that of the blocks' epoch. Only the last block may end the epoch. A takeover is refused, since it
/// needs a [`Scrutiny`](crate::scrutiny::Scrutiny) to know the root.
pub fn verify_range(
    tip: &Tip,
    blocks: &[Block],
    certificate: &Certificate,
    membership: &Membership,
) -> Result<Verified, VerifyError> {
    verify_range_by(&Keyring::default(), tip, blocks, certificate, membership)
}

/// Works like [`verify_range`], but also accepts a takeover from `membership` that a root in the keyring has signed. In
/// that case the certificate must be the successor's.
pub(crate) fn verify_range_by(
    keyring: &Keyring,
    tip: &Tip,
    blocks: &[Block],
    certificate: &Certificate,
    membership: &Membership,
) -> Result<Verified, VerifyError> {
    let last = blocks.last().ok_or(VerifyError::Empty)?;
    let takeover = (certificate.checkpoint.epoch > membership.epoch).then(|| first_takeover(blocks)).flatten();
    if let Some(takeover) = &takeover {
        if !takeover.follows(tip.cluster, membership) || !keyring.knows_parties_of(takeover) {
            return Err(VerifyError::NotTakenOver(takeover.last.height));
        }
        if tip.height < takeover.certified {
            return Err(VerifyError::CrossesEpoch(takeover.certified));
        }
    }
    let successor = takeover.as_ref().map(Takeover::membership);
    let membership = successor.as_ref().unwrap_or(membership);
    let checkpoint = check_certificate(tip, &last.header, certificate, membership)?;
    let mut tip = tip.clone();
    let blocks = blocks.iter().map(|block| tip.verify(block)).collect::<Result<Vec<_>, _>>()?;
    let taken = blocks
        .iter()
        .flat_map(|block| block.leaves.iter().filter_map(taken_over).map(|takeover| (takeover, block.header.previous)));
    if !taken.eq(takeover.iter().map(|takeover| (takeover, takeover.last.hash()))) {
        return Err(VerifyError::NotTakenOver(tip.height));
    }
    if let Some(end) = blocks.iter().position(|block| block.next_membership().is_some())
        && let Some(block) = blocks[..blocks.len() - 1].get(end)
    {
        return Err(VerifyError::CrossesEpoch(block.header.height));
    }
    if (tip.time_ms, tip.tree.size(), tip.tree.root())
        != (checkpoint.time_ms, checkpoint.tree_size, checkpoint.tree_root)
    {
        return Err(VerifyError::NotCertified(tip.height));
    }
    let next_membership = blocks.last().and_then(VerifiedBlock::next_membership).cloned();
    if next_membership.as_ref().is_some_and(|next| !may_follow(membership, next)) {
        return Err(VerifyError::WrongOutcomes(tip.height));
    }
    Ok(Verified { tip, blocks, next_membership })
}

fn first_takeover(blocks: &[Block]) -> Option<Takeover> {
    let envelopes = blocks.iter().filter_map(|block| decode_body(&block.body).ok()).flat_map(|body| body.envelopes);
    envelopes.flat_map(|envelope| envelope.entries).find_map(|entry| match entry {
        LedgerEntry::TakeOver(takeover) => Some(*takeover),
        _ => None,
    })
}

impl VerifiedBlock {
    /// The next epoch's replicas, if this block ends its epoch.
    fn next_membership(&self) -> Option<&Membership> {
        self.leaves.iter().find_map(decided).map(|next| &next.membership)
    }
}

impl Tip {
    /// The chain's last header.
    pub fn end(&self) -> ChainEnd {
        ChainEnd { height: self.height, head: self.head }
    }

    fn verify(&mut self, block: &Block) -> Result<VerifiedBlock, VerifyError> {
        let header = &block.header;
        let height = header.height;
        self.end().check_next(self.ledger, header)?;
        let digest = Body::digest(&block.body);
        if header.body != digest {
            return Err(VerifyError::WrongBody(height));
        }
        if height == 1 && !self.begins_with(digest) {
            return Err(VerifyError::OtherBeginning);
        }
        let body = decode_body(&block.body).map_err(|_| VerifyError::Undecodable(height))?;
        let rules = Rules::of_body(&body);
        let mut recorded =
            RecordedOutcomes { outcomes: block.outcomes.iter(), leaves: Vec::new(), skipped: Vec::new() };
        let derived = self.advance(digest, body, &mut recorded)?;
        if recorded.outcomes.next().is_some() {
            return Err(VerifyError::WrongOutcomes(height));
        }
        if (derived.tree_size, derived.tree_root) != (header.tree_size, header.tree_root) {
            return Err(VerifyError::WrongTree(height));
        }
        if derived != *header {
            return Err(VerifyError::WrongHeader(height));
        }
        Ok(VerifiedBlock { header: derived, leaves: recorded.leaves, skipped: recorded.skipped, rules })
    }
}

/// An `Execution` that takes the outcomes from the block instead of running the state machine.
struct RecordedOutcomes<'a> {
    outcomes: slice::Iter<'a, Outcome>,
    leaves: Vec<Leaf>,
    skipped: Vec<u32>,
}

impl Execution for RecordedOutcomes<'_> {
    type Error = VerifyError;

    fn outcome(&mut self, place: &Place, entry: &LedgerEntry) -> Result<Outcome, VerifyError> {
        let wrong = VerifyError::WrongOutcomes(place.height);
        let outcome = *self.outcomes.next().ok_or(wrong)?;
        if may_become(place, entry, outcome) { Ok(outcome) } else { Err(wrong) }
    }

    fn leaf(&mut self, _leaf_index: u64, leaf: Leaf) {
        self.leaves.push(leaf);
    }

    fn tile_hash(&mut self, _level: u8, _hash: Digest) {}

    fn skipped(&mut self, index: u32, _envelope: &EnvelopeHeader) {
        self.skipped.push(index);
    }
}

/// Whether this outcome is possible for the ledger entry: batches and markers get the next offset, and nothing else
/// gets one.
fn may_become(place: &Place, entry: &LedgerEntry, outcome: Outcome) -> bool {
    match (entry, outcome) {
        (_, Outcome::Appended { base_offset }) => base_offset == place.next_offset && entry.offset_count() > 0,
        (LedgerEntry::Send(_), Outcome::Duplicate { base_offset }) => base_offset < place.next_offset,
        (LedgerEntry::Send(_) | LedgerEntry::Marker(_), outcome) => matches!(outcome, Outcome::Rejected(_)),
        (LedgerEntry::Reconfigure(_) | LedgerEntry::Admit(_), Outcome::Reconfigured) => true,
        (_, outcome) => matches!(outcome, Outcome::Recorded | Outcome::Rejected(_)),
    }
}
