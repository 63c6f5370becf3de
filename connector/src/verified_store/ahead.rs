//! This module holds payloads that are read from a store before a consumer asks for them.
//!
//! A consumer that is behind has only one fetch in flight. Without reading ahead, reading and hashing would alternate
//! with sending the response, instead of overlapping with it. These payloads are kept outside the cache, because there
//! readers would evict each other's payloads before they were used.

use super::cache::cost;
use crate::model::{BatchRef, Verified};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use waybill_types::Commitment;

/// After this time the consumer is assumed to be gone, and its payloads give way to others.
const KEPT_FOR: Duration = Duration::from_secs(2);

/// A payload that will probably be asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected {
    /// The key under which the store has the payload.
    pub key: Commitment,
    /// The commitment that the payload must match.
    pub commitment: Commitment,
    pub size_bytes: u32,
}

impl Expected {
    /// A batch's current payload, which is stored under `key`.
    pub fn under(key: Commitment, batch: &BatchRef) -> Self {
        Expected { key, commitment: batch.commitment, size_bytes: batch.size_bytes }
    }
}

/// Payloads that are being read, or are waiting to be taken. Bounded in bytes.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    bytes_limit: usize,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    entries: HashMap<Commitment, Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    payload: oneshot::Receiver<Verified>,
    bytes: usize,
    since: Instant,
}

impl ReadAhead {
    pub fn new(bytes_limit: usize) -> Self {
        ReadAhead { bytes_limit, held: Mutex::default() }
    }

    /// Reserves room for the first payloads that fit and are not here yet. The caller sends each one, or drops its
    /// sender.
    pub fn reserve(&self, expected: Vec<Expected>) -> Vec<(Expected, oneshot::Sender<Verified>)> {
        let now = Instant::now();
        let mut held = self.held.lock();
        let wanted_bytes: usize = expected.iter().map(|payload| cost(payload.size_bytes as usize)).sum();
        if held.bytes + wanted_bytes > self.bytes_limit {
            held.entries.retain(|_, entry| now < entry.since + KEPT_FOR);
            held.bytes = held.entries.values().map(|entry| entry.bytes).sum();
        }
        let mut reserved = Vec::new();
        for next in expected {
            if held.entries.contains_key(&next.key) {
                continue;
            }
            let bytes = cost(next.size_bytes as usize);
            if held.bytes + bytes > self.bytes_limit {
                break;
            }
            let (sender, payload) = oneshot::channel();
            held.entries.insert(next.key, Entry { payload, bytes, since: now });
            held.bytes += bytes;
            reserved.push((next, sender));
        }
        reserved
    }

    /// Removes a payload's entry and frees its room. The read may still be under way, and the payload may turn out to
    /// be missing.
    pub fn take(&self, key: &Commitment) -> Option<oneshot::Receiver<Verified>> {
        let mut held = self.held.lock();
        let entry = held.entries.remove(key)?;
        held.bytes -= entry.bytes;
        Some(entry.payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::Digest;

    fn expected(number: u8) -> Expected {
        let key = Commitment(Digest([number; 32]));
        Expected { key, commitment: key, size_bytes: 1000 }
    }

    #[tokio::test(start_paused = true)]
    async fn room_is_freed_when_a_payload_is_taken_or_nobody_comes_for_it() {
        let ahead = ReadAhead::new(3 * cost(1000));
        let reserve = |numbers: &[u8]| {
            let reserved = ahead.reserve(numbers.iter().copied().map(expected).collect());
            Vec::from_iter(reserved.iter().map(|(payload, _)| payload.key.0.0[0]))
        };
        assert_eq!(reserve(&[1, 2]), [1, 2]);
        assert_eq!(reserve(&[2, 3, 4]), [3]);
        assert!(ahead.take(&expected(1).key).is_some() && ahead.take(&expected(1).key).is_none());
        tokio::time::advance(KEPT_FOR / 2).await;
        assert_eq!(reserve(&[4, 5]), [4]);
        tokio::time::advance(KEPT_FOR / 2).await;
        assert_eq!(reserve(&[5, 6, 7]), [5, 6]);
        assert!(ahead.take(&expected(2).key).is_none() && ahead.take(&expected(4).key).is_some());
    }
}
