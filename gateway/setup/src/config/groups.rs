//! Reads the settings of consumer groups and share groups, which have Kafka's names.

use super::values::{Values, number};
use std::ops::RangeInclusive;
use waybill_groups::group::{Bounded, Limits};

/// The largest allowed value, since Kafka's settings are 32-bit integers.
const MAX: i64 = i32::MAX as i64;

pub(super) fn limits(values: &mut Values) -> Option<Limits> {
    let usual = Limits::default();
    let delay_ms = values.read("group.initial.rebalance.delay.ms", "3000", |text| number(text, 0..=60_000));
    let retention = at_least(values, "offsets.retention.minutes", usual.offsets_retention_ms / 60_000, None);
    let restore_window = at_least(values, "offsets.restore.minutes", usual.restore_window_ms / 60_000, Some(0));
    let members_max = at_least(values, "group.max.size", usual.members_max as u64, None);
    let min_ms = at_least(values, "group.min.session.timeout.ms", usual.session_timeout_ms_min, None);
    let max_ms = at_least(values, "group.max.session.timeout.ms", usual.session_timeout_ms_max, min_ms);
    let consumer = timing(values, "consumer", usual.consumer_session_timeout_ms, usual.consumer_heartbeat_interval_ms);
    let share = timing(values, "share", usual.share_session_timeout_ms, usual.share_heartbeat_interval_ms);
    let share_members_max = at_least(values, "group.share.max.size", usual.share_members_max as u64, None);
    let sessions_max = at_least(values, "group.share.max.share.sessions", usual.share_sessions_max as u64, None);
    let lock_ms = bounded(values, "share", "record.lock.duration.ms", usual.share_lock_duration_ms, 1000..=3_600_000);
    let deliveries = bounded(values, "share", "delivery.count.limit", usual.share_deliveries_max, 2..=25);
    let locks = bounded(values, "share", "partition.max.record.locks", usual.share_locks_max, 100..=10_000);
    Some(Limits {
        initial_rebalance_delay_ms: delay_ms?.unsigned_abs(),
        offsets_retention_ms: retention? * 60_000,
        restore_window_ms: restore_window? * 60_000,
        members_max: members_max? as usize,
        session_timeout_ms_min: min_ms?,
        session_timeout_ms_max: max_ms?,
        consumer_session_timeout_ms: consumer?.0,
        consumer_heartbeat_interval_ms: consumer?.1,
        share_members_max: share_members_max? as usize,
        share_sessions_max: sessions_max? as usize,
        share_session_timeout_ms: share?.0,
        share_heartbeat_interval_ms: share?.1,
        share_lock_duration_ms: lock_ms?,
        share_deliveries_max: deliveries?,
        share_locks_max: locks?,
        ..usual
    })
}

/// Reads the session time-out and the heartbeat interval of a kind of group.
fn timing(values: &mut Values, kind: &str, session: Bounded, heartbeat: Bounded) -> Option<(Bounded, Bounded)> {
    let session = bounded(values, kind, "session.timeout.ms", session, 1..=MAX);
    let heartbeat = bounded(values, kind, "heartbeat.interval.ms", heartbeat, 1..=MAX);
    if heartbeat?.default >= session?.default {
        let longer = format!("group.{kind}.session.timeout.ms");
        values.mistaken(&format!("group.{kind}.heartbeat.interval.ms"), &longer, format!("must be less than {longer}"));
    }
    session.zip(heartbeat)
}

/// Reads `group.KIND.NAME` with its `min` and `max`. Bounds that are not set explicitly widen to include the value.
fn bounded(
    values: &mut Values,
    kind: &str,
    name: &str,
    usual: Bounded,
    allowed: RangeInclusive<i64>,
) -> Option<Bounded> {
    let mut read = |bound: &str, default: u64, allowed: RangeInclusive<i64>| {
        let key = format!("group.{kind}.{bound}{name}");
        values.read(&key, &default.to_string(), |text| number(text, allowed.clone())).map(i64::unsigned_abs)
    };
    let default = read("", usual.default, allowed.clone());
    let within = default.unwrap_or(usual.default);
    let min = read("min.", usual.min.min(within), *allowed.start()..=within as i64);
    let max = read("max.", usual.max.max(within), default.map_or(*allowed.start(), |it| it as i64)..=*allowed.end());
    Some(Bounded { default: default?, min: min?, max: max? })
}

fn at_least(values: &mut Values, name: &str, default: u64, least: Option<u64>) -> Option<u64> {
    values.read(name, &default.to_string(), |text| number(text, least.unwrap_or(1) as i64..=MAX)).map(i64::unsigned_abs)
}
