//! Checks partners' receipts against our salts, and records the node's progress with checks and demands.

use super::receive_digest;
use crate::connector::Connector;
use crate::shelf::read_groups;
use crate::store::StoreError;
use tokio::time::Instant;
use waybill_ledger::contract::Grant;
use waybill_types::{Digest, Height, LedgerId, Offset, OrgId};

impl Connector {
    /// Whether `salts` is the right digest for these batches of ours. `None` if we cannot be certain.
    pub async fn check_receive(
        &self,
        receiver: &OrgId,
        batches: &[Grant],
        salts: &Digest,
        deadline: Instant,
    ) -> Option<bool> {
        if self.proves_receipt(receiver, batches, salts).await == Ok(true) {
            return Some(true);
        }
        // A stored salt may be damaged, or be on another of our nodes. Accuse a partner only with salts that match the
        // ledger's commitments.
        let mut verified = Vec::with_capacity(batches.len());
        let consignments = batches.iter().map(|grant| self.delivery.consignment(grant)).collect();
        for group in read_groups(consignments, |batch| batch.size_bytes) {
            for payload in self.delivery.current_payloads(group, deadline).await {
                verified.push(payload.ok()?.salt());
            }
        }
        let matches = receive_digest(receiver, &verified) == *salts;
        // The receiver may have got an earlier payload of a rewritten batch, whose salt is gone.
        (matches || batches.iter().all(|grant| grant.entry().former().is_empty())).then_some(matches)
    }

    /// The last block whose receipts were [noted](Self::note_checked) as checked; 0 if there is no note.
    pub fn checked(&self, ledger: LedgerId) -> Result<Height, StoreError> {
        Ok(self.progress.checked.read(ledger)?.unwrap_or(0))
    }

    /// Notes that receipts are checked up to a block. The note may be lost.
    pub fn note_checked(&self, ledger: LedgerId, height: Height) -> Result<(), StoreError> {
        self.progress.checked.write(ledger, &height)
    }

    /// The offset that was last [noted](Self::note_awaited) as awaited; 0 if there is no note.
    pub fn awaited(&self, ledger: LedgerId) -> Result<Offset, StoreError> {
        Ok(self.progress.awaited.read(ledger)?.unwrap_or(0))
    }

    /// Notes that every batch before an offset is received, claimed, or not owed to us. The note may be lost.
    pub fn note_awaited(&self, ledger: LedgerId, offset: Offset) -> Result<(), StoreError> {
        self.progress.awaited.write(ledger, &offset)
    }
}
