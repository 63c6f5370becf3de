//! This module deduplicates refusals, so that a partner's retries do not each add an entry to the ledger.

use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::{LedgerId, OrgId};

/// The time after which an identical refusal is reported again.
const REPEATED_AFTER: Duration = Duration::from_secs(60);

/// The most refusals that are remembered. At this limit all are forgotten, and so may be reported again.
const REMEMBERED_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct RecentRefusals {
    reported: HashMap<(LedgerId, OrgId, u16), Instant>,
}

impl RecentRefusals {
    /// Records a refusal. Returns true unless the same one was reported recently.
    pub fn is_new(&mut self, ledger: LedgerId, to: &OrgId, reason: u16, now: Instant) -> bool {
        if self.reported.len() >= REMEMBERED_MAX {
            self.reported.clear();
        }
        let key = (ledger, to.clone(), reason);
        let news = self.reported.get(&key).is_none_or(|last| now.duration_since(*last) >= REPEATED_AFTER);
        if news {
            self.reported.insert(key, now);
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_reported_once_a_minute() {
        let mut recent = RecentRefusals::default();
        let org = OrgId::new("globex").unwrap();
        let now = Instant::now();
        assert!(recent.is_new(LedgerId::SYSTEM, &org, 1, now));
        assert!(!recent.is_new(LedgerId::SYSTEM, &org, 1, now + REPEATED_AFTER / 2));
        assert!(recent.is_new(LedgerId::SYSTEM, &org, 2, now), "another reason");
        assert!(recent.is_new(LedgerId::SYSTEM, &org, 1, now + REPEATED_AFTER));
    }
}
