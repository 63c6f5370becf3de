//! This store keeps payloads in memory, for tests.

use super::{Census, Kept, Labelled, Pending, Presence, Reading, Record, Removed, Store, StoreError};
use bytes::{Bytes, BytesMut};
use dashmap::DashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_types::{Commitment, Salt};

/// Keeps payloads until the process ends, without a limit.
#[derive(Debug, Default)]
pub struct MemoryStore {
    kept: DashMap<Commitment, Kept>,
    labels: DashMap<Commitment, Labelled>,
    closed: AtomicBool,
}

impl Store for MemoryStore {
    fn keep(&self, record: Record) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move {
            if self.closed.load(Ordering::Acquire) {
                return Err(super::closed());
            }
            let mut batch = BytesMut::with_capacity(record.size_bytes());
            record.parts.iter().for_each(|part| batch.extend_from_slice(part));
            self.kept.insert(record.commitment, Kept { batch: batch.freeze(), salt: record.salt });
            if let Some(labelled) = record.labelled() {
                self.labels.insert(record.commitment, labelled);
            }
            Ok(())
        })
    }

    fn read(&self, commitments: Vec<Commitment>) -> Pending<'_, Vec<Reading>> {
        let read = |commitment: &Commitment| Ok(self.kept.get(commitment).map(|kept| kept.clone()));
        Box::pin(async move { commitments.iter().map(read).collect() })
    }

    fn salt(&self, commitment: Commitment) -> Pending<'_, Result<Option<Salt>, StoreError>> {
        Box::pin(async move { Ok(self.kept.get(&commitment).map(|kept| kept.salt)) })
    }

    fn find(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Presence>, StoreError>> {
        let presence = |key: &Commitment| match (self.kept.contains_key(key), self.labels.contains_key(key)) {
            (false, _) => Presence::Absent,
            (true, false) => Presence::Unlabelled,
            (true, true) => Presence::Labelled,
        };
        Box::pin(async move { Ok(commitments.iter().map(presence).collect()) })
    }

    fn list(&self, after: Labelled, limit: usize) -> Pending<'_, Result<Vec<Labelled>, StoreError>> {
        let all = self.labels.iter().map(|labelled| *labelled);
        let mut listed: Vec<_> = all.filter(|it| *it > after && it.label.ledger == after.label.ledger).collect();
        listed.sort_unstable();
        listed.truncate(limit);
        Box::pin(async { Ok(listed) })
    }

    fn census(&self, _: Bytes) -> Pending<'_, Result<Census, StoreError>> {
        let unlabelled = self.kept.len().saturating_sub(self.labels.len()) as u64;
        Box::pin(async move { Ok(Census { unlabelled, next: None }) })
    }

    fn remove(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(async move {
            let mut removed = Removed::default();
            commitments.iter().for_each(|commitment| _ = self.labels.remove(commitment));
            for (_, kept) in commitments.iter().filter_map(|commitment| self.kept.remove(commitment)) {
                removed.payloads += 1;
                removed.bytes += kept.batch.len() as u64;
            }
            Ok(removed)
        })
    }

    fn used_bytes(&self) -> u64 {
        self.kept.iter().map(|kept| kept.batch.len() as u64).sum()
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async move { self.closed.store(true, Ordering::Release) })
    }
}
