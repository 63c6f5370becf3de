//! The scrub slowly compares the stores with the ledgers again, ignoring the cursors.
//!
//! It finds the faults that no ledger announces: damage, lost objects, and stores that were rolled back to an earlier
//! state.

use super::source::Source;
use super::{Partition, Reconciler, StepError, Work};
use crate::payloads::at_once;
use crate::wanted::{self, Origin, Want};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waybill_connector::Decided;

use waybill_consensus::replica::ReplicaHandle;
use waybill_types::Offset;

/// After each step the scrub rests this many times as long, so it takes at most 2 % of the stores' time.
const REST: u32 = 49;
/// The pause between a start and the first pass, in which the node catches up.
const FIRST_AFTER: Duration = Duration::from_secs(10);
/// The pause between two passes.
const EVERY: Duration = Duration::from_secs(24 * 3600);
/// The pause after a pass has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(300);

/// The time that the scrub has worked since it last rested.
struct Pace(Instant);

impl Pace {
    async fn rest(&mut self) {
        sleep(self.0.elapsed() * REST).await;
        self.0 = Instant::now();
    }
}

impl Reconciler {
    /// Waits for the first check of the stores since the start, and returns whether it is over. Until then,
    /// [`losses`](Self::losses) may lack some.
    pub async fn await_checked_stores(&self, limit: Duration) -> bool {
        let mut checked = self.has_checked_stores.subscribe();
        timeout(limit, checked.wait_for(|is_checked| *is_checked)).await.is_ok()
    }
}

pub(super) async fn run(reconciler: Arc<Reconciler>) {
    sleep(FIRST_AFTER).await;
    // The first pass checks only the stores' indexes. They show what a restored backup lacks, long before all payloads
    // could be read.
    let mut reads = false;
    loop {
        let pass =
            scrub(&reconciler, reads && !reconciler.connector.stores().any(|(_, store)| store.charges_for_reads()))
                .await;
        if let Err(error) = &pass {
            tracing::warn!(%error, "the scrub of the stores has failed, and will begin again");
        }
        if pass.is_ok() {
            reconciler.has_checked_stores.send_replace(true);
        }
        match pass {
            Ok(()) if !reads => reads = true,
            Ok(()) => sleep(EVERY).await,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Makes one pass over all ledgers. Without `reads`, a payload that is in a store's index counts as intact.
async fn scrub(reconciler: &Reconciler, reads: bool) -> Result<(), StepError> {
    let mut pace = Pace(Instant::now());
    let mut named = 0;
    let running = reconciler.partitions().into_iter().map(|partition| partition.ledger);
    let mut ledgers =
        Vec::from_iter(running.chain(reconciler.node.global().deleted_ledgers(None)).collect::<BTreeSet<_>>());
    // Start at an arbitrary ledger, so that a node that restarts often does not always scrub the same ledgers.
    let first = reconciler.node.clock().now_ms() as usize % ledgers.len().max(1);
    ledgers.rotate_left(first);
    for ledger in ledgers {
        let partition = reconciler.partition(ledger).unwrap_or_else(|| Partition::new(ledger));
        named += reconciler.work(&partition).scrub(reads, &mut pace).await?;
    }
    // Count the stores last, so that removals by retention during the pass make the result too low, and not too high.
    let mut unlabelled = 0;
    for (_, store) in reconciler.connector.stores() {
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let census = store.census(from).await?;
            unlabelled += census.unlabelled;
            next = census.next;
            pace.rest().await;
        }
    }
    let unnamed = unlabelled.saturating_sub(named);
    if unnamed > 0 {
        tracing::warn!(
            payloads = unnamed,
            "the stores have payloads or keys from an earlier release that no ledger here names; they \
            are never served, and are not destroyed because nothing says what they are"
        );
    }
    metrics::gauge!("waybill_connector_unnamed_payloads").set(unnamed as f64);
    metrics::counter!("waybill_connector_scrubs_total").increment(1);
    Ok(())
}

impl Work<'_> {
    /// Scrubs one partition. Returns how many payloads and keys without labels the ledger accounts for.
    async fn scrub(self, reads: bool, pace: &mut Pace) -> Result<u64, StepError> {
        let source = Source::of(self.node, self.ledger);
        let removed_before = self.removed_before(source.deleted_before())?;
        let mut kept_from = 0;
        for page in source.pages(0..removed_before) {
            let page = page?;
            self.destroy_returned(&page.payloads).await?;
            kept_from = page.offsets.end;
            pace.rest().await;
        }
        let mut named = 0;
        for page in source.pages(kept_from..Offset::MAX) {
            let page = page?;
            let (_, unlabelled) = self.connector.find(&page.payloads).await?;
            named += unlabelled;
            if let Some(replica) = source.replica() {
                self.verify(replica, page.offsets, reads, pace).await?;
            }
            pace.rest().await;
        }
        if !source.is_deleted {
            self.destroy_listed(&source, 0..removed_before).await?;
        }
        if let Some(replica) = source.replica() {
            for origin in self.origins(&Decided::new()).await? {
                self.search(replica, origin, 0, false).await?;
                pace.rest().await;
            }
        }
        Ok(named)
    }

    /// Destroys stale payloads at these offsets, and arranges for damaged or missing batches, sent or received, to be
    /// restored.
    async fn verify(
        self,
        replica: &ReplicaHandle,
        offsets: Range<Offset>,
        reads: bool,
        pace: &mut Pace,
    ) -> Result<(), StepError> {
        let reader = &replica.reader;

        let mut entries = reader.pages(offsets).next_page()?;
        entries.retain(|entry| !entry.is_marker());
        let holdings = self.connector.holdings(&entries).await?;
        let mut held: Vec<_> = entries.into_iter().zip(holdings).collect();
        pace.rest().await;
        self.destroy_stale(replica, &held).await?;
        pace.0 = Instant::now();
        let mut here: Vec<_> =
            held.iter().filter(|(_, holding)| reads && holding.has_current).map(|it| it.0.clone()).collect();
        while !here.is_empty() {
            self.connector.examine(&here.drain(..at_once(&here)).collect::<Vec<_>>()).await?;
            pace.rest().await;
        }
        let mut received = self.wanted_copies(replica, held.iter().map(|(entry, _)| entry.clone()).collect())?;
        received.retain(|(_, want)| *want > Want::Unsigned);
        let received: Vec<_> = received.into_iter().map(|(entry, _)| entry).collect();
        // Looked up again, since a damaged copy has just been removed.
        let missing = received.iter().zip(self.reconciler.has_each(&received).await?).filter(|(_, is_here)| !is_here);
        self.reopen_received(missing.map(|(entry, _)| entry.base_offset..entry.last_offset() + 1).collect());

        held.retain(|(_, holding)| reads || !holding.is_whole());
        let doubtful = held.into_iter().map(|(entry, _)| entry).collect();
        let mut left = wanted::required(self.node, replica, Origin::Sent, doubtful)?;
        while !left.is_empty() && Source::of(self.node, self.ledger).replica().is_some() {
            let page: Vec<_> = left.drain(..at_once(&left)).filter(|entry| reader.is_live(entry)).collect();
            let acquired = self.acquire_sent(replica, &page).await;
            let failed = page.iter().zip(acquired).filter_map(|(entry, got)| Some((entry, got.err()?)));
            self.reopen(failed.map(|(entry, lack)| (entry.base_offset..entry.last_offset() + 1, lack)).collect());
            pace.rest().await;
        }
        Ok(())
    }
}
