//! The keyring stores the data keys of all sealed payloads that a node has sent or received.
//!
//! The keys are encrypted under the node's sealing secret.

use super::cipher::DataKey;
use super::messages::Recipient;
use super::secret::Secret;
use crate::cache::{Cache, bounded};
use crate::model::NodeLedgers;
use crate::store::{Disposal, Label, Reading, Record, Store, StoreError};
use metrics::counter;
use parking_lot::Mutex;
use quick_cache::UnitWeighter;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use waybill_identity::Identity;
use waybill_types::digest::Hasher;
use waybill_types::entry::SystemChange;
use waybill_types::{Codec, Commitment, LedgerEntry, LedgerId, NodeId, OrgId};

/// Keys in the cache: about 2 MB.
const CACHED_MAX: usize = 28_000;
const REPUBLISH_AFTER: Duration = Duration::from_secs(3);

/// The lookup key for a payload's data key. It includes the sender, because a partner can put another sender's
/// commitment in a batch of its own, and must not be able to read or delete the key that way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Slot(pub(super) Commitment);

impl Slot {
    pub fn new(sender: &OrgId, payload: Commitment) -> Self {
        let mut hasher = Hasher::new(b"waybill-key-slot-v1");
        hasher.update(&payload.0.0);
        hasher.update(&sender.to_bytes());
        Slot(Commitment(hasher.finish()))
    }

    /// Returns the key under which the store keeps this slot's data key.
    pub fn key(self) -> Commitment {
        self.0
    }

    pub fn from_key(key: Commitment) -> Self {
        Slot(key)
    }
}

#[derive(Debug)]
pub(crate) struct Keyring {
    node: NodeId,
    /// An error here affects only sealed topics.
    secret: Result<Secret, String>,
    store: Arc<dyn Store>,
    ledgers: Arc<dyn NodeLedgers>,
    /// Recently stored keys.
    cache: Cache<Slot, DataKey>,
    published_at: Mutex<Option<Instant>>,
    unreadable: Once,
}

impl Keyring {
    pub fn new(identity: &Identity, store: Arc<dyn Store>, ledgers: Arc<dyn NodeLedgers>) -> Self {
        let secret = identity.dir().map_or_else(Secret::ephemeral, Secret::load);
        if let Err(error) = &secret {
            tracing::warn!(%error, "this node cannot use sealed topics until it is restarted with a sealing secret");
        }
        let cache = bounded(CACHED_MAX, UnitWeighter);
        let published_at = Mutex::default();
        Keyring { node: identity.node, secret, store, ledgers, cache, published_at, unreadable: Once::new() }
    }

    /// Resolves when the key is durable.
    pub async fn keep(&self, slot: Slot, key: DataKey, label: Option<Label>) -> Result<(), StoreError> {
        let record = self.secret()?.protect(slot, key);
        let record =
            record.ok_or_else(|| StoreError::Unavailable("the system's random number generator failed".into()))?;
        self.store.keep(Record { label, ..record }).await?;
        self.cache.lock().insert(slot, key);
        counter!("waybill_connector_kept_keys_total").increment(1);
        Ok(())
    }

    /// Reads the keys in these slots. A key that cannot be decrypted counts as missing, so that it is fetched again.
    pub async fn read(&self, slots: Vec<Slot>) -> Vec<Result<Option<DataKey>, StoreError>> {
        let cached = |slot: &Slot| self.cache.lock().get(slot).copied();
        let mut keys: Vec<_> = slots.iter().map(cached).map(Ok).collect();
        let missing: Vec<usize> = (0..keys.len()).filter(|at| keys[*at] == Ok(None)).collect();
        if !missing.is_empty() {
            let readings = self.store.read(missing.iter().map(|at| slots[*at].0).collect()).await;
            for (at, reading) in missing.into_iter().zip(readings) {
                keys[at] = self.recover(slots[at], reading);
            }
        }
        keys
    }

    fn recover(&self, slot: Slot, reading: Reading) -> Result<Option<DataKey>, StoreError> {
        let secret = self.secret()?;
        let key = match reading {
            Ok(None) => return Ok(None),
            Ok(Some(kept)) => secret.recover(slot, &kept),
            Err(StoreError::Corrupt(_)) => None,
            Err(error) => return Err(error),
        };
        if key.is_none() {
            counter!("waybill_connector_unreadable_keys_total").increment(1);
            self.unreadable
                .call_once(|| tracing::error!("data keys are damaged, or were stored under another sealing.key"));
        }
        Ok(key)
    }

    pub async fn remove(&self, slots: Vec<Slot>, disposal: Disposal) -> Result<(), StoreError> {
        let removed = disposal.apply(&*self.store, slots.iter().map(|slot| slot.0).collect()).await?;
        slots.iter().for_each(|slot| _ = self.cache.lock().remove(slot));
        counter!("waybill_connector_removed_keys_total").increment(removed.payloads);
        Ok(())
    }

    /// Our key pair, unless the secret is unreadable.
    pub fn recipient(&self) -> Option<&Recipient> {
        Some(self.secret().ok()?.recipient())
    }

    /// Returns our key pair once its public key is on the system ledger. Until then it returns `None`, and submits the
    /// public key at intervals.
    pub async fn published(&self) -> Option<&Recipient> {
        let recipient = self.recipient()?;
        if self.ledgers.sealing_key(self.node) == Some(recipient.public) {
            return Some(recipient);
        }
        {
            let mut published_at = self.published_at.lock();
            if published_at.is_some_and(|at| at.elapsed() < REPUBLISH_AFTER) {
                return None;
            }
            *published_at = Some(Instant::now());
        }
        tracing::info!("publishing this node's key for sealed topics");
        let publish = LedgerEntry::System(SystemChange::PublishSealingKey(recipient.public));
        // If the ledger's queue stays full, a later call tries again.
        let _ = timeout(REPUBLISH_AFTER, self.ledgers.report(vec![(LedgerId::SYSTEM, publish)])).await;
        None
    }

    pub fn store(&self) -> &dyn Store {
        &*self.store
    }

    fn secret(&self) -> Result<&Secret, StoreError> {
        self.secret.as_ref().map_err(|error| StoreError::Unavailable(error.clone()))
    }
}
