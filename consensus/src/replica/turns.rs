//! A node's partitions take turns to send envelopes.
//!
//! A block costs about the same whatever it holds. If hundreds of partitions sent each batch immediately, the node
//! would do little but vote. While a partition waits for its turn its batches accumulate, so blocks grow with the load.
//! A node with few busy partitions never waits.

use crate::peers::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Enough to keep a processor busy while others wait for disk and network.
const TURNS_PER_PROCESSOR: usize = 4;

/// A node is crowded if so many partitions for each of its turns have sent within a second.
const CROWD_PER_TURN: usize = 16;

/// The turns of one node, granted first come, first served.
#[derive(Clone)]
pub(crate) struct Turns(Arc<Semaphore>, Arc<Crowd>);

/// Counts the partitions that take turns.
struct Crowd {
    started: Instant,
    size_min: usize,
    /// A second since the start, and how many have had a turn in it.
    counted: Mutex<(u64, usize)>,
    /// The node is crowded until this second.
    until: AtomicU64,
}

impl Crowd {
    /// Load comes in waves, so the node counts as crowded for so many seconds.
    const LASTS: u64 = 3;

    fn second(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    fn count(&self, second: u64) {
        let mut counted = self.counted.lock();
        *counted = if second > counted.0 { (second, 1) } else { (counted.0, counted.1 + 1) };
        if counted.1 >= self.size_min {
            self.until.store(second + Self::LASTS, Ordering::Relaxed);
        }
    }
}

impl Default for Turns {
    fn default() -> Self {
        Turns::new(std::thread::available_parallelism().map_or(1, usize::from) * TURNS_PER_PROCESSOR)
    }
}

impl Turns {
    pub(super) fn new(count: usize) -> Self {
        let (counted, until) = Default::default();
        let crowd = Crowd { started: Instant::now(), size_min: count * CROWD_PER_TURN, counted, until };
        Turns(Arc::new(Semaphore::new(count)), Arc::new(crowd))
    }
}

/// Lasts until it is dropped.
pub(super) type Turn = OwnedSemaphorePermit;

/// One partition's place in the queue for turns.
pub(super) struct TurnQueue {
    turns: Turns,
    place: Option<BoxFuture<'static, Result<Turn, AcquireError>>>,
    /// The second of its last turn.
    counted_in: Option<u64>,
}

impl TurnQueue {
    pub(super) fn new(turns: Turns) -> Self {
        TurnQueue { turns, place: None, counted_in: None }
    }

    /// Whether many of the node's partitions are busy.
    pub(super) fn is_crowded(&self) -> bool {
        self.turns.1.second() < self.turns.1.until.load(Ordering::Relaxed)
    }

    /// Waits for a turn if one is `wanted`, and otherwise leaves the queue. Cancelling the wait keeps the place in the
    /// queue.
    pub(super) async fn next(&mut self, wanted: bool) -> Option<Turn> {
        let turn = match wanted {
            true => self.place.get_or_insert_with(|| Box::pin(self.turns.0.clone().acquire_owned())).await.ok(),
            false => None,
        };
        self.place = None;
        if let Some(second) = turn.as_ref().map(|_| self.turns.1.second())
            && self.counted_in.replace(second) != Some(second)
        {
            self.turns.1.count(second);
        }
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn a_node_is_crowded_for_a_while_by_many_partitions_and_never_by_a_busy_one() {
        let turns = Turns::new(1);
        let mut queues = [(); CROWD_PER_TURN].map(|()| TurnQueue::new(turns.clone()));
        for _ in 0..100 {
            drop(queues[0].next(true).await);
        }
        for queue in &mut queues {
            assert!(!queue.is_crowded());
            drop(queue.next(true).await);
        }
        assert!(queues[0].is_crowded());
        tokio::time::advance(std::time::Duration::from_secs(Crowd::LASTS)).await;
        assert!(!queues[0].is_crowded());
    }

    #[test]
    fn a_place_is_kept_over_interruptions_and_given_up_when_no_turn_is_wanted() {
        let turns = Turns::new(1);
        let [mut first, mut second, mut third] = [(); 3].map(|()| TurnQueue::new(turns.clone()));
        let ask = |queue: &mut TurnQueue, wanted| queue.next(wanted).now_or_never().flatten();
        let turn = ask(&mut first, true).unwrap();
        assert!(ask(&mut second, true).is_none() && ask(&mut third, true).is_none());
        drop(turn);
        assert!(ask(&mut first, true).is_none() && ask(&mut third, true).is_none());
        assert!(ask(&mut second, false).is_none());
        assert!(ask(&mut third, true).is_some());
    }
}
