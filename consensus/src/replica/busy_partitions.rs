//! Detects when many of a node's partitions are busy at once.
//!
//! Each partition then gets a block only every few seconds. Checkpoints and other upkeep after every block would cost
//! as much as sequencing the block, so they wait for several blocks.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::Offset;

/// A node is busy if this many partitions per processor have grown within one second.
const PARTITIONS_PER_PROCESSOR: usize = 64;
/// For how many seconds a node then counts as busy, since load comes in waves.
const LASTS: u64 = 3;
/// The shortest pause of a partition's upkeep on a busy node.
const PAUSE: Duration = Duration::from_secs(8);

/// Counts a node's busy partitions.
#[derive(Debug)]
pub struct BusyPartitions {
    started: Instant,
    size_min: usize,
    /// The current second, counted from the start, and how many partitions have grown in it.
    counted: Mutex<(u64, usize)>,
    /// The node is busy until this second.
    until: AtomicU64,
}

impl Default for BusyPartitions {
    fn default() -> Self {
        let size_min = std::thread::available_parallelism().map_or(1, usize::from) * PARTITIONS_PER_PROCESSOR;
        BusyPartitions { started: Instant::now(), size_min, counted: Mutex::default(), until: AtomicU64::new(0) }
    }
}

impl BusyPartitions {
    /// The pause for upkeep that no client waits for: the usual one, or a longer one if the node is busy.
    pub fn stretch(&self, usual: Duration) -> Duration {
        if self.is_busy_in(self.second()) { usual.max(PAUSE) } else { usual }
    }

    fn is_busy_in(&self, second: u64) -> bool {
        second < self.until.load(Ordering::Relaxed)
    }

    fn second(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    fn count(&self, second: u64) {
        let mut counted = self.counted.lock();
        *counted = if second > counted.0 { (second, 1) } else { (counted.0, counted.1 + 1) };
        if counted.1 >= self.size_min {
            self.until.store(second + LASTS, Ordering::Relaxed);
        }
    }
}

/// Counts one partition towards the busy ones, at most once a second.
pub(super) struct Growth {
    busy_partitions: Arc<BusyPartitions>,
    end: Offset,
    counted_in: Option<u64>,
}

impl Growth {
    pub(super) fn new(busy_partitions: Arc<BusyPartitions>, end: Offset) -> Self {
        Growth { busy_partitions, end, counted_in: None }
    }

    /// Notes where the log ends now, and returns whether the node is busy.
    pub(super) fn note(&mut self, end: Offset) -> bool {
        let second = self.busy_partitions.second();
        if std::mem::replace(&mut self.end, end) < end && self.counted_in.replace(second) != Some(second) {
            self.busy_partitions.count(second);
        }
        self.busy_partitions.is_busy_in(second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_is_busy_for_a_while_by_many_growing_partitions_and_never_by_one() {
        let busy_partitions = Arc::new(BusyPartitions { size_min: 3, ..BusyPartitions::default() });
        let usual = Duration::from_secs(1);
        let mut partitions = [(); 3].map(|()| Growth::new(busy_partitions.clone(), 0));
        assert_eq!(partitions.each_mut().map(|it| it.note(0)), [false; 3]);
        assert!((1..100).all(|end| !partitions[0].note(end)));
        assert_eq!(partitions.each_mut().map(|it| it.note(100)), [false, false, true]);
        assert_eq!(busy_partitions.stretch(usual), PAUSE);
        tokio::time::advance(Duration::from_secs(LASTS)).await;
        assert_eq!((partitions[0].note(101), busy_partitions.stretch(usual)), (false, usual));
    }
}
