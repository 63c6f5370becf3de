//! This module enforces the organisation's byte-rate quotas (KIP-13).
//!
//! A client above its quota gets its response at once, with a throttle time, and its connection is not read until that
//! time has passed (KIP-219). As in Kafka, each broker counts separately.

use crate::session::Context;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::{Quota, QuotaKey};
use waybill_node::ledgers::Ledgers;

/// How much of its rate a client may use in one burst after being idle.
const BURST: Duration = Duration::from_secs(1);
/// The longest throttle time.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Clients choose their own ids, so the table is bounded. Beyond this size, a user's clients share one entry.
const SHARES_MAX: usize = 10_000;

/// The organisation's quotas, and its clients' usage.
pub struct Quotas {
    ledgers: Ledgers,
    usage: Usage,
}

impl Quotas {
    /// Starts with no recorded usage.
    pub fn new(ledgers: Ledgers) -> Self {
        Quotas { ledgers, usage: Usage::default() }
    }

    /// The quota that a client has.
    pub fn of(&self, context: &Context, key: QuotaKey) -> Option<Quota> {
        self.ledgers.organisation().quota(context.principal.user(), &context.client_id, key)
    }

    /// Records bytes that a client sent or received, and returns its throttle time.
    pub fn charge(&self, context: &Context, key: QuotaKey, bytes: usize) -> Duration {
        let quota = self.of(context, key);
        quota.map_or(Duration::ZERO, |quota| self.usage.charge(key, &quota, bytes, Instant::now()))
    }
}

/// Recent usage of each quota.
#[derive(Debug, Default)]
struct Usage {
    /// When the bytes recorded so far will be paid off at the quota's rate. Keyed by a hash of the quota and the
    /// clients that share it.
    busy_until: Mutex<HashMap<u64, Instant>>,
    hasher: RandomState,
}

/// The largest response for this quota. A larger one would need more than the longest throttle time.
pub fn answer_bytes_max(quota: &Quota) -> i32 {
    i32::try_from(quota.limit.saturating_mul(PAUSE_MAX.as_secs())).unwrap_or(i32::MAX)
}

impl Usage {
    /// Records bytes, and returns the client's throttle time.
    fn charge(&self, key: QuotaKey, quota: &Quota, bytes: usize, now: Instant) -> Duration {
        let takes = Duration::try_from_secs_f64(bytes as f64 / quota.limit.max(1) as f64).unwrap_or(PAUSE_MAX);
        let mut share = self.hasher.hash_one((key, &quota.shared_by));
        let mut busy_until = self.busy_until.lock();
        if busy_until.len() >= SHARES_MAX && !busy_until.contains_key(&share) {
            busy_until.retain(|_, until| *until > now);
            if busy_until.len() >= SHARES_MAX {
                share = self.hasher.hash_one((key, &quota.shared_by.0));
            }
        }
        let until = busy_until.entry(share).or_insert(now);
        *until = ((*until).max(now) + takes).min(now + BURST + PAUSE_MAX);
        let throttle_time = until.duration_since(now).saturating_sub(BURST);
        if !throttle_time.is_zero() {
            metrics::counter!("waybill_quota_pauses_total").increment(1);
        }
        throttle_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_above_its_rate_is_quiet_for_as_long_as_the_rest_takes() {
        let usage = Usage::default();
        let quota = |user: &str| Quota { limit: 1000, shared_by: (Some(user.into()), None) };
        let start = Instant::now();
        let charge = |user, bytes, after_ms| {
            let now = start + Duration::from_millis(after_ms);
            usage.charge(QuotaKey::ProducerByteRate, &quota(user), bytes, now).as_millis()
        };
        assert_eq!(charge("alice", 1000, 0), 0, "a second's worth may come at once");
        assert_eq!(charge("alice", 500, 0), 500);
        assert_eq!(charge("bob", 1000, 0), 0, "that is nobody else's business");
        assert_eq!(charge("alice", 500, 500), 500);
        assert_eq!(charge("alice", 1000, 10_000), 0);
        assert_eq!([charge("alice", 10_000_000, 20_000), charge("alice", 10_000_000, 20_000)], [30_000; 2]);
        assert_eq!(charge("alice", 1000, 50_000), 1_000, "it is not kept waiting for longer than that");
        let other_key = usage.charge(QuotaKey::ConsumerByteRate, &quota("alice"), 1000, start);
        assert_eq!(other_key, Duration::ZERO);
    }

    #[test]
    fn names_without_end_take_no_memory_without_end() {
        let usage = Usage::default();
        let now = Instant::now();
        for number in 0..SHARES_MAX + 100 {
            let quota = Quota { limit: 1, shared_by: (None, Some(number.to_string())) };
            usage.charge(QuotaKey::ProducerByteRate, &quota, 1, now);
        }
        assert!(usage.busy_until.lock().len() <= SHARES_MAX + 1);
    }
}
