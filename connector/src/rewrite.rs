//! Stores the payloads of rewritten batches. The caller decides which records to drop, and whether a partner's rewrite
//! is valid.
//!
//! A new payload is noted before it is stored, and the note stays until the ledger has decided. So a crash in between
//! leaves no untracked copy of any record.

use crate::connector::Connector;
use crate::deliver::DeliverError;
use crate::outbox::KeepError;
use crate::payload::Verified;
use crate::retention::Removal;
use crate::sealing::{Slot, cipher};
use crate::store::{Removed, StoreError};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::contract::Grant;
use waybill_ledger::partition::Entry;
use waybill_types::transaction::{Rewrite, Rewritten};
use waybill_types::{Codec, Commitment, Height, LedgerId, OrgId};

/// Our copy of a partner's batch, and the payload that is to replace it.
#[derive(Debug)]
pub struct Replacement {
    /// The copy.
    pub former: Verified,
    /// The payload that the ledger names now.
    pub current: Verified,
}

impl Connector {
    /// Whether our organisation has sent this batch, and this connector serves it.
    pub fn holds(&self, entry: &Entry) -> bool {
        let delivery = &self.delivery;
        entry.sender == delivery.org
            && delivery.puller.directory.holder(entry.send.connector, &entry.sender) == delivery.node
    }

    /// Whether a sender's payload is durable in the outbox or the inbox.
    pub async fn has(&self, sender: &OrgId, payload: Commitment) -> Result<bool, StoreError> {
        Ok(self.inbox().has(sender, payload).await?
            || *sender == self.delivery.org && self.outbox().has(payload).await?)
    }

    /// Stores new payloads for batches of one ledger, as its [pending rewrite](Self::pending_rewrite). There must be no other.
    pub async fn begin_rewrite(
        &self,
        ledger: LedgerId,
        erased_through: Height,
        batches: Vec<(Arc<Entry>, Vec<Bytes>)>,
    ) -> Result<(), KeepError> {
        let (mut rewrite, mut payloads) = (Rewrite { erased_through, batches: Vec::new() }, Vec::new());
        let mut keys = Vec::new();
        for (entry, parts) in batches {
            // Under a new key, so that the old one can be destroyed with the removed records.
            let (key, parts) = match entry.send.sealing() {
                Some(_) => cipher::seal(parts).await.map(|(key, sealed)| (Some(key), vec![sealed]))?,
                None => (None, parts),
            };
            let (payload, stored) = self.outbox().commit(parts).await?;
            keys.extend(key.map(|key| (Slot::new(&entry.sender, stored.commitment()), key)));
            payloads.push(payload);
            rewrite.batches.push(Rewritten {
                first: entry.base_offset,
                last: entry.last_offset(),
                before: entry.send.commitment,
                after: stored.commitment(),
                size_bytes: stored.size_bytes(),
            });
        }
        self.progress.rewriting.write(ledger, &rewrite)?;
        self.progress.rewriting.flush().await?;
        // Keys first: after a crash, every payload that is found stored goes on the ledger.
        try_join_all(keys.into_iter().map(|(slot, key)| self.delivery.keyring.keep(slot, key))).await?;
        // Concurrently, so that they share syncs.
        join_all(payloads.into_iter().map(|payload| self.outbox().keep_committed(payload))).await.into_iter().collect()
    }

    /// The rewrite that was begun and not ended. After a failure not all of its payloads are [stored](Self::has).
    pub fn pending_rewrite(&self, ledger: LedgerId) -> Result<Option<Rewrite>, StoreError> {
        self.progress.rewriting.read(ledger)
    }

    /// Ends the pending rewrite, and destroys those of its payloads that the ledger does not use.
    pub async fn end_rewrite(&self, ledger: LedgerId, unused: Vec<Commitment>) -> Result<(), StoreError> {
        if !unused.is_empty() {
            let slots = unused.iter().map(|payload| Slot::new(&self.delivery.org, *payload)).collect();
            self.delivery.keyring.destroy(slots).await?;
            self.outbox().destroy(unused).await?;
        }
        self.progress.rewriting.remove(ledger)
    }

    /// For each rewritten batch of which the inbox has an earlier copy: that copy, and the current payload, which is pulled.
    pub async fn replacements(
        &self,
        grants: &[Grant],
        deadline: Instant,
    ) -> Vec<Result<Option<Replacement>, DeliverError>> {
        let batches: Vec<_> = grants.iter().map(|grant| self.delivery.consignment(grant)).collect();
        let former = self.delivery.former_payloads(&batches, |_| true).await;
        let (outdated, copies): (Vec<_>, Vec<_>) = grants
            .iter()
            .zip(&former)
            .filter_map(|(grant, former)| Some((grant.clone(), Ok(former.clone().ok()??))))
            .unzip();
        let consign = |grant: &Grant| self.delivery.consignment(grant);
        let current = self.delivery.current_payloads(outdated.iter().map(consign).collect(), deadline).await;
        let current = self.delivery.unseal(&outdated, current, consign, deadline).await;
        let mut pairs = self.delivery.unseal(&outdated, copies, consign, deadline).await.into_iter().zip(current);
        let mut next_pair = || {
            let (former, current) = pairs.next().ok_or(DeliverError::ShuttingDown)?;
            Ok(Replacement { former: former?, current: current? })
        };
        former.into_iter().map(|former| former?.map(|_| next_pair()).transpose()).collect()
    }

    /// Removes all payloads of these batches but the current ones.
    pub async fn remove_former(&self, batches: &[Arc<Entry>]) -> Result<Removed, StoreError> {
        self.delivery.remove(batches.iter().flat_map(|entry| Removal::former_of(entry)).collect()).await
    }

    /// What was last [noted](Self::note_cleaned) for a ledger.
    pub fn cleaned<T: Codec>(&self, ledger: LedgerId) -> Result<Option<T>, StoreError> {
        self.progress.cleaned.read(ledger)
    }

    /// Notes how far a ledger's payloads are cleaned. The note may be lost.
    pub fn note_cleaned(&self, ledger: LedgerId, progress: &impl Codec) -> Result<(), StoreError> {
        self.progress.cleaned.write(ledger, progress)
    }
}
