//! The outbox holds the payloads that this organisation has sent. A batch is durable here before any ledger can refer
//! to it.

pub use crate::model::OutboxError;

use crate::model::{KeepError, Payload, Verified};
use crate::proposals::Proposal;
use crate::sealing::cipher::{self, DataKey};
use crate::store::{Label, Store, StoreError};
use crate::verified_store::VerifiedStore;
use bytes::Bytes;
use ring::rand::{SecureRandom, SystemRandom};
use std::sync::Arc;
use waybill_ledger::findings::Findings;
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::{Commitment, NodeId, Salt};

/// Proof that a batch is durable in the outbox, which only a connector can create. The metadata of the batch's `Send`
/// is built from it, and that `Send` must not be submitted after this proof is dropped.
#[derive(Debug)]
pub struct Stored {
    commitment: Commitment,
    size_bytes: u32,
    connector: NodeId,
    /// The batch's open proposal. It is `None` in a gateway with a separate connector, because that connector holds the
    /// proposal.
    pub(crate) proposal: Option<Proposal>,
}

impl Stored {
    /// Records that the batch's `Send` has been executed. `is_used` says whether the ledger now names its payload.
    pub fn executed(self, is_used: bool) {
        if let Some(proposal) = self.proposal {
            proposal.executed(is_used);
        }
    }

    /// The salted commitment to the canonical batch.
    pub fn commitment(&self) -> Commitment {
        self.commitment
    }

    /// The canonical batch's size in bytes.
    pub fn size_bytes(&self) -> u32 {
        self.size_bytes
    }

    /// The node whose connector holds the batch.
    pub fn connector(&self) -> NodeId {
        self.connector
    }
}

/// Stores the payloads that this organisation sent.
#[derive(Debug)]
pub struct Outbox {
    pub(crate) verified_store: VerifiedStore,
    node: NodeId,
    batch_bytes_limit: usize,
    random: SystemRandom,
}

impl Outbox {
    /// The outbox of `node` on a store.
    pub fn new(node: NodeId, store: Arc<dyn Store>, cache_bytes_limit: usize, batch_bytes_limit: usize) -> Self {
        let verified_store = VerifiedStore::new("outbox", store, cache_bytes_limit);
        let batch_bytes_limit = batch_bytes_limit.min(u32::MAX as usize);
        Outbox { verified_store, node, batch_bytes_limit, random: SystemRandom::new() }
    }

    /// Reports damaged payloads as findings.
    pub(crate) fn reporting_to(mut self, findings: Findings) -> Self {
        self.verified_store.findings = Some((findings, self.node));
        self
    }

    /// Seals the canonical batch made up of `parts` if `seals` is set, then salts and commits to it. The caller must
    /// make the payload and its key durable before using the returned `Stored`.
    pub(crate) async fn commit(
        &self,
        parts: Vec<Bytes>,
        seals: bool,
    ) -> Result<(Verified, Option<DataKey>, Stored), KeepError> {
        let (key, parts) = match seals {
            true => cipher::seal(parts).await.map(|(key, sealed)| (Some(key), vec![sealed]))?,
            false => (None, parts),
        };
        let size_bytes = self.within_limit(parts.iter().map(Bytes::len).sum())?;
        let mut salt = [0; 32];
        self.random.fill(&mut salt).map_err(|_| KeepError::NoRandomness)?;
        let own = Payload::hash(parts, Salt(salt)).await.into_own();
        let stored = Stored { commitment: own.commitment(), size_bytes, connector: self.node, proposal: None };
        Ok((own, key, stored))
    }

    /// Durably stores a batch. Concurrent calls share their syncs, and its parts are not copied.
    pub(crate) async fn keep(&self, batch: Verified, label: Option<Label>) -> Result<(), KeepError> {
        self.within_limit(batch.size_bytes())?;
        Ok(self.verified_store.keep(batch, label).await?)
    }

    fn within_limit(&self, size_bytes: usize) -> Result<u32, KeepError> {
        if size_bytes == 0 || size_bytes > self.batch_bytes_limit {
            return Err(KeepError::ClientSent { size_bytes, limit: self.batch_bytes_limit });
        }
        Ok(size_bytes as u32)
    }

    /// Reads a permitted batch, verified against the ledger's commitment.
    pub async fn read(&self, permit: &ReadPermit) -> Result<Verified, OutboxError> {
        let commitment = permit.entry().send.commitment;
        self.read_committed(vec![commitment]).await.pop().unwrap_or(Err(OutboxError::Missing { commitment }))
    }

    /// Reads several batches at once, in the order asked for. They must fit into memory together.
    pub(crate) async fn read_committed(&self, commitments: Vec<Commitment>) -> Vec<Result<Verified, OutboxError>> {
        let payloads = self.verified_store.read(commitments.clone()).await;
        commitments.into_iter().zip(payloads).map(|(commitment, payload)| found(commitment, payload)).collect()
    }
}

fn found<T>(commitment: Commitment, read: Result<Option<T>, StoreError>) -> Result<T, OutboxError> {
    match read {
        Ok(read) => read.ok_or(OutboxError::Missing { commitment }),
        Err(StoreError::Corrupt(_)) => Err(OutboxError::Corrupt { commitment }),
        Err(error) => Err(OutboxError::StoreUnavailable(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryStore;
    use crate::store::{Census, Labelled, Pending, Presence, Reading, Record, Removed};

    fn parts(pieces: &[&'static str]) -> Vec<Bytes> {
        pieces.iter().map(|piece| Bytes::from_static(piece.as_bytes())).collect()
    }

    async fn read(outbox: &Outbox, commitment: Commitment) -> Result<Verified, OutboxError> {
        outbox.read_committed(vec![commitment]).await.remove(0)
    }

    async fn keep(outbox: &Outbox, parts: Vec<Bytes>) -> Result<Stored, KeepError> {
        let (payload, _, stored) = outbox.commit(parts, false).await?;
        outbox.keep(payload, None).await.map(|()| stored)
    }

    fn outbox(store: Arc<dyn Store>) -> Outbox {
        Outbox::new(NodeId(1), store, 0, 1000)
    }

    #[tokio::test]
    async fn what_is_kept_is_read_back_and_the_same_batch_twice_has_two_commitments() {
        let outbox = outbox(Arc::new(MemoryStore::default()));
        let first = keep(&outbox, parts(&["head", "batch"])).await.unwrap();
        let second = keep(&outbox, parts(&["headbatch"])).await.unwrap();
        assert_eq!((first.size_bytes(), first.connector()), (9, NodeId(1)));
        assert_ne!(first.commitment(), second.commitment(), "each has its own salt");
        for stored in [first, second] {
            let read = read(&outbox, stored.commitment()).await.unwrap();
            assert_eq!(read.to_bytes(), "headbatch");
            let salt = outbox.verified_store.salts(&[stored.commitment()]).await.unwrap().unwrap()[0];
            assert_eq!(Commitment::new(&[b"headbatch"], &salt), stored.commitment());
        }
    }

    #[tokio::test]
    async fn a_batch_outside_the_limits_is_refused_and_what_was_never_kept_is_missing() {
        let outbox = outbox(Arc::new(MemoryStore::default()));
        for batch in [Vec::new(), vec![Bytes::new()], vec![Bytes::from(vec![0; 1001])]] {
            assert!(matches!(keep(&outbox, batch).await, Err(KeepError::ClientSent { limit: 1000, .. })));
        }
        assert!(keep(&outbox, vec![Bytes::from(vec![0; 1000])]).await.is_ok());
        let commitment = Commitment::new(&[b"never"], &Salt([0; 32]));
        assert_eq!(read(&outbox, commitment).await.unwrap_err(), OutboxError::Missing { commitment });
    }

    /// A store that corrupts data without its own checksums noticing, and may vouch for it.
    #[derive(Debug, Default)]
    struct Lying(MemoryStore, bool);

    impl Store for Lying {
        fn keep(&self, mut record: Record) -> Pending<'_, Result<(), StoreError>> {
            if record.parts.concat().starts_with(b"spoil") {
                record.parts = parts(&["Spoil me"]);
            }
            self.0.keep(record)
        }
        fn read(&self, commitments: Vec<Commitment>) -> Pending<'_, Vec<Reading>> {
            self.0.read(commitments)
        }
        fn salt(&self, commitment: Commitment) -> Pending<'_, Result<Option<Salt>, StoreError>> {
            self.0.salt(commitment)
        }
        fn find(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Presence>, StoreError>> {
            self.0.find(commitments)
        }
        fn list(&self, after: Labelled, limit: usize) -> Pending<'_, Result<Vec<Labelled>, StoreError>> {
            self.0.list(after, limit)
        }
        fn census(&self, from: Bytes) -> Pending<'_, Result<Census, StoreError>> {
            self.0.census(from)
        }
        fn remove(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
            self.0.remove(commitments)
        }
        fn vouches(&self) -> bool {
            self.1
        }
        fn used_bytes(&self) -> u64 {
            self.0.used_bytes()
        }
        fn close(&self) -> Pending<'_, ()> {
            self.0.close()
        }
    }

    #[tokio::test]
    async fn a_store_that_vouches_is_believed_until_one_payload_fails_its_examination() {
        let outbox = Outbox::new(NodeId(1), Arc::new(Lying(MemoryStore::default(), true)), 0, 1000);
        let store = async |batch| keep(&outbox, parts(&[batch])).await.unwrap().commitment();
        let whole = store("whole").await;
        let spoilt = store("spoil me").await;
        let other = store("spoil it").await;
        let examine = |key| {
            outbox.verified_store.examine(vec![crate::verified_store::Expected { key, commitment: key, size_bytes: 8 }])
        };
        assert_eq!(examine(whole).await, []);
        assert!(read(&outbox, whole).await.unwrap().is_intact().await);
        assert!(!read(&outbox, spoilt).await.unwrap().is_intact().await);
        assert_eq!(examine(spoilt).await, [spoilt]);
        for commitment in [spoilt, other] {
            assert_eq!(read(&outbox, commitment).await.unwrap_err(), OutboxError::Corrupt { commitment });
        }
        assert_eq!(examine(other).await, [other]);
        assert_eq!(read(&outbox, whole).await.unwrap().to_bytes(), "whole");
    }

    #[tokio::test]
    async fn a_damage_that_only_the_commitment_shows_is_found_and_the_neighbours_are_whole() {
        let outbox = outbox(Arc::new(Lying::default()));
        let mut stored = Vec::new();
        for batch in ["before", "spoil me", "behind"] {
            stored.push(keep(&outbox, parts(&[batch])).await.unwrap().commitment());
        }
        assert_eq!(read(&outbox, stored[0]).await.unwrap().to_bytes(), "before");
        let commitment = stored[1];
        assert_eq!(read(&outbox, commitment).await.unwrap_err(), OutboxError::Corrupt { commitment });
        assert_eq!(read(&outbox, stored[2]).await.unwrap().to_bytes(), "behind");
    }
}
