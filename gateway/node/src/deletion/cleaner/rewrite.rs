//! Rewrites our own batches: stores payloads with fewer records, and puts their commitments on the ledger.

use super::batches::{Batches, KeyId, Opened, offset_of};
use super::{CleanError, Log};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::timeout;
use waybill_connector::Removal;
use waybill_ledger::contract::{BATCHES_PER_REWRITE_MAX, Erasures};
use waybill_ledger::partition::Entry;
use waybill_protocol::batch::{Canonical, RecordsError, WholeRecord, taken_out, without};
use waybill_tasks::spawn_blocking;
use waybill_types::transaction::Rewrite;
use waybill_types::{Offset, Outcome, Transaction};

/// How long to wait for a transaction before resubmitting it. It is harmless if both get ordered.
const ORDERED_WITHIN: Duration = Duration::from_secs(10);

impl Log<'_> {
    /// Rewrites our batches that still have erased records. False if some could not be read.
    pub(super) async fn rewrite_erased(self) -> Result<bool, CleanError> {
        let (erasures, mut is_complete) = (self.replica.reader.erasures(), true);
        for erasure in erasures.by(Some(self.node.org())) {
            let is_due = |entry: &Entry| self.connector.holds(entry) && erasures.await_rewrite(entry);
            let batches = self.batches(erasure.first..erasure.last + 1, is_due);
            is_complete &= self.rewrite(batches, (), |(), _, _, _| false).await?.1;
        }
        Ok(is_complete)
    }

    /// Removes from these batches the erased records, the aborted ones of a compacted topic, and those selected by
    /// `goes`. That function gets `state`, a record's key and offset, and whether it has a value. Returns the state,
    /// and whether all batches could be read.
    pub(super) async fn rewrite<S: Send + 'static>(
        self,
        mut batches: Batches<'_, impl Fn(&Entry) -> bool>,
        mut state: S,
        goes: impl Fn(&mut S, KeyId, Offset, bool) -> bool + Copy + Send + 'static,
    ) -> Result<(S, bool), CleanError> {
        let mut is_complete = true;
        while let Some(opened) = batches.next().await? {
            is_complete &= opened.iter().all(|opened| opened.batch.is_some());
            let erasures = self.replica.reader.erasures();
            let erased_through = erasures.newest();
            let is_compacted = self.replica.reader.config().is_some_and(|config| config.compacted);
            let thinning = spawn_blocking("cleaner", move || {
                let thin = |Opened { entry, batch }| {
                    let goes = |record: &WholeRecord| {
                        #[cfg(feature = "misbehave")]
                        if crate::misbehave::compacts_too_much() {
                            return true;
                        }
                        KeyId::of(record).is_some_and(|key| {
                            is_compacted && entry.is_aborted()
                                || goes(&mut state, key, offset_of(&entry, record), record.has_value)
                        })
                    };
                    let thinned = thinned(&entry, batch?, &erasures, goes).inspect_err(|error| {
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
                self.connector.begin_rewrite(self.replica.ledger, erased_through, run.to_vec()).await?;
                self.finish_rewrite().await?;
            }
        }
        Ok((state, is_complete))
    }

    /// Submits the pending rewrite, if any: either the one just begun, or one left by a failure.
    pub(super) async fn finish_rewrite(self) -> Result<(), CleanError> {
        let Some(pending) = self.connector.pending_rewrite(self.replica.ledger)? else { return Ok(()) };
        let mut batches = Vec::new();
        for batch in &pending.batches {
            if self.connector.has(self.node.org(), batch.after).await? {
                batches.push(batch.clone());
            }
        }
        let outcome =
            if batches.is_empty() { Outcome::Recorded } else { self.order(Rewrite { batches, ..pending }).await? };
        let (mut rewritten, mut unused) = (Vec::new(), Vec::new());
        for batch in pending.batches {
            let counts = |entry: &Entry| {
                self.is_live(entry) && Removal::all_of(entry).any(|payload| payload.commitment == batch.after)
            };
            match self.replica.reader.entry_at(batch.first)?.filter(|entry| counts(entry)) {
                Some(entry) => rewritten.push(entry),
                None => unused.push(batch.after),
            }
        }
        self.connector.end_rewrite(self.replica.ledger, unused).await?;
        metrics::counter!("waybill_cleaner_rewritten_batches_total").increment(rewritten.len() as u64);
        self.remove_former(rewritten).await?;
        if outcome == Outcome::Recorded { Ok(()) } else { Err(CleanError::Refused(outcome)) }
    }

    async fn order(self, rewrite: Rewrite) -> Result<Outcome, CleanError> {
        let executed = self.replica.submit(Transaction::Rewrite(rewrite)).map_err(|_| CleanError::NoQuorum)?;
        let executed = timeout(ORDERED_WITHIN, executed).await.ok().and_then(Result::ok);
        Ok(executed.ok_or(CleanError::NoQuorum)?.outcome)
    }
}

/// The batch's next payload, or `None` if it needs no rewrite.
fn thinned(
    entry: &Entry,
    batch: Canonical,
    erasures: &Erasures,
    mut goes: impl FnMut(&WholeRecord) -> bool,
) -> Result<Option<Canonical>, RecordsError> {
    Ok(match without(&batch, |record| erasures.covers_record(entry, record.offset_delta) || goes(record))? {
        // It will replace the only copy, so verify the recompressed batch by reading it back.
        Some(thinned) => taken_out(&batch, &thinned)?.map(|_| thinned),
        // Compaction already removed the erased records, but only a rewrite tells the others so.
        None => erasures.await_rewrite(entry).then_some(batch),
    })
}
