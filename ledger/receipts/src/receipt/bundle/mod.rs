//! This module implements the binary receipt formats 2 to 4, called *bundles*.
//!
//! A bundle has a [`Head`] that proves the topic, followed by [`Section`]s with the evidence for a few hundred batches
//! each. Format 3 adds the batches themselves, and format 4 chosen records of them. Writer and verifier hold one
//! section at a time, so memory use does not depend on the bundle's size.
//!
//! Anything that a verifier can derive is left out: the ledger's identity, the roots of envelopes, levels and
//! organisations.

mod certified;
mod choosing;
mod content;
mod cut;
mod export;
mod fork;
mod frames;
mod narrow;
mod one_receiver;
mod verify;

pub(super) use certified::Certified;
#[cfg(test)]
pub(super) use certified::Extract;
pub use choosing::{export_record_roots, first_without_roots};
pub use content::{ContentIo, Exported, Extent, export_content, export_content_in_memory};
pub use cut::cut_to_records;
pub use export::{Selection, export_bundle};
pub use fork::{ProvedFork, export_fork, verify_fork};
pub(super) use frames::Format;
#[cfg(feature = "fuzzing")]
pub(crate) use frames::with_checksums;
#[cfg(test)]
pub(super) use frames::{FrameReader, FrameWriter};
pub use narrow::narrow;
pub use one_receiver::for_one_receiver;
pub use verify::{Stories, stories, stories_with};

use waybill_ledger::evidence::Inclusion;
use waybill_ledger::witness::Countersignature;
use waybill_types::card::SignedCard;
use waybill_types::codec::Reader;
use waybill_types::{Codec, DecodeError, NetworkChange, NetworkId, Offset, codec_struct};

/// The first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub network: NetworkId,
    /// The votes that ended the system ledger's epochs, up to the epoch of `created`.
    pub steps: Vec<Certified>,
    /// The entry that created the topic, or last added partitions to it.
    pub created: Certified,
    /// The changes by which roots have certified keys since the genesis.
    pub changes: Vec<NetworkChange>,
    /// The parties' cards, which state their legal names and addresses, sorted by organisation.
    pub cards: Vec<SignedCard>,
}

impl Codec for Head {
    fn encode(&self, out: &mut Vec<u8>) {
        self.network.encode(out);
        self.steps.encode(out);
        self.created.encode(out);
        encode_trailing(&self.changes, &self.cards, out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let ((network, steps), created) = Codec::decode(input)?;
        let (changes, cards) = decode_trailing(input)?;
        Ok(Head { network, steps, created, changes, cards })
    }
}

/// Evidence of one partition under one checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Section {
    pub partition: u32,
    /// The votes that ended epochs since the partition's previous section.
    pub steps: Vec<Certified>,
    pub evidence: Certified,
    /// Sorted by partition and offset across the whole file, so that no offset is counted twice.
    pub claims: Vec<Claim>,
    /// The countersignatures on the checkpoint of `evidence`.
    pub countersignatures: Vec<Countersignature>,
    /// The paths from batches to the signed root, for each leaf of `evidence` that signs a Merkle root of batches, in
    /// order.
    pub inclusions: Vec<Inclusion>,
}

impl Codec for Section {
    fn encode(&self, out: &mut Vec<u8>) {
        self.partition.encode(out);
        self.steps.encode(out);
        self.evidence.encode(out);
        self.claims.encode(out);
        encode_trailing(&self.countersignatures, &self.inclusions, out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let ((partition, steps), (evidence, claims)) = Codec::decode(input)?;
        let (countersignatures, inclusions) = decode_trailing(input)?;
        Ok(Section { partition, steps, evidence, claims, countersignatures, inclusions })
    }
}

/// Offsets of one batch, and the leaves that are evidence about each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub first: Offset,
    pub last: Offset,
    /// Indices in the ledger's tree, sorted by level and organisation.
    pub leaves: Vec<u64>,
}
codec_struct!(Claim { first, last, leaves });

/// Writes the two lists at the end of a frame: one that rules 0.3 add, and one that rules 0.4 add. Empty lists at the
/// very end are left out, which gives the frame that earlier releases read.
fn encode_trailing<A: Codec, B: Codec>(third: &Vec<A>, fourth: &Vec<B>, out: &mut Vec<u8>) {
    if !third.is_empty() || !fourth.is_empty() {
        third.encode(out);
    }
    if !fourth.is_empty() {
        fourth.encode(out);
    }
}

fn decode_trailing<A: Codec, B: Codec>(input: &mut Reader) -> Result<(Vec<A>, Vec<B>), DecodeError> {
    Ok((decode_if_there(input)?, decode_if_there(input)?))
}

fn decode_if_there<T: Codec>(input: &mut Reader) -> Result<Vec<T>, DecodeError> {
    if input.remaining() == 0 {
        return Ok(Vec::new());
    }
    let items = Some(Vec::decode(input)?).filter(|items| !items.is_empty() || input.remaining() > 0);
    items.ok_or(DecodeError::Invalid("an empty list at a frame's end must be left out"))
}
