//! This is the reader's side of a topic with a delivery deadline.
//!
//! The node keeps pulling the oldest missing batches, demands them, and claims those that are still missing after the
//! deadline. Demands and claims are read back from the ledger, so another node can take over at any point.

use super::skip::{has_left, is_served_once_received};
use super::{Next, READING, Watch, WatchError, is_senders_fault};
use crate::delivery::permissions::OwnLedgers;
use crate::ledgers::order;
use crate::payloads::at_once;
use crate::{holds, participation};
use futures_util::future::join_all;
use metrics::counter;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::{DeliverError, Permissions, Refusal};
use waybill_ledger::partition::{BatchEntry, ReadError};
use waybill_ledger::state_machine::{DEMANDS_PER_READER_MAX, ReadPermit, may_read};
use waybill_types::access::PartnerOperation;
use waybill_types::claims::{Demand, NotServed};
use waybill_types::{LedgerEntry, Offset, Outcome, Rejection};

/// The age from which a missing batch is pulled here. Younger batches are left to the prefetch.
pub(super) const AGE_MIN_MS: u64 = 1000;
/// How long to wait for a pull. It exceeds the longest pause between a pull's attempts, so a sender that has just
/// recovered is tried before a claim is made.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

impl Watch {
    pub(super) async fn await_batches(&self) -> Result<Next, WatchError> {
        let ledger = self.replica.ledger;
        let reader = &self.replica.reader;
        let org = self.node.org();
        let config =
            reader.config().filter(|config| may_read(config, org) && !config.is_held(org, PartnerOperation::Read));
        let Some(deadline_ms) = config.and_then(|config| config.conditions.delivery_deadline_ms) else {
            return Ok(Next::AfterABlock);
        };
        if !self.node.follows(&self.replica)
            || !self.node.looks_after(ledger)
            || self.replica.progress().borrow().behind
        {
            return Ok(Next::AfterABlock);
        }
        // Read the clock before the pull, because a claim must rest on an attempt that began after the deadline.
        let now_ms = self.node.clock().now_ms();
        if holds::pulls_lazily(&self.node, ledger) {
            return self.await_demanded(now_ms).await;
        }
        let offsets =
            self.connector.progress().awaited.read::<Offset>(ledger)?.unwrap_or(0).max(reader.log_start_offset())
                ..reader.high_watermark();
        if offsets.is_empty() {
            return Ok(Next::AfterABlock);
        }
        let (missing, next) = self.find_missing(offsets.clone(), now_ms).await?;
        self.connector.progress().awaited.write(ledger, &next)?;
        let Some((first, _)) = missing.first() else {
            return Ok(if next > offsets.start { Next::AtOnce } else { Next::Soon });
        };
        let demands = reader.demands();
        let has_claimed = self.claim(overdue(demands.of(org), &missing, now_ms)).await?;
        if let Some(demand) = next_demand(demands.of(org), *first..offsets.end, now_ms, deadline_ms) {
            order(&self.replica, LedgerEntry::Demand(demand)).await?;
        }
        Ok(if has_claimed { Next::AtOnce } else { Next::Soon })
    }

    /// Pulls the first batches that are owed. Returns the ranges that their senders fail to serve, and the offset
    /// before which nothing is owed any more.
    pub(super) async fn find_missing(
        &self,
        offsets: Range<Offset>,
        now_ms: u64,
    ) -> Result<(Vec<(Offset, Offset)>, Offset), WatchError> {
        let (owed, mut next) = self.owed(offsets.clone(), now_ms)?;
        let mut missing = Vec::new();
        for (entry, error) in self.pull(&owed).await {
            // Do not wait for a batch that fails permanently through our own fault.
            if is_senders_fault(&error) || error.is_retriable() {
                next = next.min(entry.base_offset.max(offsets.start));
            }
            if is_senders_fault(&error) {
                missing.push((entry.base_offset.max(offsets.start), entry.last_offset()));
            }
        }
        // A hold or a decline may have come during the pull. Only our own ledgers count, since any sender could say
        // that we are held.
        if holds::pauses_our_pulls(&self.node, &self.replica) || !participation::reads(&self.node, &self.replica) {
            missing.clear();
        }
        Ok((missing, next))
    }

    /// The first batches that are owed to us and neither received nor claimed, and the offset at which the search
    /// ended.
    fn owed(&self, offsets: Range<Offset>, now_ms: u64) -> Result<(Vec<ReadPermit>, Offset), ReadError> {
        let reader = &self.replica.reader;
        let org = self.node.org();
        let system = self.node.global().system();
        let mut entries = reader.pages(offsets.clone()).next_page()?;
        entries.retain(|entry| entry.time_ms + AGE_MIN_MS <= now_ms);
        entries.truncate(at_once(&entries));
        let permissions = OwnLedgers::new(self.node.clone());
        let mut owed = Vec::new();
        let mut next = offsets.start;
        for entry in entries {
            // A sender does not owe us batches that we have no room for.
            let is_owed = || !has_left(&system, &entry.sender) && self.connector.tally().room(&entry.sender) > 0;
            if entry.last_offset() >= next && entry.sender != *org && is_owed() {
                if let Some(last) = self.settled_through(&entry)? {
                    next = last + 1;
                    continue;
                }
                match permissions.authorise(org, entry.ledger, entry.base_offset) {
                    Ok(permit) => owed.push(permit),
                    // The entry is a marker, or its batch was deleted, erased or rejected.
                    Err(Refusal::NoBatch | Refusal::Gone) => {}
                    // We are not allowed to read the batch at present. Our consumers stop here too.
                    Err(_) => break,
                }
            }
            next = next.max(entry.last_offset() + 1);
        }
        Ok((owed, next))
    }

    /// The last offset of our receipt or claim that covers a batch. Looking each batch up would cost far more.
    fn settled_through(&self, entry: &BatchEntry) -> Result<Option<Offset>, ReadError> {
        let reader = &self.replica.reader;
        let org = self.node.org();
        let offset = entry.last_offset();
        let mut index = if is_served_once_received(entry) { reader.receives(offset)?.remove(org) } else { None };
        if index.is_none() {
            index = reader.claims(offset)?.remove(org);
        }
        let Some(index) = index else { return Ok(None) };
        Ok(Some(match reader.leaf(index)?.map(|leaf| leaf.entry) {
            Some(LedgerEntry::Receive(receive)) => receive.last,
            Some(LedgerEntry::NotServed(claim)) => claim.last,
            _ => offset,
        }))
    }

    /// Pulls the owed batches, and returns those that are unavailable, each with the reason.
    async fn pull(&self, owed: &[ReadPermit]) -> Vec<(Arc<BatchEntry>, DeliverError)> {
        if owed.is_empty() {
            return Vec::new();
        }
        let _turn = READING.acquire().await;
        let payloads = self.connector.payloads(owed, Instant::now() + TIMEOUT).await;
        owed.iter()
            .zip(payloads)
            .filter_map(|(permit, payload)| Some((permit.entry().clone(), payload.err()?)))
            .collect()
    }

    /// Submits claims, and returns whether any was recorded. One that is too early by the ledger's clock is repeated
    /// later.
    pub(super) async fn claim(&self, claims: Vec<NotServed>) -> Result<bool, WatchError> {
        let outcomes = join_all(claims.iter().map(|claim| order(&self.replica, LedgerEntry::NotServed(*claim)))).await;
        let mut recorded = false;
        for (NotServed { first, last, .. }, outcome) in claims.into_iter().zip(outcomes) {
            let outcome = outcome?;
            let ledger = self.replica.ledger;
            let reader = &self.replica.reader;
            // Once a topic is no longer `key-on-receipt`, a receipt bars the claim for a missing key. Repeating it
            // would fill the ledger.
            if outcome == Outcome::Rejected(Rejection::AlreadyReceived)
                && first == self.connector.progress().awaited.read::<Offset>(ledger)?.unwrap_or(0)
                && reader.receives(first)?.contains_key(self.node.org())
                && let Some(entry) = reader.entry_at(first)?
            {
                self.connector.progress().awaited.write(ledger, &(entry.last_offset() + 1))?;
            }
            if outcome == Outcome::Recorded {
                counter!("waybill_claims_made_total").increment(1);
                tracing::warn!(%ledger, first, last, "batches have missed the topic's deadline: claimed as not served");
                recorded = true;
            }
        }
        Ok(recorded)
    }
}

/// Builds the claims for the missing batches whose demand is overdue.
pub(super) fn overdue(demands: &[NotServed], missing: &[(Offset, Offset)], now_ms: u64) -> Vec<NotServed> {
    let mut claims = Vec::new();
    for run in missing.chunk_by(|(_, last), (next, _)| last + 1 == *next) {
        let Some(((first, _), (_, last))) = run.first().zip(run.last()) else { continue };
        let due = demands.iter().filter(|demand| demand.due_ms() <= now_ms);
        let parts = due.filter_map(|demand| demand.narrowed(demand.first.max(*first), demand.last.min(*last)));
        claims.extend(parts.filter(|claim| claim.first <= claim.last));
    }
    claims
}

/// The first range of `wanted` that no demand covers. Everything after a missing batch is demanded with it, so that a
/// backlog takes one deadline in total.
pub(super) fn next_demand(
    demands: &[NotServed],
    wanted: Range<Offset>,
    now_ms: u64,
    deadline_ms: u64,
) -> Option<Demand> {
    let mut first = wanted.start;
    while let Some(covering) = demands.iter().find(|demand| (demand.first..=demand.last).contains(&first)) {
        first = covering.last + 1;
    }
    let end = demands.iter().map(|demand| demand.first).filter(|start| *start > first).fold(wanted.end, Offset::min);
    // Demands for later batches are spread over the deadline, and never displace one that is still needed.
    let pause_ms = deadline_ms / (DEMANDS_PER_READER_MAX as u64 / 4);
    let must_wait = demands.last().is_some_and(|newest| now_ms < newest.demanded_ms.saturating_add(pause_ms))
        || demands.len() >= DEMANDS_PER_READER_MAX && demands.first().is_some_and(|oldest| oldest.last >= wanted.start);
    (first < end && (first == wanted.start || !must_wait)).then_some(Demand { first, last: end - 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demanded(first: Offset, last: Offset, demanded_ms: u64) -> NotServed {
        NotServed { first, last, demanded_ms, deadline_ms: 1600 }
    }

    #[test]
    fn only_missing_batches_under_an_overdue_demand_are_claimed() {
        let demands = [demanded(0, 9, 0), demanded(10, 19, 100), demanded(20, 29, 101)];
        let missing = [(1, 2), (3, 4), (8, 9), (10, 19), (20, 21)];
        assert_eq!(overdue(&demands, &missing, 1599), []);
        assert_eq!(overdue(&demands, &missing, 1700), [demanded(1, 4, 0), demanded(8, 9, 0), demanded(10, 19, 100)]);
    }

    #[test]
    fn later_batches_are_demanded_at_intervals_without_displacing_a_needed_demand() {
        let next =
            |demands: &[_], wanted, now_ms| next_demand(demands, wanted, now_ms, 1600).map(|it| (it.first, it.last));
        let one = [demanded(5, 9, 0)];
        assert_eq!(next(&[], 5..10, 0), Some((5, 9)));
        assert_eq!(next(&one, 5..10, 500), None);
        assert_eq!([99, 100].map(|now_ms| next(&one, 5..20, now_ms)), [None, Some((10, 19))]);
        assert_eq!(next(&one, 2..20, 0), Some((2, 4)));
        let full: Vec<_> = (0..64).map(|offset| demanded(offset, offset, 0)).collect();
        assert_eq!([0, 1].map(|first| next(&full, first..70, 500)), [None, Some((64, 69))]);
    }
}
