//! Stores the payloads of rewritten batches. The caller decides which records to drop, and whether a partner's rewrite
//! is valid.
//!
//! A new payload is noted before it is stored, and the note stays until the ledger has decided. So a crash in between
//! leaves no untracked copy of any record. A bucket, a database or a backup can outlive the note, so an erasure also looks for
//! payloads that [the ledger does not name](Rewrites::unnamed).

use crate::deliver::Delivery;
use crate::model::{BatchRef, DeliverError, Fate, KeepError, Removal, Verified};
use crate::sealing::{Slot, cipher};
use crate::store::{Disposal, Notes, StoreError};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::entry::{Rewrite, Rewritten};
use waybill_types::{Commitment, Height, LedgerId};

/// Our copy of a partner's batch, and the payload that is to replace it.
#[derive(Debug)]
pub struct Replacement {
    /// The copy.
    pub former: Verified,
    /// The payload that the ledger names now.
    pub current: Verified,
}

/// The rewrites of our own batches, and the replacement of partners' rewritten ones.
#[derive(Debug)]
pub(super) struct Rewrites {
    delivery: Arc<Delivery>,
    /// For each ledger, the rewrite that is being submitted.
    pending: Notes,
}

impl Rewrites {
    pub fn new(delivery: Arc<Delivery>, pending: Notes) -> Self {
        Rewrites { delivery, pending }
    }

    pub async fn begin(
        &self,
        ledger: LedgerId,
        erased_through: Height,
        batches: Vec<(Arc<BatchEntry>, Vec<Bytes>)>,
    ) -> Result<(), KeepError> {
        let (mut rewrite, mut payloads, mut keys) =
            (Rewrite { erased_through, batches: Vec::new() }, Vec::new(), Vec::new());
        let (storage, mut writes) = (&self.delivery.storage, Vec::new());
        for (entry, parts) in batches {
            let batch = BatchRef::from(&*entry);
            // It may have been erased whole since it was read.
            let (write, Fate::Kept) = storage.begin_write(&batch, batch.commitment) else { continue };
            writes.push(write);
            // Under a new key, so that the old one can be destroyed with the removed records.
            let (payload, key, stored) = storage.outbox.commit(parts, batch.sealing.is_some()).await?;
            let (slot, label) = (Slot::new(&entry.sender, stored.commitment()), Some(batch.label()));
            keys.extend(key.map(|key| storage.keyring.keep(slot, key, label)));
            payloads.push(storage.outbox.keep(payload, label));
            rewrite.batches.push(Rewritten {
                first: entry.base_offset,
                last: entry.last_offset(),
                before: entry.send.commitment,
                after: stored.commitment(),
                size_bytes: stored.size_bytes(),
            });
        }
        self.pending.write(ledger, &rewrite)?;
        self.pending.flush().await?;
        // Keys first: after a crash, every payload that is found stored goes on the ledger.
        try_join_all(keys).await?;
        // Concurrently, so that they share syncs.
        join_all(payloads).await.into_iter().collect()
    }

    pub fn pending(&self, ledger: LedgerId) -> Result<Option<Rewrite>, StoreError> {
        self.pending.read(ledger)
    }

    pub async fn end(&self, ledger: LedgerId, unused: Vec<Commitment>) -> Result<(), StoreError> {
        if !unused.is_empty() {
            let storage = &self.delivery.storage;
            let unused: Vec<_> =
                unused.into_iter().map(|commitment| Removal { sender: storage.org.clone(), commitment }).collect();
            storage.settle().await?;
            storage.dispose(&unused, &[], Disposal::Destroy).await?;
        }
        self.pending.remove(ledger)
    }

    pub async fn unnamed(&self, batch: &BatchEntry, listed: Commitment) -> Result<Option<Bytes>, StoreError> {
        let storage = &self.delivery.storage;
        let Some(payload) = storage.outbox.verified_store.read(vec![listed]).await.pop().transpose()?.flatten() else {
            return Ok(None);
        };
        if batch.send.sealing().is_none() {
            return Ok(Some(payload.to_bytes()));
        }
        let slot = Slot::new(&storage.org, listed);
        let Some(key) = storage.keyring.read(vec![slot]).await.pop().transpose()?.flatten() else { return Ok(None) };
        cipher::open(key, payload.parts().to_vec()).await.map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    pub async fn replacements(
        &self,
        permits: &[ReadPermit],
        deadline: Instant,
    ) -> Vec<Result<Option<Replacement>, DeliverError>> {
        let batches: Vec<_> = permits.iter().map(|permit| self.delivery.batch_ref(permit)).collect();
        let former = self.delivery.former_payloads(&batches, |_| true).await;
        let (outdated, copies): (Vec<_>, Vec<_>) = permits
            .iter()
            .zip(&former)
            .filter_map(|(permit, former)| Some((permit.clone(), Ok(former.clone().ok()??))))
            .unzip();
        let locate = |permit: &ReadPermit| self.delivery.batch_ref(permit);
        let current = self.delivery.current_payloads(outdated.iter().map(locate).collect(), deadline).await;
        let current = self.delivery.unseal(&outdated, current, locate, deadline).await;
        let mut pairs = self.delivery.unseal(&outdated, copies, locate, deadline).await.into_iter().zip(current);
        let mut next_pair = || {
            let (former, current) = pairs.next().ok_or(DeliverError::ShuttingDown)?;
            Ok(Replacement { former: former?, current: current? })
        };
        former.into_iter().map(|former| former?.map(|_| next_pair()).transpose()).collect()
    }
}
