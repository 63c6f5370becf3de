//! This module stores the payloads of rewritten batches.
//!
//! The caller decides which records to drop, and whether a partner's rewrite is valid. Our rewrites pass through the
//! [intake](crate::intake) like new batches. On each node the copy's label names the [proposal](crate::proposals), so a
//! copy that the ledger never uses is found and destroyed, whichever node has crashed.

use crate::deliver::Delivery;
use crate::intake::{Intake, Takers};
use crate::model::{BatchRef, DeliverError, Fate, KeepError, Removal, Verified, Write};
use crate::proposals::Proposal;
use crate::sealing::cipher::DataKey;
use crate::sealing::{Slot, cipher};
use crate::store::{Disposal, StoreError};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::entry::{Rewrite, Rewritten};
use waybill_types::{Commitment, Height, LedgerId};

/// New payloads for batches of one ledger.
#[derive(Debug)]
pub struct NewPayloads {
    /// The height of the newest erasure whose records have been removed from these payloads.
    pub erased_through: Height,
    /// The batches in ascending order, each with the parts of its new payload.
    pub batches: Vec<(Arc<BatchEntry>, Vec<Bytes>)>,
    /// Whether the network's rules [allow copies](waybill_types::Rules::copy_rewrites). Otherwise the payloads are
    /// stored on this node alone, under the label that earlier releases expect.
    pub are_copied: bool,
}

/// Our copy of a partner's batch, and the payload that is to replace it.
#[derive(Debug)]
pub struct Replacement {
    /// Our copy, from before the rewrite.
    pub former: Verified,
    /// The payload that the ledger names now.
    pub current: Verified,
}

/// The rewrites of our own batches, and the replacement of partners' rewritten ones.
#[derive(Debug)]
pub(super) struct Rewrites {
    delivery: Arc<Delivery>,
    intake: Arc<Intake>,
    /// For each ledger, the rewrite that is being submitted. It is submitted until it has an outcome, so that a
    /// partition without a quorum does not fill the stores with further attempts.
    pending: Mutex<HashMap<LedgerId, PendingRewrite>>,
}

#[derive(Debug)]
struct PendingRewrite {
    proposal: Proposal,
    /// The batches whose new payloads are on enough nodes.
    rewrite: Rewrite,
    /// The other new payloads. They are never submitted, but some nodes may have stored them.
    failed: Vec<Commitment>,
}

impl Rewrites {
    pub fn new(delivery: Arc<Delivery>, intake: Arc<Intake>) -> Self {
        Rewrites { delivery, intake, pending: Mutex::default() }
    }

    pub async fn begin(&self, proposal: Proposal, new: NewPayloads) -> Result<(), KeepError> {
        let takers = new.are_copied.then(|| self.intake.takers_of_rewrite()).transpose()?;
        let storage = &self.delivery.storage;
        let mut batches = Vec::new();
        let mut keeping = Vec::new();
        for (entry, parts) in new.batches {
            let batch = BatchRef::from(&*entry);
            // The whole batch may have been erased since it was read.
            let (write, Fate::Kept) = storage.begin_write(&batch, batch.commitment) else { continue };
            // Seal under a new key, so that the old key can be destroyed together with the removed records.
            let (payload, key, stored) = storage.outbox.commit(parts, batch.sealing.is_some()).await?;
            batches.push(Rewritten {
                first: entry.base_offset,
                last: entry.last_offset(),
                before: entry.send.commitment,
                after: stored.commitment(),
                size_bytes: stored.size_bytes(),
            });
            keeping.push(self.keep(&proposal, takers.as_ref(), batch, payload, key, write));
        }
        // Store the payloads concurrently, so that they share syncs and requests.
        let outcomes = join_all(keeping).await;
        let mut rewrite = Rewrite { erased_through: new.erased_through, batches: Vec::new() };
        let mut failed = Vec::new();
        for (batch, outcome) in batches.into_iter().zip(&outcomes) {
            match outcome {
                Ok(()) => rewrite.batches.push(batch),
                Err(_) => failed.push(batch.after),
            }
        }
        let earlier = self.pending.lock().insert(proposal.ledger(), PendingRewrite { proposal, rewrite, failed });
        debug_assert!(earlier.is_none(), "a ledger has one pending rewrite at a time");
        outcomes.into_iter().collect()
    }

    async fn keep(
        &self,
        proposal: &Proposal,
        takers: Option<&Takers>,
        batch: BatchRef,
        payload: Verified,
        key: Option<DataKey>,
        _write: Write,
    ) -> Result<(), KeepError> {
        if let Some(takers) = takers {
            let label = proposal.label_from(self.delivery.node, batch.first);
            return self.intake.keep_on(takers, payload, key, label).await;
        }
        let storage = &self.delivery.storage;
        if let Some(key) = key {
            storage.keyring.keep(Slot::new(&storage.org, payload.commitment()), key, Some(batch.label())).await?;
        }
        storage.outbox.keep(payload, Some(batch.label())).await
    }

    pub fn pending(&self, ledger: LedgerId) -> Option<Rewrite> {
        self.pending.lock().get(&ledger).map(|pending| pending.rewrite.clone())
    }

    /// Ends the pending rewrite, and destroys its failed and `unused` payloads here. Our other nodes destroy their
    /// copies when they learn that the proposal is decided.
    pub async fn end(&self, ledger: LedgerId, mut unused: Vec<Commitment>) -> Result<(), StoreError> {
        unused.extend(self.pending.lock().get(&ledger).iter().flat_map(|pending| &pending.failed));
        let storage = &self.delivery.storage;
        let unused: Vec<_> =
            unused.into_iter().map(|commitment| Removal { sender: storage.org.clone(), commitment }).collect();
        if !unused.is_empty() {
            storage.settle().await?;
            storage.dispose(&unused, &[], Disposal::Destroy).await?;
        }
        let ended = self.pending.lock().remove(&ledger);
        if let Some(ended) = ended {
            ended.proposal.executed(unused.is_empty());
        }
        Ok(())
    }

    pub fn forget(&self, deleted: LedgerId) {
        self.pending.lock().remove(&deleted);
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
