//! This module defines and validates the settings of individual groups.
//!
//! Operators set them with `kafka-configs --entity-type groups`.

use crate::group::{Bounded, Limits};
use waybill_ledger::state_machine::check_topic_name;

const CONSUMER_SESSION: &str = "consumer.session.timeout.ms";
const CONSUMER_HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const SHARE_SESSION: &str = "share.session.timeout.ms";
const SHARE_HEARTBEAT: &str = "share.heartbeat.interval.ms";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
const LOCKS: &str = "share.partition.max.record.locks";
const OFFSET_RESET: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const RENEWALS: &str = "share.renew.acknowledge.enable";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const DEAD_LETTER_COPIES: &str = "errors.deadletterqueue.copy.record.enable";

/// Kafka's bounds for the pause between two assignments.
const ASSIGNMENT_INTERVAL_MS: Bounded = Bounded { default: 1000, min: 0, max: 15_000 };

/// A setting that a group can have.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// Kafka's name for it.
    pub name: &'static str,
    /// What it can be set to.
    pub values: Values,
    /// For DescribeConfigs.
    pub documentation: &'static str,
}

/// The values of a setting.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// A number within the node's bounds.
    Number(fn(&Limits) -> Bounded),
    /// A number that is stored and described, and has no effect.
    Unused(Bounded),
    /// `true` or `false`, with its default.
    Flag(bool),
    /// The name of a topic that is not internal, or nothing.
    Topic,
    /// One of these words. The first is the default.
    Word(&'static [&'static str]),
    /// An [`OffsetReset`].
    OffsetReset,
}

/// Every setting, in the order of their names.
pub const DEFINITIONS: [Definition; 14] = {
    const fn define(name: &'static str, values: Values, documentation: &'static str) -> Definition {
        Definition { name, values, documentation }
    }
    const HEARTBEAT: &str = "How often members send a heartbeat.";
    const SESSION: &str = "How long a member may be silent.";
    const AT_ONCE: &str = "No effect here: partitions are assigned at once.";
    [
        define("consumer.assignment.interval.ms", Values::Unused(ASSIGNMENT_INTERVAL_MS), AT_ONCE),
        define(CONSUMER_HEARTBEAT, Values::Number(|node| node.consumer_heartbeat_interval_ms), HEARTBEAT),
        define(CONSUMER_SESSION, Values::Number(|node| node.consumer_session_timeout_ms), SESSION),
        define(DEAD_LETTER_COPIES, Values::Flag(false), "Whether dead letters have their record's key and value."),
        define(DEAD_LETTER_TOPIC, Values::Topic, "Where a share group writes what it rejects or gives up."),
        define("share.assignment.interval.ms", Values::Unused(ASSIGNMENT_INTERVAL_MS), AT_ONCE),
        define(OFFSET_RESET, Values::OffsetReset, "Where a share group begins in a partition."),
        define(DELIVERY_LIMIT, Values::Number(|node| node.share_deliveries_max), "How often a record is delivered."),
        define(SHARE_HEARTBEAT, Values::Number(|node| node.share_heartbeat_interval_ms), HEARTBEAT),
        define(ISOLATION, Values::Word(&["read_uncommitted", "read_committed"]), "Which transactions are delivered."),
        define(LOCKS, Values::Number(|node| node.share_locks_max), "How many records of a partition can be locked."),
        define(LOCK_DURATION, Values::Number(|node| node.share_lock_duration_ms), "How long a record is locked."),
        define(RENEWALS, Values::Flag(true), "Whether members can renew their locks."),
        define(SHARE_SESSION, Values::Number(|node| node.share_session_timeout_ms), SESSION),
    ]
};

impl Definition {
    /// The value for groups that do not set it.
    pub fn default_value(&self, limits: &Limits) -> String {
        match self.values {
            Values::Number(bounds) => bounds(limits).default.to_string(),
            Values::Unused(bounds) => bounds.default.to_string(),
            Values::Flag(default) => default.to_string(),
            Values::Topic => String::new(),
            Values::Word(words) => words[0].into(),
            Values::OffsetReset => "latest".into(),
        }
    }

    /// The value in its usual spelling, or what is wrong with it.
    fn normalise(&self, value: &str, limits: &Limits) -> Result<String, String> {
        let number = |Bounded { min, max, .. }| {
            let number = value.parse().ok().filter(|number| (min..=max).contains(number));
            number.map(|number: u64| number.to_string()).ok_or(format!("a number from {min} to {max}"))
        };
        let word = |words: &[&str], value: String| words.contains(&&*value).then_some(value).ok_or(words.join(" or "));
        let normal = match self.values {
            Values::Number(bounds) => number(bounds(limits)).map_err(|wanted| {
                let kind = self.name.split('.').next().unwrap_or_default();
                format!("{wanted}, as set by the node's group.{kind}.min and max settings")
            }),
            Values::Unused(bounds) => number(bounds),
            Values::Topic if value.starts_with("__") || !value.is_empty() && check_topic_name(value).is_err() => {
                Err("a valid topic name that does not begin with __".into())
            }
            Values::Topic => Ok(value.to_owned()),
            Values::Flag(_) => word(&["true", "false"], value.to_ascii_lowercase()),
            Values::Word(words) => word(words, value.to_owned()),
            Values::OffsetReset => OffsetReset::parse(value)
                .map(|_| value.to_owned())
                .ok_or_else(|| "earliest, latest, or a duration such as by_duration:P1DT12H".into()),
        };
        normal.map_err(|wanted| format!("{} must be {wanted}", self.name))
    }
}

/// Validates a group's settings, and gives their values the usual spelling.
pub fn check(given: &mut [(String, String)], limits: &Limits) -> Result<(), String> {
    for (name, value) in given.iter_mut() {
        let Some(definition) = DEFINITIONS.iter().find(|definition| definition.name == name) else {
            return Err(format!(
                "unknown group setting {name}: there are {}",
                DEFINITIONS.map(|it| it.name).join(", ")
            ));
        };
        *value = definition.normalise(value.trim(), limits)?;
    }
    let timings = [
        (Timing::of(given, limits), CONSUMER_HEARTBEAT, CONSUMER_SESSION),
        (ShareSettings::of(given, limits).timing, SHARE_HEARTBEAT, SHARE_SESSION),
    ];
    match timings.into_iter().find(|(timing, ..)| timing.heartbeat_interval_ms >= timing.session_timeout_ms) {
        Some((_, heartbeat, session)) => Err(format!("{heartbeat} must be less than {session}")),
        None => Ok(()),
    }
}

/// Whether releases up to 0.3 know all of these settings.
pub fn are_known_to_0_3(given: &[(String, String)]) -> bool {
    given.iter().all(|(name, _)| [CONSUMER_SESSION, CONSUMER_HEARTBEAT].contains(&name.as_str()))
}

/// How a group's members show that they are alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How long a member may be silent.
    pub session_timeout_ms: u64,
    /// How often it is told to send a heartbeat.
    pub heartbeat_interval_ms: u64,
}

impl Timing {
    /// For the consumer protocol. Takes the group's own settings, falling back to the node's.
    pub fn of(given: &[(String, String)], limits: &Limits) -> Self {
        Timing {
            session_timeout_ms: number(given, CONSUMER_SESSION, limits.consumer_session_timeout_ms),
            heartbeat_interval_ms: number(given, CONSUMER_HEARTBEAT, limits.consumer_heartbeat_interval_ms),
        }
    }
}

/// The settings of one share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// The session time-out and heartbeat interval of the group's members.
    pub timing: Timing,
    /// How long a member's lock on a record lasts.
    pub lock_duration_ms: u64,
    /// How many times a record is delivered before the group gives it up.
    pub deliveries_max: u64,
    /// How many records of a partition can be locked. The last batch may exceed that.
    pub locks_max: u64,
    /// Where the group begins in a partition.
    pub offset_reset: OffsetReset,
    /// Whether the group reads with `read_committed`, and so gets no records of open or aborted transactions.
    pub reads_committed: bool,
    /// Whether members can renew their locks.
    pub may_renew: bool,
    /// Whether it has [`DeadLetters`].
    pub has_dead_letters: bool,
}

impl ShareSettings {
    /// Takes the group's own settings, falling back to the node's.
    pub fn of(given: &[(String, String)], limits: &Limits) -> Self {
        ShareSettings {
            timing: Timing {
                session_timeout_ms: number(given, SHARE_SESSION, limits.share_session_timeout_ms),
                heartbeat_interval_ms: number(given, SHARE_HEARTBEAT, limits.share_heartbeat_interval_ms),
            },
            lock_duration_ms: number(given, LOCK_DURATION, limits.share_lock_duration_ms),
            deliveries_max: number(given, DELIVERY_LIMIT, limits.share_deliveries_max),
            locks_max: number(given, LOCKS, limits.share_locks_max),
            offset_reset: value(given, OFFSET_RESET).and_then(OffsetReset::parse).unwrap_or(OffsetReset::Latest),
            reads_committed: value(given, ISOLATION) == Some("read_committed"),
            may_renew: value(given, RENEWALS) != Some("false"),
            has_dead_letters: DeadLetters::of(given).is_some(),
        }
    }
}

/// Where a share group writes the records that it rejects or gives up (KIP-1191).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetters<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// Whether each dead letter carries its record's key and value. Otherwise it has only headers that identify the
    /// record.
    pub copies_records: bool,
}

impl<'a> DeadLetters<'a> {
    /// `None` if the group has no such topic.
    pub fn of(given: &'a [(String, String)]) -> Option<Self> {
        let topic = value(given, DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())?;
        Some(DeadLetters { topic, copies_records: value(given, DEAD_LETTER_COPIES) == Some("true") })
    }
}

/// `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// The start of the log.
    Earliest,
    /// The end of the log.
    Latest,
    /// The first record that is no older than this (KIP-1106).
    ByDuration {
        /// The maximum age in milliseconds.
        ms: u64,
    },
}

impl OffsetReset {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            _ => Some(OffsetReset::ByDuration { ms: duration_ms(text.strip_prefix("by_duration:")?)? }),
        }
    }
}

/// Reads an ISO 8601 duration with the units that Java takes: days, hours, minutes and seconds.
fn duration_ms(text: &str) -> Option<u64> {
    let span = text.parse::<jiff::Span>().ok().filter(|_| text.starts_with(['P', 'p']))?;
    let exact = span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok().filter(|_| span.get_weeks() == 0)?;
    u64::try_from(exact.as_millis()).ok()
}

fn value<'a>(given: &'a [(String, String)], wanted: &str) -> Option<&'a str> {
    given.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.trim())
}

fn number(given: &[(String, String)], name: &str, bounds: Bounded) -> u64 {
    value(given, name).and_then(|value| value.parse().ok()).unwrap_or(bounds.default)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(name: &str, value: &str) -> Result<String, String> {
        let mut given = [(name.to_owned(), value.to_owned())];
        check(&mut given, &Limits::default()).map(|()| given[0].1.clone())
    }

    #[test]
    fn every_default_is_valid_and_values_get_their_usual_spelling() {
        for definition in DEFINITIONS {
            let default = definition.default_value(&Limits::default());
            assert_eq!(checked(definition.name, &default), Ok(default));
        }
        assert!(DEFINITIONS.is_sorted_by_key(|definition| definition.name));
        assert_eq!([checked(RENEWALS, " False"), checked(LOCKS, "+0100")], [Ok("false".into()), Ok("100".into())]);
    }

    #[test]
    fn a_refusal_says_what_is_allowed() {
        assert!(checked(DELIVERY_LIMIT, "11").unwrap_err().contains("from 2 to 10, as set by the node's group.share."));
        assert!(checked(ISOLATION, "READ_COMMITTED").unwrap_err().ends_with("read_uncommitted or read_committed"));
        assert!(checked(OFFSET_RESET, "none").unwrap_err().contains("by_duration:P1DT12H"));
        assert!(checked(DEAD_LETTER_TOPIC, "__waybill_events").unwrap_err().contains("does not begin with __"));
        assert!(checked(DEAD_LETTER_TOPIC, "a b").unwrap_err().contains("a valid topic name"));
    }

    #[test]
    fn durations_are_those_of_java() {
        let valid = ["PT0S", "pt1.5s", "PT1,5S", "PT90M", "P2D", "P1DT1H1M1S"];
        assert_eq!(valid.map(duration_ms), [0, 1500, 1500, 5_400_000, 172_800_000, 90_061_000].map(Some));
        assert_eq!(["", "P", "PT", "1h", "-PT1S", "P1W", "P1M", "P1Y", "PT1S1M"].map(duration_ms), [None; 9]);
    }
}
