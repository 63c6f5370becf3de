//! Bounds the entries that a ledger accepts but that append no records.
//!
//! A reader may confirm the same offset again and again, and an organisation may change its rules without end. Every
//! such entry stays in every node's ledger. Honest evidence grows with the number of batches, so each batch earns every
//! origin some credit. Whatever an origin spends beyond its credit is reported to the core, which throttles the origin
//! as it does for rejected entries.

use std::collections::BTreeMap;
use waybill_types::NodeId;

/// What a batch earns for each organisation that reads it: several times a signed `Retrieve`, a `Receive` and a
/// `Commit`.
const CREDIT_BYTES_PER_READER: u64 = 1 << 10;
/// The most credit that an origin keeps, for a reader or a cleaner that goes through a long log.
const CREDIT_BYTES_MAX: u64 = 256 << 20;
/// The credit that each record already in the log earns at a start, since credit is not stored.
const CREDIT_BYTES_PER_OLD_RECORD: u64 = 256;
/// This many bytes beyond the credit count as one byte of a rejected entry. The discount is needed because the system
/// ledger has no batches, and must accept thousands of topics at once.
const DISCOUNT: u64 = 4;

/// The credit of one ledger's origins.
#[derive(Debug)]
pub(super) struct Overhead {
    /// All credit so far, in bytes.
    earned: u64,
    /// How much of that each origin has spent or let lapse.
    spent: BTreeMap<NodeId, u64>,
}

impl Overhead {
    pub fn new(records: u64) -> Self {
        Overhead {
            earned: records.saturating_mul(CREDIT_BYTES_PER_OLD_RECORD).min(CREDIT_BYTES_MAX),
            spent: BTreeMap::new(),
        }
    }

    /// Adds the credit for new batches. `readers` includes the owner.
    pub fn earn(&mut self, batches: usize, readers: usize) {
        self.earned += (batches * readers) as u64 * CREDIT_BYTES_PER_READER;
    }

    /// Charges bytes to an origin's credit. Returns the excess, as the equivalent bytes of rejected entries.
    pub fn spend(&mut self, origin: NodeId, bytes: u64) -> u64 {
        let spent = self.spent.entry(origin).or_default();
        let credit = (self.earned - *spent).min(CREDIT_BYTES_MAX);
        *spent = self.earned - credit.saturating_sub(bytes);
        bytes.saturating_sub(credit).div_ceil(DISCOUNT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_pay_for_each_origins_evidence_and_the_rest_is_charged() {
        let mut overhead = Overhead::new(4);
        overhead.earn(3, 2);
        assert_eq!([7_000, 168, 1_000].map(|bytes| overhead.spend(NodeId(1), bytes)), [0, 0, 250]);
        assert_eq!(overhead.spend(NodeId(2), 7_172), 1, "another origin has its own credit");
        overhead.earn(1 << 20, 1);
        assert_eq!(overhead.spend(NodeId(1), CREDIT_BYTES_MAX + 400), 100, "credit lapses");
    }
}
