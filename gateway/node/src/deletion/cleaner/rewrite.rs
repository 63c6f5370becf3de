//! Rewrites our own batches without their erased or superseded records.
//!
//! The new payloads are stored on enough of our nodes first, and only then do their commitments go on the ledger.

use super::batches::{Batches, KeyId, Opened, offset_of};
use super::{CleanError, Log};
use crate::ledgers::{no_op, order};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_connector::{NewPayloads, Removal};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{BATCHES_PER_REWRITE_MAX, Erasures};
use waybill_protocol::batch::{Canonical, RecordsError, WholeRecord, empty, taken_out, without};
use waybill_tasks::spawn_blocking;
use waybill_types::{Height, LedgerEntry, Offset, Outcome};

impl Log<'_> {
    /// Rewrites our batches that still have erased records, and returns whether it found none.
    ///
    /// Batches that another of our nodes should rewrite count too, because that node may be dismissed before it does
    /// so.
    pub(super) async fn rewrite_erased(self) -> Result<bool, CleanError> {
        let erasures = self.erasures()?;
        let is_complete = AtomicBool::new(true);
        let stands_in = self.node.looks_after(self.replica.ledger);
        for erasure in erasures.by(Some(self.node.org())) {
            let is_due = |entry: &BatchEntry| {
                let awaits = entry.sender == *self.node.org() && erasures.await_rewrite(entry);
                is_complete.fetch_and(!awaits, Ordering::Relaxed);
                let holder = entry.send.connector;
                awaits
                    && (self.connector.holds(entry)
                        || stands_in && holder != self.node.id() && !self.node.responds(holder))
            };
            let batches = self.batches(erasure.first..erasure.last + 1, is_due).awaiting_searches();
            self.rewrite(batches, (), |(), _, _, _| false).await?;
        }
        Ok(is_complete.into_inner())
    }

    /// Puts our earlier payloads of these batches on the ledger in place of the lost ones, as far as the state machine
    /// allows a rewrite.
    pub(super) async fn rewrite_outdated(self, batches: BTreeSet<Offset>) -> Result<(), CleanError> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            return Ok(());
        };
        let reader = &self.replica.reader;
        let is_compacted = reader.config().is_some_and(|config| config.compacted);
        let erasures = self.erasures()?;
        let is_due = |entry: &BatchEntry| {
            batches.contains(&entry.base_offset) && (is_compacted || erasures.newest_in(entry) > 0)
        };
        self.rewrite(self.batches(*first..last + 1, is_due).awaiting_searches(), (), |(), _, _, _| false).await
    }

    /// Rewrites batches without the records that must go, and returns the final `state`.
    ///
    /// It removes erased records, aborted records of a compacted topic, superseded records of an earlier payload, and
    /// the records that `goes` selects. `goes` is called with `state`, a record's key and offset, and whether the
    /// record has a value.
    pub(super) async fn rewrite<S: Send + 'static>(
        self,
        mut batches: Batches<'_, impl Fn(&BatchEntry) -> bool>,
        mut state: S,
        goes: impl Fn(&mut S, KeyId, Offset, bool) -> bool + Copy + Send + 'static,
    ) -> Result<S, CleanError> {
        while let Some(opened) = batches.next().await? {
            let erasures = self.erasures()?;
            let erased_through = erasures.newest();
            let log_start = self.replica.reader.log_start_offset();
            if batches.erased_through.is_some_and(|seen| seen < erased_through) {
                return Err(CleanError::Erased);
            }
            let is_compacted = self.replica.reader.config().is_some_and(|config| config.compacted);
            let latest = self.latest_of_outdated(&opened, &erasures).await?;
            let thinning = spawn_blocking("cleaner", move || {
                let thin = |Opened { entry, batch, is_lost, .. }| {
                    // A lost batch can be rewritten once none of its records is wanted.
                    let is_given_up = is_lost && erasures.cover_all(&entry, log_start);
                    let batch = batch.or_else(|| empty(entry.send.record_count).ok().filter(|_| is_given_up));
                    let goes = |record: &WholeRecord| {
                        #[cfg(feature = "misbehave")]
                        if let Some(is_removed) = crate::misbehave::compaction_removes(record.has_value) {
                            return is_removed;
                        }
                        KeyId::of(record).is_some_and(|key| {
                            let offset = offset_of(&entry, record);
                            is_compacted && entry.is_aborted()
                                || is_lost && latest.get(&key).is_some_and(|last| *last > offset)
                                || goes(&mut state, key, offset, record.has_value)
                        })
                    };
                    let thinned = thinned(&entry, batch?, &erasures, is_lost, goes).inspect_err(|error| {
                        tracing::warn!(ledger = %entry.ledger, offset = entry.base_offset, %error, "a batch cannot be rewritten");
                    });
                    let (header, records) = thinned.ok()??.into_parts();
                    Some((entry, vec![Bytes::copy_from_slice(&header), records]))
                };
                (opened.into_iter().filter_map(thin).collect::<Vec<_>>(), state)
            });
            let thinned;
            (thinned, state) = thinning.await?;
            for run in thinned.chunks(BATCHES_PER_REWRITE_MAX) {
                self.begin_rewrite(erased_through, run.to_vec()).await?;
                self.finish_rewrite().await?;
            }
        }
        Ok(state)
    }

    /// Stores new payloads that lack the records of all erasures up to the block `erased_through`.
    async fn begin_rewrite(
        self,
        erased_through: Height,
        batches: Vec<(Arc<BatchEntry>, Vec<Bytes>)>,
    ) -> Result<(), CleanError> {
        let proposal = self.connector.propose_rewrite(self.replica.ledger);
        // An erasure waits only for the proposals that began before it, so a later proposal must not store the erased
        // records.
        let erasures = self.erasures()?;
        if batches.iter().any(|(entry, _)| erasures.newest_in(entry) > erased_through) {
            return Err(CleanError::Erased);
        }
        let are_copied = self.node.global().system().rules().copy_rewrites();
        Ok(self.connector.begin_rewrite(proposal, NewPayloads { erased_through, batches, are_copied }).await?)
    }

    /// Submits the pending rewrite, if any: either the one just begun, or one left by a failure. It is harmless if a
    /// rewrite is sequenced twice.
    pub(super) async fn finish_rewrite(self) -> Result<(), CleanError> {
        let Some(pending) = self.connector.pending_rewrite(self.replica.ledger) else { return Ok(()) };
        // Even an empty rewrite needs a block, from which our other nodes learn that the copies sent to them are
        // unused.
        let entry = if pending.batches.is_empty() { no_op() } else { LedgerEntry::Rewrite(pending.clone()) };
        let outcome = order(self.replica, entry).await.map_err(CleanError::NotOrdered)?;
        let is_refused = outcome != Outcome::Recorded && !pending.batches.is_empty();
        let mut rewritten = 0;
        let mut unused = Vec::new();
        for batch in pending.batches {
            let counts = |entry: &BatchEntry| {
                self.replica.reader.is_live(entry)
                    && Removal::all_of(entry).any(|payload| payload.commitment == batch.after)
            };
            match self.replica.reader.entry_at(batch.first)?.filter(|entry| counts(entry)) {
                Some(_) => rewritten += 1,
                None => unused.push(batch.after),
            }
        }
        self.connector.end_rewrite(self.replica.ledger, unused).await?;
        metrics::counter!("waybill_cleaner_rewritten_batches_total").increment(rewritten);
        if is_refused { Err(CleanError::Refused(outcome)) } else { Ok(()) }
    }
}

/// The batch's next payload, or `None` if it needs no rewrite.
fn thinned(
    entry: &BatchEntry,
    batch: Canonical,
    erasures: &Erasures,
    is_lost: bool,
    mut goes: impl FnMut(&WholeRecord) -> bool,
) -> Result<Option<Canonical>, RecordsError> {
    Ok(match without(&batch, |record| erasures.covers_record(entry, record.offset_delta) || goes(record))? {
        // The result will replace the only copy, so verify the recompressed batch by reading it back.
        Some(thinned) => taken_out(&batch, &thinned)?.map(|_| thinned),
        // Compaction already removed the erased records, but only a rewrite tells the others so.
        None => (is_lost || erasures.await_rewrite(entry)).then_some(batch),
    })
}
