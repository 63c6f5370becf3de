//! Encodes the values that are stored under the partitions' [keys](crate::keys::Key).

use super::{BatchEntry, InTxn, Tip};
use crate::state_machine::Snapshot;
use crate::tuning::Size;
use bytes::Bytes;
use std::sync::Arc;
use waybill_types::{Block, Codec, DecodeError, Digest, LedgerId, Offset, codec::Reader, codec_struct};

/// The version of the rows' format: increase it whenever a row changes. Rows in another format are ignored, and must be
/// fetched from other nodes if the journal no longer has them. So a release that changes this has to migrate its rows.
const FORMAT: u8 = 6;
/// The maximum number of batches per row. A row costs far more than a batch within one.
pub(super) const ENTRIES_PER_ROW: Size<usize> = Size { real: 64, in_tests: 3 };

/// Running totals over all batches so far. Neither field ever decreases, so both allow binary search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Totals {
    /// The largest timestamp, or `i64::MIN` before the first batch.
    pub max_timestamp_ms: i64,
    /// The total size of the batches' payloads in bytes, as originally sent.
    pub bytes: u64,
}
codec_struct!(Totals { max_timestamp_ms, bytes });

impl Default for Totals {
    fn default() -> Self {
        Totals { max_timestamp_ms: i64::MIN, bytes: 0 }
    }
}

impl Totals {
    /// The totals after one more batch.
    pub fn with(self, entry: &BatchEntry) -> Self {
        Totals {
            max_timestamp_ms: self.max_timestamp_ms.max(entry.max_timestamp_ms()),
            bytes: self.bytes + u64::from(entry.send.size_bytes),
        }
    }
}

/// The ledger's state at a height. The tip and totals are stored under [`Key::Applied`](crate::keys::Key::Applied), and
/// the state machine under [`Key::StateMachine`](crate::keys::Key::StateMachine). `to_bytes` encodes only the first
/// row, whose tip gives the height of both.
#[derive(Clone, Debug)]
pub(super) struct AppliedRow {
    pub tip: Tip,
    pub totals: Totals,
    pub state_machine: Snapshot,
}

impl AppliedRow {
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![FORMAT];
        self.tip.encode(&mut out);
        self.totals.encode(&mut out);
        out.into()
    }
}

/// Decodes an archived chain's tip and totals. Returns `None` if the row has a different format.
pub(super) fn applied_tip(row: &[u8]) -> Option<Result<(Tip, Totals), DecodeError>> {
    let row = row.strip_prefix(&[FORMAT])?;
    Some(Codec::from_bytes(&Bytes::copy_from_slice(row)))
}

/// The value of [`Key::Block`](crate::keys::Key::Block).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlockRow {
    pub block: Block,
    /// The indices of the body's envelopes that did not execute.
    pub skipped: Vec<u32>,
}
codec_struct!(BlockRow { block, skipped });

impl BlockRow {
    /// The index of the block's first leaf.
    pub fn first_leaf(&self) -> u64 {
        self.block.header.tree_size.saturating_sub(self.block.outcomes.len() as u64)
    }
}

/// An entry, and the running totals up to and including it.
#[derive(Clone, Debug)]
pub(super) struct TimedEntry {
    pub entry: Arc<BatchEntry>,
    pub so_far: Totals,
}

/// Encodes the value of [`Key::Entries`](crate::keys::Key::Entries): consecutive batches. The ledger and the first base
/// offset are in the key.
pub(super) fn entries_row(run: &[TimedEntry]) -> Vec<u8> {
    let mut out = Vec::with_capacity(160 * run.len());
    (run.len() as u32).encode(&mut out);
    for TimedEntry { entry, so_far } in run {
        let BatchEntry { height, leaf_index, time_ms, log_append_time, sender, origin, send, txn, .. } = &**entry;
        height.encode(&mut out);
        leaf_index.encode(&mut out);
        time_ms.encode(&mut out);
        log_append_time.encode(&mut out);
        sender.encode(&mut out);
        origin.encode(&mut out);
        send.encode(&mut out);
        txn.iter().for_each(|txn| txn.first_offset.encode(&mut out));
        so_far.encode(&mut out);
    }
    out
}

/// The batches of a row, in order; at least one.
pub(super) fn row_entries(ledger: LedgerId, first: Offset, row: &Bytes) -> Result<Vec<TimedEntry>, DecodeError> {
    let mut input = Reader::new(row.clone());
    let count = u32::decode(&mut input)? as usize;
    if !(1..=ENTRIES_PER_ROW.value()).contains(&count) {
        return Err(DecodeError::Invalid("a row has no batches, or too many"));
    }
    let mut entries = Vec::with_capacity(count);
    let mut base_offset = first;
    for _ in 0..count {
        let mut entry = BatchEntry {
            ledger,
            base_offset,
            height: Codec::decode(&mut input)?,
            leaf_index: Codec::decode(&mut input)?,
            time_ms: Codec::decode(&mut input)?,
            log_append_time: Codec::decode(&mut input)?,
            sender: Codec::decode(&mut input)?,
            origin: Codec::decode(&mut input)?,
            send: Codec::decode(&mut input)?,
            versions: None,
            withheld: None,
            dropped: None,
            txn: None,
        };
        if entry.send.txn_number().is_some() {
            entry.txn = Some(InTxn { first_offset: Codec::decode(&mut input)?, ending: None });
        }
        base_offset = entry.last_offset().saturating_add(1);
        entries.push(TimedEntry { entry: Arc::new(entry), so_far: Codec::decode(&mut input)? });
    }
    input.finish()?;
    Ok(entries)
}

/// Encodes a tile as its concatenated hashes, as in C2SP `tlog-tiles`.
pub(super) fn tile_row(hashes: &[Digest]) -> Vec<u8> {
    hashes.iter().flat_map(|hash| hash.0).collect()
}

/// Decodes a tile's row. Returns `None` if it is not a whole number of hashes.
pub(super) fn tile_hashes(row: &[u8]) -> Option<Vec<Digest>> {
    let (hashes, rest) = row.as_chunks();
    rest.is_empty().then(|| hashes.iter().copied().map(Digest).collect())
}
