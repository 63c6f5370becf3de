//! Cuts this node's ledgers as `ledger.retention` says.

use crate::unarchived;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use waybill_connector::Connector;
use waybill_consensus::node::Node;
use waybill_ledger::global::CutLimits;
use waybill_tasks::blocking;
use waybill_types::{LedgerId, Offset};

/// Blocks may stay longer than their retention by this fraction of it, …
const LOOKS_PER_RETENTION: u32 = 10;
/// … within these bounds.
const LOOK_EVERY_MIN: Duration = Duration::from_secs(1);
const LOOK_EVERY_MAX: Duration = Duration::from_secs(3600);

/// Up to which time, in milliseconds since 1970, a ledger may be cut.
pub type CutLimit = fn(&Node, LedgerId) -> Result<u64, Box<dyn Error + Send + Sync>>;

/// Runs until the node stops. `connector` is the one in this process, if there is one. `events_limit` keeps the blocks whose events are not
/// collected yet.
pub async fn follow(
    node: Node,
    connector: Option<Arc<Connector>>,
    retention: Duration,
    events_limit: Option<CutLimit>,
) {
    // Only the organisation's ledger knows whether events are collected, and how far the receipt archives are.
    while node.organisation_barrier(LOOK_EVERY_MIN).await.is_err() {
        tokio::time::sleep(LOOK_EVERY_MIN).await;
    }
    node.time().first_look().await;
    loop {
        let time_ms = node.time().removal_ms().saturating_sub(retention.as_millis() as u64);
        let living = node.global().ledgers().into_iter().map(|(ledger, _)| ledger);
        for ledger in living.chain(node.global().deleted_ledgers(None)) {
            if node.global().deleted_before(ledger) > 0
                && let Err(error) = cut(&node, connector.as_deref(), ledger, time_ms, events_limit).await
            {
                tracing::error!(parent: &node.span_of(ledger), %ledger, %error, "a ledger cannot be cut now");
            }
        }
        tokio::time::sleep((retention / LOOKS_PER_RETENTION).clamp(LOOK_EVERY_MIN, LOOK_EVERY_MAX)).await;
    }
}

async fn cut(
    node: &Node,
    connector: Option<&Connector>,
    ledger: LedgerId,
    time_ms: u64,
    events_limit: Option<CutLimit>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let time_ms = events_limit.map_or(Ok(u64::MAX), |limit| limit(node, ledger))?.min(time_ms);
    let time_ms = time_ms.min(unarchived::cut_limit_ms(node, ledger));
    let offset = connector.map_or(Ok(Some(Offset::MAX)), |it| it.progress().removed.read(ledger))?.unwrap_or(0);
    loop {
        let node = node.clone();
        let step = move || node.global().cut(ledger, node.org(), CutLimits { time_ms, offset });
        if !blocking(step).await? {
            return Ok(());
        }
    }
}
