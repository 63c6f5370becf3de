//! Batches that a contract holds. They already have offsets, but the high watermark does not pass the first of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::{Digest, Offset, OrgId, codec_struct};

/// The longest that a batch is held, whatever its contract asks for.
pub const HOLD_MAX_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// How many batches of one organisation a partition can hold. Further batches are denied.
pub const HOLDS_PER_ORGANISATION_MAX: usize = 1000;
/// The longest reason for a decision.
pub const DECISION_REASON_BYTES_MAX: usize = 1000;

/// A held batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// Its last offset.
    pub last: Offset,
    /// The organisation that sent it.
    pub sender: OrgId,
    /// The pseudonym of the user who produced it.
    pub producer: Digest,
    /// The contract's reason.
    pub reason: String,
    /// The deadline, in milliseconds since 1970. From then on the hold can only expire.
    pub deadline_ms: u64,
}
codec_struct!(Hold { last, sender, producer, reason, deadline_ms });

/// A partition's held batches, by their first offsets. Clones share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds(Arc<BTreeMap<Offset, Hold>>);
codec_struct!(Holds(_));

impl Holds {
    /// The lowest offset that is held.
    pub fn first(&self) -> Option<Offset> {
        self.0.keys().next().copied()
    }

    /// The hold on the batch that begins at this offset.
    pub fn get(&self, first: Offset) -> Option<&Hold> {
        self.0.get(&first)
    }

    /// All of them, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (Offset, &Hold)> {
        self.0.iter().map(|(first, hold)| (*first, hold))
    }

    pub(super) fn are_full_for(&self, org: &OrgId) -> bool {
        self.0.len() >= HOLDS_PER_ORGANISATION_MAX
            && self.0.values().filter(|hold| hold.sender == *org).count() >= HOLDS_PER_ORGANISATION_MAX
    }

    pub(super) fn insert(&mut self, first: Offset, hold: Hold) {
        Arc::make_mut(&mut self.0).insert(first, hold);
    }

    pub(super) fn remove(&mut self, first: Offset) {
        Arc::make_mut(&mut self.0).remove(&first);
    }
}
