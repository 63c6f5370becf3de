//! The one gate for signatures that claim possession.
//!
//! A [`Possession`] shows that a partner's payload has been durable in the inbox. Only this module can make one, and
//! neither a `Receive` nor a `ReceiveAgain` can be made without. A gateway signs that it has checked a file only once
//! the `Receive` of each piece is on the ledger, so that rests on this gate too.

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
    /// The one exception, for a payload that finds no room: with `key-on-receipt`, a consumer gets no key without a
    /// signature.
    pub fn waived(batch: &BatchRef, payload: &Verified) -> Option<Self> {
        (batch.sealing == Some(Sealing::KeyOnReceipt)).then(|| Self::of(payload))
    }

    /// Which payload it is.
    pub fn commitment(&self) -> Commitment {
        self.commitment
    }

    /// The salt of its commitment. It must never be stored apart from the payload: with it, erased content could be
    /// guessed.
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
    /// Stores a pulled payload. The ledger must have wanted it when `write` began: a destruction waits for that to end.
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
