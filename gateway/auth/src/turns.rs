//! This module provides a FIFO lock for each key. A caller that makes a thousand requests queues behind itself, and so
//! holds only one place in the shared queue that follows.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

type Queue = Arc<tokio::sync::Mutex<()>>;

/// The queues of all keys that are in use.
#[derive(Debug)]
pub(super) struct Turns<K: Hash + Eq>(Mutex<HashMap<K, Queue>>);

/// The turn of a key, until it is dropped.
#[derive(Debug)]
pub(super) struct Turn<'a, K: Hash + Eq> {
    // Drop order matters: release the lock before checking whether the queue is still used.
    _first: OwnedMutexGuard<()>,
    _place: Place<'a, K>,
}

/// A place in a key's queue. The last one to leave removes the queue.
#[derive(Debug)]
struct Place<'a, K: Hash + Eq> {
    turns: &'a Turns<K>,
    key: K,
    queue: Queue,
}

impl<K: Hash + Eq> Default for Turns<K> {
    fn default() -> Self {
        Turns(Mutex::default())
    }
}

impl<K: Hash + Eq + Clone> Turns<K> {
    /// Waits for a turn of this key.
    pub(super) async fn take(&self, key: K) -> Turn<'_, K> {
        let queue = self.0.lock().entry(key.clone()).or_default().clone();
        let place = Place { turns: self, key, queue };
        Turn { _first: place.queue.clone().lock_owned().await, _place: place }
    }
}

impl<K: Hash + Eq> Drop for Place<'_, K> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        // Drop our reference under the map's lock, so that two concurrent leavers do not each think that the other is
        // staying.
        drop(std::mem::take(&mut self.queue));
        if queues.get(&self.key).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            queues.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_key_waits_for_itself_alone() {
        let turns = Turns::default();
        let first = turns.take("one").await;
        let mut second = Box::pin(turns.take("one"));
        assert!(second.as_mut().now_or_never().is_none());
        let other = turns.take("other").now_or_never().expect("a turn at once");
        drop(first);
        let second = second.await;
        assert!(turns.take("one").now_or_never().is_none());
        drop((second, other));
        assert!(turns.0.lock().is_empty(), "nothing is kept of those who have left, or have given up");
    }
}
