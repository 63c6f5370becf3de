//! This module ends abandoned transactions. Our own are aborted when they time out, and partners' transactions when the
//! partition's state machine allows it.

use super::TxnCoordinator;
use futures_util::stream::{self, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::Selection;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::organisation::{Txn, TxnPhase, TxnStep};
use waybill_node::coordination::CoordinatorState;
use waybill_node::{ledgers, participation};
use waybill_types::txn::TxnId;
use waybill_types::{LedgerEntry, Outcome, Rejection};

const CHECK_OWN_EVERY: Duration = Duration::from_secs(1);
const CHECK_PARTNERS_EVERY: Duration = Duration::from_secs(10);
/// Kafka's `transaction.remove.expired.transaction.cleanup.interval.ms`.
const FORGET_IDS_EVERY: Duration = Duration::from_secs(3600);
const AT_ONCE: usize = 256;

impl TxnCoordinator {
    /// Runs until the node stops.
    pub async fn run_upkeep(self: Arc<Self>) {
        // Prometheus sees no increase in a counter that begins at 1.
        metrics::counter!("waybill_txn_contradictions_total").increment(0);
        tokio::select! {
            () = self.end_own() => {}
            () = self.forget_ids() => {}
            () = self.end_partners() => {}
        }
    }

    async fn end_own(self: &Arc<Self>) {
        let organisation = self.ledgers.organisation();
        loop {
            self.next_turn(CHECK_OWN_EVERY).await;
            let timed_out = organisation.txns(|txns| self.expired(txns.active()));
            timed_out.iter().for_each(|(id, _)| tracing::info!(id, "a transaction has timed out, and is aborted"));
            self.expire(timed_out).await;
            let prepared: Vec<_> = organisation.txns(|txns| {
                txns.active()
                    .filter(|(_, txn)| txn.phase == TxnPhase::Prepare)
                    .map(|(id, txn)| (id.clone(), txn.clone()))
                    .collect()
            });
            for (id, txn) in prepared {
                self.start_finishing(&id, txn);
            }
        }
    }

    async fn forget_ids(&self) {
        loop {
            self.next_turn(FORGET_IDS_EVERY).await;
            self.expire(self.ledgers.organisation().txns(|txns| self.expired(txns.iter()))).await;
        }
    }

    /// Pauses, and then waits until this node coordinates.
    async fn next_turn(&self, pause: Duration) {
        waybill_tasks::tick(pause).await;
        // It fails only when the node stops.
        let _ = self.groups.state().wait_for(|state| matches!(state, CoordinatorState::Active(_))).await;
    }

    fn expired<'a>(&self, txns: impl Iterator<Item = (&'a String, &'a Txn)>) -> Vec<(String, TxnStep)> {
        // An open transaction holds up consumers, so it times out even while the clock is in doubt. An idle id is
        // forgotten only when the clock is trusted.
        let now_ms =
            |txn: &Txn| if txn.phase == TxnPhase::Ongoing { self.ledgers.now_ms() } else { self.ledgers.removal_ms() };
        txns.filter(|(_, txn)| txn.has_expired(now_ms(txn)))
            .map(|(id, txn)| (id.clone(), TxnStep::Expire(txn.producer)))
            .collect()
    }

    /// Failures are retried in the next round.
    async fn expire(&self, steps: Vec<(String, TxnStep)>) {
        stream::iter(steps)
            .for_each_concurrent(AT_ONCE, |(id, step)| async move { _ = self.write(&id, step).await })
            .await;
    }

    async fn end_partners(&self) {
        let node = &self.ledgers.consensus;
        let mut read_by_us =
            Selection::new(node, |node, replica| !replica.reader.is_empty() && participation::reads(node, replica));
        loop {
            waybill_tasks::tick(CHECK_PARTNERS_EVERY).await;
            let mut overdue = Vec::new();
            for replica in read_by_us.replicas() {
                let Some(config) = replica.reader.config() else {
                    continue;
                };
                let pending = replica.reader.pending_txns();
                let txns = pending.overdue(&config, self.ledgers.now_ms());
                let txns = txns.filter(|txn| txn.org != *node.org() && node.looks_after(replica.ledger));
                overdue.extend(txns.map(|txn| record_expiry(replica.clone(), txn.clone())));
            }
            stream::iter(overdue).for_each_concurrent(AT_ONCE, std::convert::identity).await;
        }
    }
}

/// Asks a partition's ledger to abort an overdue transaction. It may have to ask twice: on an idle ledger the first
/// block only advances the clock, and the second records the abort.
async fn record_expiry(replica: ReplicaHandle, txn: TxnId) {
    let ask = || ledgers::order(&replica, LedgerEntry::Expired(txn.clone()));
    let outcome = match ask().await {
        Ok(Outcome::Rejected(Rejection::TxnOpen)) => ask().await,
        outcome => outcome,
    };
    match outcome {
        Ok(Outcome::Recorded) => {
            tracing::warn!(parent: &replica.span(), ledger = %replica.ledger, organisation = %txn.org, producer = txn.producer_id,
                "the ledger has aborted a partner's transaction that was open for too long");
        }
        Ok(_) => {}
        Err(error) => tracing::debug!(ledger = %replica.ledger, %error, "a transaction's expiry has no outcome"),
    }
}
