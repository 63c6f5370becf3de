//! This module provides aligned timers for periodic tasks.
//!
//! Wake-ups dominate an idle node's CPU time. Periodic tasks therefore sleep until a multiple of their period on a
//! shared clock, so that one wake-up serves them all.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

/// Sleeps until [`next_tick`]. A loop whose work takes less than half of `period` runs once per period.
pub fn tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
}

/// The next multiple of `period` that is at least half a period away.
pub fn next_tick(period: Duration) -> Instant {
    let start = Instant::from_std(*START);
    let now = Instant::now();
    now + pause(now.saturating_duration_since(start), period)
}

fn pause(elapsed: Duration, period: Duration) -> Duration {
    let Some(into_period) = elapsed.as_nanos().checked_rem(period.as_nanos()) else { return Duration::ZERO };
    let left = period - Duration::from_nanos(into_period as u64);
    if left < period / 2 { left + period } else { left }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_end_on_a_multiple_of_the_period_and_last_at_least_half_of_it() {
        let ms = Duration::from_millis;
        let end = |now, period| now + pause(ms(now), ms(period)).as_millis() as u64;
        assert_eq!([3_000, 3_001, 3_500, 3_501, 3_999].map(|now| end(now, 1_000)), [4_000, 4_000, 4_000, 5_000, 5_000]);
        assert_eq!([2_000, 500, 0].map(|period| end(2_700, period)), [4_000, 3_000, 2_700]);
    }
}
