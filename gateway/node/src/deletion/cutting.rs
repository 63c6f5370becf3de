//! Cuts old blocks and evidence from this node's ledgers, as `ledger.retention` and `evidence.retention` require.

use crate::unarchived;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use waybill_connector::store::Disposal;
use waybill_connector::{Connector, Removal};
use waybill_consensus::node::Node;
use waybill_ledger::global::CutLimits;
use waybill_tasks::blocking;
use waybill_types::{LedgerId, Offset};

/// The number of passes per retention period. Blocks may outlast their retention by the interval between two passes.
const LOOKS_PER_RETENTION: u32 = 10;
/// The shortest and the longest interval between two passes.
const LOOK_EVERY_MIN: Duration = Duration::from_secs(1);
const LOOK_EVERY_MAX: Duration = Duration::from_secs(3600);

/// The time after a node's start within which its receipt archive is registered on the organisation ledger.
const ARCHIVES_KNOWN_AFTER: Duration = Duration::from_secs(10);
/// The longest interval between two removals of evidence. They may be rarer than cuts, because each goes over all that
/// is kept of transactions.
const FORGET_EVERY_MAX: Duration = Duration::from_secs(24 * 3600);
/// How many batches are destroyed together.
const BATCHES_AT_ONCE: usize = 16_384;

/// How long a node keeps the blocks and the evidence of deleted batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    blocks: Duration,
    own_evidence: Option<Duration>,
}

impl Retention {
    /// From `ledger.retention` and `evidence.retention`. `None` if everything is kept.
    pub fn of(blocks: Option<Duration>, own_evidence: Option<Duration>) -> Option<Self> {
        // Blocks contain the evidence, so they must not be kept longer than it.
        Some(Retention { blocks: blocks.into_iter().chain(own_evidence).min()?, own_evidence })
    }
}

/// Lets a backup hold up the cutting of ledgers and the removal of evidence, which would change what it is copying.
#[derive(Clone, Debug, Default)]
pub struct CutPause(Arc<Mutex<()>>);

impl CutPause {
    /// Waits for the step that is under way. No other begins until the guard is dropped.
    pub async fn hold(&self) -> OwnedMutexGuard<()> {
        self.0.clone().lock_owned().await
    }
}

/// Up to which time, in milliseconds since 1970, a ledger may be cut.
pub type CutLimit = fn(&Node, LedgerId) -> Result<u64, Box<dyn Error + Send + Sync>>;

/// Cuts the ledgers periodically, until the node stops.
///
/// `connector` is the embedded connector, if this process has one. `events_limit` protects the blocks whose events are
/// not collected yet.
pub async fn run(
    node: Node,
    connector: Option<Arc<Connector>>,
    retention: Retention,
    events_limit: Option<CutLimit>,
    pause: CutPause,
) {
    // Only the organisation's ledger knows whether events are collected, and how far the receipt archives are.
    while node.organisation_barrier(LOOK_EVERY_MIN).await.is_err() {
        tokio::time::sleep(LOOK_EVERY_MIN).await;
    }
    node.time().first_look().await;
    // Give a receipt archive that was set up with this start time to register, before evidence is removed.
    if retention.own_evidence.is_some() {
        tokio::time::sleep(ARCHIVES_KNOWN_AFTER).await;
    }
    let mut forget_at = Instant::now();
    let mut has_warned = false;
    loop {
        let before = |age: Duration| node.time().removal_ms().saturating_sub(age.as_millis() as u64);
        let own_evidence = retention.own_evidence.filter(|_| Instant::now() >= forget_at);
        let cut_ms = before(retention.blocks);
        let forget_ms = own_evidence.map(before);
        let living = node.global().ledgers().into_iter().map(|(ledger, _)| ledger);
        for ledger in living.chain(node.global().deleted_ledgers(None)) {
            if node.global().deleted_before(ledger) == 0 {
                continue;
            }
            if let Err(error) = cut(&node, connector.as_deref(), ledger, cut_ms, events_limit, &pause).await {
                tracing::error!(parent: &node.span_of(ledger), %ledger, %error, "a ledger cannot be cut now");
            }
            let Some(time_ms) = forget_ms.map(|it| it.min(unarchived::cut_limit_ms(&node, ledger))) else { continue };
            if let Err(error) = forget(&node, connector.as_deref(), ledger, time_ms, &pause).await {
                tracing::error!(parent: &node.span_of(ledger), %ledger, %error, "old evidence cannot be removed now");
            }
        }
        if let Some(age) = own_evidence {
            let lacks_archive = node.organisation().receipt_archives().is_empty();
            if !std::mem::replace(&mut has_warned, lacks_archive) && lacks_archive {
                tracing::warn!("evidence.retention removes the proof of deliveries, and no receipt archive keeps it");
            }
            forget_at = Instant::now() + (age / LOOKS_PER_RETENTION).min(FORGET_EVERY_MAX);
        }
        tokio::time::sleep((retention.blocks / LOOKS_PER_RETENTION).clamp(LOOK_EVERY_MIN, LOOK_EVERY_MAX)).await;
    }
}

async fn cut(
    node: &Node,
    connector: Option<&Connector>,
    ledger: LedgerId,
    time_ms: u64,
    events_limit: Option<CutLimit>,
    pause: &CutPause,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let time_ms = events_limit.map_or(Ok(u64::MAX), |limit| limit(node, ledger))?.min(time_ms);
    let time_ms = time_ms.min(unarchived::cut_limit_ms(node, ledger));
    let offset = connector.map_or(Ok(Some(Offset::MAX)), |it| it.progress().removed.read(ledger))?.unwrap_or(0);
    loop {
        let _no_backup = pause.hold().await;
        let node = node.clone();
        let step = move || node.global().cut(ledger, node.org(), CutLimits { time_ms, offset });
        if !blocking(step).await? {
            return Ok(());
        }
    }
}

/// Removes our evidence of the deleted batches that were sent up to this time.
async fn forget(
    node: &Node,
    connector: Option<&Connector>,
    ledger: LedgerId,
    time_ms: u64,
    pause: &CutPause,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    if let Some(connector) = connector {
        destroy_remains(node, connector, ledger, time_ms).await?;
    }
    let _no_backup = pause.hold().await;
    let global = node.global().clone();
    Ok(blocking(move || global.forget(ledger, time_ms)).await?)
}

/// Destroys what the stores still have of the batches whose evidence is about to be removed.
///
/// Removing a payload leaves bytes behind, and a later erasure could not find them once the commitments are gone.
async fn destroy_remains(
    node: &Node,
    connector: &Connector,
    ledger: LedgerId,
    time_ms: u64,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let global = node.global();
    let removed_before: Offset = connector.progress().removed.read(ledger)?.unwrap_or(0);
    let end = removed_before.min(global.cut_at(ledger).next_offset);
    let first = global.forgotten(ledger)?.map_or(0, |forgotten| forgotten.next_offset);
    for page in global.sent_pages(ledger, first..end).page_size(BATCHES_AT_ONCE).ending_within() {
        let mut batches = page?;
        // A ledger's time never goes back, so all batches after the first young one are young too.
        batches.retain(|batch| batch.time_ms <= time_ms);
        if batches.is_empty() {
            break;
        }
        let payloads = global.payloads_of(ledger, &batches)?.into_iter();
        let payloads = Vec::from_iter(payloads.map(|(sender, commitment)| Removal { sender, commitment }));
        connector.dispose(&payloads, &[], Disposal::Destroy).await?;
    }
    Ok(())
}
