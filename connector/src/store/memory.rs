//! A store in memory: for tests.

use super::{Kept, Pending, Reading, Record, Removed, Store, StoreError};
use bytes::BytesMut;
use dashmap::DashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_types::{Commitment, Salt};

/// Keeps payloads until the process ends, without a limit.
#[derive(Debug, Default)]
pub struct MemoryStore {
    kept: DashMap<Commitment, Kept>,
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

    fn remove(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(async move {
            let mut removed = Removed::default();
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
