//! Lists the batches that a contract has quarantined.
//!
//! These batches already have offsets, but the high watermark does not pass the first of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::{Digest, Offset, OrgId, codec_struct};

/// The longest that a batch is quarantined, whatever its contract asks for.
pub const QUARANTINE_MAX_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// How many batches of one organisation a partition can quarantine. Further batches are denied.
pub const QUARANTINED_PER_ORGANISATION_MAX: usize = 1000;
/// The longest reason for a decision.
pub const DECISION_REASON_BYTES_MAX: usize = 1000;

/// A quarantined batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantinedBatch {
    /// The offset of the batch's last record.
    pub last: Offset,
    /// The organisation that sent it.
    pub sender: OrgId,
    /// The pseudonym of the user who produced it.
    pub producer: Digest,
    /// The contract's reason.
    pub reason: String,
    /// The deadline, in milliseconds since 1970. From then on the quarantine can only expire.
    pub deadline_ms: u64,
}
codec_struct!(QuarantinedBatch { last, sender, producer, reason, deadline_ms });

/// A partition's quarantined batches, by their first offsets. Clones share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quarantine(Arc<BTreeMap<Offset, QuarantinedBatch>>);
codec_struct!(Quarantine(_));

impl Quarantine {
    /// The lowest offset that is quarantined.
    pub fn first(&self) -> Option<Offset> {
        self.0.keys().next().copied()
    }

    /// The quarantine of the batch that begins at this offset.
    pub fn get(&self, first: Offset) -> Option<&QuarantinedBatch> {
        self.0.get(&first)
    }

    /// Lists the quarantined batches with their first offsets, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (Offset, &QuarantinedBatch)> {
        self.0.iter().map(|(first, batch)| (*first, batch))
    }

    pub(super) fn are_full_for(&self, org: &OrgId) -> bool {
        self.0.len() >= QUARANTINED_PER_ORGANISATION_MAX
            && self.0.values().filter(|batch| batch.sender == *org).count() >= QUARANTINED_PER_ORGANISATION_MAX
    }

    pub(super) fn insert(&mut self, first: Offset, batch: QuarantinedBatch) {
        Arc::make_mut(&mut self.0).insert(first, batch);
    }

    pub(super) fn remove(&mut self, first: Offset) {
        Arc::make_mut(&mut self.0).remove(&first);
    }
}
