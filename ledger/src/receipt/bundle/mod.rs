//! Receipt format 2 (a *bundle*): a [`Head`] that proves the topic, then [`Section`]s with the evidence for a few
//! hundred batches each. Writer and verifier hold one section at a time, so memory use does not depend on the bundle's
//! size. Format 3 adds the batches themselves.
//!
//! Whatever a verifier can derive is left out: the ledger's identity, the roots of envelopes, levels and organisations.

mod certified;
mod content;
mod export;
mod fork;
mod frames;
mod verify;

pub(super) use certified::Certified;
#[cfg(test)]
pub(super) use certified::Extract;
pub use content::{ContentIo, Exported, Extent, export_content};
pub use export::{Selection, export_bundle};
pub use fork::{ProvedFork, export_fork, verify_fork};
#[cfg(feature = "fuzzing")]
pub(crate) use frames::with_checksums;
#[cfg(test)]
pub(super) use frames::{CONTENT_TITLE, FrameReader, FrameWriter, TITLE};
pub use verify::{Stories, stories, stories_with};

use crate::witness::Countersignature;
use waybill_types::codec::Reader;
use waybill_types::{Codec, DecodeError, NetworkChange, NetworkId, Offset, codec_struct};

/// The first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub network: NetworkId,
    /// The votes that ended the system ledger's epochs before that of `created`.
    pub steps: Vec<Certified>,
    /// The entry that created the topic, or last added partitions to it.
    pub created: Certified,
    /// The changes by which roots have certified keys since the genesis.
    pub changes: Trailing<NetworkChange>,
}
codec_struct!(Head { network, steps, created, changes });

/// Evidence of one partition under one checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Section {
    pub partition: u32,
    /// The votes that ended epochs since the partition's previous section.
    pub steps: Vec<Certified>,
    pub evidence: Certified,
    /// Sorted by partition and offset across the whole file, so that no offset is counted twice.
    pub claims: Vec<Claim>,
    /// On the checkpoint of `evidence`.
    pub countersignatures: Trailing<Countersignature>,
}
codec_struct!(Section { partition, steps, evidence, claims, countersignatures });

/// Offsets of one batch, and the leaves that are evidence about each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub first: Offset,
    pub last: Offset,
    /// Indices in the ledger's tree, sorted by level and organisation.
    pub leaves: Vec<u64>,
}
codec_struct!(Claim { first, last, leaves });

/// A list at the end of a frame. It is left out if it is empty, which gives the frame that release 0.2 reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Trailing<T>(pub Vec<T>);

impl<T: Codec> Codec for Trailing<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        if !self.0.is_empty() {
            self.0.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        if input.remaining() == 0 {
            return Ok(Trailing(Vec::new()));
        }
        let items = Some(Vec::decode(input)?).filter(|items| !items.is_empty());
        items.map(Trailing).ok_or(DecodeError::Invalid("an empty list at a frame's end must be left out"))
    }
}
