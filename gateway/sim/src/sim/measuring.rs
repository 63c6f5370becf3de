//! Measures how much work a node does for a record, and how long producers wait.

use super::Sim;
use crate::kafka::Batch;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// How much a node has done since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Work {
    /// Blocks that it has executed.
    pub blocks: f64,
    /// Signatures that it has made.
    pub signatures: f64,
    /// Writes to sockets.
    pub messages: f64,
    /// Syncs of files.
    pub syncs: f64,
    /// Polls of tasks, blocking jobs, and waits of threads.
    pub wake_ups: f64,
}

impl Work {
    /// Combines each count with the same one of another.
    pub fn zip(self, other: Work, combine: impl Fn(f64, f64) -> f64) -> Work {
        Work {
            blocks: combine(self.blocks, other.blocks),
            signatures: combine(self.signatures, other.signatures),
            messages: combine(self.messages, other.messages),
            syncs: combine(self.syncs, other.syncs),
            wake_ups: combine(self.wake_ups, other.wake_ups),
        }
    }
}

/// A producer that sends to one partition at an even pace.
pub struct Sending {
    times: Arc<Mutex<Vec<Duration>>>,
    is_over: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Sending {
    /// How long each record has waited for its acknowledgement, of those that have got it since the last call.
    pub fn take_times(&self) -> Vec<Duration> {
        std::mem::take(&mut self.times.lock())
    }

    /// Waits for the records that are under way, and sends no more.
    pub fn end(self, sim: &mut Sim) {
        self.is_over.store(true, Ordering::Relaxed);
        sim.wait_for(self.task);
    }
}

impl Sim {
    /// What the node on a machine has done.
    pub fn work(&mut self, name: &str) -> Work {
        let counts = &self.machine(name).counts;
        let [messages, syncs, wake_ups] =
            [&counts.messages, &counts.syncs, &counts.wake_ups].map(|count| count.load(Ordering::Relaxed) as f64);
        let [blocks, signatures] =
            ["waybill_blocks_executed_total", "waybill_signatures_total"].map(|metric| self.metric(name, metric));
        Work { blocks, signatures, messages, syncs, wake_ups }
    }

    /// Starts a producer of a record in each such time. Records that fall due during a request share the next batch.
    pub fn keep_sending(&mut self, sender: &str, topic: &str, partition: i32, every: Duration) -> Sending {
        let mut producer = self.producer(sender, None);
        let topic = topic.to_owned();
        let times = Arc::<Mutex<Vec<_>>>::default();
        let is_over = Arc::new(AtomicBool::new(false));
        let measured = times.clone();
        let ends = is_over.clone();
        let task = self.clients.spawn(async move {
            let mut next = Instant::now();
            while !ends.load(Ordering::Relaxed) {
                let due: Vec<_> =
                    (0..).map(|count| next + every * count).take_while(|at| *at <= Instant::now()).collect();
                let batch = Batch::parse(&topic, &vec!["a=1"; due.len()].join(" ")).to_partition(partition);
                producer.send(&batch).await.expect("an acknowledgement");
                measured.lock().extend(due.iter().map(Instant::elapsed));
                next += every * due.len() as u32;
                sleep_until(next).await;
            }
        });
        Sending { times, is_over, task }
    }
}
