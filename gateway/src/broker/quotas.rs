//! Holds clients to the byte rates of their organisation (KIP-13). A client above its rate is answered at once, told how long to be
//! quiet, and not read from before that (KIP-219). As in Kafka, each broker counts for itself.

use super::Ledgers;
use crate::api::Context;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::{Quota, QuotaKey};

/// So much of a rate may come at once, as after a quiet time.
const BURST: Duration = Duration::from_secs(1);
/// Longer than this nobody is kept waiting, whatever has come.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Clients call themselves what they like: from so many on, those of a user share what they have.
const SHARES_MAX: usize = 10_000;

/// What the organisation allows its clients, and what they have used of it.
pub struct Quotas {
    ledgers: Ledgers,
    usage: Usage,
}

impl Quotas {
    /// Of this node's clients. Nothing is used yet.
    pub fn new(ledgers: Ledgers) -> Self {
        Quotas { ledgers, usage: Usage::default() }
    }

    /// The quota that a client has.
    pub fn of(&self, context: &Context, key: QuotaKey) -> Option<Quota> {
        self.ledgers.organisation().quota(context.principal.user(), &context.client_id, key)
    }

    /// Notes what a client has sent or gets, and says how long it is to be quiet.
    pub fn charge(&self, context: &Context, key: QuotaKey, bytes: usize) -> Duration {
        let quota = self.of(context, key);
        quota.map_or(Duration::ZERO, |quota| self.usage.charge(key, &quota, bytes, Instant::now()))
    }
}

/// How much was used of each quota lately.
#[derive(Debug, Default)]
struct Usage {
    /// By the hash of what is limited and who shares the limit: until when what has come so far takes at that rate.
    busy_until: Mutex<HashMap<u64, Instant>>,
    hasher: RandomState,
}

/// No more than this is answered to a client at once: what takes longer could not be held against it.
pub fn answer_bytes_max(quota: &Quota) -> i32 {
    i32::try_from(quota.limit.saturating_mul(PAUSE_MAX.as_secs())).unwrap_or(i32::MAX)
}

impl Usage {
    /// Notes so many bytes, and says how long their client is to be quiet.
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

/// As answers say it.
pub fn throttle_time_ms(throttle_time: Duration) -> i32 {
    i32::try_from(throttle_time.as_millis()).unwrap_or(i32::MAX)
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
        let (usage, now) = (Usage::default(), Instant::now());
        for number in 0..SHARES_MAX + 100 {
            let quota = Quota { limit: 1, shared_by: (None, Some(number.to_string())) };
            usage.charge(QuotaKey::ProducerByteRate, &quota, 1, now);
        }
        assert!(usage.busy_until.lock().len() <= SHARES_MAX + 1);
    }
}
