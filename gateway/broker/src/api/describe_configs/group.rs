//! The settings of a consumer group.

use super::{Refused, Setting, Source};
use crate::access::Session;
use crate::settings::Settings;
use kafka_protocol::messages::GroupId;
use waybill_groups::settings::{HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use waybill_ledger::organisation::{AclOperation, Configured};
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::settings::Kind;

pub(super) fn describe(
    session: &Session,
    (ledgers, node): (&Ledgers, &Settings),
    group: GroupId,
) -> Result<Vec<Setting>, Refused> {
    session.group(&group, AclOperation::DescribeConfigs).map_err(|refusal| (refusal, String::new()))?;
    let given = ledgers.organisation().settings(&Configured::Group(group.to_string()));
    let settings = [
        (HEARTBEAT_INTERVAL, node.groups.consumer_heartbeat_interval_ms, "How often members send a heartbeat."),
        (SESSION_TIMEOUT, node.groups.consumer_session_timeout_ms, "How long a member may be silent."),
    ];
    let shown = settings.map(|(name, bounded, documentation)| {
        let mut setting = Setting::fixed(name, Kind::Int, bounded.default.to_string(), Source::Default, documentation);
        setting.override_by(&given, Source::Group);
        setting
    });
    Ok(shown.into())
}
