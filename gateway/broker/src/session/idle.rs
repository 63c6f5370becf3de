//! This module remembers the partitions at whose end a connection's consumer is waiting, so that its next fetch need
//! not resolve, authorise and read them again.
//!
//! The cache only ever answers that there is nothing new, so no batch is served on the strength of an earlier
//! permission.

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::unconstrained;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_consensus::replica::{Progress, ReplicaHandle};
use waybill_protocol::fetch::encode::Ends;
use waybill_tasks::BoxFuture;
use waybill_types::Offset;

/// A topic as the client names it, and a partition.
type Key = (TopicName, Uuid, i32);

/// What a connection keeps between its fetches. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct IdlePartitions(Arc<Mutex<Option<Watched>>>);

/// The partitions of one fetch and of those before it.
#[derive(Debug)]
pub struct Watched {
    /// The revisions of the system ledger, and of the access rules on the organisation's ledger. A change in either
    /// empties the cache.
    revisions: (u64, u64),
    since: Instant,
    /// The partitions that have not changed since a fetch last read them. The value is set if that fetch found nothing
    /// new.
    unchanged: HashMap<Key, Option<Idle>>,
    /// One future for each partition in `unchanged`, which resolves when that partition changes.
    changes: FuturesUnordered<BoxFuture<'static, Key>>,
}

#[derive(Clone, Copy, Debug)]
struct Idle {
    /// The offset and the leader epoch that were asked for.
    asked: (Offset, i32),
    ends: Ends,
}

impl IdlePartitions {
    /// Takes the state that the last fetch has left, unless it is older than `age_max`. A second, concurrent fetch
    /// starts with an empty state.
    pub fn take(&self, age_max: Duration) -> Watched {
        self.0.lock().take().filter(|watched| watched.since.elapsed() < age_max).unwrap_or_else(|| Watched::new((0, 0)))
    }

    /// Leaves it for the next fetch.
    pub fn put_back(&self, watched: Watched) {
        *self.0.lock() = Some(watched);
    }
}

impl Watched {
    fn new(revisions: (u64, u64)) -> Self {
        Watched { revisions, since: Instant::now(), unchanged: HashMap::new(), changes: FuturesUnordered::new() }
    }

    /// Forgets the partitions that have changed, or all if the revisions have.
    pub fn refresh(&mut self, revisions: (u64, u64)) {
        if revisions != self.revisions {
            *self = Watched::new(revisions);
        }
        while let Some(Some(key)) = self.changes.next().now_or_never() {
            self.unchanged.remove(&key);
        }
    }

    /// A partition's ends, if there is still nothing at the wanted offset.
    pub fn idle(&self, topic: &FetchTopic, wanted: &FetchPartition) -> Option<Ends> {
        let idle = self.unchanged.get(&key(topic, wanted))?.as_ref()?;
        (idle.asked == (wanted.fetch_offset, wanted.current_leader_epoch)).then_some(idle.ends)
    }

    /// Starts watching a partition for changes. Call this before reading the partition, so that no change is missed.
    pub fn watch(&mut self, topic: &FetchTopic, wanted: &FetchPartition, replica: &ReplicaHandle) {
        let mut progress = replica.progress();
        if self.unchanged.contains_key(&key(topic, wanted)) || progress.has_changed().is_err() {
            return;
        }
        // The name is copied, so that the request's frame is not kept alive.
        let key = (TopicName(topic.topic.to_string().into()), topic.topic_id, wanted.partition);
        self.unchanged.insert(key.clone(), None);
        let visible = |it: &Progress| (it.executed, it.member, it.learner, it.behind, it.halted);
        let before = visible(&progress.borrow());
        // Tokio would otherwise report no more than 128 changes in one turn of the fetch.
        self.changes.push(Box::pin(unconstrained(async move {
            let _ = progress.wait_for(|now| visible(now) != before).await;
            key
        })));
    }

    /// Records that the fetch has found nothing at the wanted offset.
    pub fn note_idle(&mut self, topic: &FetchTopic, wanted: &FetchPartition, ends: Ends) {
        if let Some(found) = self.unchanged.get_mut(&key(topic, wanted)) {
            *found = Some(Idle { asked: (wanted.fetch_offset, wanted.current_leader_epoch), ends });
        }
    }

    /// Waits until a partition has changed. Cancel-safe.
    pub async fn next_change(&mut self) {
        let Some(key) = self.changes.next().await else { return std::future::pending().await };
        self.unchanged.remove(&key);
    }
}

fn key(topic: &FetchTopic, wanted: &FetchPartition) -> Key {
    (topic.topic.clone(), topic.topic_id, wanted.partition)
}
