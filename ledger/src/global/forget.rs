//! This module removes the evidence about our own batches that a [cut](super::cut) has [kept](super::sift), once it is
//! old enough.
//!
//! On the ledger, all evidence about a batch comes after the batch. Everything before the oldest batch that stays is
//! therefore about earlier batches, and can be removed.
//!
//! A receiver signs one root for several batches, and a receipt for any of them needs the hashes of the others. The
//! commitments of the last removed batches are therefore kept.

use super::deliveries::{Covered, SentRun};
use super::keys::{Key, own_txns_prefix, tracks_prefix, txn_ends_prefix};
use super::stage::{Stage, decode, stored};
use super::{GlobalLedger, StoreError};
use crate::keys::trailing_number;
use crate::pages::PagesBackwards;
use crate::partition::{Boundary, Excerpt};
use crate::tiles::TILE_WIDTH;
use crate::witness::Countersigned;

use std::ops::RangeInclusive;
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Codec, Commitment, LedgerId, Offset, OrgId, codec_struct};

const ROWS_AT_ONCE: usize = 1024;
/// How many of the batches that stay are searched for pieces of a file that began earlier.
const PIECES_AHEAD_MAX: usize = 16 << 10;

/// How much of its own evidence a node has removed from a ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// The evidence of all batches before this offset has been removed.
    pub next_offset: Offset,
    /// When the last of the removed batches was sent, in milliseconds since 1970.
    pub time_ms: u64,
    /// The first leaf that stays.
    tree_size: u64,
    /// False while rows are being removed.
    is_done: bool,
}
codec_struct!(Forgotten { next_offset, time_ms, tree_size, is_done });

/// The facts about a removed batch that are still needed to recompute a [`BatchesRoot`].
struct Remnant {
    sender: OrgId,
    first: Offset,
    last: Offset,
    /// The commitments of the batch's payloads, indexed by revision.
    payloads: Vec<Commitment>,
}
codec_struct!(Remnant { sender, first, last, payloads });

impl GlobalLedger {
    /// Returns how much evidence has been removed from a ledger, or `None` if this node still has all that its cuts
    /// have kept.
    pub fn forgotten(&self, ledger: LedgerId) -> Result<Option<Forgotten>, StoreError> {
        Stage::new(&self.archive).get(&Key::Forgotten(ledger))
    }

    /// Removes the evidence of the batches before the cut that were sent up to `time_ms`. After a crash, the next call
    /// finishes the work. This must not be called concurrently with itself or with [`cut`](Self::cut).
    pub fn forget(&self, ledger: LedgerId, time_ms: u64) -> Result<(), StoreError> {
        let Some(sifted) = self.row(ledger).map(|row| row.sifted) else { return Ok(()) };
        let before = self.forgotten(ledger)?.unwrap_or(Forgotten { is_done: true, ..Forgotten::default() });
        let next = self.next_forgotten(ledger, before, sifted, time_ms)?;
        if next.is_done {
            return Ok(());
        }
        let note = |forgotten: Forgotten| (Key::Forgotten(ledger).encode(), Some(forgotten.to_bytes().into()));
        let remnants = self.next_remnants(ledger, before.next_offset, next.next_offset)?;
        self.archive.write([note(next), (Key::LastForgotten(ledger).encode(), Some(remnants.to_bytes().into()))]);
        // Remove the batches first, so that no batch is ever shown without its evidence.
        self.forget_batches(ledger, next.next_offset)?;
        self.forget_tracks(ledger, next.next_offset)?;
        self.forget_leaves(ledger, next.tree_size)?;
        self.archive.write([note(Forgotten { is_done: true, ..next })]);
        Ok(())
    }

    /// Returns the recently removed batches that begin within `offsets`, each with the payload that it had after
    /// `revision` rewrites.
    pub(super) fn forgotten_batches(
        &self,
        ledger: LedgerId,
        offsets: &RangeInclusive<Offset>,
        revision: u32,
    ) -> Result<Vec<ReceivedBatch>, StoreError> {
        if self.forgotten(ledger)?.is_none_or(|forgotten| forgotten.next_offset <= *offsets.start()) {
            return Ok(Vec::new());
        }
        let received = |Remnant { sender, first, last, payloads }| {
            Some(ReceivedBatch { sender, first, last, commitment: *payloads.get(revision as usize)? })
        };
        Ok(self.remnants(ledger)?.into_iter().filter(|it| offsets.contains(&it.first)).map_while(received).collect())
    }

    fn remnants(&self, ledger: LedgerId) -> Result<Vec<Remnant>, StoreError> {
        Ok(Stage::new(&self.archive).get(&Key::LastForgotten(ledger))?.unwrap_or_default())
    }

    /// Returns the remnants to keep once the batches from `first` up to `end` are removed too.
    fn next_remnants(&self, ledger: LedgerId, first: Offset, end: Offset) -> Result<Vec<Remnant>, StoreError> {
        // Only the last batches matter, so the stored runs are read backwards from `end`.
        let runs = PagesBackwards::new(first..end, |window| {
            let stored = Stage::new(&self.archive).at_or_before(&Key::Sent(ledger, window.end - 1))?;
            let mut run = stored.map_or_else(Vec::new, |(_, SentRun(run))| run);
            run.retain(|batch| batch.base_offset < window.end && *batch.offsets().end() >= first);
            Ok(run)
        });
        let newest = runs.batches().take(BatchesRoot::COUNT_MAX).collect::<Result<Vec<_>, StoreError>>()?;
        let mut remnants = self.remnants(ledger)?;
        for batch in newest.into_iter().rev() {
            let payloads = self.payloads_of(ledger, std::slice::from_ref(&batch))?.into_iter().map(|it| it.1).collect();
            let (first, last) = batch.offsets().into_inner();
            remnants.push(Remnant { sender: batch.sender, first, last, payloads });
        }
        Ok(remnants.split_off(remnants.len().saturating_sub(BatchesRoot::COUNT_MAX)))
    }

    fn next_forgotten(
        &self,
        ledger: LedgerId,
        before: Forgotten,
        sifted: Boundary,
        time_ms: u64,
    ) -> Result<Forgotten, StoreError> {
        let mut walk = self.walk(ledger, before.next_offset);
        let mut newest_ms = None;
        let mut next = walk.next_batch()?;
        while let Some(batch) = next.take_if(|it| it.base_offset < sifted.next_offset && it.time_ms <= time_ms) {
            newest_ms = newest_ms.max(Some(batch.time_ms));
            next = walk.next_batch()?;
        }
        let Some(newest_ms) = newest_ms else { return Ok(before) };
        // Keep a file whole if any of its pieces stays, because its receipt needs them all.
        let mut next_offset = next.as_ref().map_or(Offset::MAX, |it| it.base_offset);
        let mut looked_at = 0;
        while let Some(file) = next.and_then(|it| it.send.file(it.base_offset)).filter(|_| looked_at < PIECES_AHEAD_MAX)
        {
            next_offset = next_offset.min(file);
            looked_at += 1;
            next = walk.next_batch()?;
        }
        let next_offset = next_offset.min(sifted.next_offset);
        if next_offset <= before.next_offset {
            return Ok(before);
        }
        let first_kept = self.sent_from(ledger, next_offset)?;
        let leaf = first_kept.map_or(u64::MAX, |batch| batch.leaf_index).min(sifted.tree_size);
        // Do not remove part of an envelope: move back to its first leaf.
        let around = Stage::new(&self.archive).at_or_before::<Excerpt>(&Key::Excerpt(ledger, leaf))?;
        let tree_size = around.filter(|(_, it)| it.indices().contains(&leaf)).map_or(leaf, |(first, _)| first);
        debug_assert!(
            next_offset <= sifted.next_offset && tree_size <= sifted.tree_size,
            "evidence must be sifted before it is forgotten"
        );
        Ok(Forgotten { next_offset, time_ms: newest_ms.max(before.time_ms), tree_size, is_done: false })
    }

    fn forget_batches(&self, ledger: LedgerId, end: Offset) -> Result<(), StoreError> {
        let archive = &self.archive;
        let stage = Stage::new(&self.archive);
        let remove = |first: Key, end: Key| archive.remove(first.encode()..end.encode());
        if let Some((first, SentRun(mut batches))) = stage.at_or_before(&Key::Sent(ledger, end - 1))? {
            let key = Key::Sent(ledger, first as Offset);
            remove(Key::Sent(ledger, 0), key.clone())?;
            batches.retain(|batch| batch.base_offset >= end);
            archive.write([(key.encode(), (!batches.is_empty()).then(|| SentRun(batches).to_bytes().into()))]);
        }
        if let Some((_, last)) = stage.at_or_before::<Offset>(&Key::Own(ledger, end))?.filter(|(_, last)| *last >= end)
        {
            archive.write([(Key::Own(ledger, end).encode(), Some(last.to_bytes().into()))]);
        }
        remove(Key::Own(ledger, 0), Key::Own(ledger, end))?;
        remove(Key::Rewritten(ledger, 0, 0), Key::Rewritten(ledger, end, 0))?;
        self.remove_where(&own_txns_prefix(ledger), |key, row| Ok(decode::<Offset>(key, row)? < end))
    }

    fn forget_tracks(&self, ledger: LedgerId, end: Offset) -> Result<(), StoreError> {
        let archive = &self.archive;
        let all = tracks_prefix(ledger);
        let mut before = [&all[..], &[u8::MAX]].concat();
        while let Some((last, _)) = archive.range(all.clone()..before).next_back().transpose()? {
            let track = last[..last.len() - size_of::<Offset>()].to_vec();
            let mut earlier = track.clone()..[&track[..], &end.to_be_bytes()].concat();
            if let Some((key, row)) = archive.range(earlier.clone()).next_back().transpose()?
                && decode::<Covered>(&key, &row)?.last >= end
            {
                earlier.end = key.to_vec();
            }
            archive.remove(earlier)?;
            before = track;
        }
        Ok(())
    }

    fn forget_leaves(&self, ledger: LedgerId, end: u64) -> Result<(), StoreError> {
        let remove = |first: Key, end: Key| self.archive.remove(first.encode()..end.encode());
        remove(Key::Excerpt(ledger, 0), Key::Excerpt(ledger, end))?;
        remove(Key::Hashes(ledger, 0, 0), Key::Hashes(ledger, 0, end / TILE_WIDTH * TILE_WIDTH))?;
        // Keep the countersignatures at the cut's own height, because the cut's next step may need them.
        let key = |height| Key::Countersigned(ledger, height);
        let cut = self.cut_at(ledger).height;
        let mut first_kept = cut;
        for row in stored::<Countersigned>(&self.archive, &key(0), &key(cut)) {
            let (height, record) = row?;
            if record.certificate.checkpoint.tree_size > end {
                first_kept = height;
                break;
            }
        }
        remove(key(0), key(first_kept))?;
        self.remove_where(&txn_ends_prefix(ledger), |key, _| Ok(trailing_number(key).is_some_and(|leaf| leaf < end)))
    }

    fn remove_where(
        &self,
        prefix: &[u8],
        is_gone: impl Fn(&[u8], &[u8]) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let mut gone = Vec::new();
        for row in self.archive.scan(prefix) {
            let (key, row) = row?;
            gone.extend(is_gone(&key, &row)?.then(|| (key.to_vec(), None)));
            if gone.len() == ROWS_AT_ONCE {
                self.archive.write(std::mem::take(&mut gone));
            }
        }
        self.archive.write(gone);
        Ok(())
    }
}
