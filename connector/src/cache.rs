//! An in-memory cache of recent payloads, so that the hot end of a topic is not read and hashed again for each reader.

use crate::payload::Verified;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use waybill_types::Commitment;

/// Payloads below this size are copied: they arrive as slices of network buffers, and a slice keeps its whole buffer
/// alive.
const COMPACT_BELOW_BYTES: usize = 64 << 10;

/// Bookkeeping overhead that each entry counts against the limit.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// A cache bounded in bytes. Eviction approximates LRU with the clock (second chance) algorithm.
#[derive(Debug)]
pub(crate) struct PayloadCache {
    bytes_limit: usize,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    entries: HashMap<Commitment, Entry>,
    order: VecDeque<Commitment>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    payload: Verified,
    used: bool,
}

impl PayloadCache {
    pub fn new(bytes_limit: usize) -> Self {
        PayloadCache { bytes_limit, held: Mutex::default() }
    }

    pub fn read(&self, commitment: &Commitment) -> Option<Verified> {
        let mut held = self.held.lock();
        let entry = held.entries.get_mut(commitment)?;
        entry.used = true;
        Some(entry.payload.clone())
    }

    /// Whether a payload is here. This does not count as a use.
    pub fn has(&self, key: &Commitment) -> bool {
        self.held.lock().entries.contains_key(key)
    }

    /// Caches a payload, unless it would take more than a quarter of the cache.
    pub fn keep(&self, key: Commitment, payload: Verified) {
        let size = payload.size_bytes();
        if cost(size) > self.bytes_limit / 4 {
            return;
        }
        let payload = if size < COMPACT_BELOW_BYTES { payload.compact() } else { payload };
        let mut held = self.held.lock();
        if held.entries.insert(key, Entry { payload, used: false }).is_none() {
            held.order.push_back(key);
            held.bytes += cost(size);
        }
        while held.bytes > self.bytes_limit {
            held.drop_one();
        }
    }

    /// Evicts payloads that were removed from the store.
    pub fn forget(&self, commitments: &[Commitment]) {
        let mut held = self.held.lock();
        for commitment in commitments {
            if let Some(entry) = held.entries.remove(commitment) {
                held.bytes -= cost(entry.payload.size_bytes());
            }
        }
        let Held { entries, order, .. } = &mut *held;
        order.retain(|commitment| entries.contains_key(commitment));
    }
}

/// The memory that a payload takes, with its bookkeeping.
pub(crate) fn cost(size_bytes: usize) -> usize {
    size_bytes + ENTRY_OVERHEAD_BYTES
}

impl Held {
    /// Evicts the first payload not used since the clock hand last passed. Terminates because each pass clears the
    /// marks.
    fn drop_one(&mut self) {
        while let Some(commitment) = self.order.pop_front() {
            let Some(entry) = self.entries.get_mut(&commitment) else { continue };
            if std::mem::take(&mut entry.used) {
                self.order.push_back(commitment);
                continue;
            }
            self.bytes -= cost(entry.payload.size_bytes());
            self.entries.remove(&commitment);
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::Payload;
    use bytes::Bytes;
    use waybill_types::Salt;

    fn payload(fill: u8, size: usize) -> Verified {
        Payload::hash_here(vec![Bytes::from(vec![fill; size])], Salt([0; 32])).into_own()
    }

    fn keep(cache: &PayloadCache, payload: Verified) {
        cache.keep(payload.commitment(), payload);
    }

    #[test]
    fn stays_within_its_limit_and_prefers_what_is_used() {
        let cache = PayloadCache::new(10 * cost(1000));
        let payloads: Vec<_> = (0..30).map(|fill| payload(fill, 1000)).collect();
        for payload in &payloads {
            keep(&cache, payload.clone());
            cache.read(&payloads[0].commitment());
            assert!(cache.held.lock().bytes <= 10 * cost(1000));
        }
        assert!(cache.read(&payloads[0].commitment()).is_some(), "used all the time");
        assert!(cache.read(&payloads[29].commitment()).is_some(), "the newest");
        assert!(cache.read(&payloads[5].commitment()).is_none());
        assert_eq!(cache.held.lock().order.len(), 10);
    }

    #[test]
    fn a_payload_that_would_push_out_most_others_is_not_kept() {
        let cache = PayloadCache::new(4000);
        keep(&cache, payload(1, 2000));
        assert!(cache.read(&payload(1, 2000).commitment()).is_none());
    }

    #[test]
    fn what_is_kept_twice_counts_once() {
        let cache = PayloadCache::new(100_000);
        let payload = payload(1, 100);
        keep(&cache, payload.clone());
        keep(&cache, payload.clone());
        assert_eq!(cache.held.lock().bytes, cost(100));
    }
}
