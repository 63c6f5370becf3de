//! This module caches recently read blocks of objects.
//!
//! Consecutive payloads are adjacent, so a reader of one payload soon wants the next, and a request costs more than its
//! bytes do.

use crate::cache::{Cache, bounded};
use crate::store::StoreError;
use bytes::Bytes;
use quick_cache::UnitWeighter;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Objects are read in pieces of this size.
pub(super) const BLOCK_BYTES: u64 = 1 << 20;

/// A segment, and the block's number in its object.
type Key = (u64, u64);

/// A bounded cache of blocks. A block already has its entry while it is being fetched, so that `forget` also evicts
/// blocks that are still on their way.
#[derive(Debug)]
pub(super) struct Blocks(Cache<Key, Arc<OnceCell<Bytes>>>);

impl Blocks {
    pub fn new(bytes_limit: usize) -> Self {
        Blocks(bounded((bytes_limit / BLOCK_BYTES as usize).max(1), UnitWeighter))
    }

    /// Returns a block. The first caller fetches it, and concurrent callers wait for that.
    pub async fn get(
        &self,
        key: Key,
        fetch: impl Future<Output = Result<Bytes, StoreError>>,
    ) -> Result<Bytes, StoreError> {
        self.entry(key).get_or_try_init(|| fetch).await.cloned()
    }

    /// Returns a block's entry, and creates it if necessary. The cache's own `get_or_insert_with` is not used, because
    /// it makes room after inserting and may evict the new entry.
    fn entry(&self, key: Key) -> Arc<OnceCell<Bytes>> {
        let mut blocks = self.0.lock();
        blocks.get(&key).cloned().unwrap_or_else(|| {
            let block = Arc::<OnceCell<Bytes>>::default();
            blocks.insert(key, block.clone());
            block
        })
    }

    /// Evicts a segment whose object was deleted or replaced.
    pub fn forget(&self, segment: u64) {
        self.0.lock().retain(|(of, _), _| *of != segment);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test]
    async fn a_block_is_fetched_once_while_it_is_held_and_again_after_a_failure() {
        let blocks = Blocks::new(2 * BLOCK_BYTES as usize);
        let fetched = AtomicU32::new(0);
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
        assert_eq!(blocks.0.lock().len(), 2);
        assert_eq!(get((1, 1), Ok(Bytes::from_static(b"b"))).await.unwrap(), "b", "it had to make room");
        blocks.forget(1);
        assert!(blocks.0.lock().is_empty());
    }

    #[tokio::test]
    async fn the_smallest_cache_has_the_newest_block_but_none_that_was_forgotten_on_its_way() {
        let blocks = Blocks::new(0);
        let get = |key, block: &'static str| blocks.get(key, async move { Ok(Bytes::from(block)) });
        for key in [(1, 0), (1, 1)] {
            get(key, "first").await.unwrap();
            assert_eq!(get(key, "second").await.unwrap(), "first");
        }
        let overtaken = async {
            blocks.forget(2);
            Ok(Bytes::from("erased"))
        };
        blocks.get((2, 0), overtaken).await.unwrap();
        assert_eq!(get((2, 0), "replaced").await.unwrap(), "replaced");
    }
}
