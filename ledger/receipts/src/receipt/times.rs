//! This module adjusts the times of one delivery to the order in which its steps really happen.
//!
//! Sender and receiver report independently, so their reports reach the ledger in any order. A leaf's time is only an
//! upper bound on when the event happened. Such a bound stays true when it is raised, and an undisputed `Receive` is an
//! upper bound for the retrieval too.

use super::Event;
use waybill_ledger::evidence::Level;

/// Takes the recorded times of one organisation's retrieved, received and committed events, and returns upper bounds
/// that never decrease.
pub(crate) fn reconcile([retrieved, received, committed]: [Option<u64>; 3], is_disputed: bool) -> [Option<u64>; 3] {
    let at_least = |time: Option<u64>, earlier: Option<u64>| time.and(time.max(earlier));
    let retrieved = retrieved.map(|time| time.min(received.filter(|_| !is_disputed).unwrap_or(time)));
    let received = at_least(received, retrieved);
    // A commit does not bound the earlier steps: a group can skip records that it never read.
    [retrieved, received, at_least(committed, received.or(retrieved))]
}

/// Applies [`reconcile`] to every organisation. `events` must be sorted by level and organisation.
pub(super) fn reconcile_events(events: &mut [Event]) {
    const STEPS: [Level; 3] = [Level::Retrieved, Level::Received, Level::Committed];
    for index in 0..events.len() {
        let Some(step) = STEPS.iter().position(|level| *level == events[index].level) else { continue };
        let recorded = |level| {
            let found = events.binary_search_by_key(&(level, &events[index].org), |event| (event.level, &event.org));
            found.ok().map(|found| events[found].leaf.time_ms)
        };
        if let Some(time_ms) = reconcile(STEPS.map(recorded), recorded(Level::Disputed).is_some())[step] {
            events[index].time_ms = time_ms;
        }
    }
}
