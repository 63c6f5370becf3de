//! Runs one pass of compaction over our own batches.
//!
//! A record is removed when we can read a later record with its key, from any sender. A tombstone is removed when it is
//! old enough and no longer needed. Removing it too early would make the deleted value the key's latest again.

use super::batches::{KEYS_MAX, KeyId, Opened, has_records};
use super::schedule::{Pass, PassOutcome, cleanable_end};
use super::{CleanError, Log};
use std::collections::HashMap;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Erasures;
use waybill_tasks::spawn_blocking;
use waybill_types::Offset;

/// The offset of one record for each key.
type Offsets = HashMap<KeyId, Offset>;

/// The last record of each key in the dirty part of the log.
struct Latest {
    offsets: Offsets,
    erasures: Erasures,
    done: PassOutcome,
}

impl Latest {
    /// Indexes the keys of a batch. Returns false if the index is full.
    fn add(&mut self, opened: &Opened) -> bool {
        let entry = &opened.entry;
        if self.offsets.len() >= KEYS_MAX {
            // Resume here. If every pass went back to an unreadable batch, none would get past this point.
            self.done = PassOutcome { end: entry.base_offset, redo_from: Some(entry.base_offset) };
            return false;
        }
        if opened.batch.is_none() {
            self.done.redo_from.get_or_insert(entry.base_offset);
        }
        self.offsets.extend(opened.superseding(&self.erasures));
        true
    }
}

impl Log<'_> {
    /// Runs one pass: indexes the keys of the dirty range, removes superseded records, then removes unneeded
    /// tombstones.
    pub(super) async fn compact(self, pass: Pass) -> Result<PassOutcome, CleanError> {
        let is_ours = |entry: &BatchEntry| self.connector.holds(entry) && has_records(entry);
        let done = PassOutcome { end: pass.end, redo_from: None };
        if self.batches(0..pass.end, is_ours).next().await?.is_none() {
            return Ok(done);
        }
        let latest = Latest { offsets: Offsets::new(), erasures: self.erasures()?, done };
        let Latest { offsets, mut done, erasures } =
            self.all_batches(pass.from..pass.end).fold(latest, Latest::add).await?;
        // Expired tombstones are only collected here. They are removed below, after the values that they delete.
        let state = (offsets, Offsets::new());
        let mut ours = self.batches(0..done.end, is_ours);
        // A new erasure must end the pass: the erased record supersedes nothing, and a reader could no longer see that
        // it once did.
        ours.erased_through = Some(erasures.newest());
        let replaced = self.rewrite(ours, state, move |(latest, tombstones), key, offset, has_value| {
            let is_replaced = latest.get(&key).is_some_and(|last| *last > offset);
            if !is_replaced && !has_value && offset < pass.tombstones_before && tombstones.len() < KEYS_MAX {
                tombstones.insert(key, offset);
            }
            is_replaced
        });
        let (_, expired) = replaced.await?;
        let count = expired.len();
        let unneeded = self.unneeded(expired).await?;
        // Some tombstones must stay for now, or did not fit in memory, so a later pass has to return to them.
        if unneeded.len() < count || count == KEYS_MAX {
            done.redo_from.get_or_insert(done.end);
        }
        if let (Some(first), Some(last)) = (unneeded.values().min(), unneeded.values().max()) {
            let batches = self.batches(*first..last + 1, is_ours);
            self.rewrite(batches, unneeded, |unneeded, key, offset, _| unneeded.get(&key) == Some(&offset)).await?;
        }
        Ok(done)
    }

    /// Finds the latest offset of each key in the batches that were read from an earlier payload. Such a payload may
    /// have records that compaction has since removed, and a reader refuses a rewrite that brings one back.
    pub(super) async fn latest_of_outdated(
        self,
        batches: &[Opened],
        erasures: &Erasures,
    ) -> Result<Offsets, CleanError> {
        let Some(settings) = self.compaction() else { return Ok(Offsets::new()) };
        let records = batches.iter().filter(|opened| opened.is_lost).flat_map(Opened::keyed);
        let mut latest = Offsets::new();
        for (key, offset, _) in records {
            latest.entry(key).or_insert(offset);
        }
        let Some(first) = latest.values().min().copied() else { return Ok(latest) };
        let end = cleanable_end(&self.replica.reader, &settings, self.node.clock().now_ms())?;
        let found = self.all_batches(first..end).fold((latest, erasures.clone()), |(latest, erasures), opened| {
            for (key, offset) in opened.superseding(erasures) {
                latest.entry(key).and_modify(|last| *last = offset);
            }
            true
        });
        Ok(found.await?.0)
    }

    /// Returns the tombstones that have no earlier record left to delete, and that every reader who needs them has
    /// received.
    async fn unneeded(self, tombstones: Offsets) -> Result<Offsets, CleanError> {
        let tombstones = self.received_by_all(tombstones).await?;
        let end = tombstones.values().max().map_or(0, |last| last + 1);
        let without_older_records = self.all_batches(0..end).fold(tombstones, |tombstones, opened| {
            if opened.batch.is_none() {
                // An unreadable batch may contain any key.
                tombstones.retain(|_, tombstone| *tombstone < opened.entry.base_offset);
                return false;
            }
            for (key, offset, _) in opened.keyed() {
                if tombstones.get(&key).is_some_and(|tombstone| *tombstone > offset) {
                    tombstones.remove(&key);
                }
            }
            true
        });
        without_older_records.await
    }

    /// Leaves out tombstones that a reader of earlier batches has not received. That reader needs them to check the
    /// rewrites of those batches.
    async fn received_by_all(self, tombstones: Offsets) -> Result<Offsets, CleanError> {
        let reader = &self.replica.reader;
        let ledger = self.replica.ledger;
        let global = self.node.global().clone();
        let config = reader.config();
        let log_start = reader.log_start_offset();
        let readers = config.iter().flat_map(|config| config.readers.iter().chain([&config.owner]));
        let readers: Vec<_> = readers.filter(|org| *org != self.node.org()).cloned().collect();
        let received = spawn_blocking("cleaner", move || {
            let mut received = Offsets::new();
            'tombstones: for (key, offset) in tombstones {
                for org in &readers {
                    if !global.has_received(ledger, org, offset..=offset)?
                        && global.has_received(ledger, org, log_start..=offset)?
                    {
                        continue 'tombstones;
                    }
                }
                received.insert(key, offset);
            }
            Ok(received)
        });
        received.await?
    }
}
