//! The inbox holds the payloads of other organisations that this connector has pulled and verified.
//!
//! Commitments are public, so a sender can put another sender's commitment in a batch of its own. Copies are therefore
//! keyed by sender and commitment, and such a batch can neither read nor delete the other sender's copy. Release 0.1
//! keyed copies by commitment alone.

use crate::model::{BatchRef, Verified};
use crate::store::{Label, Store, StoreError};
use crate::verified_store::{Expected, PayloadCache, VerifiedStore};
use std::sync::Arc;
use waybill_ledger::findings::Findings;
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Commitment, NodeId, OrgId};

/// A marker that is embedded in every inbox key. Anyone can compute such a key and announce it as a commitment, and the
/// marker keeps it from being taken for a key of release 0.1.
const MARK: &[u8] = b"filed";
/// The marker's position in a key. It lies within the first 16 bytes, by which the disk store tells keys apart.
const MARK_AT: std::ops::Range<usize> = 11..16;

/// Stores received payloads.
#[derive(Debug)]
pub struct Inbox {
    pub(crate) verified_store: VerifiedStore,
    /// Payloads that did not fit into their sender's budget, kept for the retry of a fetch that has missed its
    /// deadline. They are not in the store's cache, which holds only durable payloads.
    pub(crate) unstored: PayloadCache,
}

/// Identifies a copy to look up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lookup<'a> {
    pub sender: &'a OrgId,
    pub commitment: Commitment,
    /// Whether release 0.1 may have stored it.
    pub is_old: bool,
}

impl Inbox {
    /// An inbox on a store.
    pub fn new(store: Arc<dyn Store>, cache_bytes_limit: usize) -> Self {
        Inbox {
            verified_store: VerifiedStore::new("inbox", store, cache_bytes_limit),
            unstored: PayloadCache::new(cache_bytes_limit),
        }
    }

    /// Reports damaged payloads as findings about `node`.
    pub(crate) fn reporting_to(mut self, findings: Findings, node: NodeId) -> Self {
        self.verified_store.findings = Some((findings, node));
        self
    }

    /// Resolves when the payload is durable; only then may it be acknowledged on the ledger.
    pub async fn keep(&self, sender: &OrgId, verified: &Verified, label: Option<Label>) -> Result<(), StoreError> {
        self.verified_store.keep_under(key(sender, verified.commitment()), verified.clone(), label).await
    }

    /// Reads a permitted batch, if it is stored under its sender and intact. A damaged one counts as absent, and is
    /// pulled again.
    pub async fn read(&self, permit: &ReadPermit) -> Result<Option<Verified>, StoreError> {
        let lookup =
            Lookup { sender: &permit.entry().sender, commitment: permit.entry().send.commitment, is_old: false };
        self.read_all(vec![lookup]).await.pop().unwrap_or(Ok(None))
    }

    /// See [`VerifiedStore::at_hand`].
    pub(crate) async fn at_hand(&self, sender: &OrgId, commitment: Commitment) -> Option<Verified> {
        self.verified_store.at_hand(&key(sender, commitment)).await
    }

    /// Reads several copies at once, in the order asked for. A damaged copy counts as absent.
    pub(crate) async fn read_all(&self, wanted: Vec<Lookup<'_>>) -> Vec<Result<Option<Verified>, StoreError>> {
        let filed = wanted.iter().map(|copy| (key(copy.sender, copy.commitment), copy.commitment)).collect();
        let mut payloads = self.verified_store.read_under(filed).await;
        let absent = wanted.iter().enumerate().filter(|(at, copy)| copy.is_old && matches!(payloads[*at], Ok(None)));
        let (old, commitments): (Vec<_>, Vec<_>) =
            absent.filter_map(|(at, copy)| Some((at, old_key(copy.commitment)?))).unzip();
        for (at, payload) in old.into_iter().zip(self.verified_store.read(commitments).await) {
            payloads[at] = payload;
        }
        for payload in &mut payloads {
            if matches!(payload, Err(StoreError::Corrupt(_))) {
                *payload = Ok(None);
            }
        }
        payloads
    }
}

/// Describes the inbox's copy of a batch's current payload.
pub(crate) fn expected(batch: &BatchRef) -> Expected {
    Expected::under(key(&batch.sender, batch.commitment), batch)
}

/// The keys under which a copy may be stored. `is_old` if release 0.1 may have stored it.
pub(crate) fn keys(sender: &OrgId, commitment: Commitment, is_old: bool) -> impl Iterator<Item = Commitment> + use<> {
    [key(sender, commitment)].into_iter().chain(old_key(commitment).filter(|_| is_old))
}

pub(crate) fn key(sender: &OrgId, commitment: Commitment) -> Commitment {
    let mut key = Hasher::digest(b"waybill-inbox-key-v1", &(commitment, sender.clone()).to_bytes());
    key.0[MARK_AT].copy_from_slice(MARK);
    Commitment(key)
}

/// The key under which release 0.1 would have stored a copy.
fn old_key(commitment: Commitment) -> Option<Commitment> {
    (commitment.0.0[MARK_AT] != *MARK).then_some(commitment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Payload;
    use crate::store::Disposal;
    use crate::store::memory::MemoryStore;
    use waybill_types::Salt;

    #[tokio::test]
    async fn a_copy_is_found_and_removed_only_for_its_sender_and_one_of_the_first_release_only_for_an_old_batch() {
        let inbox = Inbox::new(Arc::new(MemoryStore::default()), 1 << 20);
        let payload = Payload::hash_here(vec!["a batch".into()], Salt([1; 32])).into_own();
        let commitment = payload.commitment();
        let [acme, liar] = ["acme", "liar"].map(|name| OrgId::new(name).unwrap());
        let finds = async |sender: &OrgId, is_old| {
            matches!(inbox.read_all(vec![Lookup { sender, commitment, is_old }]).await[..], [Ok(Some(_))])
        };
        let destroy = async |sender: &OrgId| {
            inbox
                .verified_store
                .remove(keys(sender, commitment, true).collect(), Disposal::Destroy)
                .await
                .unwrap()
                .payloads
        };

        inbox.keep(&acme, &payload, None).await.unwrap();
        assert_eq!([finds(&acme, false).await, finds(&liar, true).await], [true, false]);
        let disguised = Lookup { sender: &liar, commitment: key(&acme, commitment), is_old: true };
        assert!(matches!(inbox.read_all(vec![disguised]).await[..], [Ok(None)]));
        inbox
            .verified_store
            .remove(keys(&liar, disguised.commitment, true).collect(), Disposal::Destroy)
            .await
            .unwrap();
        assert_eq!([destroy(&liar).await, destroy(&acme).await], [0, 1]);

        inbox.verified_store.keep(payload, None).await.unwrap();
        assert_eq!([finds(&acme, true).await, finds(&liar, false).await], [true, false]);
        assert_eq!(destroy(&acme).await, 1);
    }
}
