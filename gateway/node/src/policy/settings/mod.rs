//! Defines every topic setting of Kafka 4, with its type, its default here, and its effect in Waybill.
//!
//! CreateTopics validates settings against the [table](TOPIC_SETTINGS), and DescribeConfigs shows it. Values are stored
//! as Kafka would describe them, so that ledgers and older releases need not know Java's ways of writing a number. Each
//! setting is one of:
//! - obeyed;
//! - refused by name, if ignoring it would mislead;
//! - best effort: accepted because existing tools set it, stored and shown, and described as such.

mod table;
mod value;

pub use table::{TOPIC_SETTINGS, TopicSetting, topic_setting};
pub use value::{Kind, items};

use std::time::Duration;
use waybill_ledger::global::EARLIER_CONTRACTS;
use waybill_ledger::state_machine::system::setting_bytes_max;
use waybill_ledger::state_machine::{
    CONTENT, DEFAULT_ORDERING, MEMBERS, ORDERING, Ordering, SCHEMAS, TIMESTAMP_AFTER_MAX_MS, has_files,
};
use waybill_protocol::batch::{Codec, Compression, RecordRules};
use waybill_protocol::wire::frame::REQUEST_BYTES_MAX;
use waybill_types::Rules;
use waybill_types::access::PartnerOperation;
use waybill_types::entry::Retention;
use waybill_types::holds::HoldScope;

/// The end of an error message that refuses something because some nodes still run release 0.2.
pub const NEEDS_THIRD_RULES: &str = "needs rules 0.3: see `waybill network rules`";
/// The setting for the largest batch.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// The setting that lets share groups use a topic for their dead letters.
pub const DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
const MAX_DECOMPRESSED_BYTES: &str = "max.decompressed.message.bytes";
/// Release 0.3 refuses every change to the settings of a topic that has one of these.
const OF_KAFKA_4_4: [&str; 4] = [DEAD_LETTERS, MAX_DECOMPRESSED_BYTES, "remote.copy.lag.bytes", "remote.copy.lag.ms"];
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
/// The setting for how many nodes `acks=all` waits for.
pub const MIN_INSYNC: &str = "min.insync.replicas";
/// Repeats a `min.insync.replicas` that was set while it had an effect. Clients neither see nor set it.
const MIN_INSYNC_MEANT: &str = "waybill.min.insync.replicas";
/// Hidden from clients: see [`by_hand`](super::by_hand).
pub const PLACED_BY_HAND: &str = "waybill.placed.by.hand";
/// The setting for the subjects whose schemas a topic's keys may name.
pub const KEY_SUBJECTS: &str = "waybill.schemas.key.subjects";
/// The setting for the subjects whose schemas a topic's values may name.
pub const VALUE_SUBJECTS: &str = "waybill.schemas.value.subjects";
/// Whether the parties sign for single records.
pub const RECORD_PROOFS: &str = "waybill.record.proofs";
const PULL: &str = "waybill.pull";
const HOLD_ON_ALERT: &str = "waybill.hold.on.alert";

/// Why a setting that a topic was given changes nothing here. `None` if it has an effect, or has its default value.
pub fn no_effect(settings: &[(String, String)], name: &str) -> Option<&'static str> {
    let setting = topic_setting(name)?;
    given(settings, name).filter(|value| !value.eq_ignore_ascii_case(setting.default))?;
    if matches!(name, "segment.bytes" | "segment.ms") && compaction(settings).is_none() {
        return Some("Partitions have no segments: it only matters for compaction.");
    }
    if name == MIN_INSYNC && exceeds_a_majority(settings).is_some() && min_insync(settings) == 1 {
        return Some("It was set before all nodes obeyed it, and counts as a majority until it is set again.");
    }
    (!setting.obeyed).then_some(setting.documentation)
}

/// The topic's `min.insync.replicas`, or 1 if that was set while it had no effect.
pub fn min_insync(settings: &[(String, String)]) -> u8 {
    let meant = given(settings, MIN_INSYNC_MEANT).filter(|meant| given(settings, MIN_INSYNC) == Some(meant));
    meant.map_or(1, |value| value.parse().unwrap_or(u8::MAX))
}

/// The settings that clients know of.
pub fn visible(settings: &[(String, String)]) -> Vec<(String, String)> {
    settings
        .iter()
        .filter(|(name, _)| {
            ![MIN_INSYNC_MEANT, DEFAULT_ORDERING, PLACED_BY_HAND, EARLIER_CONTRACTS].contains(&name.as_str())
        })
        .cloned()
        .collect()
}

/// What a topic stores for the [visible] settings that it is given. `is_meant` says that `min.insync.replicas` is being
/// set now, and has an effect.
pub fn stored(
    before: &[(String, String)],
    mut settings: Vec<(String, String)>,
    is_meant: bool,
) -> Vec<(String, String)> {
    let meant =
        exceeds_a_majority(&settings).filter(|value| is_meant || given(before, MIN_INSYNC_MEANT) == Some(value));
    let meant = meant.map(|value| (MIN_INSYNC_MEANT.to_owned(), value.to_owned()));
    if has_files(before) && given(&settings, CONTENT).is_none() {
        settings.push((CONTENT.to_owned(), "files".to_owned()));
    }
    // A topic whose ordering is removed must move to the network's, unlike one that never had any.
    let is_removed = given(before, ORDERING).is_some() && given(&settings, ORDERING).is_none();
    let default = given(before, DEFAULT_ORDERING).or(is_removed.then_some(Ordering::Network.name()));
    settings.extend(meant.into_iter().chain(default.map(|value| (DEFAULT_ORDERING.to_owned(), value.to_owned()))));
    settings.extend(before.iter().filter(|(name, _)| name == PLACED_BY_HAND || name == EARLIER_CONTRACTS).cloned());
    settings
}

/// Returns the settings that a topic's schema topic inherits from it.
pub(super) fn inherited(settings: &[(String, String)]) -> Vec<(String, String)> {
    let names =
        [ORDERING, DEFAULT_ORDERING, MIN_INSYNC, MIN_INSYNC_MEANT, PULL, "waybill.sealing", "waybill.visibility"];
    settings.iter().filter(|(name, _)| names.contains(&name.as_str())).cloned().collect()
}

/// The value of a setting for a topic that does not set it. For `waybill.ordering` it is the one that the topic was
/// created with.
pub fn default_of<'a>(settings: &'a [(String, String)], setting: &TopicSetting) -> &'a str {
    given(settings, DEFAULT_ORDERING).filter(|_| setting.name == ORDERING).unwrap_or(setting.default)
}

/// `min.insync.replicas`, if it is more than the smallest majority.
fn exceeds_a_majority(settings: &[(String, String)]) -> Option<&str> {
    given(settings, MIN_INSYNC).filter(|value| value.parse::<u32>().is_ok_and(|nodes| nodes > 2))
}

/// The largest batch that every connector of the network pulls, whatever `max.message.bytes` says.
pub fn batch_bytes_max(rules: Rules) -> u32 {
    if rules.know_large_batches() { REQUEST_BYTES_MAX as u32 } else { 64 << 20 }
}

/// How far a setting that a topic was given is obeyed under these rules, if it asks for more.
pub fn limit(settings: &[(String, String)], name: &str, rules: Rules) -> Option<String> {
    let value = given(settings, name)?;
    let at_most = |most: u64| value.parse().is_ok_and(|value: u64| value > most).then(|| most.to_string());
    match name {
        MAX_MESSAGE_BYTES => at_most(batch_bytes_max(rules).into()),
        TIMESTAMP_AFTER if !rules.timestamps_can_be_loosened() => at_most(TIMESTAMP_AFTER_MAX_MS),
        "compression.type" if !rules.know_large_batches() && value != "producer" => Some("producer".into()),
        _ => None,
    }
}

/// Logs each setting of a topic that has no effect or exceeds a [limit], unless that was already so `before`.
pub fn warn_of_no_effect(topic: &str, before: &[(String, String)], settings: &[(String, String)], rules: Rules) {
    for (name, value) in settings {
        let is_new = given(before, name) != Some(value);
        if let Some(reason) = no_effect(settings, name).filter(|_| is_new || no_effect(before, name).is_none()) {
            tracing::warn!(topic, setting = name, value, reason, "a topic's setting has no effect here");
        }
        if let Some(limit) = limit(settings, name, rules).filter(|_| is_new) {
            tracing::warn!(topic, setting = name, value, limit, %rules, "a topic's setting is capped");
        }
    }
}

/// Validates a topic's settings, and returns them in their usual form. Of a repeated one the last counts. The error is
/// a message for the user.
pub fn check<'a>(
    settings: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    rules: Rules,
) -> Result<Vec<(String, String)>, String> {
    let mut checked: Vec<(String, String)> = Vec::new();
    for (name, value) in settings {
        let setting = known_setting(name)?;
        let value = value.ok_or_else(|| format!("{name} has no value"))?;
        let value = setting.parse(value).map_err(|expected| format!("{name}={value} is not {expected}"))?;
        if value.len() > setting_bytes_max(rules) {
            return Err(format!("{name} has {} bytes, and the limit is {}", value.len(), setting_bytes_max(rules)));
        }
        if name == ORDERING && value != Ordering::Network.name() && !rules.know_owner_ordering() {
            return Err(format!("{name}={value} {NEEDS_THIRD_RULES}"));
        }
        if name == CONTENT && value == "files" && !rules.know_files() {
            return Err(format!("{name}={value} {NEEDS_THIRD_RULES}"));
        }
        if name == SCHEMAS && !value.is_empty() && !rules.know_schemas() {
            return Err(format!("{name}={value} {NEEDS_THIRD_RULES}"));
        }
        if name == MEMBERS && !rules.can_hide_members()
            || OF_KAFKA_4_4.contains(&name) && !rules.know_settings_of_kafka_4_4()
        {
            return Err(format!("{name} needs rules 0.4: see `waybill network rules`"));
        }
        if name == RECORD_PROOFS && !rules.know_record_roots() {
            return Err(format!("{name} needs rules 0.5: see `waybill network rules`"));
        }
        checked.retain(|(other, _)| other != name);
        checked.push((name.to_owned(), value));
    }
    check_together(&checked).map(|()| checked)
}

/// The setting of this name. For a broker's setting, the error says what it is called on a topic.
pub fn known_setting(name: &str) -> Result<&'static TopicSetting, String> {
    topic_setting(name).ok_or_else(|| {
        let in_ms = name.replace(".hours", ".ms").replace(".minutes", ".ms");
        let meant = TOPIC_SETTINGS.iter().find(|setting| setting.broker_name == Some(&in_ms));
        let advice = meant.map(|meant| format!("; on a topic, use {}", meant.name));
        format!("unknown topic setting: {name}{}", advice.unwrap_or_default())
    })
}

/// Checks for settings that are valid alone but contradict each other.
fn check_together(settings: &[(String, String)]) -> Result<(), String> {
    let value =
        |name: &str| given(settings, name).or(topic_setting(name).map(|setting| setting.default)).unwrap_or_default();
    if let Ok(scope) = value(HOLD_ON_ALERT).parse::<HoldScope>()
        && scope.pauses(PartnerOperation::Read)
        && value(PULL) != "lazy"
    {
        return Err(format!(
            "{HOLD_ON_ALERT}={scope} needs {PULL}=lazy: otherwise partners have every batch before anybody reads it"
        ));
    }
    if has_files(settings) && has_policy(value("cleanup.policy"), "compact") {
        return Err("a topic of files cannot be compacted: replaced versions are deleted automatically".into());
    }
    let lag = |name: &str| value(name).parse::<i64>().ok();
    let min = lag("min.compaction.lag.ms");
    let max = lag("max.compaction.lag.ms");
    if min > max { Err("min.compaction.lag.ms is above max.compaction.lag.ms".into()) } else { Ok(()) }
}

fn has_policy(cleanup_policy: &str, policy: &str) -> bool {
    cleanup_policy.split(',').any(|word| word.trim() == policy)
}

fn given<'a>(settings: &'a [(String, String)], name: &str) -> Option<&'a str> {
    settings.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
}

/// Whether records may be deleted from a topic that was given these settings; otherwise it is only compacted.
pub fn is_deleted_from(settings: &[(String, String)]) -> bool {
    given(settings, "cleanup.policy").is_none_or(|policy| has_policy(policy, "delete"))
}

/// Whether the topic's parties sign for each record of a batch, so that a receipt can prove it alone.
pub fn has_record_proofs(settings: &[(String, String)]) -> bool {
    given(settings, RECORD_PROOFS) != Some("false")
}

/// What an alert about a partner pauses on a topic with these settings.
pub fn hold_on_alert(settings: &[(String, String)]) -> Option<HoldScope> {
    given(settings, HOLD_ON_ALERT)?.parse().ok()
}

/// Whether these settings ask for lazy pulls or for holds, which release 0.1 would ignore.
pub fn need_partner_holds(settings: &[(String, String)]) -> bool {
    given(settings, PULL) == Some("lazy") || hold_on_alert(settings).is_some()
}

/// How a topic is compacted.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Compaction {
    /// The newest part, which is left alone: `segment.ms` and `segment.bytes`.
    pub segment: Retention,
    /// `min.compaction.lag.ms`.
    pub min_lag_ms: u64,
    /// `max.compaction.lag.ms`.
    pub max_lag_ms: u64,
    /// `min.cleanable.dirty.ratio`.
    pub dirty_ratio: f64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: u64,
}

/// How a topic with these settings is compacted; none if it is not.
pub fn compaction(settings: &[(String, String)]) -> Option<Compaction> {
    given(settings, "cleanup.policy").filter(|policy| has_policy(policy, "compact"))?;
    let text = |name| given(settings, name).or(topic_setting(name).map(|setting| setting.default)).unwrap_or_default();
    let number = |name| text(name).parse().unwrap_or(u64::MAX);
    Some(Compaction {
        segment: Retention { time_ms: Some(number("segment.ms")), bytes: Some(number("segment.bytes")) },
        min_lag_ms: number("min.compaction.lag.ms"),
        max_lag_ms: number("max.compaction.lag.ms"),
        dirty_ratio: text("min.cleanable.dirty.ratio").parse().unwrap_or(1.0),
        delete_retention_ms: number("delete.retention.ms"),
    })
}

/// How long after their deletion the payloads of a topic with these settings are removed.
pub fn delete_delay(settings: &[(String, String)]) -> Duration {
    duration(settings, "file.delete.delay.ms")
}

/// After how long without a batch an upload is abandoned.
pub fn upload_timeout(settings: &[(String, String)]) -> Duration {
    duration(settings, "waybill.upload.timeout.ms")
}

fn duration(settings: &[(String, String)], setting: &str) -> Duration {
    let value = given(settings, setting).or(topic_setting(setting).map(|setting| setting.default));
    Duration::from_millis(value.and_then(|value| value.parse().ok()).unwrap_or_default())
}

/// The codec in which a topic with these settings stores its batches; none if that is left to producers.
pub fn compression(settings: &[(String, String)]) -> Option<Compression> {
    let codec = match given(settings, "compression.type")? {
        "uncompressed" => Codec::None,
        "gzip" => Codec::Gzip,
        "snappy" => Codec::Snappy,
        "lz4" => Codec::Lz4,
        "zstd" => Codec::Zstd,
        _ => return None,
    };
    Some(Compression {
        codec,
        gzip_level: given(settings, "compression.gzip.level").and_then(|level| level.parse().ok()),
    })
}

/// The rules for each record produced at this time. With LogAppendTime, the records' own timestamps are not checked.
pub fn record_rules(given: &[(String, String)], log_append_time: bool, now_ms: i64) -> RecordRules {
    let mut rules = RecordRules::default();
    let mut before_ms = None;
    let mut after_ms = Some(TIMESTAMP_AFTER_MAX_MS as i64);
    for (name, value) in given {
        let milliseconds = || value.parse::<i64>().ok().filter(|time| *time < i64::MAX);
        match name.as_str() {
            "cleanup.policy" => rules.keyed = has_policy(value, "compact"),
            "message.timestamp.before.max.ms" => before_ms = milliseconds(),
            MAX_DECOMPRESSED_BYTES => rules.decompressed_bytes_max = value.parse().ok(),
            TIMESTAMP_AFTER => after_ms = milliseconds(),
            _ => {}
        }
    }
    if !log_append_time && (before_ms.is_some() || after_ms.is_some()) {
        let earliest = before_ms.map_or(i64::MIN, |before| now_ms.saturating_sub(before));
        rules.timestamps_ms = Some(earliest..=after_ms.map_or(i64::MAX, |after| now_ms.saturating_add(after)));
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::state_machine::{BATCH_BYTES_LIMIT_DEFAULT, Settings};

    fn check<const N: usize>(settings: [(&str, Option<&str>); N]) -> Result<(), String> {
        super::check(settings, Rules::NEWEST).map(drop)
    }

    #[test]
    fn a_brokers_setting_leads_to_that_of_a_topic() {
        assert!(known_setting("log.retention.hours").unwrap_err().ends_with("use retention.ms"));
        assert_eq!(known_setting("colour").unwrap_err(), "unknown topic setting: colour");
    }

    #[test]
    fn rows_ascend_and_keep_their_own_rules() {
        assert!(TOPIC_SETTINGS.windows(2).all(|pair| pair[0].name < pair[1].name));
        for setting in TOPIC_SETTINGS.iter().filter(|setting| !setting.is_internal()) {
            assert_eq!(check([(setting.name, Some(setting.default))]), Ok(()), "{}", setting.name);
        }
    }

    #[test]
    fn what_the_contract_obeys_has_the_contract_s_defaults() {
        let obeyed = TOPIC_SETTINGS.iter().filter(|setting| setting.obeyed);
        let defaults: Vec<_> = obeyed.map(|setting| (setting.name.to_string(), setting.default.to_string())).collect();
        assert_eq!(Settings::parse(&defaults), Ok(Settings::default()));
        let limit = topic_setting("max.message.bytes").map(|setting| setting.default);
        assert_eq!(limit, Some(BATCH_BYTES_LIMIT_DEFAULT.to_string().as_str()));
    }

    #[test]
    fn whatever_is_not_obeyed_says_so() {
        for setting in TOPIC_SETTINGS.iter().filter(|setting| !setting.obeyed) {
            let text = setting.documentation;
            let honest =
                ["Without effect", "Best effort", "Every batch is synced"].iter().any(|words| text.starts_with(words));
            assert!(honest, "{}: {text}", setting.name);
        }
    }

    #[test]
    fn a_setting_has_no_effect_if_it_asks_for_something_that_does_not_happen() {
        let is_idle = |name: &str, value: &str, policy: &str| {
            no_effect(&[(name.into(), value.into()), ("cleanup.policy".into(), policy.into())], name).is_some()
        };
        assert!(is_idle("flush.ms", "2", "delete") && is_idle("segment.ms", "5", "delete"));
        assert!(!is_idle("compression.type", "producer", "delete") && !is_idle("segment.ms", "5", "compact"));
        assert!(!is_idle("retention.ms", "5", "delete"));
    }

    /// The table has every key of Kafka 4.4's `LogConfig`, and no others except those that begin with `waybill.`.
    #[test]
    fn the_keys_are_those_of_kafka_4() {
        let names = TOPIC_SETTINGS.iter().map(|setting| setting.name).filter(|name| !name.starts_with("waybill."));
        let names = names.collect::<Vec<_>>().join(" ");
        let kafka = [
            "cleanup.policy compression.gzip.level compression.lz4.level compression.type compression.zstd.level",
            "delete.retention.ms errors.deadletterqueue.group.enable",
            "file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.replicas",
            "index.interval.bytes internal.segment.bytes leader.replication.throttled.replicas local.retention.bytes local.retention.ms",
            "max.compaction.lag.ms max.decompressed.message.bytes",
            "max.message.bytes message.timestamp.after.max.ms message.timestamp.before.max.ms",
            "message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms min.insync.replicas preallocate",
            "remote.copy.lag.bytes remote.copy.lag.ms",
            "remote.log.copy.disable remote.log.delete.on.disable remote.storage.enable retention.bytes retention.ms",
            "segment.bytes segment.index.bytes segment.jitter.ms segment.ms unclean.leader.election.enable",
        ];
        assert_eq!(names, kafka.join(" "));
    }

    #[test]
    fn the_settings_of_kafka_4_4_wait_until_every_node_knows_them() {
        for name in OF_KAFKA_4_4 {
            let setting = [(name, topic_setting(name).map(|setting| setting.default))];
            assert!(super::check(setting, Rules::NEWEST).is_ok(), "{name}");
            assert!(super::check(setting, Rules::THIRD).unwrap_err().contains("needs rules 0.4"), "{name}");
        }
    }

    #[test]
    fn what_usual_tools_set_can_be_set() {
        for (name, value) in [
            ("retention.ms", "-1"),
            ("retention.ms", "604800000"),
            ("retention.bytes", "1073741824"),
            ("cleanup.policy", "compact"),
            ("cleanup.policy", "compact,delete"),
            ("segment.bytes", "52428800"),
            ("segment.ms", "600000"),
            ("min.insync.replicas", "2"),
            ("compression.type", "lz4"),
            ("message.timestamp.type", "CreateTime"),
            ("delete.retention.ms", "100"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("unclean.leader.election.enable", "False"),
            ("remote.storage.enable", "false"),
            ("max.message.bytes", "10485760"),
            ("flush.messages", "9223372036854775807"),
        ] {
            assert_eq!(check([(name, Some(value))]), Ok(()), "{name}={value}");
        }
    }

    #[test]
    fn records_are_bound_by_what_was_given_and_by_nothing_else() {
        let rules = |given: &[(&str, &str)], log_append_time| {
            let given: Vec<_> = given.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            record_rules(&given, log_append_time, 1_000_000)
        };
        assert_eq!(rules(&[("retention.ms", "5"), ("cleanup.policy", "delete")], true), RecordRules::default());
        assert_eq!(rules(&[], false).timestamps_ms, Some(i64::MIN..=4_600_000));
        assert!(rules(&[("cleanup.policy", "delete, compact")], true).keyed);
        let before = ("message.timestamp.before.max.ms", "300");
        let after = ("message.timestamp.after.max.ms", "20");
        assert_eq!(rules(&[before, after], false).timestamps_ms, Some(999_700..=1_000_020));
        assert_eq!(rules(&[before], false).timestamps_ms, Some(999_700..=4_600_000));
        assert_eq!(rules(&[after], false).timestamps_ms, Some(i64::MIN..=1_000_020));
        assert_eq!(rules(&[before, after], true).timestamps_ms, None, "their own time does not count");
        assert_eq!(rules(&[(TIMESTAMP_AFTER, "9223372036854775807")], false).timestamps_ms, None);
    }

    #[test]
    fn what_is_deleted_goes_when_the_topic_says() {
        let settings = |name: &str, value: &str| vec![(name.to_string(), value.to_string())];
        let policies = ["delete", "compact", "compact, delete"].map(|policy| settings("cleanup.policy", policy));
        assert_eq!(policies.map(|settings| is_deleted_from(&settings)), [true, false, true]);
        assert!(is_deleted_from(&[]));
        let delays = [settings("file.delete.delay.ms", "5"), Vec::new()].map(|settings| delete_delay(&settings));
        assert_eq!(delays.map(|delay| delay.as_millis()), [5, 60_000]);
    }

    #[test]
    fn a_wrong_setting_is_named_with_what_is_right() {
        for (name, value, said) in [
            ("retention", Some("1"), "unknown topic setting: retention"),
            ("retention.ms", None, "retention.ms has no value"),
            ("retention.ms", Some("-2"), "retention.ms=-2 is not a number from -1 to 9223372036854775807"),
            ("retention.ms", Some("a day"), "retention.ms=a day is not a number from -1 to 9223372036854775807"),
            (
                "max.message.bytes",
                Some("2147483648"),
                "max.message.bytes=2147483648 is not a number from 0 to 2147483647",
            ),
            ("preallocate", Some("yes"), "preallocate=yes is not true or false"),
            ("cleanup.policy", Some("shred"), "cleanup.policy=shred is not one of delete, compact"),
            ("min.cleanable.dirty.ratio", Some("2"), "min.cleanable.dirty.ratio=2 is not a number between 0 and 1"),
            ("compression.gzip.level", Some("0"), "compression.gzip.level=0 is not -1 or a number from 1 to 9"),
            (
                "remote.storage.enable",
                Some("true"),
                "remote.storage.enable=true is not possible: there is no tiered storage",
            ),
        ] {
            assert_eq!(check([(name, value)]), Err(said.to_string()));
        }
        assert_eq!(check([("cleanup.policy", Some("compact, delete"))]), Ok(()));
        assert_eq!(check([("waybill.visibility", Some("parties"))]), Ok(()));
        let lags = [("min.compaction.lag.ms", Some("6")), ("max.compaction.lag.ms", Some("5"))];
        assert_eq!(check(lags), Err("min.compaction.lag.ms is above max.compaction.lag.ms".to_string()));
    }

    #[test]
    fn what_older_releases_cannot_do_has_a_limit_until_all_are_upgraded() {
        let limits = |name: &str, value: &str| {
            [Rules::SECOND, Rules::NEWEST]
                .map(|rules| limit(&[(name.into(), value.into())], name, rules).unwrap_or_default())
        };
        assert_eq!(limits(MAX_MESSAGE_BYTES, "1000000000"), ["67108864", "104857600"]);
        assert_eq!(limits(MAX_MESSAGE_BYTES, "67108864"), ["", ""]);
        assert_eq!(limits(TIMESTAMP_AFTER, "3600001"), ["3600000", ""]);
        assert_eq!(limits("compression.type", "lz4"), ["producer", ""]);
        assert!(super::check([(SCHEMAS, Some("acme"))], Rules::SECOND).unwrap_err().ends_with(NEEDS_THIRD_RULES));
        let long = "0:1,".repeat(2_000);
        let takes = |rules| super::check([("leader.replication.throttled.replicas", Some(&*long))], rules).is_ok();
        assert_eq!([Rules::SECOND, Rules::NEWEST].map(takes), [false, true]);
    }

    #[test]
    fn without_its_ordering_a_topic_has_the_one_it_was_created_with_or_the_network_s() {
        let set = |name: &str, value: &str| vec![(name.to_owned(), value.to_owned())];
        let after_removal = |before: &[_]| Ordering::of(&stored(before, Vec::new(), false));
        assert_eq!(after_removal(&[]), None);
        assert_eq!(after_removal(&set(ORDERING, "owner")), Some(Ordering::Network));
        let changed = stored(&set(DEFAULT_ORDERING, "auto"), set(ORDERING, "network"), false);
        assert_eq!((Ordering::of(&changed), after_removal(&changed)), (Some(Ordering::Network), Some(Ordering::Auto)));
        assert_eq!(visible(&changed), set(ORDERING, "network"));
        let early = super::check([(ORDERING, Some("owner"))], Rules::SECOND);
        assert_eq!(early, Err(format!("waybill.ordering=owner {NEEDS_THIRD_RULES}")));
    }

    #[test]
    fn min_insync_replicas_counts_only_if_it_was_set_while_it_had_an_effect() {
        let set = |value: &str| vec![(MIN_INSYNC.to_owned(), value.to_owned())];
        let old = stored(&[], set("3"), false);
        let meant = stored(&set("3"), set("3"), true);
        assert_eq!((min_insync(&old), min_insync(&meant)), (1, 3));
        assert!(no_effect(&old, MIN_INSYNC).is_some() && no_effect(&meant, MIN_INSYNC).is_none());
        assert_eq!(visible(&meant), set("3"));
        assert_eq!(stored(&meant, set("3"), false), meant, "another setting changes");
        assert_eq!(stored(&meant, Vec::new(), false), []);
        assert_eq!(stored(&meant, set("2"), true), set("2"));
    }
}
