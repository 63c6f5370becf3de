//! Cuts this node's ledgers as `ledger.retention` says.

use crate::events;
use crate::server::stopped;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use waybill_connector::Connector;
use waybill_consensus::node::Node;
use waybill_ledger::global::CutLimits;
use waybill_types::{LedgerId, Offset};

/// Blocks may stay longer than their retention by this fraction of it, …
const LOOKS_PER_RETENTION: u32 = 10;
/// … within these bounds.
const LOOK_EVERY_MIN: Duration = Duration::from_secs(1);
const LOOK_EVERY_MAX: Duration = Duration::from_secs(3600);

/// Runs until the node stops. `connector` is the one in this process, if there is one.
pub(super) async fn follow(
    node: Node,
    connector: Option<Arc<Connector>>,
    retention: Duration,
    waits_for_events: bool,
    mut stop: watch::Receiver<bool>,
) {
    let cut_all = async {
        // Only the organisation's ledger knows whether events are collected.
        while waits_for_events && node.organisation_barrier(LOOK_EVERY_MIN).await.is_err() {
            tokio::time::sleep(LOOK_EVERY_MIN).await;
        }
        loop {
            let time_ms = node.clock().now_ms().saturating_sub(retention.as_millis() as u64);
            for (ledger, _) in node.global().ledgers() {
                if node.global().deleted_before(ledger) > 0
                    && let Err(error) = cut(&node, connector.as_deref(), ledger, time_ms, waits_for_events).await
                {
                    tracing::error!(%ledger, %error, "a ledger cannot be cut now");
                }
            }
            tokio::time::sleep((retention / LOOKS_PER_RETENTION).clamp(LOOK_EVERY_MIN, LOOK_EVERY_MAX)).await;
        }
    };
    tokio::select! {
        () = cut_all => {}
        () = stopped(&mut stop) => {}
    }
}

async fn cut(
    node: &Node,
    connector: Option<&Connector>,
    ledger: LedgerId,
    time_ms: u64,
    waits_for_events: bool,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let time_ms = if waits_for_events { time_ms.min(events::cut_limit_ms(node, ledger)?) } else { time_ms };
    let offset = connector.map_or(Ok(Offset::MAX), |connector| connector.removed_before(ledger))?;
    loop {
        let node = node.clone();
        let step = move || node.global().cut(ledger, node.org(), CutLimits { time_ms, offset });
        if !tokio::task::spawn_blocking(step).await?? {
            return Ok(());
        }
    }
}
