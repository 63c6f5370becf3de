//! Reads batches with their current payloads on a ledger where senders have rewritten some.
//!
//! Stored batch entries never change, so rewrites are applied on each read: see [`versions`](crate::versions).

use super::reader::Reader;
use super::{BatchEntry, Key};
use crate::versions::Claims;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use waybill_storage::archive::ReadError;
use waybill_types::{Codec, Offset, OrgId};

/// Caches [`Reader::saved_bytes`] until the log start moves or another batch is rewritten.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SavedBytesCache {
    log_start: Offset,
    rewritten: u64,
    bytes: u64,
}

impl Reader {
    /// Whether batches of this ledger were rewritten.
    pub fn is_rewritten(&self) -> bool {
        self.shared.rewritten.load(Ordering::Relaxed) > 0
    }

    /// A leaf index above that of every rewrite so far.
    pub fn rewritten_below(&self) -> u64 {
        self.shared.rewritten.load(Ordering::Relaxed)
    }

    /// Finds the batches that rewrites at or after `from_leaf` name. Returns each batch's first offset with the number
    /// of those rewrites that name it, and the `from_leaf` for the next call.
    pub fn rewritten_since(&self, from_leaf: u64) -> Result<(BTreeMap<Offset, u32>, u64), ReadError> {
        let end = self.shared.rewritten.load(Ordering::Relaxed);
        let mut counts = BTreeMap::new();
        if end <= from_leaf {
            return Ok((counts, from_leaf));
        }
        let mut count =
            |offsets: Vec<Offset>| offsets.into_iter().for_each(|offset| *counts.entry(offset).or_default() += 1);
        let recent = self.shared.overlay.read().rewrites.clone();
        let recent: Vec<_> = recent.iter().filter(|recorded| (from_leaf..end).contains(&recorded.leaf_index)).collect();
        // A flush may have archived some of the recent rewrites by now. Stop before the first of them, so that none is
        // counted twice.
        let key = |leaf| Key::Rewrite(self.shared.ledger, leaf).encode();
        for row in self.shared.archive.range(key(from_leaf)..key(recent.first().map_or(end, |first| first.leaf_index)))
        {
            let stored = Vec::<Offset>::from_bytes(&Bytes::copy_from_slice(&row?.1));
            count(stored.map_err(|_| ReadError::Corrupt("a rewrite"))?);
        }
        recent.into_iter().for_each(|recorded| count(recorded.offsets()));
        Ok((counts, end))
    }

    /// Whether an organisation has sent all of these offsets: only then can it erase them as its own records.
    pub fn are_sent_by(&self, org: &OrgId, offsets: RangeInclusive<Offset>) -> Result<bool, ReadError> {
        let mut pages = self.pages_as_sent(offsets);
        for page in &mut pages {
            if page?.iter().any(|entry| entry.sender != *org) {
                return Ok(false);
            }
        }
        Ok(pages.has_reached_end())
    }

    /// Updates each of these batches to describe its current payload instead of the one that was originally sent.
    pub(super) fn with_current_payloads(&self, sent: Vec<Arc<BatchEntry>>) -> Result<Vec<Arc<BatchEntry>>, ReadError> {
        let (Some(first), Some(last), true) = (sent.first(), sent.last(), self.is_rewritten()) else { return Ok(sent) };
        let offsets = first.base_offset..=last.base_offset;
        // Read memory first, so that a row moving to the archive is not missed.
        let (recent, tree_size) = {
            let overlay = self.shared.overlay.read();
            (overlay.rewrites.clone(), overlay.tree_size)
        };
        let mut claims = Claims::stored(&self.shared.archive, self.shared.ledger, &offsets, tree_size)?;
        let recent = recent
            .iter()
            .filter(|recorded| recorded.rewrite.batches.iter().any(|batch| offsets.contains(&batch.first)));
        recent.flat_map(|recorded| recorded.claims()).for_each(|claim| claims.add(claim));
        Ok(sent.into_iter().map(|entry| claims.apply(entry)).collect())
    }

    /// Returns the number of bytes that rewrites have removed from the batches at or after the log start.
    pub(super) fn saved_bytes(&self) -> Result<u64, ReadError> {
        let log_start = self.log_start_offset();
        let rewritten = self.shared.rewritten.load(Ordering::Relaxed);
        let known = *self.shared.saved.lock();
        if rewritten == 0 || (known.log_start, known.rewritten) == (log_start, rewritten) {
            return Ok(known.bytes);
        }
        let mut bytes: u64 = 0;
        self.each_as_sent_and_now(log_start, |sent, now| {
            bytes += u64::from(sent.send.size_bytes.saturating_sub(now.send.size_bytes));
            true
        })?;
        *self.shared.saved.lock() = SavedBytesCache { log_start, rewritten, bytes };
        Ok(bytes)
    }

    /// The offset at which the last `kept` bytes start, using current sizes. The running totals use the original sizes,
    /// so this scans the log.
    pub(super) fn last_bytes(&self, kept: u64) -> Result<Offset, ReadError> {
        let mut excess = self.log_bytes()?.saturating_sub(kept);
        let mut begin = self.log_start_offset();
        self.each_as_sent_and_now(begin, |_, now| {
            let size_bytes = u64::from(now.send.size_bytes);
            let goes = size_bytes <= excess;
            if goes {
                excess -= size_bytes;
                begin = now.last_offset() + 1;
            }
            goes
        })?;
        Ok(begin)
    }

    /// Calls `wanted` for each batch from `from` on, with the batch as it was sent and as it is now. Stops when
    /// `wanted` returns false.
    fn each_as_sent_and_now(
        &self,
        from: Offset,
        mut wanted: impl FnMut(&BatchEntry, &BatchEntry) -> bool,
    ) -> Result<(), ReadError> {
        for page in self.pages_as_sent(from..) {
            let sent = page?;
            let now = self.with_current_payloads(sent.clone())?;
            if !sent.iter().zip(&now).all(|(sent, now)| wanted(sent, now)) {
                break;
            }
        }
        Ok(())
    }
}
