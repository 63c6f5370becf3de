//! Kafka's topic settings: every key of Kafka 4, with its type, its default here, and its effect in Waybill.
//!
//! CreateTopics validates settings against this table, and DescribeConfigs shows it. Each setting is one of:
//! - obeyed;
//! - refused by name, if ignoring it would mislead;
//! - best effort: accepted because existing tools set it, stored and shown, and described as such.

use std::time::Duration;
use waybill_ledger::contract::system::SETTING_BYTES_MAX;
use waybill_ledger::contract::{TIMESTAMP_AFTER_MAX_MS, parse_binding};
use waybill_protocol::batch::RecordRules;
use waybill_types::access::PartnerOperation;
use waybill_types::conditions::Runtime;
use waybill_types::holds::HoldScope;
use waybill_types::transaction::Retention;

/// A value's type, with the numeric codes of DescribeConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum Kind {
    /// `true` or `false`.
    Boolean = 1,
    /// Text.
    String = 2,
    /// 32 bits.
    Int = 3,
    /// 64 bits.
    Long = 5,
    /// A decimal fraction.
    Double = 6,
    /// A comma-separated list.
    List = 7,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct TopicSetting {
    /// The topic's key.
    pub name: &'static str,
    /// The broker's key that gives the default, if there is one.
    pub broker_name: Option<&'static str>,
    /// The type.
    pub kind: Kind,
    /// The default value.
    pub default: &'static str,
    /// What it does here.
    pub documentation: &'static str,
    /// Whether it has any effect here.
    pub obeyed: bool,
    allowed: Allowed,
}

#[derive(Clone, Copy, Debug)]
enum Allowed {
    Any,
    AtLeast(i64),
    Within(i64, i64),
    /// Kafka's gzip levels: -1 for the default, or 1 to 9.
    GzipLevel,
    Between(f64, f64),
    /// A flag that must not have this value, and the reason.
    Never(bool, &'static str),
    OneOf(&'static [&'static str]),
    /// `name@sha256`, or nothing.
    Contract,
}

/// The setting for how many nodes `acks=all` waits for.
pub const MIN_INSYNC: &str = "min.insync.replicas";
/// Repeats a `min.insync.replicas` that was set while it had an effect. Clients neither see nor set it.
const MIN_INSYNC_MEANT: &str = "waybill.min.insync.replicas";
const PULL: &str = "waybill.pull";
const HOLD_ON_ALERT: &str = "waybill.hold.on.alert";

const LONG_MAX: &str = "9223372036854775807";
const OPAQUE: &str = "Without effect: batches are opaque here and stay as producers have compressed them.";
const JOURNAL: &str = "Without effect: payloads are kept by the organisation's connector, not in log segments.";
const NEWEST: &str =
    "Compaction leaves the newest records alone, within segment.ms and segment.bytes. Partitions have no segments.";
const REPLICATION: &str = "Without effect: replicas agree on metadata by PBFT and do not copy payloads.";
const TIERED: &str = "Without effect: there is no tiered storage.";

/// All settings, sorted by name.
pub const TOPIC_SETTINGS: [TopicSetting; 40] = [
    list(
        "cleanup.policy",
        "log.cleanup.policy",
        "delete",
        &["delete", "compact"],
        "With delete, retention.ms and retention.bytes say what is kept. With compact, the last record of each key is kept, and \
         records without a key are refused.",
    )
    .obeyed(),
    number("compression.gzip.level", "compression.gzip.level", Kind::Int, "-1", -1, OPAQUE).allows(Allowed::GzipLevel),
    number("compression.lz4.level", "compression.lz4.level", Kind::Int, "9", 1, OPAQUE).allows(Allowed::Within(1, 17)),
    text(
        "compression.type",
        "compression.type",
        "producer",
        &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"],
        "Best effort: batches stay as producers have compressed them. With zstd, consumers that cannot know it (Fetch \
         before version 10) are refused.",
    ),
    number("compression.zstd.level", "compression.zstd.level", Kind::Int, "3", -131_072, OPAQUE)
        .allows(Allowed::Within(-131_072, 22)),
    number(
        "delete.retention.ms",
        "log.cleaner.delete.retention.ms",
        Kind::Long,
        "86400000",
        0,
        "How long a record without a value stays after what it deletes was compacted.",
    )
    .obeyed(),
    number(
        "file.delete.delay.ms",
        "log.segment.delete.delay.ms",
        Kind::Long,
        "60000",
        0,
        "How long after its deletion a payload is removed, so that readers can finish.",
    )
    .obeyed(),
    number(
        "flush.messages",
        "log.flush.interval.messages",
        Kind::Long,
        "1",
        1,
        "Every batch is synced before it is acknowledged.",
    ),
    number("flush.ms", "log.flush.interval.ms", Kind::Long, "0", 0, "Every batch is synced before it is acknowledged."),
    free_list("follower.replication.throttled.replicas", REPLICATION),
    number("index.interval.bytes", "log.index.interval.bytes", Kind::Int, "4096", 0, JOURNAL),
    free_list("leader.replication.throttled.replicas", REPLICATION),
    number("local.retention.bytes", "log.local.retention.bytes", Kind::Long, "-2", -2, TIERED),
    number("local.retention.ms", "log.local.retention.ms", Kind::Long, "-2", -2, TIERED),
    number(
        "max.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
        Kind::Long,
        LONG_MAX,
        1,
        "How long new records may wait to be compacted, however few they are.",
    )
    .obeyed(),
    number(
        "max.message.bytes",
        "message.max.bytes",
        Kind::Int,
        "1048588",
        0,
        "The largest record batch, as the producer has compressed it. The topic's contract enforces it.",
    )
    .obeyed(),
    number(
        "message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
        Kind::Long,
        "3600000",
        0,
        "How far a record's timestamp may be ahead. The topic's contract takes none that is more than an hour ahead of the \
         ledger's time, so only less can be asked for.",
    )
    .allows(Allowed::Within(0, TIMESTAMP_AFTER_MAX_MS as i64))
    .obeyed(),
    number(
        "message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
        Kind::Long,
        LONG_MAX,
        0,
        "How old a record's timestamp may be.",
    )
    .obeyed(),
    text(
        "message.timestamp.type",
        "log.message.timestamp.type",
        "CreateTime",
        &["CreateTime", "LogAppendTime"],
        "Which timestamp records carry: the producer's, or that of the block in which the batch was ordered.",
    )
    .obeyed(),
    fraction(
        "min.cleanable.dirty.ratio",
        "log.cleaner.min.cleanable.ratio",
        "0.5",
        "A partition is compacted when more than this part of its bytes is new.",
    )
    .obeyed(),
    number(
        "min.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
        Kind::Long,
        "0",
        0,
        "How long a record stays at least, whatever comes after it.",
    )
    .obeyed(),
    number(
        "min.insync.replicas",
        "min.insync.replicas",
        Kind::Int,
        "1",
        1,
        "How many of the sender's nodes have a batch before acks=all is answered, if that is more than a majority and they exist.",
    )
    .obeyed(),
    flag("preallocate", Some("log.preallocate"), JOURNAL),
    flag("remote.log.copy.disable", None, TIERED),
    flag("remote.log.delete.on.disable", None, TIERED),
    flag("remote.storage.enable", None, TIERED).allows(Allowed::Never(true, "there is no tiered storage")),
    number(
        "retention.bytes",
        "log.retention.bytes",
        Kind::Long,
        "-1",
        -1,
        "How many bytes each partition keeps at least; -1 is all. The oldest batches beyond it are deleted.",
    )
    .obeyed(),
    number(
        "retention.ms",
        "log.retention.ms",
        Kind::Long,
        "-1",
        -1,
        "How long a batch is kept, by its latest timestamp; -1 is forever, which is the default here.",
    )
    .obeyed(),
    number("segment.bytes", "log.segment.bytes", Kind::Int, "1073741824", 14, NEWEST).obeyed(),
    number("segment.index.bytes", "log.index.size.max.bytes", Kind::Int, "10485760", 4, JOURNAL),
    number("segment.jitter.ms", "log.roll.jitter.ms", Kind::Long, "0", 0, JOURNAL),
    number("segment.ms", "log.roll.ms", Kind::Long, "604800000", 1, NEWEST).obeyed(),
    flag(
        "unclean.leader.election.enable",
        Some("unclean.leader.election.enable"),
        "Without effect: what a quorum has not ordered is never served.",
    ),
setting("waybill.contract", None, Kind::String, "", Allowed::Contract, "The contract that every batch must pass, as name@sha256. `waybill contract install` prints it.").obeyed(),
setting("waybill.contract.runtime", None, Kind::String, Runtime::Wasmi2.name(), Allowed::OneOf(&[Runtime::Wasmi2.name()]), "The release of the interpreter that runs the contract on every replica.").obeyed(),
setting("waybill.delivery.deadline.ms", None, Kind::Long, "-1", Allowed::AtLeast(-1), "How long a sender has to serve a batch that a reader has demanded; -1 for no deadline.").obeyed(),
setting(HOLD_ON_ALERT, None, Kind::String, "none", Allowed::OneOf(&["none", "pulls", "writes", "both"]), "What an alert about a partner's unusual behaviour pauses, until an operator releases or revokes the partner.").obeyed(),
setting(PULL, None, Kind::String, "eager", Allowed::OneOf(&["eager", "lazy"]), "Whether partners pull every batch ahead, or only what their consumers ask for.").obeyed(),
setting("waybill.sealing", None, Kind::String, "none", Allowed::OneOf(&["none", "key-on-pull", "key-on-receipt"]), "Whether new batches are encrypted for their receivers, and when these get a batch's key.").obeyed(),
    setting(
        "waybill.visibility",
        None,
        Kind::String,
        "network",
        Allowed::OneOf(&["network", "parties"]),
        "Who has the topic's metadata: every node of the network, or only those of the organisations that own, read or \
         write it, and those that order it. The others then know how much there is, and nothing of what was sent to whom.",
    )
    .obeyed(),
];

/// The row of a key.
pub fn topic_setting(name: &str) -> Option<&'static TopicSetting> {
    TOPIC_SETTINGS.iter().find(|setting| setting.name == name)
}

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
    settings.iter().filter(|(name, _)| name != MIN_INSYNC_MEANT).cloned().collect()
}

/// What a topic stores for the [visible] settings that it is given. `is_meant` says that `min.insync.replicas` is being set now, and has
/// an effect.
pub fn stored(
    before: &[(String, String)],
    mut settings: Vec<(String, String)>,
    is_meant: bool,
) -> Vec<(String, String)> {
    let meant =
        exceeds_a_majority(&settings).filter(|value| is_meant || given(before, MIN_INSYNC_MEANT) == Some(value));
    let meant = meant.map(|value| (MIN_INSYNC_MEANT.to_owned(), value.to_owned()));
    settings.extend(meant);
    settings
}

/// `min.insync.replicas`, if it is more than the smallest majority.
fn exceeds_a_majority(settings: &[(String, String)]) -> Option<&str> {
    given(settings, MIN_INSYNC).filter(|value| value.parse::<u32>().is_ok_and(|nodes| nodes > 2))
}

/// Logs each setting of a topic that has no effect, unless that was already so `before`.
pub fn warn_of_no_effect(topic: &str, before: &[(String, String)], settings: &[(String, String)]) {
    for (name, value) in settings {
        let is_known = given(before, name) == Some(value) && no_effect(before, name).is_some();
        if let Some(reason) = no_effect(settings, name).filter(|_| !is_known) {
            tracing::warn!(topic, setting = name, value, reason, "a topic's setting has no effect here");
        }
    }
}

/// Validates a new topic's settings. The error is a message for the user.
pub fn check<'a>(settings: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<(), String> {
    let mut given: Vec<(&str, &str)> = Vec::new();
    for (name, value) in settings {
        let setting = topic_setting(name).ok_or_else(|| format!("unknown topic setting: {name}"))?;
        let value = value.ok_or_else(|| format!("{name} has no value"))?;
        if value.len() > SETTING_BYTES_MAX {
            return Err(format!("{name} has {} bytes, and may have {SETTING_BYTES_MAX}", value.len()));
        }
        if given.iter().any(|(other, _)| *other == name) {
            return Err(format!("{name} is given twice"));
        }
        setting.check(value).map_err(|expected| format!("{name}={value} is not {expected}"))?;
        given.push((name, value));
    }
    check_together(&given)
}

/// Checks for settings that are valid alone but contradict each other.
fn check_together(given: &[(&str, &str)]) -> Result<(), String> {
    let value = |name: &str| {
        let own = given.iter().find(|(other, _)| *other == name).map(|(_, value)| *value);
        own.or(topic_setting(name).map(|setting| setting.default)).unwrap_or_default()
    };
    if let Ok(scope) = value(HOLD_ON_ALERT).parse::<HoldScope>()
        && scope.pauses(PartnerOperation::Read)
        && value(PULL) != "lazy"
    {
        return Err(format!(
            "{HOLD_ON_ALERT}={scope} needs {PULL}=lazy: otherwise partners have every batch before anybody reads it"
        ));
    }
    let lag = |name: &str| value(name).parse::<i64>().ok();
    let (min, max) = (lag("min.compaction.lag.ms"), lag("max.compaction.lag.ms"));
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
    let setting = "file.delete.delay.ms";
    let value = given(settings, setting).or(topic_setting(setting).map(|setting| setting.default));
    Duration::from_millis(value.and_then(|value| value.parse().ok()).unwrap_or_default())
}

/// The rules for each record produced at this time. With LogAppendTime, the records' own timestamps are not checked.
pub fn record_rules(given: &[(String, String)], log_append_time: bool, now_ms: i64) -> RecordRules {
    let mut rules = RecordRules::default();
    let (mut before_ms, mut after_ms) = (None, None);
    for (name, value) in given {
        let milliseconds = || value.parse::<i64>().ok().filter(|time| *time < i64::MAX);
        match name.as_str() {
            "cleanup.policy" => rules.keyed = has_policy(value, "compact"),
            "message.timestamp.before.max.ms" => before_ms = milliseconds(),
            "message.timestamp.after.max.ms" => after_ms = milliseconds(),
            _ => {}
        }
    }
    if !log_append_time && (before_ms.is_some() || after_ms.is_some()) {
        let earliest = before_ms.map_or(i64::MIN, |before| now_ms.saturating_sub(before));
        rules.timestamps_ms = Some(earliest..=after_ms.map_or(i64::MAX, |after| now_ms.saturating_add(after)));
    }
    rules
}

impl TopicSetting {
    fn check(&self, value: &str) -> Result<(), String> {
        let fits = match self.kind {
            Kind::Boolean => self.allows_flag(value),
            Kind::Int => value.parse::<i32>().is_ok_and(|number| self.allows_number(number.into())),
            Kind::Long => value.parse::<i64>().is_ok_and(|number| self.allows_number(number)),
            Kind::Double => value.parse::<f64>().is_ok_and(|number| self.allows_fraction(number)),
            Kind::String => self.allows_word(value),
            Kind::List => value.split(',').all(|word| self.allows_word(word.trim())),
        };
        if fits { Ok(()) } else { Err(self.expected()) }
    }

    fn expected(&self) -> String {
        match (self.kind, self.allowed) {
            (_, Allowed::Never(_, reason)) => format!("possible: {reason}"),
            (_, Allowed::Within(least, most)) => format!("a number from {least} to {most}"),
            (_, Allowed::GzipLevel) => "-1 or a number from 1 to 9".into(),
            (Kind::Boolean, _) => "true or false".into(),
            (Kind::Int, Allowed::AtLeast(least)) => format!("a number from {least} to {}", i32::MAX),
            (_, Allowed::AtLeast(least)) => format!("a number from {least} to {}", i64::MAX),
            (_, Allowed::Between(least, most)) => format!("a number between {least} and {most}"),
            (_, Allowed::OneOf(words)) => format!("one of {}", words.join(", ")),
            (_, Allowed::Contract) => "name@sha256, as `waybill contract install` prints it".into(),
            (_, Allowed::Any) => "well-formed".into(),
        }
    }

    fn allows_number(&self, number: i64) -> bool {
        match self.allowed {
            Allowed::AtLeast(least) => number >= least,
            Allowed::Within(least, most) => (least..=most).contains(&number),
            Allowed::GzipLevel => number == -1 || (1..=9).contains(&number),
            _ => true,
        }
    }

    /// Case-insensitive, as in Kafka.
    fn allows_flag(&self, value: &str) -> bool {
        let flag = value.to_ascii_lowercase().parse::<bool>();
        flag.is_ok_and(|flag| !matches!(self.allowed, Allowed::Never(never, _) if flag == never))
    }

    fn allows_fraction(&self, number: f64) -> bool {
        !matches!(self.allowed, Allowed::Between(least, most) if !(least..=most).contains(&number))
    }

    fn allows_word(&self, word: &str) -> bool {
        match self.allowed {
            Allowed::OneOf(words) => words.contains(&word),
            Allowed::Contract => word.is_empty() || parse_binding(word, Runtime::default()).is_some(),
            _ => true,
        }
    }

    const fn obeyed(self) -> Self {
        Self { obeyed: true, ..self }
    }

    const fn allows(self, allowed: Allowed) -> Self {
        Self { allowed, ..self }
    }
}

const fn setting(
    name: &'static str,
    broker_name: Option<&'static str>,
    kind: Kind,
    default: &'static str,
    allowed: Allowed,
    documentation: &'static str,
) -> TopicSetting {
    TopicSetting { name, broker_name, kind, default, documentation, obeyed: false, allowed }
}

const fn number(
    name: &'static str,
    broker_name: &'static str,
    kind: Kind,
    default: &'static str,
    least: i64,
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), kind, default, Allowed::AtLeast(least), documentation)
}

const fn fraction(
    name: &'static str,
    broker_name: &'static str,
    default: &'static str,
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), Kind::Double, default, Allowed::Between(0.0, 1.0), documentation)
}

const fn flag(name: &'static str, broker_name: Option<&'static str>, documentation: &'static str) -> TopicSetting {
    setting(name, broker_name, Kind::Boolean, "false", Allowed::Any, documentation)
}

const fn text(
    name: &'static str,
    broker_name: &'static str,
    default: &'static str,
    words: &'static [&'static str],
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), Kind::String, default, Allowed::OneOf(words), documentation)
}

const fn list(
    name: &'static str,
    broker_name: &'static str,
    default: &'static str,
    words: &'static [&'static str],
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), Kind::List, default, Allowed::OneOf(words), documentation)
}

const fn free_list(name: &'static str, documentation: &'static str) -> TopicSetting {
    setting(name, None, Kind::List, "", Allowed::Any, documentation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::contract::{BATCH_BYTES_LIMIT_DEFAULT, Settings};

    #[test]
    fn rows_ascend_and_keep_their_own_rules() {
        assert!(TOPIC_SETTINGS.windows(2).all(|pair| pair[0].name < pair[1].name));
        for setting in TOPIC_SETTINGS {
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

    /// The table has every key of Kafka 4's `LogConfig`, and no others except those that begin with `waybill.`.
    #[test]
    fn the_keys_are_those_of_kafka_4() {
        let names = TOPIC_SETTINGS.iter().map(|setting| setting.name).filter(|name| !name.starts_with("waybill."));
        let names = names.collect::<Vec<_>>().join(" ");
        let kafka = [
            "cleanup.policy compression.gzip.level compression.lz4.level compression.type compression.zstd.level",
            "delete.retention.ms file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.replicas",
            "index.interval.bytes leader.replication.throttled.replicas local.retention.bytes local.retention.ms",
            "max.compaction.lag.ms max.message.bytes message.timestamp.after.max.ms message.timestamp.before.max.ms",
            "message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms min.insync.replicas preallocate",
            "remote.log.copy.disable remote.log.delete.on.disable remote.storage.enable retention.bytes retention.ms",
            "segment.bytes segment.index.bytes segment.jitter.ms segment.ms unclean.leader.election.enable",
        ];
        assert_eq!(names, kafka.join(" "));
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
        assert_eq!(rules(&[("retention.ms", "5"), ("cleanup.policy", "delete")], false), RecordRules::default());
        assert!(rules(&[("cleanup.policy", "delete, compact")], true).keyed);
        let (before, after) = (("message.timestamp.before.max.ms", "300"), ("message.timestamp.after.max.ms", "20"));
        assert_eq!(rules(&[before, after], false).timestamps_ms, Some(999_700..=1_000_020));
        assert_eq!(rules(&[before], false).timestamps_ms, Some(999_700..=i64::MAX));
        assert_eq!(rules(&[after], false).timestamps_ms, Some(i64::MIN..=1_000_020));
        assert_eq!(rules(&[before, after], true).timestamps_ms, None, "their own time does not count");
        assert_eq!(rules(&[("message.timestamp.before.max.ms", LONG_MAX)], false).timestamps_ms, None);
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
                "message.timestamp.after.max.ms",
                Some("3600001"),
                "message.timestamp.after.max.ms=3600001 is not a number from 0 to 3600000",
            ),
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
        let twice = [("preallocate", Some("true")), ("preallocate", Some("true"))];
        assert_eq!(check(twice), Err("preallocate is given twice".to_string()));
    }

    #[test]
    fn min_insync_replicas_counts_only_if_it_was_set_while_it_had_an_effect() {
        let set = |value: &str| vec![(MIN_INSYNC.to_owned(), value.to_owned())];
        let (old, meant) = (stored(&[], set("3"), false), stored(&set("3"), set("3"), true));
        assert_eq!((min_insync(&old), min_insync(&meant)), (1, 3));
        assert!(no_effect(&old, MIN_INSYNC).is_some() && no_effect(&meant, MIN_INSYNC).is_none());
        assert_eq!(visible(&meant), set("3"));
        assert_eq!(stored(&meant, set("3"), false), meant, "another setting changes");
        assert_eq!(stored(&meant, Vec::new(), false), []);
        assert_eq!(stored(&meant, set("2"), true), set("2"));
    }
}
