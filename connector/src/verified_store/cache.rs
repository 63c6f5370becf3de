//! This module caches recent payloads in memory, so that the hot end of a topic is not read and hashed again for each
//! reader.

use crate::cache::{Cache, bounded};
use crate::model::Verified;
use quick_cache::Weighter;
use waybill_types::Commitment;

/// Payloads below this size are copied: they arrive as slices of network buffers, and a slice keeps its whole buffer
/// alive.
const COMPACT_BELOW_BYTES: usize = 64 << 10;

/// Bookkeeping overhead that each entry counts against the limit.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// A cache bounded in bytes.
#[derive(Debug)]
pub(crate) struct PayloadCache(Cache<Commitment, Verified, Cost>);

#[derive(Clone)]
struct Cost;

impl Weighter<Commitment, Verified> for Cost {
    fn weight(&self, _: &Commitment, payload: &Verified) -> u64 {
        cost(payload.size_bytes()) as u64
    }
}

impl PayloadCache {
    pub fn new(bytes_limit: usize) -> Self {
        PayloadCache(bounded(bytes_limit, Cost))
    }

    pub fn read(&self, key: &Commitment) -> Option<Verified> {
        self.0.lock().get(key).cloned()
    }

    /// Whether a payload is here. This does not count as a use.
    pub fn has(&self, key: &Commitment) -> bool {
        self.0.lock().contains_key(key)
    }

    /// Caches a payload, unless it would take more than a quarter of the cache.
    pub fn keep(&self, key: Commitment, payload: Verified) {
        let payload = if payload.size_bytes() < COMPACT_BELOW_BYTES { payload.compact() } else { payload };
        self.0.lock().insert(key, payload);
    }

    /// Evicts payloads that were removed from the store.
    pub fn forget(&self, keys: &[Commitment]) {
        let mut cache = self.0.lock();
        keys.iter().for_each(|key| drop(cache.remove(key)));
    }
}

/// The memory that a payload takes, with its bookkeeping.
pub(super) fn cost(size_bytes: usize) -> usize {
    size_bytes + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Payload;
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
            assert!(cache.0.lock().weight() <= 10 * cost(1000) as u64);
        }
        assert!(cache.read(&payloads[0].commitment()).is_some(), "used all the time");
        assert!(cache.read(&payloads[29].commitment()).is_some(), "the newest");
        assert!(cache.read(&payloads[5].commitment()).is_none());
        assert_eq!(cache.0.lock().len(), 10);
    }

    #[test]
    fn the_newest_payloads_wait_for_their_first_reader_also_after_evicted_ones_were_read_again() {
        let cache = PayloadCache::new(40 * cost(1000));
        let payloads: Vec<_> = (0..130).map(|fill| payload(fill, 1000)).collect();
        let (old, new) = payloads.split_at(100);
        old.iter().chain(old).chain(new).for_each(|payload| keep(&cache, payload.clone()));
        assert!(new.iter().all(|payload| cache.has(&payload.commitment())));
    }

    #[test]
    fn a_forgotten_payload_is_gone_and_frees_its_room() {
        let cache = PayloadCache::new(100_000);
        let gone = payload(1, 100);
        keep(&cache, gone.clone());
        keep(&cache, payload(2, 100));
        cache.forget(&[gone.commitment()]);
        assert!(cache.read(&gone.commitment()).is_none());
        assert_eq!(cache.0.lock().weight(), cost(100) as u64);
    }

    #[test]
    fn a_payload_that_would_push_out_most_others_is_not_kept() {
        let cache = PayloadCache::new(4000);
        keep(&cache, payload(1, 2000));
        assert!(cache.read(&payload(1, 2000).commitment()).is_none());
        let quarter = payload(2, 1000 - ENTRY_OVERHEAD_BYTES);
        keep(&cache, quarter.clone());
        assert!(cache.has(&quarter.commitment()));
    }

    #[test]
    fn what_is_kept_twice_counts_once() {
        let cache = PayloadCache::new(100_000);
        let payload = payload(1, 100);
        keep(&cache, payload.clone());
        keep(&cache, payload.clone());
        assert_eq!(cache.0.lock().weight(), cost(100) as u64);
    }
}
