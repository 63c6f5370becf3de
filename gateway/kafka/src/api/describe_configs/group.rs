//! This module describes a group's settings, and the node's defaults and bounds for them.

use super::{Refused, Setting, Source};
use kafka_protocol::messages::GroupId;
use waybill_broker::access::Session;
use waybill_broker::settings::Settings;
use waybill_groups::group::Limits;
use waybill_groups::settings::{DEFINITIONS, Values};
use waybill_ledger::organisation::{AclOperation, Configured};
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::settings::Kind;

pub(super) fn describe(
    session: &Session,
    ledgers: &Ledgers,
    node: &Settings,
    group: GroupId,
) -> Result<Vec<Setting>, Refused> {
    session.group(&group, AclOperation::DescribeConfigs).map_err(|refusal| (refusal, String::new()))?;
    let given = ledgers.organisation().settings(&Configured::Group(group.to_string()));
    let shown = DEFINITIONS.map(|definition| {
        let kind = match definition.values {
            Values::Number(_) | Values::Unused(_) => Kind::Int,
            Values::Flag(_) => Kind::Boolean,
            Values::Word(_) | Values::Topic | Values::OffsetReset => Kind::String,
        };
        let default = definition.default_value(&node.groups);
        let mut setting = Setting::fixed(definition.name, kind, default, Source::Default, definition.documentation);
        setting.override_by(&given, Source::Group);
        if matches!(definition.values, Values::Unused(_)) && setting.source == Source::Group {
            setting.mark_no_effect();
        }
        setting
    });
    Ok(shown.into())
}

/// Returns the node's defaults for group settings, and the bounds within which a group may override them.
pub(super) fn of_node(limits: &Limits) -> Vec<Setting> {
    macro_rules! with_bounds {
        ($kind:literal, $name:literal, $bounded:expr) => {
            [
                (
                    concat!("group.", $kind, ".", $name),
                    $bounded.default,
                    "The default for groups that do not override it.",
                ),
                (concat!("group.", $kind, ".min.", $name), $bounded.min, "The smallest value that a group may set."),
                (concat!("group.", $kind, ".max.", $name), $bounded.max, "The largest value that a group may set."),
            ]
        };
    }
    let bounded = [
        with_bounds!("consumer", "session.timeout.ms", limits.consumer_session_timeout_ms),
        with_bounds!("consumer", "heartbeat.interval.ms", limits.consumer_heartbeat_interval_ms),
        with_bounds!("share", "session.timeout.ms", limits.share_session_timeout_ms),
        with_bounds!("share", "heartbeat.interval.ms", limits.share_heartbeat_interval_ms),
        with_bounds!("share", "record.lock.duration.ms", limits.share_lock_duration_ms),
        with_bounds!("share", "delivery.count.limit", limits.share_deliveries_max),
        with_bounds!("share", "partition.max.record.locks", limits.share_locks_max),
    ];
    let fixed = [
        ("group.share.max.size", limits.share_members_max as u64, "The most members in a share group."),
        ("group.share.max.share.sessions", limits.share_sessions_max as u64, "The most share sessions at this node."),
    ];
    let setting = |(name, value, documentation): (_, u64, _)| {
        Setting::fixed(name, Kind::Int, value.to_string(), Source::Broker, documentation)
    };
    bounded.into_iter().flatten().chain(fixed).map(setting).collect()
}
