//! Makes a node's partitions take turns to send envelopes.
//!
//! A block costs about the same whatever it holds. If hundreds of partitions sent each batch immediately, the node
//! would do little but vote. While a partition waits for its turn its batches accumulate, so blocks grow with the load.
//! A node with few busy partitions never waits.

use std::sync::Arc;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use waybill_links::BoxFuture;

/// Enough to keep a processor busy while others wait for disk and network.
const TURNS_PER_PROCESSOR: usize = 4;

/// The turns of one node, granted first come, first served.
#[derive(Clone)]
pub(crate) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Turns::new(std::thread::available_parallelism().map_or(1, usize::from) * TURNS_PER_PROCESSOR)
    }
}

impl Turns {
    pub(super) fn new(count: usize) -> Self {
        Turns(Arc::new(Semaphore::new(count)))
    }
}

/// A partition's turn to send an envelope. It lasts until it is dropped.
pub(super) type Turn = OwnedSemaphorePermit;

/// One partition's place in the queue for turns.
pub(super) struct TurnQueue {
    turns: Turns,
    place: Option<BoxFuture<'static, Result<Turn, AcquireError>>>,
}

impl TurnQueue {
    pub(super) fn new(turns: Turns) -> Self {
        TurnQueue { turns, place: None }
    }

    /// Waits for a turn if one is `wanted`, and otherwise leaves the queue. Cancelling the wait keeps the place in the
    /// queue.
    pub(super) async fn next(&mut self, wanted: bool) -> Option<Turn> {
        let turn = match wanted {
            true => self.place.get_or_insert_with(|| Box::pin(self.turns.0.clone().acquire_owned())).await.ok(),
            false => None,
        };
        self.place = None;
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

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
