//! Loads missing contract modules into partitions, and ends quarantines at their deadlines.
//!
//! The topic's owner does both immediately. If the owner is down, every other organisation on the ledger stands in for
//! it.

use crate::ledgers::is_executed;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::sleep;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_sandbox::Module;
use waybill_types::conditions::{Decide, Ruling};
use waybill_types::{Digest, LedgerEntry};

/// How long the others wait for the owner.
const STAND_BY: Duration = Duration::from_secs(3);
/// The pause after an attempt that has not helped.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Whether the replica runs, and has a contract or batches in quarantine.
pub(crate) fn needs_tending(replica: &ReplicaHandle) -> bool {
    let is_bound = replica.reader.config().is_some_and(|config| config.conditions.contract.is_some());
    (is_bound || replica.reader.quarantine().first().is_some()) && replica.progress().has_changed().is_ok()
}

/// Looks after one partition for as long as it [needs that](needs_tending).
pub(crate) async fn run(node: Node, replica: ReplicaHandle) {
    let reader = &replica.reader;
    let mut progress = replica.progress();
    // The time until there is work to do.
    let due = || match reader.awaits_contract() {
        true => Some(Duration::ZERO),
        false => {
            let deadline_ms = reader.quarantine().iter().map(|(_, batch)| batch.deadline_ms).min()?;
            Some(Duration::from_millis(deadline_ms.saturating_sub(node.clock().now_ms())))
        }
    };
    while needs_tending(&replica) {
        let wait = due().unwrap_or(Duration::MAX);
        if !wait.is_zero() {
            _ = tokio::time::timeout(wait, progress.changed()).await;
            continue;
        }
        let config = reader.config();
        let now_ms = node.time().removal_ms();
        if config.as_ref().is_some_and(|config| config.owner != *node.org()) {
            sleep(STAND_BY).await;
        }
        if node.looks_after(replica.ledger) && !progress.borrow().behind && config == reader.config() {
            let entries = expiries(&replica, now_ms).into_iter().chain(missing_module(&node, &replica));
            join_all(entries.map(|entry| is_executed(&replica, "a contract's upkeep", entry))).await;
        }
        if due() == Some(Duration::ZERO) {
            sleep(RETRY_AFTER).await;
        }
    }
}

/// Fetches the module from the system ledger, by its hash.
fn missing_module(node: &Node, replica: &ReplicaHandle) -> Option<LedgerEntry> {
    let config = replica.reader.config().filter(|_| replica.reader.awaits_contract())?;
    let bound = config.conditions.contract.as_ref()?;
    let module = node.global().system().modules().get(&bound.module)?.clone();
    // A dishonest owner can install anything. Check that it loads, or we would be the ones filling the ledger with it.
    Module::load(bound.runtime, &module).is_ok().then(|| LedgerEntry::LoadContract(Bytes::from_owner(module)))
}

fn expiries(replica: &ReplicaHandle, now_ms: u64) -> Vec<LedgerEntry> {
    let expiry = |offset| Decide { offset, ruling: Ruling::Expire, principal: Digest::ZERO, reason: String::new() };
    let quarantine = replica.reader.quarantine();
    quarantine
        .iter()
        .filter(|(_, batch)| batch.deadline_ms <= now_ms)
        .map(|(first, _)| LedgerEntry::Decide(expiry(first)))
        .collect()
}
