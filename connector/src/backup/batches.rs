//! This module exports payloads with their keys for a backup, and imports them into a successor's stores.

use crate::deliver::Delivery;
use crate::inbox;
use crate::leftovers::Leftovers;
use crate::model::{BatchRef, Label, Origin, OutboxError, StoreError};
use crate::sealing::cipher::DataKey;
use crate::sealing::{Secret, Slot, cipher};
use crate::store::{Presence, Record, Store};
use bytes::Bytes;
use std::sync::Arc;
use waybill_identity::Identity;
use waybill_ledger::partition::BatchEntry;
use waybill_types::content::Opening;
use waybill_types::{Commitment, LedgerId, Offset, OrgId, Salt, codec_struct};

/// A batch with everything that is needed to serve it. Its data key is in the clear, so it must be written out only
/// through a [`RootLock`](super::RootLock).
#[derive(Clone, derive_more::Debug)]
#[debug("Exported({first}..={last})")]
pub struct Exported {
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of the batch's last record.
    pub last: Offset,
    /// The commitment of this payload. A rewritten batch has had several payloads.
    pub commitment: Commitment,
    salt: Salt,
    payload: Bytes,
    key: Option<DataKey>,
}
codec_struct!(Exported { first, last, commitment, salt, payload, key });

impl Exported {
    /// The payload's size.
    pub fn size_bytes(&self) -> usize {
        self.payload.len()
    }

    /// Returns the batch's content in the form that a receipt shows. Returns `None` if the batch is sealed and its key
    /// does not open it.
    pub async fn opening(self) -> Option<Opening> {
        let batch = match self.key {
            Some(key) => cipher::open(key, vec![self.payload]).await.ok()??,
            None => self.payload,
        };
        Some(Opening { salt: self.salt, key: self.key.map(|key| key.bytes), batch })
    }
}

/// See [`Connector::export`](crate::Connector::export).
pub(crate) async fn export(
    delivery: &Delivery,
    wanted: &[(Arc<BatchEntry>, Commitment)],
) -> Result<Vec<Option<Exported>>, StoreError> {
    let wanted: Vec<_> = wanted.iter().map(|(entry, payload)| (BatchRef::from(&**entry), *payload)).collect();
    let payloads = delivery.read_here(wanted.iter().map(|(batch, payload)| (batch, *payload)).collect()).await;
    let sealed = wanted.iter().filter(|(batch, _)| batch.sealing.is_some());
    let slots = sealed.map(|(batch, payload)| Slot::new(&batch.sender, *payload)).collect();
    let mut keys = delivery.storage.keyring.read(slots).await.into_iter();
    let mut exported = Vec::with_capacity(wanted.len());
    for ((BatchRef { first, last, sealing, .. }, commitment), payload) in wanted.into_iter().zip(payloads) {
        let key = sealing.and_then(|_| keys.next()).transpose()?.flatten();
        exported.push(match payload {
            Err(OutboxError::StoreUnavailable(error)) => return Err(error),
            // Hash the payload again if only a checksum has covered it, because the scrub cannot repair a backup.
            Ok(payload) if key.is_some() == sealing.is_some() && payload.is_intact().await => {
                Some(Exported { first, last, commitment, salt: payload.salt(), payload: payload.to_bytes(), key })
            }
            _ => None,
        });
    }
    Ok(exported)
}

/// Fills the stores of a node whose connector has not started yet.
#[derive(Debug)]
pub struct Importer {
    org: OrgId,
    outbox: Arc<dyn Store>,
    inbox: Arc<dyn Store>,
    keys: Arc<dyn Store>,
    secret: Secret,
}

impl Importer {
    pub(crate) fn new(
        identity: &Identity,
        outbox: Arc<dyn Store>,
        inbox: Arc<dyn Store>,
        keys: Arc<dyn Store>,
    ) -> Result<Self, String> {
        let secret = Secret::load(identity.dir().ok_or("the node has no key directory")?)?;
        Ok(Importer { org: identity.org.clone(), outbox, inbox, keys, secret })
    }

    /// See [`Connector::leftovers`](crate::Connector::leftovers).
    pub fn leftovers(&self) -> Option<Leftovers> {
        Leftovers::new(&self.org, &self.outbox, &self.inbox)
    }

    /// Stores a batch of `sender`, and resolves when it is durable. Its data key is stored encrypted under this node's
    /// own secret.
    pub async fn keep(&self, ledger: LedgerId, sender: &OrgId, batch: Exported) -> Result<(), StoreError> {
        let Exported { first, last, commitment, salt, payload, key } = batch;
        let label = Some(Label { ledger, origin: Origin::Ordered { first, last } });
        let (store, filed) = self.place(sender, commitment);
        store.suspect(filed).await?;
        // Store the key first. A restore that resumes after an interruption then knows that every stored payload has
        // its key.
        if let Some(key) = key {
            let record = self.secret.protect(Slot::new(sender, commitment), key);
            let failed = || StoreError::Unavailable("the system's random number generator failed".into());
            self.keys.keep(Record { label, ..record.ok_or_else(failed)? }).await?;
        }
        store.keep(Record { commitment: filed, parts: vec![payload], salt, label }).await
    }

    /// Returns, for each batch, whether the stores have it undamaged and with its key. Each batch is paired with its
    /// sender. Only one store is read, so either all the batches must be ours, or all must be partners'.
    pub async fn has_intact(&self, batches: &[(OrgId, Exported)]) -> Result<Vec<bool>, StoreError> {
        let unless_damaged = |reading| match reading {
            Err(StoreError::Corrupt(_)) => Ok(None),
            other => other,
        };
        let (stores, filed): (Vec<_>, Vec<_>) =
            batches.iter().map(|(sender, batch)| self.place(sender, batch.commitment)).unzip();
        let Some(store) = stores.first() else { return Ok(Vec::new()) };
        let mut intact = Vec::new();
        for ((sender, batch), reading) in batches.iter().zip(store.read(filed).await) {
            let mut is_intact =
                unless_damaged(reading)?.is_some_and(|kept| kept.salt == batch.salt && kept.batch == batch.payload);
            if is_intact && batch.key.is_some() {
                let slot = Slot::new(sender, batch.commitment);
                let kept = self.keys.read(vec![slot.key()]).await.pop().map_or(Ok(None), unless_damaged)?;
                is_intact = kept.is_some_and(|kept| self.secret.recover(slot, &kept).is_some());
            }
            intact.push(is_intact);
        }
        Ok(intact)
    }

    /// Returns, for each payload, whether the stores have it, together with its key if the batch is sealed. A bucket or
    /// a database may have payloads whose keys were lost with the disk.
    pub async fn has(&self, payloads: &[(&BatchEntry, Commitment)]) -> Result<Vec<bool>, StoreError> {
        let find = async |store: &dyn Store, key: fn(&OrgId, Commitment) -> Commitment| {
            let keys = payloads.iter().map(|(batch, payload)| key(&batch.sender, *payload)).collect();
            Ok::<_, StoreError>(Vec::from_iter(store.find(keys).await?.into_iter().map(|it| it != Presence::Absent)))
        };
        let sent = find(&*self.outbox, |_, payload| payload).await?;
        let received = find(&*self.inbox, inbox::key).await?;
        let keys = find(&*self.keys, |sender, payload| Slot::new(sender, payload).key()).await?;
        let has = |(place, (batch, _)): (usize, &(&BatchEntry, Commitment))| {
            let stored = if batch.sender == self.org { &sent } else { &received };
            stored[place] && (batch.send.sealing().is_none() || keys[place])
        };
        Ok(payloads.iter().enumerate().map(has).collect())
    }

    /// Returns the store that a payload of `sender` belongs in, and the payload's key in that store.
    fn place(&self, sender: &OrgId, payload: Commitment) -> (&dyn Store, Commitment) {
        if *sender == self.org { (&*self.outbox, payload) } else { (&*self.inbox, inbox::key(sender, payload)) }
    }
}
