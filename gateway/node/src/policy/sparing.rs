//! Keeps the settings that a restore has brought back from removing records that later settings had spared.
//!
//! After our own takeover of the system ledger, a topic may have a retention that we had lifted since the backup. So
//! nothing is removed by policy until partners have shown our lost changes, and we take back those
//! that keep more. We take none that keeps less, because a partner could show that and leave out a later one.

use super::settings::compaction;
use waybill_ledger::state_machine::{Settings, SystemState, Topic};
use waybill_types::access::AlterSettings;
use waybill_types::entry::{Config, Retention};

/// The settings that decide which records stay. The policy comes last, because the others say what it removes.
const REMOVING: [&str; 5] =
    ["retention.ms", "retention.bytes", "min.compaction.lag.ms", "delete.retention.ms", "cleanup.policy"];

/// Whether retention and compaction of one of our topics must wait, because its settings may be outdated.
///
/// They wait for the operator's confirmation if a partner has proved that changes were lost. They also wait until one
/// of the topic's partners has answered, but not for all of them, since one that stays off would let the disk fill.
pub fn is_spared(system: &SystemState, topic: &Topic) -> bool {
    let Some(decisions) = system.decisions().filter(|it| it.awaits_anything() && !topic.is_at_home()) else {
        return false;
    };
    let mut partners = topic.parties().filter(|party| **party != topic.owner).peekable();
    decisions.has_lost_entries() || partners.peek().is_some() && partners.all(|it| decisions.unheard().contains_key(it))
}

/// Changes a partition's next configuration so that no replica may remove more than it may now.
pub(crate) fn removing_no_more(next: Config, in_force: &Config) -> Config {
    let retention = longer(next.retention, in_force.retention);
    Config { retention, compacted: next.compacted && in_force.compacted, ..next }
}

/// Whether a setting decides which records stay.
pub(crate) fn decides_removal(name: &str) -> bool {
    REMOVING.contains(&name)
}

/// Returns the part of a lost change that removes no record which a topic with these settings keeps.
pub(crate) fn keeping_more(lost: &AlterSettings, settings: &[(String, String)]) -> Option<AlterSettings> {
    let mut settings = settings.to_vec();
    let mut changes = Vec::new();
    for change in REMOVING.iter().filter_map(|name| lost.changes.iter().rfind(|(changed, _)| changed == name)) {
        let after = AlterSettings { topic: lost.topic, changes: vec![change.clone()] }.applied_to(&settings);
        if after != settings && keeps_all_of(&after, &settings) {
            changes.push(change.clone());
            settings = after;
        }
    }
    (!changes.is_empty()).then_some(AlterSettings { topic: lost.topic, changes })
}

fn keeps_all_of(new: &[(String, String)], old: &[(String, String)]) -> bool {
    let (Ok(Settings { retention, .. }), Ok(before)) = (Settings::parse(new), Settings::parse(old)) else {
        return false;
    };
    let compacts_no_sooner = compaction(new).is_none_or(|new| {
        compaction(old)
            .is_some_and(|old| new.min_lag_ms >= old.min_lag_ms && new.delete_retention_ms >= old.delete_retention_ms)
    });
    longer(retention, before.retention) == retention && compacts_no_sooner
}

/// Takes the higher of each two limits, where `None` means no limit.
fn longer(left: Option<Retention>, right: Option<Retention>) -> Option<Retention> {
    let (left, right) = left.zip(right)?;
    let higher = |left: Option<u64>, right: Option<u64>| Some(left?.max(right?));
    let longer = Retention { time_ms: higher(left.time_ms, right.time_ms), bytes: higher(left.bytes, right.bytes) };
    (longer.time_ms.is_some() || longer.bytes.is_some()).then_some(longer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;

    fn pairs(text: &str) -> Vec<(String, String)> {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn only_a_change_that_keeps_more_is_taken_back() {
        for (in_force, lost, taken) in [
            ("retention.ms=5", "retention.ms=-1", "retention.ms=-1"),
            ("retention.ms=5", "retention.ms=9 retention.bytes=7 max.message.bytes=3", "retention.ms=9"),
            ("retention.ms=5", "retention.ms=4", ""),
            ("retention.ms=5", "retention.ms=5", ""),
            ("retention.ms=-1", "retention.ms=9", ""),
            ("retention.ms=5", "cleanup.policy=compact", ""),
            ("cleanup.policy=compact", "delete.retention.ms=1 min.compaction.lag.ms=9", "min.compaction.lag.ms=9"),
            ("cleanup.policy=compact retention.ms=5", "cleanup.policy=delete", ""),
            (
                "cleanup.policy=compact retention.ms=5",
                "cleanup.policy=delete retention.ms=-1",
                "retention.ms=-1 cleanup.policy=delete",
            ),
        ] {
            let change = |text| {
                let changes = pairs(text).into_iter().map(|(name, value)| (name, Some(value))).collect();
                AlterSettings { topic: TopicId([1; 16]), changes }
            };
            let expected = (!taken.is_empty()).then(|| change(taken));
            assert_eq!(keeping_more(&change(lost), &pairs(in_force)), expected, "{lost} over {in_force}");
        }
    }
}
