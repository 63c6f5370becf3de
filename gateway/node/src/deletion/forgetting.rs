//! Removes payloads that no ledger retains: those before a partition's log start, and those of deleted topics.
//!
//! Each organisation removes its own copies, after the topic's `file.delete.delay.ms`: consumers and partners may be
//! reading them.

use crate::policy::settings::delete_delay;
use bytes::Bytes;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::store::StoreError;
use waybill_connector::{Connector, Removal};
use waybill_consensus::node::{Node, TopicEvents};
use waybill_ledger::global::StoreError as GlobalError;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_types::{LedgerId, Offset};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Batches whose payloads are removed together.
const AT_ONCE: usize = 1024;

/// Why payloads cannot be removed now.
#[derive(Debug, thiserror::Error)]
enum ForgetError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Partition(#[from] ReadError),
    #[error(transparent)]
    Global(#[from] GlobalError),
}

/// Removes payloads until the node stops.
pub async fn follow(node: Node, connector: Arc<Connector>) {
    let (events, applied) = (node.topic_events(), None);
    let mut forgetting = Forgetting { node, events, applied, connector, due: HashMap::new() };
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        forgetting.look().await;
    }
}

struct Forgetting {
    node: Node,
    events: TopicEvents,
    /// The global ledger's position at the last successful check.
    applied: Option<Bytes>,
    connector: Arc<Connector>,
    /// The offset up to which each ledger's payloads are removed next, and when we learned of it. Later deletions wait
    /// for the next round.
    due: HashMap<LedgerId, (Offset, Instant)>,
}

impl Forgetting {
    async fn look(&mut self) {
        let before = std::mem::replace(&mut self.applied, self.node.global().applied());
        let ledgers: Vec<LedgerId> = if self.events.take().is_some() || self.applied != before {
            self.node.global().ledgers().into_iter().map(|(ledger, _)| ledger).collect()
        } else {
            self.due.keys().copied().collect()
        };
        for ledger in ledgers {
            if let Err(error) = self.forget(ledger).await {
                self.applied = None;
                tracing::error!(%ledger, %error, "deleted payloads cannot be removed now");
            }
        }
    }

    async fn forget(&mut self, ledger: LedgerId) -> Result<(), ForgetError> {
        let global = self.node.global().clone();
        // The global ledger covers partitions that this node no longer follows: deleted ones, and those that it may no
        // longer read.
        let followed = self.node.replica(ledger).filter(|replica| {
            let progress = *replica.progress().borrow();
            (progress.member || progress.learner) && !progress.halted
        });
        let reader = followed.map(|replica| replica.reader);
        let deleted_before = reader.as_ref().map_or_else(|| global.deleted_before(ledger), Reader::log_start_offset);
        let mut next = if deleted_before > 0 { self.connector.removed_before(ledger)? } else { 0 };
        if next >= deleted_before {
            return Ok(());
        }
        let (end, since) = *self.due.entry(ledger).or_insert((deleted_before, Instant::now()));
        if since.elapsed() < self.delay_of(ledger) {
            return Ok(());
        }
        if global.system().is_deleted(ledger.topic)
            && let Some(pending) = self.connector.pending_rewrite(ledger)?
        {
            self.connector.end_rewrite(ledger, pending.batches.iter().map(|batch| batch.after).collect()).await?;
        }
        let end = end.min(deleted_before);
        while next < end {
            // The batch in which the log begins stays whole.
            let (last, payloads) = if let Some(reader) = &reader {
                let mut entries = reader.entries(next, AT_ONCE)?;
                entries.retain(|entry| entry.last_offset() < end);
                (
                    entries.last().map(|entry| entry.last_offset()),
                    entries.iter().flat_map(|entry| Removal::all_of(entry)).collect(),
                )
            } else {
                let mut batches = global.row_sent_from(ledger, next, AT_ONCE)?;
                batches.retain(|batch| *batch.offsets().end() < end);
                let payloads = global.payloads_of(ledger, &batches)?.into_iter();
                (
                    batches.last().map(|batch| *batch.offsets().end()),
                    payloads.map(|(sender, commitment)| Removal { sender, commitment }).collect(),
                )
            };
            next = last.map_or(end, |last| last + 1);
            let removed = self.connector.remove(ledger, payloads, next).await?;
            tracing::debug!(%ledger, before = next, payloads = removed.payloads, bytes = removed.bytes, "payloads removed");
        }
        self.due.remove(&ledger);
        if end < deleted_before {
            self.due.insert(ledger, (deleted_before, Instant::now()));
        }
        Ok(())
    }

    /// The topic's current deletion delay or, once the topic is deleted, the one that it was created with.
    fn delay_of(&self, ledger: LedgerId) -> Duration {
        let global = self.node.global();
        let current = global.system().topic(ledger.topic).map(|topic| delete_delay(&topic.policy.settings));
        current
            .or_else(|| Some(delete_delay(&global.topic_by_id(ledger.topic)?.topic.policy.settings)))
            .unwrap_or_default()
    }
}
