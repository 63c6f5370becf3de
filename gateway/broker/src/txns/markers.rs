//! This module writes a transaction's marker to a partition, and lets a node wait until its replica has all our
//! markers.

use std::time::Duration;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::organisation::partners::PartnerChange;
use waybill_ledger::state_machine::{TXN_OPEN_MAX_MS, may_read, may_write};
use waybill_node::budgets;
use waybill_node::ledgers::{Ledgers, is_executed};
use waybill_types::access::PartnerOperation;
use waybill_types::txn::{Marker, TxnId};
use waybill_types::{LedgerEntry, LedgerId, Rules};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Submits the marker until the transaction, which began at `since_ms`, is not open on the partition any more.
/// Resubmitting is harmless, since the state machine accepts one marker per transaction.
pub(super) async fn write(ledgers: &Ledgers, ledger: LedgerId, marker: Marker, since_ms: u64) {
    loop {
        let replica = ledgers.consensus.replica(ledger);
        if let Some(replica) = &replica
            && is_executed(replica, "a transaction's marker", LedgerEntry::Marker(marker)).await
            && replica
                .reader
                .pending_txns()
                .of(&ledgers.org, marker.producer_id)
                .is_none_or(|(txn, _)| txn.number != marker.number)
        {
            return;
        }
        // Start a dormant partition, because a transaction can name a partition without ever writing to it.
        if ledgers.consensus.following().is_dormant(ledger)
            && let Err(error) = budgets::change(&ledgers.consensus, PartnerChange::Use([ledger.topic].into())).await
        {
            tracing::debug!(%ledger, %error, "a dormant partition cannot be started for a marker yet");
        }
        let system = ledgers.system();
        let org = &ledgers.org;
        let now_ms = ledgers.now_ms();
        let is_shut_out = system
            .topic(ledger.topic)
            .is_some_and(|topic| topic.owner != *org && !topic.allows(org, PartnerOperation::Write, now_ms));
        let has_nothing_to_end = replica.is_some_and(|replica| {
            let reader = &replica.reader;
            reader.config().is_some_and(|config| !may_write(&config, org))
                && reader.pending_txns().of(org, marker.producer_id).is_none()
        });
        if system.is_deleted(ledger.topic) || is_shut_out && has_nothing_to_end {
            return;
        }
        if is_shut_out && now_ms.saturating_sub(since_ms) > TXN_OPEN_MAX_MS {
            return tracing::error!(parent: &ledgers.consensus.span_of(ledger), %ledger, ?marker, "a partner's partition refuses our marker: its ledger will abort the transaction");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Waits until our replica has the markers of all our completed transactions. Returns false on a time-out. Kafka
/// Streams restores its state up to a partition's end, and would lose committed updates if a node that has just taken
/// over reported an earlier end.
pub async fn catch_up(ledgers: &Ledgers, replica: &ReplicaHandle) -> bool {
    let org = &ledgers.org;
    let reader = &replica.reader;
    let may_have_some = super::are_in_use(ledgers)
        && reader.rules().is_some_and(Rules::know_txns)
        && reader.config().is_some_and(|config| may_write(&config, org) && may_read(&config, org));
    // This entry names no transaction. It serves as a barrier, because it executes after everything that was decided
    // before it.
    let barrier = LedgerEntry::Expired(TxnId::none_of(org.clone()));
    !may_have_some || is_executed(replica, "a barrier", barrier).await
}
