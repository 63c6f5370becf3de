//! Destroys payloads that are still stored although the step that removes them has passed.
//!
//! That happens when a store was rolled back to an earlier state, or when another node's copy of a batch has arrived
//! late.

use super::source::Source;
use super::{StepError, Work};
use crate::received;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use waybill_connector::store::Disposal;
use waybill_connector::{Holding, Removal};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_types::Offset;

/// How often to look whether all of a partition's rewrites have been seen.
const REPLACED_POLL: Duration = Duration::from_millis(300);

impl Work<'_> {
    /// The offset before which the [removal](super::removal) has already taken the payloads of deleted batches. Its
    /// cursor can be ahead of a replica that is catching up, so the ledger's log start bounds it.
    pub(super) fn removed_before(self, log_start: Offset) -> Result<Offset, StepError> {
        Ok(self.connector.progress().removed.read(self.ledger)?.unwrap_or(0).min(log_start))
    }

    /// Destroys those payloads of batches before [`removed_before`](Self::removed_before) that are in the stores again.
    pub(super) async fn destroy_returned(self, payloads: &[Removal]) -> Result<(), StepError> {
        if payloads.is_empty() {
            return Ok(());
        }
        let (found, _) = self.connector.find(payloads).await?;
        if !found.is_empty() {
            self.discard(&found, &[], Disposal::Destroy).await?;
        }
        Ok(())
    }

    /// Destroys the payloads of these batches that are erased, dropped, replaced, or before the log start and due.
    pub(super) async fn destroy_stale(
        self,
        replica: &ReplicaHandle,
        held: &[(Arc<BatchEntry>, Holding)],
    ) -> Result<(), StepError> {
        let reader = &replica.reader;
        let keeps_erased = self.reconciler.keeps_erased.is_some();
        let erasures = self.log(replica).erasures()?;
        let mut stale = Vec::new();
        let mut partners = Vec::new();
        let removed_before = self.removed_before(reader.log_start_offset())?;
        let mut removed = Vec::new();
        let mut dropped = Vec::new();
        for (entry, holding) in held {
            if entry.last_offset() < removed_before {
                removed.extend(Removal::all_of(entry));
            } else if erasures.touch(entry.base_offset, entry.last_offset()) {
                let is_back = !keeps_erased && (holding.has_current || holding.former.is_some());
                stale.extend(Removal::all_of(entry).filter(|_| is_back));
            } else if entry.is_discarded() {
                dropped.extend(holding.has_current.then(|| entry.clone()));
            } else if holding.former.is_some() && !(keeps_erased && erasures.newest_in(entry) > 0) {
                if entry.sender != *self.node.org() {
                    // Keep an earlier payload that another of our nodes has passed on, if nothing will ever replace it.
                    let is_last = !holding.is_whole()
                        && erasures.newest_in(entry) == 0
                        && !received::can_come_from(self.node, self.ledger.topic, &entry.sender);
                    partners.extend((!is_last).then(|| entry.clone()));
                } else if holding.is_whole() {
                    stale.extend(Removal::former_of(entry));
                }
            }
        }
        self.destroy_returned(&removed).await?;
        stale.extend(self.without_kept(dropped)?.iter().flat_map(|entry| self.discarded(entry)));
        while !partners.is_empty() && Source::of(self.node, self.ledger).replica().is_some() {
            match self.log(replica).replaced(partners.clone())? {
                Some(replaced) => {
                    stale.extend(replaced.iter().flat_map(|entry| Removal::former_of(entry)));
                    break;
                }
                None => sleep(REPLACED_POLL).await,
            }
        }
        if !stale.is_empty() {
            self.discard(&stale, &[], Disposal::Destroy).await?;
        }
        Ok(())
    }
}
