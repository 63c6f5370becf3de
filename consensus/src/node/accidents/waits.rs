//! Tracks waiting work from every layer of the node, to report stalls.
//!
//! Work that stays at one position for long counts as stalled, whatever the cause.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use waybill_types::LedgerId;

const STALLED_AFTER: Duration = Duration::from_secs(30);
/// A wait that has not been noted again for this long is forgotten, as when a consumer has left. Erasures are exempt.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(60);
/// The most waits that are tracked. Clients choose the positions, so their number needs a bound.
const WAITS_MAX: usize = 10_000;

/// The kind of work that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Waiter {
    /// A replica, with an entry to sequence or blocks to fetch.
    Ledger,
    /// The consumers that wait for one batch. The position is the batch's base offset.
    Consumer,
    /// An erasure, by its height.
    Erasure,
    /// The sink with this id, which writes a topic's files to a folder or bucket. The position is a Kafka offset.
    Sink(u64),
}

/// All the work that is waiting on a node.
#[derive(Debug, Default)]
pub struct Waits {
    all: Mutex<BTreeMap<(LedgerId, Waiter, u64), Wait>>,
    /// Lets each fetch skip the lock while nothing waits.
    has_any: AtomicBool,
}

#[derive(Debug)]
struct Wait {
    since: Instant,
    noted_at: Instant,
    reason: String,
}

impl Waits {
    /// Notes that work waits at a position. `reason` says what it waits for, and what to do about it.
    pub fn note(&self, ledger: LedgerId, waiter: Waiter, position: u64, reason: String) {
        let mut all = self.all.lock();
        let now = Instant::now();
        let since = all.remove(&(ledger, waiter, position)).map_or(now, |wait| wait.since);
        if all.len() < WAITS_MAX {
            all.insert((ledger, waiter, position), Wait { since, noted_at: now, reason });
        }
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Notes that the work has moved past these positions.
    pub fn pass(&self, ledger: LedgerId, waiter: Waiter, positions: impl RangeBounds<u64>) {
        if self.has_any.load(Ordering::Relaxed) {
            let of_waiter = (ledger, waiter, 0)..=(ledger, waiter, u64::MAX);
            self.all.lock().extract_if(of_waiter, |(.., position), _| positions.contains(position)).count();
        }
    }

    /// Replaces the wait of work that is at one position at a time. `None` means that it has nothing to do.
    pub fn set(&self, ledger: LedgerId, waiter: Waiter, wait: Option<(u64, String)>) {
        let Some((position, reason)) = wait else { return self.pass(ledger, waiter, ..) };
        self.pass(ledger, waiter, ..position);
        self.pass(ledger, waiter, position.saturating_add(1)..);
        self.note(ledger, waiter, position, reason);
    }

    /// Returns the stalled work, with its reasons. Forgets the waits on ledgers for which `is_kept` returns false.
    pub fn stalled(&self, is_kept: impl Fn(LedgerId) -> bool) -> Vec<(LedgerId, String)> {
        let mut all = self.all.lock();
        all.retain(|(ledger, waiter, _), wait| {
            is_kept(*ledger) && (*waiter == Waiter::Erasure || wait.noted_at.elapsed() < GIVEN_UP_AFTER)
        });
        self.has_any.store(!all.is_empty(), Ordering::Relaxed);
        // An erasure's step may hang, and is then not noted again, so its wait counts until now. All other work is
        // noted repeatedly.
        let until = |waiter, wait: &Wait| if waiter == Waiter::Erasure { Instant::now() } else { wait.noted_at };
        let stalled = all.iter().filter(|((_, waiter, _), wait)| until(*waiter, wait) - wait.since >= STALLED_AFTER);
        stalled.map(|((ledger, ..), wait)| (*ledger, wait.reason.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_work_that_stays_at_one_position_and_still_waits_is_stalled() {
        let waits = Waits::default();
        let ledger = LedgerId::SYSTEM;
        for step in 0..4 {
            waits.set(ledger, Waiter::Ledger, Some((step, "slow".into())));
            waits.note(ledger, Waiter::Consumer, 7, "stuck".into());
            tokio::time::sleep(STALLED_AFTER / 2).await;
        }
        assert_eq!(waits.stalled(|_| true), [(ledger, "stuck".to_owned())]);
        tokio::time::sleep(GIVEN_UP_AFTER).await;
        assert_eq!(waits.stalled(|_| true), []);
    }
}
