//! Every signature that claims possession of a payload needs a proof from this module.
//!
//! A [`Possession`] shows that a partner's payload has been durable in the inbox. Only this module can create one, and
//! neither a `Receive` nor a `ReceiveAgain` can be made without one. A gateway signs that it has checked a file only
//! once the `Receive` of each piece is on the ledger, so that signature depends on this proof too.

use crate::inbox::Lookup;
use crate::model::{BatchRef, StoreError, Verified, Write};
use crate::storage::Storage;
use waybill_types::conditions::Sealing;
use waybill_types::{Commitment, OrgId, Salt};

/// The proof that a payload has been durable here. It may have been erased or deleted since.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Possession {
    commitment: Commitment,
    salt: Salt,
}

impl Possession {
    /// Waives the proof for a payload that does not fit into its sender's budget. This is the only exception, and
    /// applies only to `key-on-receipt`, where a consumer would get no key without a signature.
    pub fn waived(batch: &BatchRef, payload: &Verified) -> Option<Self> {
        (batch.sealing == Some(Sealing::KeyOnReceipt)).then(|| Self::of(payload))
    }

    /// Returns the commitment of the stored payload.
    pub fn commitment(&self) -> Commitment {
        self.commitment
    }

    /// Returns the commitment's salt. The salt must never be stored apart from the payload, because it would let
    /// somebody confirm a guess at erased content.
    pub fn salt(&self) -> &Salt {
        &self.salt
    }

    fn of(payload: &Verified) -> Self {
        Possession { commitment: payload.commitment(), salt: payload.salt() }
    }

    #[cfg(test)]
    pub fn assumed(commitment: Commitment, salt: Salt) -> Self {
        Possession { commitment, salt }
    }
}

impl Storage {
    /// Stores a pulled payload. The ledger must still have wanted the payload when `write` began. A later destruction
    /// waits until `write` has ended.
    pub async fn store_pulled(
        &self,
        write: Write,
        batch: &BatchRef,
        payload: &Verified,
    ) -> Result<Possession, StoreError> {
        self.inbox.keep(&batch.sender, payload, Some(batch.label())).await?;
        drop(write);
        Ok(Possession::of(payload))
    }

    /// Reads payloads from the inbox, in the order asked for.
    pub async fn read_stored(
        &self,
        wanted: Vec<Lookup<'_>>,
    ) -> Vec<Result<Option<(Verified, Possession)>, StoreError>> {
        let with_proof = |payload: Verified| {
            let possession = Possession::of(&payload);
            (payload, possession)
        };
        self.inbox.read_all(wanted).await.into_iter().map(|read| Ok(read?.map(with_proof))).collect()
    }

    /// Looks for a payload that was verified earlier, without reading it.
    pub async fn find_stored(
        &self,
        sender: &OrgId,
        commitment: Commitment,
        salt: Salt,
    ) -> Result<Option<Possession>, StoreError> {
        Ok(self.has(sender, commitment).await?.then_some(Possession { commitment, salt }))
    }
}
