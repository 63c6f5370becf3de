//! This module describes what we sign for one payload, and merges many such receipts into ledger entries.

use super::receive_digest;
use crate::model::{BatchRef, NodeLedgers};
use crate::possession::Possession;
use waybill_types::entry::{Receive, ReceiveAgain};
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{LedgerEntry, LedgerId, OrgId};

/// What we sign for one payload.
#[derive(Clone, Debug)]
pub(crate) struct Receipt {
    pub(super) ledger: LedgerId,
    pub(super) batch: ReceivedBatch,
    /// How often the batch had been rewritten when it had this payload.
    pub(super) revision: u32,
    /// Whether we have compared the payload with an earlier one of the same batch.
    pub(super) is_recheck: bool,
    pub(super) possession: Possession,
}

impl Receipt {
    /// Creates the receipt for the payload of `batch` that `possession` proves to be stored.
    pub fn new(batch: &BatchRef, possession: Possession) -> Self {
        let commitment = possession.commitment();
        let revision = batch.payloads().position(|payload| payload == commitment).unwrap_or(batch.revision());
        let received = ReceivedBatch { sender: batch.sender.clone(), first: batch.first, last: batch.last, commitment };
        Receipt { ledger: batch.ledger, batch: received, revision: revision as u32, is_recheck: false, possession }
    }

    /// Creates the receipt for a batch's newest rewrite, which has passed its check.
    pub fn for_rewrite(batch: &BatchRef, possession: Possession) -> Self {
        Receipt { is_recheck: true, revision: batch.revision() as u32, ..Receipt::new(batch, possession) }
    }

    /// Whether one `Receive` can cover both this receipt and `next`. Rechecks are never merged, because a
    /// `ReceiveAgain` covers a single batch.
    fn is_followed_by(&self, next: &Receipt) -> bool {
        (self.ledger, &self.batch.sender, self.revision) == (next.ledger, &next.batch.sender, next.revision)
            && !self.is_recheck
            && !next.is_recheck
            && self.batch.last.checked_add(1) == Some(next.batch.first)
    }
}

/// Merges receipts of one ledger into as few entries as possible. The receipts must be sorted by offset.
pub(crate) fn join(receiver: &OrgId, receipts: &[Receipt], ledgers: &dyn NodeLedgers) -> Vec<LedgerEntry> {
    debug_assert!(
        receipts.iter().all(|receipt| receipt.ledger == receipts[0].ledger),
        "receipts that are joined must belong to one ledger"
    );
    debug_assert!(
        receipts.is_sorted_by_key(|receipt| (receipt.is_recheck, receipt.batch.first)),
        "receipts must ascend by offset, with the rechecks last"
    );
    let runs = receipts.chunk_by(Receipt::is_followed_by).flat_map(|run| run.chunks(BatchesRoot::COUNT_MAX));
    let entry = |run: &[Receipt]| {
        let oldest = &run[0];
        let first = oldest.batch.first;
        let last = run[run.len() - 1].batch.last;
        let salts = receive_digest(receiver, run.iter().map(|receipt| receipt.possession.salt()));
        let root = || BatchesRoot::new(oldest.revision, run.iter().map(|receipt| &receipt.batch));
        if oldest.is_recheck {
            return LedgerEntry::ReceiveAgain(ReceiveAgain { first, last, salts, batches: root() });
        }
        let batches = ledgers.records_commitments(oldest.ledger).then(root);
        LedgerEntry::Receive(Receive { first, last, salts, batches })
    };
    runs.map(entry).collect()
}
