//! Prefetching: batches from other organisations are pulled as soon as our own ledger has them.
//!
//! Each remote connector has its own bounded queue and task, so an unavailable partner does not delay the others. If
//! the queue is full, the batch is pulled when a consumer asks for it.

use super::{Cause, Delivery};
use crate::model::Consignment;
use crate::options::PrefetchOptions;
use dashmap::DashMap;
use metrics::counter;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};
use waybill_types::NodeId;

/// Groups fetched concurrently from one connector: the next is prepared while one is in flight.
const GROUPS_AT_ONCE: usize = 2;

/// Batches in a group.
const GROUP_BATCHES_MAX: usize = 1024;

/// How long a group collects batches while they keep coming. Each pull costs a signature, a sync at both ends and
/// evidence on the ledger. Consumers do not wait for this: what they ask for is pulled at once.
const GROUP_INTERVAL: Duration = Duration::from_millis(100);

/// A group of this size is pulled without waiting, while the sender still has it in memory.
const GROUP_BYTES: u64 = 2 << 20;

/// What became of an announced batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Announced {
    /// It will be pulled.
    Queued,
    /// It is in this node's own outbox.
    Own,
    /// The queue is full, so it will be pulled on demand.
    Lazy,
}

#[derive(Debug)]
pub(crate) struct Prefetch {
    delivery: Arc<Delivery>,
    options: PrefetchOptions,
    queues: DashMap<NodeId, mpsc::Sender<Consignment>>,
}

impl Prefetch {
    pub fn new(delivery: Arc<Delivery>, options: PrefetchOptions) -> Self {
        Prefetch { delivery, options, queues: DashMap::new() }
    }

    pub fn announce(&self, batch: Consignment) -> Announced {
        if batch.connector == self.delivery.node {
            return Announced::Own;
        }
        let queue = self.queues.entry(batch.connector).or_insert_with(|| self.start_queue());
        match queue.try_send(batch) {
            Ok(()) => Announced::Queued,
            Err(_) => {
                counter!("waybill_connector_prefetch_skipped_total").increment(1);
                Announced::Lazy
            }
        }
    }

    fn start_queue(&self) -> mpsc::Sender<Consignment> {
        let (sender, batches) = mpsc::channel(self.options.queue_per_peer_limit.max(1));
        let state = (self.delivery.clone(), Arc::new(Mutex::new(batches)), self.options.clone());
        self.delivery.tasks.restarting("prefetch", state, |(delivery, queue, options)| drive(delivery, queue, options));
        sender
    }
}

/// Fetches the batches from one connector's queue, which outlives a restart of this task.
async fn drive(delivery: Arc<Delivery>, batches: Arc<Mutex<mpsc::Receiver<Consignment>>>, options: PrefetchOptions) {
    let mut batches = batches.lock().await;
    let groups = Arc::new(Semaphore::new(GROUPS_AT_ONCE));
    let mut next_at = Instant::now();
    loop {
        let mut group = Vec::new();
        if batches.recv_many(&mut group, GROUP_BATCHES_MAX).await == 0 {
            return;
        }
        let Ok(turn) = groups.clone().acquire_owned().await else { return };
        let mut bytes: u64 = group.iter().map(|batch| u64::from(batch.size_bytes)).sum();
        while group.len() < GROUP_BATCHES_MAX
            && (bytes < GROUP_BYTES || !batches.is_empty())
            && let Ok(Some(batch)) = timeout_at(next_at, batches.recv()).await
        {
            bytes += u64::from(batch.size_bytes);
            group.push(batch);
        }
        next_at = Instant::now() + GROUP_INTERVAL;
        let waiting = delivery.fetch(group, Instant::now() + options.deadline, Cause::Ahead);
        delivery.tasks.job("prefetch-group", async move {
            for waiting in waiting {
                // Failures were logged and counted where they happened; a consumer's request tries again.
                let _ = waiting.outcome().await;
            }
            drop(turn);
        });
    }
}
