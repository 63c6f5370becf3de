//! A cache of recently read blocks of objects. Consecutive payloads are adjacent, so a reader of one soon wants the
//! next, and the cost of a request outweighs that of its bytes.

use crate::store::StoreError;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Objects are read in pieces of this size.
pub(super) const BLOCK_BYTES: u64 = 1 << 20;

/// A segment, and the block's number in its object.
type Key = (u64, u64);

/// A bounded cache of blocks. The oldest is evicted first.
#[derive(Debug)]
pub(super) struct Blocks {
    limit: usize,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    blocks: HashMap<Key, Arc<OnceCell<Bytes>>>,
    order: VecDeque<Key>,
}

impl Blocks {
    pub fn new(bytes_limit: usize) -> Self {
        Blocks { limit: (bytes_limit / BLOCK_BYTES as usize).max(1), held: Mutex::default() }
    }

    /// Returns a block. The first caller fetches it, and concurrent callers wait for that.
    pub async fn get(
        &self,
        key: Key,
        fetch: impl Future<Output = Result<Bytes, StoreError>>,
    ) -> Result<Bytes, StoreError> {
        let block = self.held.lock().block(key, self.limit);
        block.get_or_try_init(|| fetch).await.cloned()
    }

    /// Evicts a segment whose object was deleted or replaced.
    pub fn forget(&self, segment: u64) {
        let mut held = self.held.lock();
        held.blocks.retain(|(of, _), _| *of != segment);
        held.order.retain(|(of, _)| *of != segment);
    }
}

impl Held {
    fn block(&mut self, key: Key, limit: usize) -> Arc<OnceCell<Bytes>> {
        if let Some(block) = self.blocks.get(&key) {
            return block.clone();
        }
        while self.order.len() >= limit {
            self.order.pop_front().and_then(|oldest| self.blocks.remove(&oldest));
        }
        self.order.push_back(key);
        self.blocks.entry(key).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test]
    async fn a_block_is_fetched_once_while_it_is_held_and_again_after_a_failure() {
        let (blocks, fetched) = (Blocks::new(2 * BLOCK_BYTES as usize), AtomicU32::new(0));
        let get = |key, outcome: Result<Bytes, StoreError>| {
            blocks.get(key, async {
                fetched.fetch_add(1, Ordering::Relaxed);
                outcome
            })
        };
        let away = StoreError::Unavailable("away".into());
        assert_eq!(get((1, 0), Err(away.clone())).await, Err(away));
        for _ in 0..2 {
            assert_eq!(get((1, 0), Ok(Bytes::from_static(b"a"))).await.unwrap(), "a");
        }
        assert_eq!(fetched.load(Ordering::Relaxed), 2);
        for number in 1..3 {
            get((1, number), Ok(Bytes::new())).await.unwrap();
        }
        assert_eq!(blocks.held.lock().blocks.len(), 2);
        assert_eq!(get((1, 0), Ok(Bytes::from_static(b"b"))).await.unwrap(), "b", "it had to make room");
        blocks.forget(1);
        assert!(blocks.held.lock().blocks.is_empty() && blocks.held.lock().order.is_empty());
    }
}
