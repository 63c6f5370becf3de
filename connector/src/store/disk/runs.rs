//! This module reads a run of adjacent payloads with two lookups and one system call.
//!
//! For a small payload, the index lookup costs more than the read. Each record names its payload, so the index is
//! needed only for the two ends of the run.

use super::index::Key;
use super::{LABELS, Medium, split};
use crate::store::Kept;
use bytes::Bytes;
use std::collections::HashMap;
use waybill_storage::journal::{RECORD_HEADER_BYTES, StreamId};
use waybill_types::Commitment;

/// The fewest payloads that are read as a run. Fewer are looked up one by one.
const PAYLOADS_MIN: usize = 4;

/// A run may be at most this many times as long as the wanted payloads. The whole run stays in memory until those
/// payloads are dropped.
const SPREAD_MAX: usize = 2;

/// Returns each payload that lies between the first and the last one and is intact, and `None` for the others. `bytes`
/// is the total size of all the payloads.
pub(super) fn read(medium: &Medium, commitments: &[Commitment], bytes: usize) -> Vec<Option<Kept>> {
    let run = between_ends(medium, commitments, bytes).unwrap_or_default();
    // Apart from the first record, accept only labelled payloads. Releases up to 0.2 wrote no labels, and did not
    // record which payloads they had found damaged.
    let labelled = run.windows(2).filter(|pair| pair[0].0 == LABELS).map(|pair| &pair[1]);
    let mut records: HashMap<_, _> = run.first().into_iter().chain(labelled).cloned().collect();
    let take = |commitment| split(records.remove(&Key::from(commitment).stream())?, commitment).ok();
    commitments.iter().map(take).collect()
}

fn between_ends(medium: &Medium, commitments: &[Commitment], bytes: usize) -> Option<Vec<(StreamId, Bytes)>> {
    if commitments.len() < PAYLOADS_MIN {
        return None;
    }
    let place = |commitment| medium.place(Key::from(commitment)).ok()?;
    let first = place(commitments.first()?)?.position;
    let last = place(commitments.last()?)?;
    let before_last = last.position.offset.checked_sub(first.offset)? as usize;
    let length = before_last + RECORD_HEADER_BYTES as usize + last.length as usize;
    let is_dense = first.segment == last.position.segment && length <= SPREAD_MAX * bytes;
    // Read a run only from a segment that is all live, because only the index knows which records have been removed or
    // replaced.
    (is_dense && medium.index.is_all_live(first.segment)).then(|| medium.journal.read_run(first, length).ok())?
}
