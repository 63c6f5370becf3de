//! Reads the state of Kafka transactions and idempotent producers.
//!
//! A batch entry is stored with the first offset of its transaction, and never changes. The transaction's outcome is
//! looked up on each read: open transactions are in the state machine's state, each aborted transaction has a row in
//! the archive, and all others are committed.

use super::{BatchEntry, InTxn, ReadError, Reader};
use crate::keys::{Key, trailing_number};
use crate::state_machine::{LastBatch, PendingTxns, Snapshot};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_storage::table::TableError;
use waybill_types::entry::{Producer, SendEntry};
use waybill_types::txn::{Marker, TxnOutcome};
use waybill_types::{Codec, Commitment, Digest, Height, LedgerId, NodeId, Offset, OrgId};

/// A transaction that a block has aborted. Its entries lie within `first_offset..end`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Aborted {
    pub height: Height,
    pub first_offset: Offset,
    pub end: Offset,
}

impl Reader {
    /// Kafka's last stable offset: no transaction before it is open.
    pub fn last_stable_offset(&self) -> Offset {
        let overlay = self.shared.overlay.read();
        let first_open = overlay.pending_txns.open().map(|(_, first_offset)| first_offset).min();
        first_open.unwrap_or(Offset::MAX).clamp(overlay.log_start, overlay.high_watermark())
    }

    /// The transactions that have no marker yet.
    pub fn pending_txns(&self) -> PendingTxns {
        self.shared.overlay.read().pending_txns.clone()
    }

    /// The idempotent producers, by their ids and organisations.
    pub fn producers(&self) -> Result<BTreeMap<(i64, OrgId), LastBatch>, ReadError> {
        // Combine the last flushed state with the recent entries, because sharing the state machine's live state would
        // cost a copy for each block. Read memory first, so that a row moving to the archive is not missed.
        let recent = self.shared.overlay.read().entries.clone();
        let flushed = self.shared.archive.get(Key::StateMachine(self.ledger()).encode())?;
        let flushed = flushed.map(|row| Snapshot::from_bytes(&Bytes::copy_from_slice(&row))).transpose();
        let flushed = flushed.map_err(|_| ReadError::Corrupt("the contract's state"))?;
        let mut producers = flushed.map(|state| state.producers()).unwrap_or_default();
        producers.extend(recent.iter().map(|timed| &timed.entry).filter(|entry| !entry.is_marker()).filter_map(
            |entry| {
                let producer = entry.send.producer?;
                Some((
                    (producer.id, entry.sender.clone()),
                    LastBatch::new(producer, entry.send.record_count, entry.time_ms),
                ))
            },
        ));
        Ok(producers)
    }

    /// Fills in how the transactions of these entries have ended.
    pub(super) fn with_endings(&self, mut entries: Vec<Arc<BatchEntry>>) -> Result<Vec<Arc<BatchEntry>>, ReadError> {
        let firsts: BTreeSet<Offset> = entries.iter().filter_map(|entry| Some(entry.txn?.first_offset)).collect();
        if firsts.is_empty() {
            return Ok(entries);
        }
        let mut endings: BTreeMap<Offset, Option<TxnOutcome>> = {
            let overlay = self.shared.overlay.read();
            let open = overlay.pending_txns.open().map(|(_, first_offset)| (first_offset, None));
            let aborted = overlay.aborted.iter().map(|aborted| (aborted.first_offset, Some(TxnOutcome::Abort)));
            open.chain(aborted).filter(|(first_offset, _)| firsts.contains(first_offset)).collect()
        };
        for entry in &mut entries {
            let Some(InTxn { first_offset, .. }) = entry.txn else { continue };
            let ending = match endings.get(&first_offset) {
                Some(ending) => *ending,
                None => {
                    let row = self.shared.archive.get(Key::Aborted(self.ledger(), first_offset).encode())?;
                    Some(row.map_or(TxnOutcome::Commit, |_| TxnOutcome::Abort))
                }
            };
            endings.insert(first_offset, ending);
            Arc::make_mut(entry).txn = Some(InTxn { first_offset, ending });
        }
        Ok(entries)
    }
}

/// The metadata of the control batch that represents a marker.
pub(super) fn control_batch(marker: &Marker, origin: NodeId, time_ms: u64) -> SendEntry {
    let producer = Producer {
        id: marker.producer_id,
        epoch: marker.producer_epoch,
        base_sequence: -1,
        txn_number: Some(marker.number),
    };
    let attributes = SendEntry::TRANSACTIONAL | SendEntry::CONTROL;
    SendEntry { attributes, producer: Some(producer), ..gap(origin, 1, time_ms) }
}

/// The metadata of the offsets that a takeover skips. Like a marker, they have no payload.
pub(super) fn gap(origin: NodeId, skipped: u32, time_ms: u64) -> SendEntry {
    let time_ms = i64::try_from(time_ms).unwrap_or(i64::MAX);
    SendEntry {
        connector: origin,
        commitment: Commitment(Digest::ZERO),
        size_bytes: 0,
        record_count: skipped,
        attributes: SendEntry::CONTROL,
        base_timestamp_ms: time_ms,
        max_timestamp_ms: time_ms,
        producer: None,
        declaration: None,
        piece: None,
    }
}

/// Removes the rows of aborted transactions that lie wholly before an offset.
pub(super) fn remove_before(archive: &Archive, ledger: LedgerId, offset: Offset) -> Result<(), TableError> {
    for row in archive.range(Key::Aborted(ledger, 0).encode()..Key::Aborted(ledger, offset).encode()) {
        let (key, end) = row?;
        if trailing_number(&end).is_some_and(|end| end <= offset as u64) {
            archive.write([(key.to_vec(), None)]);
        }
    }
    Ok(())
}
