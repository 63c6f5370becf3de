//! Throttles origins that waste space on the ledger.
//!
//! Any origin may submit, and rejected entries stay in the blocks permanently. So each origin gets a small
//! allowance for rejected entries that no honest node would send. Beyond that, its envelopes are delayed.
//!
//! # Why delay instead of refusing
//! Envelopes execute in the order of their numbers, so refusing one would lock its origin out forever. And an honest
//! node can be wrong briefly, just after its organisation's rights have changed.
//!
//! # Why only the primary enforces this
//! Backups accept whatever the primary proposes from a throttled origin. Each replica learns of a rejection only when
//! it executes it, and forgets it on restart, so a backup that refused could block a correct primary. A dishonest
//! primary can therefore still propose entries that will be rejected, for as long as its view lasts.
//!
//! Backups do not wish for another view when the primary delays such an origin. One that has just restarted may, since
//! it does not know the reason, but a view only ends if more than f of them do.

use alloc::collections::BTreeMap;
use waybill_types::NodeId;

/// The sustained rate at which an origin may waste space: 350 MB per day.
const BYTES_PER_SECOND: u64 = 4 << 10;
/// The burst that it may waste without delay. This is more than an honest node has in flight.
const BYTES_AT_ONCE: u64 = 2 << 20;
const MS_AT_ONCE: u64 = BYTES_AT_ONCE * 1000 / BYTES_PER_SECOND;

/// The origins' debts for wasted space. At most one entry per origin.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// When each origin's debt will be paid off, in milliseconds.
    settled_at: BTreeMap<NodeId, u64>,
}

impl Pauses {
    /// Charges an origin for this many bytes of rejected entries.
    pub(crate) fn charge(&mut self, origin: NodeId, bytes: u64, now: u64) {
        self.settled_at.retain(|_, at| *at > now);
        let settled_at = self.settled_at.entry(origin).or_insert(now);
        *settled_at = settled_at.saturating_add(bytes.saturating_mul(1000).div_ceil(BYTES_PER_SECOND));
    }

    /// The time until which an origin is paused, or `None` if it is not.
    pub(crate) fn until(&self, origin: NodeId, now: u64) -> Option<u64> {
        let until = self.settled_at.get(&origin)?.saturating_sub(MS_AT_ONCE);
        (until > now).then_some(until)
    }
}
