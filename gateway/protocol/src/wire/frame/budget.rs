//! Limits the memory that large incoming frames use, across all clients of a node, like Kafka's
//! `queued.max.request.bytes`.
//!
//! A frame that fits in a connection's first buffer needs no budget, so heartbeats always get through. A larger frame
//! waits, unread, until its whole size can be reserved, so two half-read frames never deadlock.
//!
//! One host gets at most half of the budget, so its unfinished frames cannot block other hosts. A stalled frame loses
//! its reservation once another frame is waiting for the memory. Until then, clients may be as slow as they like.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

/// How long a frame may take for each of its [`STEPS`] parts while others wait for its memory.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of steps in which a frame must arrive. More steps allow a slower client. With this many, the largest
/// frame passes at about 5 Mbit/s, and a trickle cannot hold memory that others wait for beyond three minutes.
const STEPS: usize = 16;

/// The budget that all large frames of a node share.
#[derive(Debug)]
pub struct Budget {
    all: Pool,
    hosts: Mutex<HashMap<IpAddr, Arc<Pool>>>,
    host_bytes_max: usize,
    step_timeout: Duration,
}

#[derive(Debug)]
struct Pool {
    room: Arc<Semaphore>,
    /// How many frames are waiting on this pool.
    waiting: watch::Sender<usize>,
}

/// One connection's access to the budget.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    host: IpAddr,
    pool: Arc<Pool>,
}

/// One frame's reservation, released when dropped.
#[derive(Debug)]
pub struct Place {
    step_bytes: usize,
    /// The byte count that completes the current step.
    next_step: usize,
    step_timeout: Duration,
    step_until: Instant,
    _of_host: Option<OwnedSemaphorePermit>,
    _of_all: Option<OwnedSemaphorePermit>,
}

impl Budget {
    /// A budget of this many bytes.
    pub fn new(bytes: usize) -> Arc<Self> {
        Self::with_timeout(bytes, STEP_TIMEOUT)
    }

    /// Creates a budget with a step time-out other than [`STEP_TIMEOUT`], for tests.
    pub fn with_timeout(bytes: usize, step_timeout: Duration) -> Arc<Self> {
        let host_bytes_max = (bytes / 2).clamp(1, u32::MAX as usize);
        Arc::new(Budget { all: Pool::new(bytes.max(1)), hosts: Mutex::default(), host_bytes_max, step_timeout })
    }

    /// The share for a connection from this host.
    pub fn share_of(self: &Arc<Self>, host: IpAddr) -> Share {
        let new = || Arc::new(Pool::new(self.host_bytes_max));
        let pool = self.hosts.lock().entry(host).or_insert_with(new).clone();
        Share { budget: self.clone(), host, pool }
    }
}

impl Share {
    /// Waits until a frame of this size can be reserved. A frame larger than the host's half of the budget reserves
    /// that whole half.
    pub async fn room_for(&self, frame_bytes: usize) -> Place {
        let bytes = frame_bytes.clamp(1, self.budget.host_bytes_max) as u32;
        // Take from the host's pool first, so that a host never queues for more than its half of the shared pool.
        let of_host = self.pool.take(bytes).await;
        let of_all = self.budget.all.take(bytes).await;
        Place {
            step_bytes: frame_bytes / STEPS,
            next_step: 0,
            step_timeout: self.budget.step_timeout,
            step_until: Instant::now() + self.budget.step_timeout,
            _of_host: of_host,
            _of_all: of_all,
        }
    }

    /// Resolves when a frame has stalled and another is waiting for its memory.
    pub async fn displaced(&self, place: &Place) {
        tokio::time::sleep_until(place.step_until).await;
        tokio::select! {
            () = self.pool.is_wanted() => {}
            () = self.budget.all.is_wanted() => {}
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut hosts = self.budget.hosts.lock();
        // Drop our reference under the map's lock. Otherwise two connections that close at once could each see the
        // other's reference, and leave the host in the map.
        drop(std::mem::replace(&mut self.pool, Arc::new(Pool::new(1))));
        if hosts.get(&self.host).is_some_and(|pool| Arc::strong_count(pool) == 1) {
            hosts.remove(&self.host);
        }
    }
}

impl Place {
    /// Records how much of the frame has arrived.
    pub fn on_arrived(&mut self, bytes: usize) {
        if bytes >= self.next_step {
            self.next_step = bytes + self.step_bytes;
            self.restart_timer();
        }
    }

    /// Restarts the step timer after a pause in our reading, so that the pause does not count against the client.
    pub fn restart_timer(&mut self) {
        self.step_until = Instant::now() + self.step_timeout;
    }
}

impl Pool {
    fn new(bytes: usize) -> Self {
        Pool { room: Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS))), waiting: watch::Sender::new(0) }
    }

    /// Waits for a permit. Always succeeds eventually, since pools are never closed.
    async fn take(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        if let Ok(room) = self.room.clone().try_acquire_many_owned(bytes) {
            return Some(room);
        }
        let _waiting = WaitingFrameGuard::new(&self.waiting);
        self.room.clone().acquire_many_owned(bytes).await.ok()
    }

    async fn is_wanted(&self) {
        // Cannot fail, because we own the sender.
        let _ = self.waiting.subscribe().wait_for(|waiting| *waiting > 0).await;
    }
}

/// Counts a frame as waiting, until it gets its reservation or its client disconnects.
struct WaitingFrameGuard<'a>(&'a watch::Sender<usize>);

impl<'a> WaitingFrameGuard<'a> {
    fn new(waiting: &'a watch::Sender<usize>) -> Self {
        waiting.send_modify(|waiting| *waiting += 1);
        WaitingFrameGuard(waiting)
    }
}

impl Drop for WaitingFrameGuard<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|waiting| *waiting -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_has_time_for_each_step_and_not_for_each_byte() {
        let budget = Budget::new(1 << 20);
        let share = budget.share_of(IpAddr::from([10, 0, 0, 1]));
        let mut place = share.room_for(160_000).await;
        let mut until = |arrived| {
            place.on_arrived(arrived);
            place.step_until
        };
        let first = until(1_000);
        assert_eq!(until(1_001), first);
        assert_eq!(until(10_999), first);
        let second = until(11_000);
        assert!(second > first);
        assert_eq!(until(20_999), second);
    }

    #[tokio::test]
    async fn nothing_is_kept_of_hosts_that_have_left() {
        let budget = Budget::new(1 << 20);
        let host = IpAddr::from([10, 0, 0, 1]);
        let one = budget.share_of(host);
        let other = budget.share_of(host);
        let place = one.room_for(1 << 19).await;
        drop(one);
        assert_eq!(budget.hosts.lock().len(), 1);
        drop(other);
        assert!(budget.hosts.lock().is_empty());
        drop(place);
        assert_eq!(budget.all.room.available_permits(), 1 << 20);
    }
}
