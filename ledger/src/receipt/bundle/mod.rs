//! Receipt format 2 (a *bundle*): a [`Head`] that proves the topic, then [`Section`]s with the evidence for a few
//! hundred batches each. Writer and verifier hold one section at a time, so memory use does not depend on the bundle's
//! size.
//!
//! Whatever a verifier can derive is left out: the ledger's identity, the roots of envelopes, levels and organisations.

mod certified;
mod export;
mod frames;
mod verify;

pub(super) use certified::Certified;
#[cfg(test)]
pub(super) use certified::Extract;
pub use export::{Selection, export_bundle};
#[cfg(feature = "fuzzing")]
pub(crate) use frames::with_checksums;
#[cfg(test)]
pub(super) use frames::{FrameReader, FrameWriter, TITLE};
pub use verify::{Stories, stories};

use waybill_types::{NetworkId, Offset, codec_struct};

/// The first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub network: NetworkId,
    /// The votes that ended the system ledger's epochs before that of `created`.
    pub steps: Vec<Certified>,
    /// The transaction that created the topic, or last added partitions to it.
    pub created: Certified,
}
codec_struct!(Head { network, steps, created });

/// Evidence of one partition under one checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Section {
    pub partition: u32,
    /// The votes that ended epochs since the partition's previous section.
    pub steps: Vec<Certified>,
    pub evidence: Certified,
    /// Sorted by partition and offset across the whole file, so that no offset is counted twice.
    pub claims: Vec<Claim>,
}
codec_struct!(Section { partition, steps, evidence, claims });

/// Offsets of one batch, and the leaves that are evidence about each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub first: Offset,
    pub last: Offset,
    /// Indices in the ledger's tree, sorted by level and organisation.
    pub leaves: Vec<u64>,
}
codec_struct!(Claim { first, last, leaves });
