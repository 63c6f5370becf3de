//! Predicts the batches that producers are about to send, so that they can share a block.
//!
//! A producer with a backlog and a few requests in flight sends more as soon as it is answered. These batches are
//! stored and sequenced together. Otherwise the first would go ahead alone, and the rest would wait behind its sync,
//! its copy and its block.

use parking_lot::Mutex;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long after an acknowledgement the producer's next batches are expected.
const WITHIN: Duration = Duration::from_millis(3);

/// The batch sizes for which more batches are expected. Senders of smaller batches want low latency, and larger batches
/// are worth a block each.
const BATCH_BYTES: RangeInclusive<u32> = 8 << 10..=128 << 10;

/// The most batches that are waited for. A group of this size goes ahead without waiting for more.
pub(super) const BATCHES_MAX: usize = 16;

/// How many batches a partition expects from this node's producers, and until when. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Refill(Arc<Mutex<Option<(usize, Instant)>>>);

impl Refill {
    /// Notes that batches of these sizes are about to be acknowledged. Returns how many new batches are expected in
    /// their place, and until when.
    pub(super) fn expect(&self, sizes: impl Iterator<Item = u32>) -> Option<(usize, Instant)> {
        let count = sizes.filter(|bytes| BATCH_BYTES.contains(bytes)).take(BATCHES_MAX).count();
        (count > 0).then(|| *self.0.lock().insert((count, Instant::now() + WITHIN)))
    }

    /// Counts a batch that has arrived. If a few more are expected, returns until when this batch should wait for them.
    pub fn on_arrived(&self, size_bytes: u32) -> Option<Instant> {
        let mut expected = BATCH_BYTES.contains(&size_bytes).then(|| self.0.lock())?;
        let more = expected.filter(|(count, until)| (2..BATCHES_MAX).contains(count) && Instant::now() < *until);
        *expected = more.map(|(count, until)| (count - 1, until));
        more.map(|(_, until)| until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting_after(sizes: &[u32]) -> usize {
        let refill = Refill::default();
        refill.expect(sizes.iter().copied());
        std::iter::from_fn(|| refill.on_arrived(16_000)).count()
    }

    #[tokio::test(start_paused = true)]
    async fn all_but_the_last_expected_batch_wait() {
        assert_eq!(waiting_after(&[16_000; 5]), 4);
        assert_eq!(waiting_after(&[16_000; 100]), 0);
        assert_eq!(waiting_after(&[16_000]), 0);
        assert_eq!(waiting_after(&[100, 100, 1_000_000, 1_000_000]), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_or_late_batch_does_not_wait() {
        let refill = Refill::default();
        refill.expect([16_000; 5].into_iter());
        assert_eq!(refill.on_arrived(100), None);
        assert_eq!(refill.on_arrived(16_000), Some(Instant::now() + WITHIN));
        tokio::time::advance(WITHIN).await;
        assert_eq!(refill.on_arrived(16_000), None);
    }
}
