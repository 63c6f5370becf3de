//! This module adjusts the times of one delivery to the order in which its steps really happen.
//!
//! Sender and receiver report independently, and defer some reports, so these reach the ledger in any order. A leaf's
//! time is only an upper bound on when the event happened. Such a bound stays true when it is raised. It can be lowered
//! to the time of a later step, if the receiver has signed that step and could not have taken it without the earlier.
//!
//! `compat-tests/receipt/story.py` and the certificate's `times.js` follow the same rules.

use super::Event;
use waybill_ledger::evidence::Level;
use waybill_ledger::evidence::Level::{
    Checked, Committed, Destroyed, Disputed, FailedCheck, Itemised, Kept, ReItemised, Received, Rechecked, Retrieved,
    Rewritten, Sent,
};

/// What the ledger has recorded of one organisation and one batch.
pub(crate) struct Recorded<F> {
    /// Returns the time of a level's leaf, if there is one.
    pub time_ms: F,
    /// Whether the sender disputes that the organisation has received the batch.
    pub is_disputed: bool,
    /// Whether records were removed from the batch. An organisation may then get the rest long after an erasure.
    pub is_rewritten: bool,
}

impl<F: Fn(Level) -> Option<u64>> Recorded<F> {
    /// Returns the time by which a step had happened. It is never before that of a step which must precede it.
    pub fn reconciled(&self, level: Level) -> Option<u64> {
        // A commit proves no earlier step: a group can skip records that it never read.
        let (proved_by, preceded_by): (&[Level], &[Level]) = match level {
            Retrieved if self.is_disputed => (&[FailedCheck], &[]),
            Retrieved => (&[FailedCheck, Received, Checked, Rechecked], &[]),
            Received => (&[Checked, Rechecked], &[Retrieved]),
            Checked | Rechecked | Itemised | ReItemised | Committed | Disputed => (&[], &[Retrieved, Received]),
            Destroyed | Kept if !self.is_rewritten => (&[], &[Retrieved, Received, Checked]),
            _ => (&[], &[]),
        };
        let lowered =
            proved_by.iter().filter_map(|later| (self.time_ms)(*later)).fold((self.time_ms)(level)?, u64::min);
        Some(preceded_by.iter().filter_map(|earlier| self.reconciled(*earlier)).fold(lowered, u64::max))
    }
}

/// Reconciles the times of every organisation. `events` must be sorted by level and organisation.
pub(super) fn reconcile_events(events: &mut [Event]) {
    let is_rewritten = events.iter().any(|event| event.level == Rewritten);
    for index in 0..events.len() {
        let time_ms = |level| {
            let found = events.binary_search_by_key(&(level, &events[index].org), |event| (event.level, &event.org));
            found.ok().map(|found| events[found].leaf.time_ms)
        };
        let recorded = Recorded { is_disputed: time_ms(Disputed).is_some(), is_rewritten, time_ms };
        if let Some(time_ms) = recorded.reconciled(events[index].level) {
            events[index].time_ms = time_ms;
        }
    }
}

/// Returns the events of one batch in an order in which they can have happened.
///
/// The sending comes first even if the ledger's time was set back afterwards.
pub fn in_order(events: &[Event]) -> Vec<&Event> {
    // Levels are numbered in the order in which they were introduced, which does not always suit equal times.
    let rank = |level| match level {
        Checked | FailedCheck => (Received, level),
        _ => (level, level),
    };
    let mut ordered = Vec::from_iter(events);
    ordered.sort_by_key(|event| (event.level != Sent, event.time_ms, rank(event.level)));
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reconciled(steps: &[(Level, u64)]) -> Vec<u64> {
        let time_ms = |level| steps.iter().find(|(of, _)| *of == level).map(|(_, time_ms)| *time_ms);
        let recorded =
            Recorded { is_disputed: time_ms(Disputed).is_some(), is_rewritten: time_ms(Rewritten).is_some(), time_ms };
        steps.iter().map(|(level, _)| recorded.reconciled(*level).unwrap()).collect()
    }

    #[test]
    fn a_step_that_the_receiver_has_signed_bounds_those_that_it_needs() {
        assert_eq!(reconciled(&[(Retrieved, 9), (Received, 7), (Checked, 5)]), [5, 5, 5]);
        assert_eq!(reconciled(&[(Retrieved, 3), (Received, 7), (Rechecked, 5)]), [3, 5, 5]);
        assert_eq!(reconciled(&[(Retrieved, 9), (FailedCheck, 5)]), [5, 5]);
        assert_eq!(reconciled(&[(Retrieved, 1), (Received, 2), (Checked, 3)]), [1, 2, 3]);
    }

    #[test]
    fn a_step_that_proves_no_earlier_one_is_moved_behind_it() {
        assert_eq!(reconciled(&[(Retrieved, 9), (Received, 7), (Committed, 5), (Destroyed, 6)]), [7, 7, 7, 7]);
        assert_eq!(reconciled(&[(Retrieved, 9), (Received, 5), (Checked, 4), (Disputed, 6)]), [9, 9, 9, 9]);
        assert_eq!(reconciled(&[(Destroyed, 2), (Rewritten, 3), (Received, 9)]), [2, 3, 9]);
    }
}
