//! Tells our operators why a contract has denied our producers' batches.
//!
//! A reason may quote a record, so it goes only to the sender's own log and events, never to a ledger that partners
//! read.

use crate::ledgers::Partition;
use crate::log_limiter::LogLimiter;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use tokio::sync::Notify;
use tokio::time::Instant;
use waybill_ledger::state_machine::Topic;
use waybill_sandbox::Hook;
use waybill_types::TopicId;

/// The most topics whose denials wait for the event log, which may never be started. Beyond that, the stalest topic is
/// dropped.
const TOPICS_MAX: usize = 512;

static LOGGED: LazyLock<LogLimiter<TopicId>> = LazyLock::new(LogLimiter::default);

/// The latest batch of a topic that `transform` or `check` has denied.
pub struct Denial {
    /// The topic to which the batch was produced.
    pub topic: Arc<Topic>,
    /// The number of the partition to which the batch was produced.
    pub partition: u32,
    /// The hook that denied it.
    pub hook: Hook,
    /// The reason for the denial.
    pub reason: String,
    /// The time of the denial, in milliseconds since 1970.
    pub time_ms: u64,
    /// The number of the topic's batches that were denied since the event log last took denials, including this one.
    pub count: u64,
}

/// A node's denials that are not in the event log yet. Denials by `on_produce` reach the event log from the ledger
/// instead.
#[derive(Default)]
pub struct Denials {
    pending: Mutex<BTreeMap<TopicId, Denial>>,
    added: Notify,
}

impl Denials {
    /// Waits until there are denials, and takes them all. Only one task may call this.
    pub async fn take(&self) -> Vec<Denial> {
        while self.pending.lock().is_empty() {
            self.added.notified().await;
        }
        std::mem::take(&mut *self.pending.lock()).into_values().collect()
    }

    pub(super) fn add(&self, partition: &Partition, hook: Hook, reason: String, time_ms: u64) {
        log(partition, hook, &reason);
        let topic = partition.topic.clone();
        let partition = partition.replica.ledger.partition;
        let mut pending = self.pending.lock();
        let count = 1 + pending.remove(&topic.id).map_or(0, |earlier| earlier.count);
        if pending.len() == TOPICS_MAX
            && let Some(stalest) = pending.values().min_by_key(|it| it.time_ms).map(|it| it.topic.id)
        {
            pending.remove(&stalest);
        }
        pending.insert(topic.id, Denial { topic, partition, hook, reason, time_ms, count });
        self.added.notify_one();
    }
}

pub(super) fn log(partition: &Partition, hook: Hook, reason: &str) {
    let Partition { topic, replica, .. } = partition;
    let Some(count) = LOGGED.due(topic.id, Instant::now()) else { return };
    tracing::warn!(topic = %topic.name, owner = %topic.owner, partition = replica.ledger.partition, %hook, reason, count,
        "the topic's contract denied a batch");
}
