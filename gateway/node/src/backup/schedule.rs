//! Decides whether a destination needs a backup before its next nightly one.
//!
//! A timer asks every few minutes, with `waybill backup --if-due`. The answer follows from what the destination has,
//! and not from events, so no change and no failure can be missed, and a run that has made up for them ends the need.

use super::results::{Destination, Outcome, Written};
use waybill_consensus::node::Node;
use waybill_ledger::global::StoreError;
use waybill_types::LedgerId;

const MINUTE_MS: u64 = 60_000;
/// The nightly run comes at a random moment within an hour, and summer time can add another.
const NIGHTLY_WITHIN_MS: u64 = 26 * 60 * MINUTE_MS;
/// The longest pause after a run that has failed. The first is a minute, and each further one is twice as long.
const PAUSE_AFTER_FAILED_MS_MAX: u64 = 15 * MINUTE_MS;
/// The longest pause after an incomplete run. What it lacks may be lost for good, and the rest is safe.
const PAUSE_AFTER_INCOMPLETE_MS_MAX: u64 = 12 * 60 * MINUTE_MS;

/// Why a destination needs a run. The text is for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Due {
    /// The last run there has failed, or is incomplete.
    #[display("the last run was not complete")]
    Retry,
    /// The node knows of no backup there, or the nightly run has not come.
    #[display("the node knows of no backup there from the last day")]
    Missed,
    /// Only this node has the system ledger, and the backup lacks changes of it.
    #[display("the system ledger has changed, and no other node has it")]
    SystemChanged,
}

/// Whether no other node has the system ledger, because this is the only node of a core that hides its members.
pub fn keeps_system_ledger_alone(node: &Node) -> bool {
    let system = node.global().system();
    let mut keepers = system.roster().core().flat_map(|org| system.roster().nodes_of(org));
    system.hides_members() && system.roster().is_core(node.org()) && keepers.all(|it| it.id == node.id())
}

/// Whether only this node has the system ledger, and that has entries which a backup lacks. Empty blocks do not count.
pub(super) fn lacks_system_changes(node: &Node, written: Option<&Written>) -> Result<bool, StoreError> {
    let global = node.global();
    let height = written.map_or(0, |written| written.system_height);
    let Some(tip) = global.head(LedgerId::SYSTEM).filter(|tip| tip.height > height) else { return Ok(false) };
    let entries_in_backup = global.header(LedgerId::SYSTEM, height)?.map_or(0, |header| header.tree_size);
    Ok(keeps_system_ledger_alone(node) && tip.tree.size() > entries_in_backup)
}

/// Decides for a destination at which no run is under way.
pub(super) fn why_due(known: &Destination, lacks_system_changes: bool, now_ms: u64) -> Option<Due> {
    // A time in the future counts as long ago, or a clock that was once ahead would hold up all runs.
    let age_ms = |time_ms: u64| now_ms.checked_sub(time_ms).unwrap_or(u64::MAX);
    let pause_ms = MINUTE_MS << known.misses.saturating_sub(1).min(16);
    match known.ended.as_ref().map(|ended| (ended.outcome, age_ms(ended.time_ms))) {
        Some((Outcome::Failed, age_ms)) => (age_ms >= pause_ms.min(PAUSE_AFTER_FAILED_MS_MAX)).then_some(Due::Retry),
        Some((Outcome::Incomplete, age_ms)) if age_ms >= pause_ms.min(PAUSE_AFTER_INCOMPLETE_MS_MAX) => {
            Some(Due::Retry)
        }
        _ if known.written.as_ref().is_none_or(|it| age_ms(it.time_ms) > NIGHTLY_WITHIN_MS) => Some(Due::Missed),
        _ => lacks_system_changes.then_some(Due::SystemChanged),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::Ended;

    const THEN_MS: u64 = 1_700_000_000_000;

    #[test]
    fn a_run_is_due_after_a_growing_pause_after_a_missed_night_and_after_a_change() {
        use Outcome::{Complete, Failed, Incomplete};
        for (outcome, misses, has_changed, minutes_later, expected) in [
            (Complete, 0, false, 25 * 60, None),
            (Complete, 0, false, 27 * 60, Some(Due::Missed)),
            (Complete, 0, false, -60, Some(Due::Missed)),
            (Complete, 0, true, 0, Some(Due::SystemChanged)),
            (Failed, 1, true, 0, None),
            (Failed, 1, false, 1, Some(Due::Retry)),
            (Failed, 3, true, 3, None),
            (Failed, 3, true, 4, Some(Due::Retry)),
            (Failed, u32::MAX, false, 14, None),
            (Failed, u32::MAX, false, 15, Some(Due::Retry)),
            (Incomplete, 1, false, 1, Some(Due::Retry)),
            (Incomplete, 50, false, 11 * 60, None),
            (Incomplete, 50, false, 12 * 60, Some(Due::Retry)),
            (Incomplete, 50, true, 0, Some(Due::SystemChanged)),
        ] {
            let known = Destination {
                written: Some(Written { time_ms: THEN_MS, mount: None, system_height: 9 }),
                ended: Some(Ended { destination: String::new(), time_ms: THEN_MS, outcome, reason: String::new() }),
                misses,
                ..Destination::default()
            };
            let now_ms = THEN_MS.saturating_add_signed(minutes_later * 60_000);
            assert_eq!(why_due(&known, has_changed, now_ms), expected, "{outcome}, {misses}, {minutes_later}");
        }
        assert_eq!(why_due(&Destination::default(), false, THEN_MS), Some(Due::Missed));
    }
}
