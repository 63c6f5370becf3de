//! Outbox, inbox and data keys as one, for changes that concern more than one of them.

use crate::inbox::Inbox;
use crate::model::{KeepError, Removal};
use crate::outbox::{Outbox, Stored};
use crate::sealing::{Keyring, Slot, cipher};
use crate::store::{Disposal, Removed, StoreError};
use bytes::Bytes;
use waybill_types::{Commitment, OrgId};

/// The payloads that a node has, and their keys.
#[derive(Debug)]
pub(crate) struct Storage {
    pub org: OrgId,
    pub outbox: Outbox,
    pub inbox: Inbox,
    pub keyring: Keyring,
}

impl Storage {
    /// Seals the canonical batch that `parts` make up. Resolves when both the ciphertext and its key are durable.
    pub async fn keep_sealed(&self, parts: Vec<Bytes>) -> Result<Stored, KeepError> {
        let Storage { outbox, keyring, org, .. } = self;
        let (key, sealed) = cipher::seal(parts).await?;
        let (payload, stored) = outbox.commit(vec![sealed]).await?;
        let slot = Slot::new(org, stored.commitment());
        // Producers keep retrying while one store is unavailable, and that must not fill the other. Report the first
        // error.
        match tokio::join!(outbox.keep_committed(payload), keyring.keep(slot, key)) {
            (Ok(()), Ok(())) => Ok(stored),
            (Err(error), _) => {
                let _ = keyring.remove(vec![slot], Disposal::Remove).await;
                Err(error)
            }
            (Ok(()), Err(error)) => {
                let _ = outbox.remove(vec![stored.commitment()], Disposal::Remove).await;
                Err(error.into())
            }
        }
    }

    /// Whether a sender's payload is durable in the outbox or the inbox.
    pub async fn has(&self, sender: &OrgId, payload: Commitment) -> Result<bool, StoreError> {
        Ok(self.inbox.has(sender, payload).await? || *sender == self.org && self.outbox.has(payload).await?)
    }

    /// Removes payloads of ours that no ledger has from the outbox, and their keys.
    pub async fn discard(&self, payloads: Vec<Commitment>, disposal: Disposal) -> Result<Removed, StoreError> {
        self.keyring.remove(payloads.iter().map(|payload| Slot::new(&self.org, *payload)).collect(), disposal).await?;
        self.outbox.remove(payloads, disposal).await
    }

    /// Removes payloads from outbox and inbox, and their keys.
    pub async fn remove(&self, payloads: Vec<Removal>, disposal: Disposal) -> Result<Removed, StoreError> {
        let slots = payloads.iter().map(|gone| Slot::new(&gone.sender, gone.commitment)).collect();
        self.keyring.remove(slots, disposal).await?;
        // A partner can name our commitments in a batch of its own. Deleting that batch must not touch our outbox.
        let ours = payloads.iter().filter(|gone| gone.sender == self.org).map(|gone| gone.commitment).collect();
        Ok(self.outbox.remove(ours, disposal).await? + self.inbox.remove(&payloads, disposal).await?)
    }

    /// Resolves when all that was accepted is durable.
    pub async fn close(&self) {
        self.outbox.close().await;
        self.inbox.close().await;
        self.keyring.close().await;
    }
}
