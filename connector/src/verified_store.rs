//! The outbox and the inbox are each built on a store behind a cache, with every read verified.
//!
//! A read of the node's own disk is verified only by a checksum, which is cheaper than hashing. The scrub
//! [examines](VerifiedStore::examine) those payloads against their commitments.

mod ahead;
mod cache;

pub(crate) use ahead::Expected;
pub(crate) use cache::PayloadCache;

use crate::in_place::{Rebuilder, Recipe};
use crate::model::{HASH_ELSEWHERE_BYTES, Payload, Verified, read_groups};
use crate::store::{Disposal, Label, Reading, Record, Removed, Store, StoreError};
use ahead::ReadAhead;
use bytes::Bytes;
use futures_util::future::join_all;
use metrics::{Counter, Gauge, counter, gauge};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_ledger::findings::{Check, Finding, Findings, Subject};
use waybill_tasks::{Tasks, spawn_blocking};
use waybill_types::{Commitment, NodeId, Salt};

/// The most memory for reading ahead. A smaller cache lowers it.
const AHEAD_BYTES_MAX: usize = 16 << 20;

/// A store whose content is verified when it is read.
#[derive(Debug)]
pub(crate) struct VerifiedStore {
    name: &'static str,
    store: Arc<dyn Store>,
    /// Whether the store [vouches](Store::vouches) for its payloads, and has not been found wrong.
    is_trusted: AtomicBool,
    cache: PayloadCache,
    ahead: ReadAhead,
    /// Where damage is reported, and the node that the findings are about.
    pub findings: Option<(Findings, NodeId)>,
    /// Rebuilds batches in place. Only an outbox has a rebuilder, so a partner's payload is never mistaken for a
    /// recipe.
    pub rebuilder: Option<Arc<Rebuilder>>,
    kept: Counter,
    kept_bytes: Counter,
    cache_hits: Counter,
    store_reads: Counter,
    corrupt: Counter,
    removed: Counter,
    removed_bytes: Counter,
    stored_bytes: Gauge,
}

impl VerifiedStore {
    pub fn new(name: &'static str, store: Arc<dyn Store>, cache_bytes_limit: usize) -> Self {
        let stored_bytes = gauge!("waybill_connector_stored_bytes", "store" => name);
        stored_bytes.set(store.used_bytes() as f64);
        VerifiedStore {
            name,
            is_trusted: store.vouches().into(),
            store,
            cache: PayloadCache::new(cache_bytes_limit),
            ahead: ReadAhead::new(cache_bytes_limit.min(AHEAD_BYTES_MAX)),
            findings: None,
            rebuilder: None,
            kept: counter!("waybill_connector_kept_payloads_total", "store" => name),
            kept_bytes: counter!("waybill_connector_kept_bytes_total", "store" => name),
            cache_hits: counter!("waybill_connector_cache_hits_total", "store" => name),
            store_reads: counter!("waybill_connector_store_reads_total", "store" => name),
            corrupt: counter!("waybill_connector_corrupt_payloads_total", "store" => name),
            removed: counter!("waybill_connector_removed_payloads_total", "store" => name),
            removed_bytes: counter!("waybill_connector_removed_bytes_total", "store" => name),
            stored_bytes,
        }
    }

    /// Resolves when the payload is durable.
    pub async fn keep(&self, payload: Verified, label: Option<Label>) -> Result<(), StoreError> {
        self.keep_under(payload.commitment(), payload, label).await
    }

    /// Like `keep`, but under a key other than the commitment.
    pub async fn keep_under(&self, key: Commitment, payload: Verified, label: Option<Label>) -> Result<(), StoreError> {
        // Leave room for the trailer that the store appends.
        let mut parts = Vec::with_capacity(payload.parts().len() + 1);
        parts.extend_from_slice(payload.parts());
        self.keep_as(Record { commitment: key, parts, salt: payload.salt(), label }, payload).await
    }

    /// Like `keep`, but stores only the payload's recipe.
    pub async fn keep_recipe(&self, recipe: Bytes, payload: Verified, label: Label) -> Result<(), StoreError> {
        let commitment = payload.commitment();
        let salt = payload.salt();
        self.keep_as(Record { commitment, parts: vec![recipe], salt, label: Some(label) }, payload).await
    }

    async fn keep_as(&self, record: Record, payload: Verified) -> Result<(), StoreError> {
        let key = record.commitment;
        let size_bytes = record.size_bytes();
        self.store.keep(record).await?;
        self.kept.increment(1);
        self.kept_bytes.increment(size_bytes as u64);
        self.stored_bytes.increment(size_bytes as f64);
        self.cache.keep(key, payload);
        Ok(())
    }

    /// Permanently removes any of these payloads that are stored.
    pub async fn remove(&self, commitments: Vec<Commitment>, disposal: Disposal) -> Result<Removed, StoreError> {
        let removed = disposal.apply(&*self.store, commitments.clone()).await;
        // Evict the payloads even after a failure, because some may have been removed.
        self.cache.forget(&commitments);
        commitments.iter().for_each(|key| drop(self.ahead.take(key)));
        let removed = removed?;
        self.removed.increment(removed.payloads);
        self.removed_bytes.increment(removed.bytes);
        self.stored_bytes.set(self.store.used_bytes() as f64);
        Ok(removed)
    }

    /// The payload, if it is in memory.
    fn cached(&self, commitment: &Commitment) -> Option<Verified> {
        self.cache.read(commitment).inspect(|_| self.cache_hits.increment(1))
    }

    /// Reads and verifies payloads, in the order asked for. All are held in memory at once: see [`read_groups`].
    pub async fn read(&self, commitments: Vec<Commitment>) -> Vec<Result<Option<Verified>, StoreError>> {
        self.read_under(commitments.into_iter().map(|commitment| (commitment, commitment)).collect()).await
    }

    /// Like `read`, for pairs of a key and the commitment that its payload must match.
    pub async fn read_under(&self, wanted: Vec<(Commitment, Commitment)>) -> Vec<Result<Option<Verified>, StoreError>> {
        let mut cached = Vec::with_capacity(wanted.len());
        for (key, _) in &wanted {
            cached.push(self.in_memory(key).await);
        }
        let missing = wanted.iter().zip(&cached).filter(|(_, cached)| cached.is_none());
        let (keys, commitments) = missing.map(|(wanted, _)| *wanted).unzip();
        let mut read = self.read_from_store(keys, commitments).await.into_iter();
        let payload = |cached: Option<Verified>| match cached {
            Some(payload) => Ok(Some(payload)),
            None => read.next().unwrap_or(Ok(None)),
        };
        cached.into_iter().map(payload).collect()
    }

    /// A payload that is cached or read ahead. Waits for a read that is under way.
    async fn in_memory(&self, key: &Commitment) -> Option<Verified> {
        if let Some(reading) = self.ahead.take(key)
            && let Ok(payload) = reading.await
        {
            self.remember(*key, &payload);
            return Some(payload);
        }
        self.cached(key)
    }

    /// Like `in_memory`, but waits for a read that is under way only if the store is our own disk. Other stores may be
    /// slow.
    pub async fn at_hand(&self, key: &Commitment) -> Option<Verified> {
        if self.store.vouches() { self.in_memory(key).await } else { self.cached(key) }
    }

    fn is_trusted(&self) -> bool {
        self.is_trusted.load(Ordering::Relaxed)
    }

    /// Caches a payload that was read, unless reading it again is cheap. Otherwise a consumer that is behind would push
    /// the newest payloads out of the cache.
    fn remember(&self, key: Commitment, payload: &Verified) {
        if payload.is_hashed() {
            self.cache.keep(key, payload.clone());
        }
    }

    /// Hashes payloads that ordinary reads accept on their checksum alone. If a payload passes its checksum but does
    /// not match its commitment, it is reported, and every later read of this store is hashed. Returns the keys of the
    /// payloads that a second read also finds damaged.
    pub async fn examine(&self, expected: Vec<Expected>) -> Vec<Commitment> {
        let mut damaged = Vec::new();
        for group in read_groups(expected, |payload| payload.size_bytes).into_iter().filter(|_| self.store.vouches()) {
            let (keys, commitments): (Vec<_>, Vec<_>) = group.iter().map(|it| (it.key, it.commitment)).unzip();
            let readings = commitments.iter().copied().zip(self.store.read(keys.clone()).await);
            let passed = readings
                .filter(|(_, read)| matches!(read, Ok(Some(kept)) if self.rebuilder.is_none() || !Recipe::is_in(kept)));
            if verify_all(passed.collect()).await.iter().any(|(_, read)| matches!(read, Err(StoreError::Corrupt(_)))) {
                self.is_trusted.store(false, Ordering::Relaxed);
                keys.iter().for_each(|key| drop(self.ahead.take(key)));
                let again = self.read_from_store(keys.clone(), commitments).await.into_iter().zip(keys);
                damaged
                    .extend(again.filter(|(read, _)| matches!(read, Err(StoreError::Corrupt(_)))).map(|(_, key)| key));
            }
        }
        damaged
    }

    /// Starts to read and verify payloads, as far as there is room. Failures are left for the actual read to report.
    pub fn read_ahead(&self, mut expected: Vec<Expected>, tasks: &Tasks) {
        expected.retain(|payload| !self.cache.has(&payload.key));
        for group in read_groups(self.ahead.reserve(expected), |(payload, _)| payload.size_bytes) {
            self.store_reads.increment(group.len() as u64);
            let store = self.store.clone();
            let rebuilder = self.rebuilder.clone();
            let is_trusted = self.is_trusted();
            tasks.job("read-ahead", async move {
                let bytes = group.iter().map(|(payload, _)| payload.size_bytes as usize).sum();
                let readings = store.read_run(group.iter().map(|(payload, _)| payload.key).collect(), bytes).await;
                let readings = group.iter().map(|(payload, _)| payload.commitment).zip(readings).collect();
                let verified = rebuild_or_verify(rebuilder.as_deref(), is_trusted, readings);
                for ((_, verified), (_, waiting)) in verified.await.into_iter().zip(group) {
                    if let Ok(Some(payload)) = verified {
                        // The send fails if the payload has been removed, or evicted to make room for others.
                        let _ = waiting.send(payload);
                    }
                }
            });
        }
    }

    async fn read_from_store(
        &self,
        keys: Vec<Commitment>,
        commitments: Vec<Commitment>,
    ) -> Vec<Result<Option<Verified>, StoreError>> {
        if commitments.is_empty() {
            return Vec::new();
        }
        self.store_reads.increment(commitments.len() as u64);
        let readings = self.store.read(keys.clone()).await;
        let verified = rebuild_or_verify(
            self.rebuilder.as_deref(),
            self.is_trusted(),
            commitments.into_iter().zip(readings).collect(),
        )
        .await;
        for (key, (commitment, verified)) in keys.into_iter().zip(&verified) {
            match verified {
                Ok(Some(payload)) => self.remember(key, payload),
                Err(StoreError::Corrupt(what)) => {
                    self.corrupt.increment(1);
                    let store = self.name;
                    tracing::error!(store, %commitment, what, "a payload is damaged in storage; it is not served");
                    if let Err(error) = self.store.suspect(key).await {
                        tracing::error!(store, %error, "the store cannot record the damage");
                    }
                    if let Some((findings, node)) = &self.findings {
                        let finding = Finding::failed(Check::DamagedPayload, Subject::Node(*node)).with("store", store);
                        findings.raise(finding.with("commitment", commitment).with("reason", what));
                    }
                }
                Ok(None) | Err(_) => {}
            }
        }
        verified.into_iter().map(|(_, verified)| verified).collect()
    }

    /// The salts alone, not verified. `None` if a payload is missing.
    pub async fn salts(&self, commitments: &[Commitment]) -> Result<Option<Vec<Salt>>, StoreError> {
        let cached: Vec<_> = commitments.iter().map(|key| self.cache.read(key).map(|payload| payload.salt())).collect();
        let missing: Vec<_> =
            commitments.iter().zip(&cached).filter(|(_, salt)| salt.is_none()).map(|(key, _)| *key).collect();
        let mut stored = if missing.is_empty() { Vec::new() } else { self.store.salts(missing).await? }.into_iter();
        Ok(cached.into_iter().map(|salt| salt.or_else(|| stored.next()?)).collect())
    }

    pub fn store(&self) -> &dyn Store {
        &*self.store
    }
}

type Read = (Commitment, Result<Option<Verified>, StoreError>);

async fn rebuild_or_verify(
    rebuilder: Option<&Rebuilder>,
    is_trusted: bool,
    mut readings: Vec<(Commitment, Reading)>,
) -> Vec<Read> {
    let mut places = Vec::new();
    let mut rebuilding = Vec::new();
    for (place, (commitment, reading)) in readings.iter_mut().enumerate() {
        if let (Some(rebuilder), Ok(kept)) = (rebuilder, reading)
            && let Some(recipe) = kept.take_if(|kept| Recipe::is_in(kept))
        {
            places.push(place);
            rebuilding.push(rebuilder.rebuild(*commitment, recipe));
        }
    }
    let mut verified = if is_trusted { readings.into_iter().map(trust).collect() } else { verify_all(readings).await };
    for (place, rebuilt) in places.into_iter().zip(join_all(rebuilding).await) {
        verified[place].1 = rebuilt;
    }
    verified
}

/// Hashes what was read, on a blocking thread unless it is small.
async fn verify_all(readings: Vec<(Commitment, Reading)>) -> Vec<Read> {
    let size = |(_, reading): &(Commitment, Reading)| match reading {
        Ok(Some(kept)) => kept.batch.len(),
        _ => 0,
    };
    let all = |readings: Vec<(Commitment, Reading)>| readings.into_iter().map(verify).collect();
    if readings.iter().map(size).sum::<usize>() < HASH_ELSEWHERE_BYTES {
        return all(readings);
    }
    let asked: Vec<_> = readings.iter().map(|(commitment, _)| *commitment).collect();
    let stopped = || Err(StoreError::Unavailable("the connector is shutting down".into()));
    let task = spawn_blocking("payload-store", move || all(readings)).await;
    task.unwrap_or_else(|_| asked.into_iter().map(|commitment| (commitment, stopped())).collect())
}

fn trust((commitment, reading): (Commitment, Reading)) -> Read {
    (commitment, reading.map(|kept| kept.map(|kept| Verified::vouched(kept.batch, kept.salt, commitment))))
}

fn verify((commitment, reading): (Commitment, Reading)) -> Read {
    let verified = reading.and_then(|kept| {
        let payload = kept.map(|kept| Payload::hash_here(vec![kept.batch], kept.salt).verify(&commitment));
        payload.transpose().map_err(|mismatch| StoreError::Corrupt(mismatch.to_string()))
    });
    (commitment, verified)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryStore;

    #[tokio::test]
    async fn what_is_read_ahead_is_served_unless_it_is_damaged_or_destroyed() {
        let store = Arc::new(MemoryStore::default());
        let tasks = Tasks::default();
        let verified_store = VerifiedStore::new("outbox", store.clone(), 1 << 20);
        let mut keys = Vec::new();
        let salt = Salt([1; 32]);
        for (sent, stored) in [("kept", "kept"), ("gone", "gone"), ("good", "evil")] {
            let commitment = Commitment::new(&[sent.as_bytes()], &salt);
            store.keep(Record { commitment, parts: vec![Bytes::from(stored)], salt, label: None }).await.unwrap();
            keys.push(commitment);
        }
        verified_store.read_ahead(
            keys.iter().map(|key| Expected { key: *key, commitment: *key, size_bytes: 4 }).collect(),
            &tasks,
        );
        // The runtime has one thread, so this lets the reads finish.
        tokio::task::yield_now().await;
        store.remove(vec![keys[0]]).await.unwrap();
        verified_store.remove(vec![keys[1]], Disposal::Destroy).await.unwrap();
        let read = verified_store.read(keys).await;
        assert!(
            matches!(&read[..], [Ok(Some(kept)), Ok(None), Err(StoreError::Corrupt(_))] if kept.to_bytes() == "kept"),
            "{read:?}"
        );
    }
}
