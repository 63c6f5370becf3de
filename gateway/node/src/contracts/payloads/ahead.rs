//! Checks partners' batches as they arrive, so that refusals reach the ledger even without a consumer.
//!
//! A batch that this worker misses is checked when a consumer fetches it. So is every batch of a topic that we do not
//! pull ahead.

use super::Checker;
use crate::delivery::unsigned::first_unacknowledged;
use crate::holds;
use crate::payloads::{at_once, canonical};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waybill_connector::Connector;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{authorise, conditions};
use waybill_storage::hint::Hint;
use waybill_types::{Offset, Rules};

const ENTRIES_AT_ONCE: usize = 256;
/// Lets the connector pull new batches in groups first.
const PAUSE: Duration = Duration::from_millis(200);
/// How long to wait for a payload, and how often to retry missed ones.
const TIMEOUT: Duration = Duration::from_secs(5);
const MISSED_MAX: usize = 1024;
/// How many of the last acknowledged batches are checked again at a start. The node may have stopped between receiving
/// and checking them.
const RECHECKED_BATCHES: usize = 64;

/// Whether the system ledger binds a contract to this replica's topic.
pub(crate) fn has_contract(node: &Node, replica: &ReplicaHandle) -> bool {
    let system = node.global().system();
    let topic = system.topic(replica.ledger.topic);
    topic.is_some_and(|topic| conditions(&topic.policy.settings, Rules::NEWEST).contract.is_some())
}

/// Checks the batches of one partition until its replica stops or halts.
pub(crate) async fn check_ahead(node: Node, connector: Arc<Connector>, checker: Arc<Checker>, replica: ReplicaHandle) {
    Follower { node, connector, checker, replica, missed: Vec::new() }.run().await;
}

struct Follower {
    node: Node,
    connector: Arc<Connector>,
    checker: Arc<Checker>,
    replica: ReplicaHandle,
    /// Batches that were unavailable. They are retried once the ledger shows that we have received them.
    missed: Vec<Offset>,
}

impl Follower {
    async fn run(mut self) {
        let mut progress = self.replica.progress();
        let mut next = None;
        let mut retried = Instant::now();
        while !progress.borrow_and_update().halted {
            let end = self.replica.reader.high_watermark();
            sleep(PAUSE).await;
            let pulls_ahead = holds::pulls_ahead(&self.node, &self.replica);
            next = (pulls_ahead && self.node.looks_after(self.replica.ledger))
                .then(|| next.unwrap_or_else(|| self.start()));
            if let Some(first) = next {
                next = Some(self.check_within(first..end).await);
            }
            if pulls_ahead && retried.elapsed() >= TIMEOUT {
                self.retry().await;
                retried = Instant::now();
            }
            if let Ok(Err(_)) = timeout(TIMEOUT, progress.changed()).await {
                return;
            }
        }
    }

    /// Checks the batches within these offsets. Returns the offset at which the next round goes on, which is before
    /// their end if the ledger cannot be read now.
    async fn check_within(&mut self, offsets: Range<Offset>) -> Offset {
        let reader = self.replica.reader.clone();
        let mut pages = reader.pages(offsets).page_size(ENTRIES_AT_ONCE);
        while let Some(page) = pages.next()
            && let Some(mut entries) = page.or_log("batches are checked later")
        {
            if let Some(later) = entries.split_off(at_once(&entries)).first() {
                pages.resume_at(later.base_offset);
            }
            self.check(entries).await;
            tokio::task::yield_now().await;
        }
        pages.searched_until()
    }

    fn start(&self) -> Offset {
        let reader = &self.replica.reader;
        let unacknowledged = first_unacknowledged(&self.node, &self.replica).unwrap_or_else(|error| {
            tracing::error!(ledger = %self.replica.ledger, %error, "the ledger cannot be read, so all of it is checked again");
            reader.log_start_offset()
        });
        // The walk includes the batch at the log start, so that the check never begins at a deleted batch.
        let end = unacknowledged.max(reader.log_start_offset() + 1);
        let rechecked = reader.retained_pages_before(end).batches().take(RECHECKED_BATCHES);
        let oldest =
            rechecked.map_while(|entry| entry.or_log("earlier batches are checked only when they are fetched")).last();
        oldest.map_or(unacknowledged, |entry| entry.base_offset)
    }

    async fn retry(&mut self) {
        for offset in std::mem::take(&mut self.missed) {
            let reader = &self.replica.reader;
            let received = reader.receives(offset).and_then(|receivers| {
                receivers
                    .contains_key(self.node.org())
                    .then(|| reader.pages(offset..).page_size(1).next_page())
                    .transpose()
            });
            if let Some(Some(entries)) = received.or_log("a batch is checked later") {
                self.check(entries).await;
            } else if offset >= reader.log_start_offset() {
                self.missed.push(offset);
            }
        }
    }

    async fn check(&mut self, entries: Vec<Arc<BatchEntry>>) {
        let reader = &self.replica.reader;
        let org = self.node.org();
        let Some(config) = reader.config() else { return };
        let erasures = reader.erasures();
        let mut wanted = Vec::new();
        let mut permits = Vec::new();
        for entry in entries {
            let first = entry.base_offset;
            let last = entry.last_offset();
            let is_kept = last >= reader.log_start_offset() && !erasures.touch(first, last);
            let Some(permit) = authorise(&config, org, &entry).ok().filter(|_| is_kept) else { continue };
            let fits = self.connector.tally().room(&entry.sender) > 0
                || self.connector.has(&entry.sender, entry.send.commitment).await.or_log("a batch is checked later")
                    == Some(true);
            match self.checker.module_for(&entry).await {
                Ok(None) => {}
                Ok(Some(_)) if fits && reader.may_fetch(org, &entry, self.node.clock().now_ms()).is_ok() => {
                    wanted.push(entry);
                    permits.push(permit);
                }
                _ => self.missed.push(first),
            }
        }
        for (entry, payload) in wanted.iter().zip(self.connector.payloads(&permits, Instant::now() + TIMEOUT).await) {
            let is_done = match payload.map(|payload| (payload.commitment(), canonical(&payload))) {
                Ok((payload, Ok(batch))) => self.checker.passes(entry, payload, &batch).await.is_ok(),
                // Consumers never get a malformed batch, so it needs no check.
                Ok((_, Err(_))) => true,
                Err(_) => false,
            };
            if !is_done {
                self.missed.push(entry.base_offset);
            }
        }
        self.missed.drain(..self.missed.len().saturating_sub(MISSED_MAX));
    }
}
