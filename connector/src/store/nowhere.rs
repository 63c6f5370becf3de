//! This store keeps nothing. It backs the cache of a gateway whose connector is a separate process.

use super::{Census, Labelled, Pending, Presence, Reading, Record, Removed, Store, StoreError};
use crate::model::{BatchCopy, Fate, NodeLedgers};
use bytes::Bytes;
use waybill_types::{Commitment, LedgerEntry, LedgerId, Offset, OrgId, Salt};

/// Accepts every write and discards it.
#[derive(Debug)]
pub(crate) struct Nowhere;

impl Store for Nowhere {
    fn keep(&self, _: Record) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    fn read(&self, commitments: Vec<Commitment>) -> Pending<'_, Vec<Reading>> {
        Box::pin(async move { commitments.iter().map(|_| Ok(None)).collect() })
    }

    fn salt(&self, _: Commitment) -> Pending<'_, Result<Option<Salt>, StoreError>> {
        Box::pin(async { Ok(None) })
    }

    fn find(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Presence>, StoreError>> {
        Box::pin(async move { Ok(vec![Presence::Absent; commitments.len()]) })
    }

    fn list(&self, _: Labelled, _: usize) -> Pending<'_, Result<Vec<Labelled>, StoreError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn census(&self, _: Bytes) -> Pending<'_, Result<Census, StoreError>> {
        Box::pin(async { Ok(Census::default()) })
    }

    fn remove(&self, _: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(async { Ok(Removed::default()) })
    }

    fn used_bytes(&self) -> u64 {
        0
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async {})
    }
}

/// A node that stores no payloads has no evidence to report.
impl NodeLedgers for Nowhere {
    fn report(&self, _: Vec<(LedgerId, LedgerEntry)>) -> Pending<'_, ()> {
        Box::pin(async {})
    }

    fn received_by(&self, _: LedgerId, _: Offset) -> Vec<OrgId> {
        Vec::new()
    }

    fn fate(&self, _: BatchCopy) -> Fate {
        Fate::Kept
    }
}
