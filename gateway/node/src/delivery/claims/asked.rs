//! Enforces delivery deadlines on lazy topics, where a reader is owed only what its consumers ask for.
//!
//! The gateway at which a consumer waits puts the demand on the ledger. The node that looks after the partition finds
//! the demand there, pulls the batches once more after the deadline, and claims those that still fail.

use super::demanding::{AGE_MIN_MS, TIMEOUT, next_demand, overdue};
use super::{Next, Watch, WatchError, is_senders_fault};
use crate::holds;
use crate::ledgers::{Ledgers, Partition};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::{DeliverError, Verified};
use waybill_ledger::partition::BatchEntry;
use waybill_types::conditions::Sealing;
use waybill_types::{LedgerEntry, LedgerId, Offset};

/// The most positions at which waits are timed. Further positions are not timed until there is room.
const POSITIONS_MAX: usize = 4096;
/// After this long a position is timed anew.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// The batches at which this gateway's consumers wait, and since when.
#[derive(Default)]
pub struct Unserved(Mutex<HashMap<(LedgerId, Offset), Instant>>);

impl Unserved {
    /// Takes what a fetch got for consecutive batches, and demands those that a sender has failed to serve for some
    /// time.
    pub fn note(
        &self,
        ledgers: &Ledgers,
        partition: &Partition,
        entries: &[Arc<BatchEntry>],
        payloads: &[Result<Verified, DeliverError>],
    ) {
        let node = &ledgers.consensus;
        let replica = &partition.replica;
        let now_ms = ledgers.now_ms();
        let Some(deadline_ms) = replica.reader.config().and_then(|config| config.conditions.delivery_deadline_ms)
        else {
            return;
        };
        if !holds::pulls_lazily(node, replica.ledger) || holds::pauses_our_pulls(node, replica) {
            return;
        }
        let failed = entries.iter().zip(payloads).filter(|(entry, payload)| {
            entry.sender != ledgers.org
                && entry.time_ms + AGE_MIN_MS <= now_ms
                && payload.as_ref().is_err_and(is_senders_fault)
        });
        let mut failed = failed.map(|(entry, _)| entry);
        let Some(first) = failed.next() else { return };
        let wanted = first.base_offset..failed.next_back().unwrap_or(first).last_offset() + 1;
        if self.has_waited((replica.ledger, wanted.start), Instant::now())
            && let Some(demand) = next_demand(replica.reader.demands().of(&ledgers.org), wanted, now_ms, deadline_ms)
        {
            // If it is lost, a later fetch submits it again.
            if let Err(error) = replica.submit(LedgerEntry::Demand(demand)) {
                tracing::debug!(ledger = %replica.ledger, %error, "a demand was not submitted");
            }
        }
    }

    /// True once for each [`TIMEOUT`] in which a position keeps failing.
    fn has_waited(&self, position: (LedgerId, Offset), now: Instant) -> bool {
        let mut since = self.0.lock();
        let waited = since.get(&position).map(|since| now - *since);
        if waited.is_some_and(|waited| waited < TIMEOUT) {
            return false;
        }
        since.retain(|_, since| now - *since < FORGET_AFTER);
        if waited.is_some() || since.len() < POSITIONS_MAX {
            since.insert(position, now);
        }
        waited.is_some_and(|waited| waited < FORGET_AFTER)
    }
}

/// Maps each of our demands, identified by its first offset and its time, to the offset before which nothing is owed
/// any more.
#[derive(Default)]
pub(super) struct Settled(Mutex<BTreeMap<(Offset, u64), Offset>>);

impl Watch {
    /// Pulls or claims what is left of our overdue demands.
    pub(super) async fn await_demanded(&self, now_ms: u64) -> Result<Next, WatchError> {
        let reader = &self.replica.reader;
        let mut then = Next::AfterABlock;
        let demands = reader.demands();
        let demands = demands.of(self.node.org());
        self.settled.0.lock().retain(|key, _| demands.iter().any(|demand| (demand.first, demand.demanded_ms) == *key));
        for demand in demands {
            let key = (demand.first, demand.demanded_ms);
            let settled = self.settled.0.lock().get(&key).copied().unwrap_or(demand.first);
            let offsets = settled.max(reader.log_start_offset())..demand.last + 1;
            if offsets.is_empty() {
                continue;
            }
            then = Next::Soon;
            if demand.due_ms() <= now_ms {
                let (missing, next) = self.find_missing(offsets, now_ms).await?;
                self.settled.0.lock().insert(key, next);
                let has_claimed = self.claim(overdue(&[*demand], &missing, now_ms)).await?;
                if let Some(&(first, last)) = missing.first()
                    && !has_claimed
                    && first == next
                    && self.is_barred(first)?
                {
                    self.settled.0.lock().insert(key, last + 1);
                }
            }
        }
        Ok(then)
    }

    /// Whether our own receipt bars a claim at this offset.
    ///
    /// Once a topic is no longer `key-on-receipt`, a receipt bars the claim for a missing key. Repeating that claim
    /// would only fill the ledger.
    fn is_barred(&self, offset: Offset) -> Result<bool, WatchError> {
        let reader = &self.replica.reader;
        let sealing = reader.config().and_then(|config| config.conditions.sealing);
        Ok(sealing != Some(Sealing::KeyOnReceipt) && reader.receives(offset)?.contains_key(self.node.org()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_demanded_only_after_it_has_kept_failing() {
        let unserved = Unserved::default();
        let start = Instant::now();
        let fails =
            |offset, second| unserved.has_waited((LedgerId::SYSTEM, offset), start + Duration::from_secs(second));
        assert_eq!([0, 2, 3, 4, 6, 100].map(|second| fails(0, second)), [false, false, true, false, true, false]);
        assert!(!fails(1, 103) && fails(0, 103));
    }
}
