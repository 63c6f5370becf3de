//! Bounds how much of one peer's data can be queued in this node.
//!
//! At the limit, we stop reading the peer's link until some of its data has been processed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory overhead of a queued message.
const MESSAGE_BYTES: usize = 256;

/// A queued message's share of its peer's memory budget. Released on drop.
#[derive(Debug)]
pub struct QueuePermit {
    _share: Option<OwnedSemaphorePermit>,
}

impl QueuePermit {
    /// A permit that holds none of the budget.
    #[cfg(feature = "testing")]
    pub fn none() -> Self {
        QueuePermit { _share: None }
    }
}

/// One peer's memory budget.
#[derive(Debug)]
pub(super) struct PeerBudget {
    bytes: u32,
    free: Arc<Semaphore>,
    taken_max: AtomicUsize,
}

impl PeerBudget {
    pub(super) fn new(bytes: usize) -> Self {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).max(1);
        PeerBudget { bytes, free: Arc::new(Semaphore::new(bytes as usize)), taken_max: AtomicUsize::new(0) }
    }

    /// Waits until this many bytes are available. A request larger than the budget waits for the whole budget.
    pub(super) async fn take(&self, bytes: usize) -> QueuePermit {
        let wanted = u32::try_from(bytes + MESSAGE_BYTES).unwrap_or(u32::MAX).min(self.bytes);
        // Nobody closes the semaphore.
        let room = QueuePermit { _share: self.free.clone().acquire_many_owned(wanted).await.ok() };
        self.taken_max.fetch_max(self.taken(), Ordering::Relaxed);
        room
    }

    /// How much of the budget is in use.
    pub(super) fn taken(&self) -> usize {
        (self.bytes as usize).saturating_sub(self.free.available_permits())
    }

    /// The highest use so far.
    pub(super) fn taken_max(&self) -> usize {
        self.taken_max.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn who_has_taken_all_the_room_waits_until_some_is_given_back() {
        let rooms = PeerBudget::new(4 * MESSAGE_BYTES);
        let mut taken: Vec<QueuePermit> = Vec::new();
        while let Poll::Ready(room) = poll(pin!(rooms.take(1))) {
            taken.push(room);
        }
        assert_eq!(taken.len(), 3);
        let mut larger_than_all = pin!(rooms.take(1 << 20));
        assert!(poll(larger_than_all.as_mut()).is_pending());
        taken.clear();
        assert!(poll(larger_than_all.as_mut()).is_ready());
    }
}
