//! Keeps recurring events from flooding the log.

use dashmap::DashMap;
use std::hash::Hash;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum interval between log lines about the same subject.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Rate-limits log lines about recurring events, per subject.
#[derive(Debug)]
pub struct LogLimiter<K: Eq + Hash>(DashMap<K, Report>);

#[derive(Debug, Default)]
struct Report {
    last_at: Option<Instant>,
    untold: u64,
}

impl<K: Eq + Hash> Default for LogLimiter<K> {
    fn default() -> Self {
        LogLimiter(DashMap::new())
    }
}

impl<K: Eq + Hash> LogLimiter<K> {
    /// Records an occurrence. If it should be logged now, returns the number of occurrences since the last line,
    /// including this one.
    pub fn due(&self, about: K, now: Instant) -> Option<u64> {
        let mut report = self.0.entry(about).or_default();
        report.untold += 1;
        if report.last_at.is_some_and(|at| now - at < REPORT_INTERVAL) {
            return None;
        }
        report.last_at = Some(now);
        Some(std::mem::take(&mut report.untold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_happens_often_is_told_of_once_in_a_while_with_its_number() {
        let seldom = LogLimiter::default();
        let start = Instant::now();
        let due = |about, after| seldom.due(about, start + Duration::from_secs(after));
        assert_eq!(due("globex is away", 0), Some(1));
        for _ in 0..3 {
            assert_eq!(due("globex is away", 9), None);
        }
        assert_eq!(due("acme is away", 9), Some(1), "another matter");
        assert_eq!(due("globex is away", 10), Some(4));
        assert_eq!(due("globex is away", 11), None);
    }
}
