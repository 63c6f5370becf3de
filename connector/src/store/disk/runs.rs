//! Reads payloads that were stored next to each other with two lookups and one system call.
//!
//! For a small payload, the lookup costs more than the read. Each record names its payload, so the index is needed only for the ends.

use super::index::Key;
use super::{LABELS, Medium, split};
use crate::store::Kept;
use bytes::Bytes;
use std::collections::HashMap;
use waybill_storage::journal::{RECORD_HEADER_BYTES, StreamId};
use waybill_types::Commitment;

/// Fewer payloads are looked up one by one.
const PAYLOADS_MIN: usize = 4;

/// A run is at most so many times as long as what is wanted of it. All of it is in memory until that is dropped.
const SPREAD_MAX: usize = 2;

/// Those of the payloads that lie between the first and the last, and are sound. `bytes` is the size of all.
pub(super) fn read(medium: &Medium, commitments: &[Commitment], bytes: usize) -> Vec<Option<Kept>> {
    let run = between_ends(medium, commitments, bytes).unwrap_or_default();
    // Releases up to 0.2 wrote no labels, and left no trace of which payloads they had found damaged.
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
    // Only the index knows which records are removed or replaced.
    (is_dense && medium.index.is_all_live(first.segment)).then(|| medium.journal.read_run(first, length).ok())?
}
