//! The settings of consumer groups, under Kafka's names.

use super::values::{Values, number};
use waybill_groups::group::{Bounded, Limits};

/// Kafka's settings have 32 bits.
const MAX: i64 = i32::MAX as i64;

pub(super) fn limits(values: &mut Values) -> Option<Limits> {
    let usual = Limits::default();
    let delay_ms = values.read("group.initial.rebalance.delay.ms", "3000", |text| number(text, 0..=60_000));
    let retention = at_least(values, "offsets.retention.minutes", usual.offsets_retention_ms / 60_000, None);
    let members_max = at_least(values, "group.max.size", usual.members_max as u64, None);
    let min_ms = at_least(values, "group.min.session.timeout.ms", usual.session_timeout_ms_min, None);
    let max_ms = at_least(values, "group.max.session.timeout.ms", usual.session_timeout_ms_max, min_ms);
    let session = bounded(values, "session.timeout.ms", usual.consumer_session_timeout_ms);
    let heartbeat = bounded(values, "heartbeat.interval.ms", usual.consumer_heartbeat_interval_ms);
    if heartbeat?.default >= session?.default {
        let longer = "group.consumer.session.timeout.ms";
        values.mistaken("group.consumer.heartbeat.interval.ms", longer, format!("must be less than {longer}"));
    }
    Some(Limits {
        initial_rebalance_delay_ms: delay_ms?.unsigned_abs(),
        offsets_retention_ms: retention? * 60_000,
        members_max: members_max? as usize,
        session_timeout_ms_min: min_ms?,
        session_timeout_ms_max: max_ms?,
        consumer_session_timeout_ms: session?,
        consumer_heartbeat_interval_ms: heartbeat?,
        ..usual
    })
}

/// Reads `group.consumer.NAME` with its `min` and `max`. Bounds that are not set explicitly widen to include the value.
fn bounded(values: &mut Values, name: &str, usual: Bounded) -> Option<Bounded> {
    let default = at_least(values, &format!("group.consumer.{name}"), usual.default, None);
    let within = default.unwrap_or(usual.default);
    let min = values.read(&format!("group.consumer.min.{name}"), &usual.min.min(within).to_string(), |text| {
        number(text, 1..=within as i64)
    });
    let max = at_least(values, &format!("group.consumer.max.{name}"), usual.max.max(within), default);
    Some(Bounded { default: default?, min: min?.unsigned_abs(), max: max? })
}

fn at_least(values: &mut Values, name: &str, default: u64, least: Option<u64>) -> Option<u64> {
    values.read(name, &default.to_string(), |text| number(text, least.unwrap_or(1) as i64..=MAX)).map(i64::unsigned_abs)
}
