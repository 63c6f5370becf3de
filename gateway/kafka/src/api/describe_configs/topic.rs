//! This module describes a topic's settings for DescribeConfigs and for the response to CreateTopics.

use super::{Refused, Setting, Source, Synonym};
use waybill_broker::access::Session;
use waybill_ledger::organisation::AclOperation;
use waybill_node::policy;
use waybill_node::policy::settings::{TOPIC_SETTINGS, default_of, limit, no_effect};
use waybill_protocol::error::Failure;
use waybill_types::Rules;

/// Every setting of the topic of this name.
pub(super) fn describe(session: &Session, name: &str, rules: Rules) -> Result<Vec<Setting>, Refused> {
    policy::check_name(name).map_err(Failure::into_parts)?;
    let topic = session.topic(name, AclOperation::DescribeConfigs).map_err(Failure::into_parts)?;
    Ok(shown(&topic.topic.policy.settings, rules).collect())
}

/// Every topic setting, with the `given` overrides applied.
pub(in crate::api) fn shown(given: &[(String, String)], rules: Rules) -> impl Iterator<Item = Setting> {
    TOPIC_SETTINGS.iter().filter_map(move |setting| {
        // Earlier releases stored values as they were given.
        let own = given.iter().find(|(name, _)| name == setting.name);
        let own = own.map(|(_, value)| setting.parse(value).unwrap_or_else(|_| value.clone()));
        if own.is_none() && setting.is_internal() {
            return None;
        }
        let from_topic = own.clone().map(|value| Synonym { name: setting.name, value, source: Source::Topic });
        let default = default_of(given, setting).to_string();
        let is_idle = no_effect(given, setting.name).is_some();
        let limit = limit(given, setting.name, rules);
        let before_mark = (is_idle || limit.is_some()).then(|| setting.broker_name.unwrap_or(setting.name));
        let default_name = setting.default_synonym().or(before_mark);
        let from_broker = default_name.map(|name| Synonym { name, value: default.clone(), source: Source::Default });
        let mut shown = Setting {
            name: setting.name,
            source: if own.is_some() { Source::Topic } else { Source::Default },
            value: own.unwrap_or(default),
            // MirrorMaker copies only settings that are not read-only. So Kafka's settings are writable, even
            // best-effort ones, and ours are read-only, because Kafka would reject them.
            read_only: setting.name.starts_with("waybill."),
            kind: setting.kind,
            documentation: setting.documentation,
            synonyms: from_topic.into_iter().chain(from_broker).collect(),
        };
        if is_idle {
            shown.mark_no_effect();
        }
        limit.into_iter().for_each(|limit| shown.mark("waybill.limit", limit));
        Some(shown)
    })
}
